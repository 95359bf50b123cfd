package tenure

import (
	"crypto/rand"
	"reflect"
	"strconv"
	"uuid"

	"tenure/internal/wire"
)

// A Name is the scope and key that identify one record.
type Name struct {
	Scope, Key string
}

// A Key is any type that can be the key of a record: a string, an integer, or a UUID as a [16]byte.
type Key interface {
	~string | ~[16]byte |
		~int | ~int8 | ~int16 | ~int32 | ~int64 | ~uint | ~uint8 | ~uint16 | ~uint32 | ~uint64
}

// KeyOf returns the text under which every client stores a key: an integer in decimal, a [16]byte
// UUID in lower case with hyphens, and a string unchanged.
func KeyOf[K Key](key K) string {
	if text, ok := any(key).(string); ok {
		return text
	}
	switch v := reflect.ValueOf(key); {
	case v.CanInt():
		return strconv.FormatInt(v.Int(), 10)
	case v.CanUint():
		return strconv.FormatUint(v.Uint(), 10)
	case v.Kind() == reflect.String:
		return v.String()
	default:
		return v.Convert(reflect.TypeFor[uuid.UUID]()).Interface().(uuid.UUID).String()
	}
}

// NewAttempt returns a new random attempt ID for [WithAttempt].
func NewAttempt() string {
	return rand.Text()
}

// one and several return the part of a command that names its records.
func one(scope, key string) wire.Command {
	return wire.Command{Name: &wire.Name{Scope: scope, Key: key}}
}

func several(names []Name) wire.Command {
	all := make([]wire.Name, len(names))
	for i, name := range names {
		all[i] = wire.Name(name)
	}
	return wire.Command{Names: all}
}
