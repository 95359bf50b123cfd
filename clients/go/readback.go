package tenure

import (
	"bytes"
	"fmt"
	"reflect"
)

// A flaw is why a duplicate would not get the value that the action returned.
type flaw struct {
	error
	isUndecodable bool
	// changesData means that the replay would encode to other JSON than the original.
	changesData bool
}

// encodeResult encodes the result of an action that has had its effect. Unless the caller is strict,
// a flaw is no error: the payload is stored anyway, or is the mark if it would replay other data.
func encodeResult[T any](lease *Lease, value T) (*Payload, error) {
	o := lease.options
	p, err := encode(o.codec, value)
	if err != nil {
		return nil, err
	}
	found := readBack(o.codec, p, value)
	switch {
	case found == nil:
		return p, nil
	case o.isStrict:
		return nil, found.error
	case found.changesData:
		lease.client.reportFlaw(lease.Name().Scope, reflect.TypeFor[T](), found, "ErrNotKept")
		return markOf(found), nil
	case found.isUndecodable:
		lease.client.reportFlaw(lease.Name().Scope, reflect.TypeFor[T](), found, "ErrUnreadable")
	}
	return p, nil
}

// asReplayed returns a plain map or slice of any as a duplicate gets it, so that the first test shows
// an int that comes back as a json.Number. It returns every other value unchanged.
func asReplayed[T any](codec Codec, value T) T {
	t := reflect.TypeOf(value)
	if codec != nil && codec != JSON || t == nil || !isUntyped(t, 0) {
		return value
	}
	back := reflect.New(t)
	if p, err := encode(JSON, value); err != nil || p == nil || decode(JSON, p, back.Interface()) != nil {
		return value
	}
	return back.Elem().Interface().(T)
}

// isUntyped reports whether t consists only of maps and slices that end in any, and have no JSON methods.
func isUntyped(t reflect.Type, depth int) bool {
	if t.Kind() != reflect.Map && t.Kind() != reflect.Slice || depth > maxDepth || marshalsItself(reflect.New(t)) {
		return false
	}
	return t.Elem() == reflect.TypeFor[any]() || isUntyped(t.Elem(), depth+1)
}

// reportFlaw counts each result, and logs the first of each type.
func (c *Client) reportFlaw(scope string, of reflect.Type, found *flaw, replay string) {
	if _, isLogged := c.flawedTypes.LoadOrStore(of, nil); !isLogged {
		c.log().Warn("tenure: a result cannot be replayed, so duplicates get "+replay, "scope", scope, "error", found.error)
	}
	c.observe(Event{Kind: EventUnreplayable, Scope: scope})
}

// readBack decodes the payload of a value as a duplicate would. It returns nil if that loses nothing.
func readBack[T any](codec Codec, p *Payload, value T) *flaw {
	switch any(value).(type) {
	case *Payload, Payload:
		return nil
	}
	isJSON := codec == nil || codec == JSON
	if p == nil || isJSON && isPlain(reflect.ValueOf(&value).Elem()) {
		return nil
	}
	if isJSON {
		codec = JSON
	}
	var found *flaw
	err := func() (err error) {
		defer recoverAs(&err)
		var back T
		// What another codec leaves out on purpose is not known.
		if err := codec.Decode(p.clone(), &back); err != nil || !isJSON {
			return err
		}
		if path, isLost := findLoss(reflect.ValueOf(&value).Elem(), reflect.ValueOf(&back).Elem(), 0); isLost {
			found = &flaw{
				error:       fmt.Errorf("%v%s is read back as another value", reflect.TypeFor[T](), path),
				changesData: !reflect.DeepEqual(asWritten(p.Body, &back)),
			}
		}
		return nil
	}()
	if err != nil {
		return &flaw{error: fmt.Errorf("it cannot be read back as %v: %w", reflect.TypeFor[T](), err), isUndecodable: true}
	}
	return found
}

// findLoss returns the path to a part that is set in sent, and has another value in back.
func findLoss(sent, back reflect.Value, depth int) (path string, isLost bool) {
	if depth++; depth > maxDepth {
		return "", true
	}
	if sent.IsZero() || marshalsItself(sent) && haveSameJSON(sent, back) {
		return "", false
	}
	switch sent.Kind() {
	case reflect.Interface, reflect.Func, reflect.Chan:
		// An any declares no type, and comes back as plain JSON values.
	case reflect.Pointer:
		if back.IsNil() {
			back = reflect.New(back.Type().Elem())
		}
		return findLoss(sent.Elem(), back.Elem(), depth)
	case reflect.Struct:
		return findLostField(sent, back, depth)
	case reflect.Slice, reflect.Array:
		if sent.Type() == reflect.TypeFor[[]byte]() {
			return "", !bytes.Equal(sent.Bytes(), back.Bytes())
		}
		isLost = sent.Len() != back.Len()
		for i := 0; !isLost && i < sent.Len(); i++ {
			path, isLost = findLoss(sent.Index(i), back.Index(i), depth)
		}
	case reflect.Map:
		isLost = sent.Len() != back.Len()
		for entry := sent.MapRange(); !isLost && entry.Next(); {
			// A key such as a time does not compare equal to its copy.
			if other := back.MapIndex(entry.Key()); other.IsValid() {
				path, isLost = findLoss(entry.Value(), other, depth)
			}
		}
	default:
		isLost = !sent.Equal(back)
	}
	return path, isLost
}

func findLostField(sent, back reflect.Value, depth int) (path string, isLost bool) {
	for i := range sent.NumField() {
		field := sent.Type().Field(i)
		switch {
		case isOmitted(sent.Type(), field):
		case field.IsExported() || field.Anonymous:
			path, isLost = findLoss(sent.Field(i), back.Field(i), depth)
		default:
			isLost = !sent.Field(i).IsZero() && back.Field(i).IsZero()
		}
		if isLost {
			return "." + field.Name + path, true
		}
	}
	return "", false
}

func haveSameJSON(a, b reflect.Value) bool {
	if !a.CanInterface() {
		return true // it is embedded, and losesEmbedded has looked at it
	}
	first, _ := marshal(a.Interface(), false)
	second, err := marshal(b.Interface(), false)
	return err == nil && bytes.Equal(first, second)
}
