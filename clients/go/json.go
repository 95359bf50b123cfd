package tenure

import (
	"bytes"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"math/big"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// JSON is the default [Codec]. It is encoding/json, with guards against silent data loss,
// including:
//
//   - It fails to encode a text that is not UTF-8, or an unexported field that is set, unless that
//     has the tag `json:"-"`, or is a mutex (not a pointer to one) or the internal state of a
//     protobuf message.
//   - It fails to decode a number of over 15 digits into a float that would change them, or a
//     top-level object into a struct that has none of its fields.
//   - A number in an interface value comes back as a [json.Number].
//
// struct{} stands for no result, as nil does. It is stored as null. Decoding into a struct{}
// ignores the stored value. A value in an interface is replayed as plain JSON, without its Go type.
var JSON Codec = jsonCodec{}

const jsonType = "application/json"

var null = []byte("null")

type jsonCodec struct{}

func (jsonCodec) Encode(v any) (*Payload, error) {
	if _, isUnit := v.(struct{}); isUnit {
		v = nil
	}
	body, err := marshal(v, false)
	if err != nil {
		return nil, err
	}
	return &Payload{Type: jsonType, Body: body}, nil
}

func (jsonCodec) Decode(p *Payload, v any) error {
	if _, isUnit := v.(*struct{}); isUnit {
		return nil
	}
	if err := unmarshal(p.Body, v, false); err != nil {
		return err
	}
	target := reflect.ValueOf(v)
	for target.Kind() == reflect.Pointer && !target.IsNil() {
		target = target.Elem()
	}
	// Members that a struct lacks are ignored, so that a type can change. But some must have fitted.
	if target.Kind() == reflect.Struct && target.IsZero() && !sharesMember(p.Body, v) {
		if err := unmarshal(p.Body, v, true); err != nil {
			return err
		}
	}
	if hasLongNumber(p.Body) {
		return checkDigits(p.Body, v)
	}
	return nil
}

// marshal is json.Marshal, with an error for what that would drop or replace.
func marshal(v any, needsTextKeys bool) ([]byte, error) {
	if v == nil {
		return bytes.Clone(null), nil
	}
	// encoding/json calls a MarshalJSON with a pointer receiver, as of big.Int, only through a pointer.
	pointer := reflect.New(reflect.TypeOf(v))
	pointer.Elem().Set(reflect.ValueOf(v))
	// This comes first, because it refuses a cycle.
	text, err := write(pointer.Interface())
	if err != nil {
		return nil, err
	}
	if !isPlain(pointer.Elem()) {
		if err := checkValue(pointer.Elem(), needsTextKeys, 0); err != nil {
			return nil, err
		}
	}
	return text, nil
}

// write is json.Marshal without the escapes for HTML.
func write(v any) ([]byte, error) {
	var text bytes.Buffer
	encoder := json.NewEncoder(&text)
	encoder.SetEscapeHTML(false)
	err := encoder.Encode(v)
	return bytes.TrimSuffix(text.Bytes(), []byte("\n")), err
}

var (
	// marshalers are the ways in which a type can write itself.
	marshalers = []reflect.Type{
		reflect.TypeFor[json.Marshaler](), reflect.TypeFor[jsonv2.MarshalerTo](),
		reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[encoding.TextAppender](),
	}
	errNotUnicode = errors.New("a string is not valid Unicode")
)

// maxDepth is beyond what encoding/json reads. It ends a cycle through a field that is not written.
const maxDepth = 30_000

func checkValue(v reflect.Value, needsTextKeys bool, depth int) error {
	if depth++; depth > maxDepth {
		return errors.New("the value is nested too deeply")
	}
	if v.Kind() == reflect.Struct && losesEmbedded(v) {
		return fmt.Errorf("JSON would lose a field of %v: give its embedded fields names", v.Type())
	}
	if !v.IsValid() || marshalsItself(v) {
		return nil
	}
	switch v.Kind() {
	case reflect.String:
		if !utf8.ValidString(v.String()) {
			return errNotUnicode
		}
	case reflect.Pointer, reflect.Interface:
		return checkValue(v.Elem(), needsTextKeys, depth)
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return nil
		}
		for i := range v.Len() {
			if err := checkValue(v.Index(i), needsTextKeys, depth); err != nil {
				return err
			}
		}
	case reflect.Map:
		for key, member := range v.Seq2() {
			if needsTextKeys && key.Kind() != reflect.String {
				return fmt.Errorf("the keys of %v are not text", v.Type())
			}
			if err := errors.Join(checkValue(key, false, depth), checkValue(member, needsTextKeys, depth)); err != nil {
				return err
			}
		}
	case reflect.Struct:
		return checkFields(v, needsTextKeys, depth)
	}
	return nil
}

