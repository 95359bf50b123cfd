// Package userid turns the user ID in a web framework's context into a principal.
package userid

import (
	"fmt"
	"math"
	"reflect"

	"tenure"
)

// Principal returns the principal for the ID that a framework's context has under key. The zero value is
// nobody: as "0", all anonymous callers would share their keys. It panics for a value that is no ID.
func Principal(key string, id any) string {
	uuid := reflect.TypeFor[[16]byte]()
	switch v := reflect.ValueOf(id); {
	case id == nil, v.IsZero():
		return ""
	case v.Kind() == reflect.String:
		return v.String()
	case v.CanInt():
		return tenure.KeyOf(v.Int())
	case v.CanUint():
		return tenure.KeyOf(v.Uint())
	case v.Kind() == reflect.Array && v.CanConvert(uuid):
		return tenure.KeyOf(v.Convert(uuid).Interface().([16]byte))
	// From 2^53 on, the IDs of two users may have been rounded to one number.
	case v.Kind() == reflect.Float64 && v.Float() == math.Trunc(v.Float()) && math.Abs(v.Float()) < 1<<53:
		return tenure.KeyOf(int64(v.Float()))
	}
	panic(fmt.Sprintf("tenure: refused: the %T under the context key %q is not an exact user ID: use Principal with a function that returns the ID", id, key))
}
