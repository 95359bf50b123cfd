package tenure

import (
	"encoding/json"
	"fmt"
	"math"
	"math/big"
	"math/rand/v2"
	"reflect"
	"regexp"
	"testing"
	"time"
)

type (
	// shouting and forgetful each replace one direction of the codec.
	shouting  string
	forgetful int
	hidden    struct{ Shown, secret int }
	inner     struct{ A int }
	shadowing struct {
		inner
		A int
	}
	chain struct{ Next *chain }
)

func (s shouting) MarshalText() ([]byte, error) { return []byte(s + "!"), nil }
func (*forgetful) UnmarshalJSON([]byte) error   { return nil }

// values draws mostly plain types, so that the one part that is not can be anywhere.
type values struct{ *rand.Rand }

func pickOf[T any](v values, usual, rare []T) T {
	if v.IntN(12) == 0 {
		usual = rare
	}
	return usual[v.IntN(len(usual))]
}

var (
	plainLeaves = []any{
		"", "é東<\u2028", true, -7, uint64(math.MaxUint64), 0.1, math.Pi, float32(1.1), 5e-324, []byte{255}, [2]byte{1},
		time.Unix(1e9, 7).In(time.FixedZone("", 3600)), chain{&chain{}}, struct{}{},
	}
	oddLeaves = []any{
		"\xff", shouting("a"), forgetful(1), hidden{1, 2}, shadowing{inner{1}, 2}, json.Number("1"), big.NewInt(7),
		json.RawMessage(`"\ud800"`), struct{ E error }{fmt.Errorf("")}, struct{ S fmt.Stringer }{time.Second},
		map[shouting]int{"a": 1}, map[string]int{"\xff": 1}, time.Unix(1e9, 0).In(time.FixedZone("", -30)),
	}
)

func (v values) draw(depth int) reflect.Value {
	if depth == 0 {
		return reflect.ValueOf(pickOf(v, plainLeaves, oddLeaves))
	}
	part := v.draw(depth - 1)
	var made reflect.Value
	switch v.IntN(7) {
	case 0:
		made = reflect.New(part.Type())
		made.Elem().Set(part)
	case 1:
		made = reflect.Append(reflect.MakeSlice(reflect.SliceOf(part.Type()), 1, 1), part)
	case 2:
		made = reflect.MakeMap(reflect.MapOf(reflect.TypeFor[string](), part.Type()))
		made.SetMapIndex(reflect.ValueOf("key"), part)
	case 3:
		made = reflect.ValueOf([]any{nil, part.Interface()})
	default:
		other := v.draw(depth - 1)
		tag := pickOf(v, []string{"", "b", ",omitempty", "-"}, []string{"A", "a", "A,omitempty", "-,", ",string", ",omitzero", "'"})
		made = reflect.New(reflect.StructOf([]reflect.StructField{
			{Name: "A", Type: part.Type(), Tag: `json:"A"`}, {Name: "B", Type: other.Type(), Tag: reflect.StructTag(`json:"` + tag + `"`)},
		})).Elem()
		made.Field(0).Set(part)
		made.Field(1).Set(other)
	}
	return made
}

func TestAPlainValuePassesTheFullChecks(t *testing.T) {
	random, plain := values{rand.New(rand.NewPCG(1, 2))}, 0
	for round := range 3000 {
		drawn := random.draw(round % 4)
		sent, back := reflect.New(drawn.Type()).Elem(), reflect.New(drawn.Type())
		if sent.Set(drawn); !isPlain(sent) {
			continue
		}
		plain++
		p, err := JSON.Encode(sent.Interface())
		if err == nil {
			err = checkValue(sent, false, 0)
		}
		if err == nil {
			err = JSON.Decode(p, back.Interface())
		}
		if err != nil {
			t.Fatalf("%#v: %v", sent, err)
		}
		if path, isLost := findLoss(sent, back.Elem(), 0); isLost {
			t.Fatalf("%#v loses %s", sent, path)
		}
	}
	if plain < 1500 || plain > 2900 {
		t.Errorf("%d values are plain", plain)
	}
}

func TestALongNumberIsFoundAtEachPlace(t *testing.T) {
	random, long := rand.New(rand.NewPCG(3, 4)), regexp.MustCompile(`[0-9.]{16}`)
	for range 5000 {
		text := make([]byte, random.IntN(60))
		for i := range text {
			text[i] = "0123456789.,"[random.IntN(12)]
		}
		if hasLongNumber(text) != long.Match(text) {
			t.Fatalf("%s", text)
		}
	}
}
