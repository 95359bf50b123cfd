package tenure

import (
	"cmp"
	"encoding"
	"encoding/json"
	jsonv2 "encoding/json/v2"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"
)

// isPlain reports whether encoding/json is known to read v back whole, if it can write it. Such a
// value needs neither checkValue nor a trial decoding, which take several times as long as encoding.
func isPlain(v reflect.Value) bool { return layoutOf(v.Type()).isPlain(v, 0) }

// plainDepth is far below the depth that encoding/json reads.
const plainDepth = 1000

// A layout is what isPlain needs to know of a type.
type layout struct {
	isOdd  bool // whether the type itself needs the full checks, whatever its parts are
	isTime bool
	// isTyped says that no part is odd or an interface. Only layoutOf sets it.
	isTyped bool
	key     *layout
	elem    *layout
	fields  []*layout // nil for a field with the tag `json:"-"`
}

var (
	layouts sync.Map
	// plainTag is a name and no option but omitempty.
	plainTag = regexp.MustCompile(`^(\w[\w.-]*)?(,omitempty)?$`)
	// ownCodecs are the ways in which a type can replace what encoding/json does.
	ownCodecs = slices.Concat(marshalers, []reflect.Type{
		reflect.TypeFor[json.Unmarshaler](), reflect.TypeFor[jsonv2.UnmarshalerFrom](),
		reflect.TypeFor[encoding.TextUnmarshaler](),
	})
)

func layoutOf(t reflect.Type) *layout {
	found, ok := layouts.Load(t)
	if !ok {
		parts := map[reflect.Type]*layout{}
		made := newLayout(t, parts)
		made.isTyped = true
		for part, l := range parts {
			made.isTyped = made.isTyped && !l.isOdd && part.Kind() != reflect.Interface
		}
		found, _ = layouts.LoadOrStore(t, made)
	}
	return found.(*layout)
}

func newLayout(t reflect.Type, begun map[reflect.Type]*layout) *layout {
	if begun[t] != nil {
		return begun[t]
	}
	l := &layout{isTime: t == reflect.TypeFor[time.Time]()}
	begun[t] = l
	if l.isOdd = !l.isTime && hasOwnCodec(t); l.isOdd || l.isTime {
		return l
	}
	switch t.Kind() {
	case reflect.Map:
		l.key, l.elem = newLayout(t.Key(), begun), newLayout(t.Elem(), begun)
		l.isOdd = l.key.isOdd || t.Key().Kind() != reflect.String
	case reflect.Pointer, reflect.Slice, reflect.Array:
		l.elem = newLayout(t.Elem(), begun)
	case reflect.Interface:
		l.isOdd = t.NumMethod() > 0
	case reflect.Struct:
		names := map[string]bool{}
		l.fields = make([]*layout, t.NumField())
		for i := range l.fields {
			field := t.Field(i)
			tag := field.Tag.Get("json")
			if tag == "-" {
				continue
			}
			name := strings.ToLower(cmp.Or(strings.TrimSuffix(tag, ",omitempty"), field.Name))
			l.isOdd = l.isOdd || !field.IsExported() || field.Anonymous || !plainTag.MatchString(tag) || names[name]
			names[name], l.fields[i] = true, newLayout(field.Type, begun)
		}
	}
	return l
}

func hasOwnCodec(t reflect.Type) bool {
	return t == reflect.TypeFor[json.Number]() || slices.ContainsFunc(ownCodecs, reflect.PointerTo(t).Implements)
}

func (l *layout) isPlain(v reflect.Value, depth int) bool {
	if depth++; l.isOdd || depth > plainDepth {
		return false
	}
	if l.isTime {
		// RFC 3339 has no seconds in an offset.
		_, offset := v.Interface().(time.Time).Zone()
		return offset%60 == 0
	}
	switch v.Kind() {
	case reflect.String:
		return utf8.ValidString(v.String())
	case reflect.Pointer:
		return v.IsNil() || l.elem.isPlain(v.Elem(), depth)
	case reflect.Interface:
		return v.IsNil() || layoutOf(v.Elem().Type()).isPlain(v.Elem(), depth)
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return !l.elem.isOdd
		}
		for i := range v.Len() {
			if !l.elem.isPlain(v.Index(i), depth) {
				return false
			}
		}
	case reflect.Map:
		for entry := v.MapRange(); entry.Next(); {
			if !l.key.isPlain(entry.Key(), depth) || !l.elem.isPlain(entry.Value(), depth) {
				return false
			}
		}
	case reflect.Struct:
		for i, field := range l.fields {
			if field != nil && !field.isPlain(v.Field(i), depth) {
				return false
			}
		}
	}
	return true
}