func checkFields(v reflect.Value, needsTextKeys bool, depth int) error {
	for i := range v.NumField() {
		field, value := v.Type().Field(i), v.Field(i)
		switch {
		case value.IsZero() || isOmitted(v.Type(), field):
		// The fields of an embedded struct are written, whatever its name.
		case field.IsExported() || field.Anonymous && reflect.Indirect(value).Kind() == reflect.Struct:
			if err := checkValue(value, needsTextKeys, depth); err != nil {
				return err
			}
		case isProtobuf(v.Type()):
			return fmt.Errorf("JSON would lose %s of the protobuf message %v: use tenureproto.Codec", field.Name, v.Type())
		default:
			return fmt.Errorf("JSON would lose the unexported field %s of %v: export it, or give it the tag `json:\"-\"`", field.Name, v.Type())
		}
	}
	return nil
}

// isOmitted reports whether a field is left out on purpose, or is no part of the value.
func isOmitted(owner reflect.Type, field reflect.StructField) bool {
	switch {
	case field.Tag.Get("json") == "-":
		return true
	case field.Name == "state" || field.Name == "sizeCache":
		return isProtobuf(owner)
	}
	return field.Type == reflect.TypeFor[sync.Mutex]() || field.Type == reflect.TypeFor[sync.RWMutex]()
}

// isProtobuf reports whether a struct with fields is a message of protoc-gen-go.
func isProtobuf(t reflect.Type) bool {
	first := t.Field(0).Type
	return first.Name() == "MessageState" && strings.HasPrefix(first.PkgPath(), "google.golang.org/protobuf/")
}

// losesEmbedded reports whether embedding hides a field from encoding/json. That drops fields with one
// name, and uses the MarshalJSON of an embedded type for the whole struct.
func losesEmbedded(v reflect.Value) bool {
	embeds := false
	for i := range v.NumField() {
		embeds = embeds || v.Type().Field(i).Anonymous
	}
	if !embeds || !v.CanInterface() {
		return false
	}
	sent, back := reflect.New(v.Type()), reflect.New(v.Type())
	sent.Elem().Set(v)
	text, err := json.Marshal(sent.Interface())
	return err == nil && json.Unmarshal(text, back.Interface()) == nil && lacksField(back.Elem(), v)
}

// lacksField reports whether a field that is set in sent is zero in back.
func lacksField(back, sent reflect.Value) bool {
	for i := range sent.NumField() {
		field, was, is := sent.Type().Field(i), sent.Field(i), back.Field(i)
		list := reflect.Indirect(was)
		isList := list.Kind() == reflect.Slice || list.Kind() == reflect.Map
		switch {
		case isOmitted(sent.Type(), field) || was.IsZero() || isList && list.Len() == 0:
		case !field.IsExported() && !field.Anonymous:
		case is.IsZero():
			return true
		case field.Anonymous && reflect.Indirect(was).Kind() == reflect.Struct:
			if lacksField(reflect.Indirect(is), reflect.Indirect(was)) {
				return true
			}
		}
	}
	return false
}

func marshalsItself(v reflect.Value) bool {
	t := v.Type()
	if v.CanAddr() && t.Kind() != reflect.Pointer && t.Kind() != reflect.Interface {
		t = reflect.PointerTo(t)
	}
	return slices.ContainsFunc(marshalers, t.Implements)
}

