package tenure

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"reflect"
)

// A Payload is a result as the cluster stores it: a body, a media type and attributes. If an
// action's result has the type *Payload, it is stored and replayed without a codec.
type Payload struct {
	// Type is a media type, or empty.
	Type string
	// Body is the encoded result, of at most 1 MiB. If one call completes several records
	// atomically, that limit is divided by their number. If a result exceeds a scope's lower limit,
	// the call succeeds, but the cluster stores a marker instead: see [Payload.NotKept].
	Body       []byte
	Attributes map[string]string
}

func (p *Payload) clone() *Payload {
	if p == nil {
		return nil
	}
	return &Payload{p.Type, append([]byte{}, p.Body...), maps.Clone(p.Attributes)}
}

// A Codec serializes results for storage, and deserializes them for duplicates and to check a new
// result. A decoded value should equal the encoded value.
type Codec interface {
	// Encode serializes v. It returns a nil payload to store no result.
	Encode(v any) (*Payload, error)
	// Decode deserializes p, which is never nil, into the value to which v points.
	Decode(p *Payload, v any) error
}

const (
	// noResult is the type of the mark: a payload which says that the result was not kept.
	noResult = "application/vnd.tenure.no-result"
	// unwritten is the attribute that says why. It means the same without the type.
	unwritten      = "tenure-unwritten"
	unserializable = "it could not be serialized"
)

// NotKept reports whether p is a marker that was stored instead of a result, for example because
// the result was too large or could not be encoded. It does not recognize the markers of the HTTP
// middleware.
func (p *Payload) NotKept() bool {
	if p == nil {
		return false
	}
	_, has := p.Attributes[unwritten]
	return has || p.Type == noResult
}

// markOf returns the mark for a result that cannot be stored. It has no part of the result.
func markOf(why error) *Payload {
	name, reason := "unencodable", unserializable
	if large, ok := errors.AsType[*TooLargeError](why); ok {
		name, reason = "too_large", unprefixed(large)
	}
	return &Payload{noResult, []byte{}, map[string]string{"error": name, unwritten: reason}}
}

func encode(codec Codec, v any) (p *Payload, err error) {
	switch raw := v.(type) {
	case nil:
		return nil, nil
	case *Payload:
		return raw.clone(), nil
	case Payload:
		return raw.clone(), nil
	}
	// The action has run, and that must be recorded whatever a codec or a marshaler does.
	defer recoverAs(&err)
	if codec == nil {
		return JSON.Encode(v)
	}
	p, err = codec.Encode(v)
	return p.clone(), err
}

// recoverAs, when deferred, turns a panic into an error.
func recoverAs(err *error) {
	if cause := recover(); cause != nil {
		*err = fmt.Errorf("panic: %v", cause)
	}
}

func decode(codec Codec, p *Payload, v any) error {
	if p == nil {
		return nil
	}
	if p.NotKept() {
		return fmt.Errorf("%w: %s", ErrNotKept, cmp.Or(p.Attributes[unwritten], unserializable))
	}
	switch raw := v.(type) {
	case **Payload:
		*raw = p
		return nil
	case *Payload:
		*raw = *p
		return nil
	}
	if codec == nil {
		codec = JSON
	}
	// The record is done, whatever an unmarshaler makes of an older type's result.
	err := func() (err error) {
		defer recoverAs(&err)
		return codec.Decode(p, v)
	}()
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	return nil
}

// isEmpty reports whether a payload stands for no value, in one of the two ways that clients have.
func isEmpty(p *Payload) bool {
	return p == nil || p.Type == jsonType && bytes.Equal(p.Body, null)
}

// isIterator reports whether v is an iter.Seq or an iter.Seq2, whose body runs only in a loop.
func isIterator(v any) bool {
	t := reflect.TypeOf(v)
	return t != nil && t.Kind() == reflect.Func && (t.CanSeq() || t.CanSeq2())
}