// escapes matches each escape of a JSON text. Its group is half a surrogate pair.
var escapes = regexp.MustCompile(`(?i)\\(?:ud[89ab]..\\ud[c-f]..|(ud[89a-f])|.)`)

// hasLongNumber reports whether a text has more digits in a row than every float64 holds.
func hasLongNumber(text []byte) bool {
	isDigit := func(b byte) bool { return b == '.' || '0' <= b && b <= '9' }
	// Such a run covers one of every 16 places.
	for place := 15; place < len(text); place += 16 {
		start, end := place, place
		for end < len(text) && isDigit(text[end]) {
			end++
		}
		for end > place && start > 0 && isDigit(text[start-1]) {
			start--
		}
		if end-start > 15 {
			return true
		}
	}
	return false
}

func unmarshal(text []byte, v any, isStrict bool) error {
	if !utf8.Valid(text) {
		return errNotUnicode
	}
	if bytes.Contains(text, []byte(`\ud`)) || bytes.Contains(text, []byte(`\uD`)) {
		for _, match := range escapes.FindAllSubmatchIndex(text, -1) {
			if match[2] >= 0 {
				return errNotUnicode
			}
		}
	}
	// A Decoder copies the text and scans it once more. Only an interface needs its UseNumber.
	if t := reflect.TypeOf(v); !isStrict && t != nil && layoutOf(t).isTyped {
		return json.Unmarshal(text, v)
	}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.UseNumber()
	if isStrict {
		decoder.DisallowUnknownFields()
	}
	if err := decoder.Decode(v); err != nil {
		return err
	}
	if _, err := decoder.Token(); err != io.EOF {
		return errors.New("there is more after the JSON value")
	}
	return nil
}

// asWritten returns a stored text and the JSON of what was decoded from it, both without types.
func asWritten(stored []byte, decoded any) (before, after any) {
	again, _ := json.Marshal(decoded)
	unmarshal(stored, &before, false)
	unmarshal(again, &after, false)
	return before, after
}

func sharesMember(stored []byte, decoded any) bool {
	before, after := asWritten(stored, decoded)
	members, _ := before.(map[string]any)
	fields, _ := after.(map[string]any)
	for name := range members {
		if _, ok := member(fields, name); ok {
			return true
		}
	}
	return false
}

// member finds a name as encoding/json does: exactly, or else in any case.
func member(object map[string]any, name string) (any, bool) {
	if value, ok := object[name]; ok {
		return value, true
	}
	for other, value := range object {
		if strings.EqualFold(other, name) {
			return value, true
		}
	}
	return nil, false
}

func checkDigits(stored []byte, decoded any) error {
	if again, err := write(decoded); err == nil && bytes.Equal(again, stored) {
		return nil
	}
	if !sameNumbers(asWritten(stored, decoded)) {
		return errors.New("a number does not fit a float: read it as an integer or a json.Number")
	}
	return nil
}

// sameNumbers compares the numbers that two JSON values have in the same places.
func sameNumbers(before, after any) bool {
	switch before := before.(type) {
	case json.Number:
		after, ok := after.(json.Number)
		return !ok || before == after || isSameNumber(before, after)
	case []any:
		after, _ := after.([]any)
		for i := range min(len(before), len(after)) {
			if !sameNumbers(before[i], after[i]) {
				return false
			}
		}
	case map[string]any:
		after, _ := after.(map[string]any)
		for name, value := range before {
			if other, _ := member(after, name); !sameNumbers(value, other) {
				return false
			}
		}
	}
	return true
}

func isSameNumber(before, after json.Number) bool {
	exact := func(text string) *big.Float {
		n, _, _ := big.ParseFloat(text, 10, 512, big.ToNearestEven)
		return n
	}
	float, _ := after.Float64()
	candidates := []string{string(after)}
	// C writes a float with 17 digits. An integer must keep its own.
	if strings.ContainsAny(string(before), ".eE") {
		candidates = append(candidates, fmt.Sprintf("%.16e", float))
	}
	for _, text := range candidates {
		if a, b := exact(string(before)), exact(text); a != nil && b != nil && a.Cmp(b) == 0 {
			return true
		}
	}
	return false
}
