package tenure_test

import (
	"crypto/sha256"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"fmt"
	"log/slog"
	"math/big"
	"strings"
	"testing"
	"time"
	"uuid"

	"tenure"
)

type inner struct{ Shown int }

type twin struct{ Shown int }

type bomb struct{}

func (bomb) MarshalJSON() ([]byte, error) { panic("boom") }

func (*bomb) UnmarshalJSON([]byte) error { panic("boom") }

// renamed is written under a name that it does not read.
type renamed struct{ ID, Cents int }

func (r renamed) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{"ID": r.ID, "amount": r.Cents})
}

// redacted leaves a field out on purpose, and writes one that it does not read.
type redacted struct {
	ID     int
	Secret string `json:"-"`
}

func (r redacted) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{"ID": r.ID, "length": len(r.Secret)})
}

// An enum has no UnmarshalJSON, so its name cannot be decoded.
type enum int

func (enum) MarshalJSON() ([]byte, error) { return []byte(`"paid"`), nil }

// A streamed keeps its field private, and has the methods of encoding/json/v2.
type streamed struct{ cents int }

func (s streamed) MarshalJSONTo(to *jsontext.Encoder) error { return jsonv2.MarshalEncode(to, s.cents) }

func (s *streamed) UnmarshalJSONFrom(from *jsontext.Decoder) error {
	return jsonv2.UnmarshalDecode(from, &s.cents)
}

// twice returns the errors of the first caller and of a duplicate.
func twice[T any](value T, opts ...tenure.Option) error {
	scope := newScope()
	return errors.Join(errOf(tenure.Once(ctx, client, scope, 1, returns(value), opts...)), errOf(tenure.Once(ctx, client, scope, 1, returns(value))))
}

// failsOnlyDuplicates checks a result that cannot be read back, by default and in strict mode.
func failsOnlyDuplicates[T any](t *testing.T, value T, cause string, duplicate error) {
	t.Helper()
	var log strings.Builder
	var counted int
	c := must(tenure.NewClient(tenure.Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Observe: func(e tenure.Event) {
		if e.Kind == tenure.EventUnreplayable {
			counted++
		}
	}}))
	scope := newScope()
	for key := range 2 {
		result, err := tenure.Once(ctx, c, scope, key, returns(value))
		is(t, err, nil)
		equal(t, result.Value, value)
	}
	is(t, errOf(tenure.Once(ctx, c, scope, 0, returns(value))), duplicate)
	equal(t, []int{counted, strings.Count(log.String(), cause)}, []int{2, 1})

	err := twice(value, tenure.WithStrictResults())
	is(t, err, tenure.ErrUnencodable, tenure.ErrNotKept)
	says(t, err, cause)
}

func TestAResultIsReadBackAsItsDeclaredType(t *testing.T) {
	failsOnlyDuplicates(t, enum(1), "as tenure_test.enum", tenure.ErrUnreadable)
	failsOnlyDuplicates[fmt.Stringer](t, time.Second, "as fmt.Stringer", tenure.ErrUnreadable)
	failsOnlyDuplicates(t, map[string][]*renamed{"a": {{1, 990}}}, "renamed.Cents", tenure.ErrNotKept)
	type page[T any] struct {
		Items []T
		Next  *uint64
	}
	last := uint64(1<<64 - 1)
	is(t, twice(page[time.Time]{[]time.Time{time.Now()}, &last}, tenure.WithStrictResults()), nil)
	type sparse struct {
		inner
		List []int `json:",omitempty"`
		Null *[]int
		Raw  json.RawMessage
	}
	is(t, errors.Join(
		twice(redacted{1, "secret"}),
		twice(map[time.Time]time.Time{time.Now(): time.Now()}),
		twice(map[string]any{"n": 1, "inner": inner{1}}),
		twice(sparse{inner{1}, []int{}, new([]int), json.RawMessage(`{ "a": "<" }`)}),
		twice(big.NewRat(1, 3)),
		twice(float32(0.1)),
	), nil)
}

func TestJSONRefusesWhatItWouldLose(t *testing.T) {
	type cycle struct{ Next *cycle }
	loop := &cycle{}
	loop.Next = loop
	for i, value := range []any{
		struct{ ID, secret int }{1, 2},
		[]any{map[string]any{"error": errors.New("lost")}},
		"\xff",
		map[string]int{"\xff": 1},
		map[string]big.Int{"not addressable": *big.NewInt(1)},
		struct {
			inner
			twin
		}{inner{1}, twin{2}},
		struct {
			time.Time
			ID string
		}{time.Unix(1, 0), "lost"},
		make(chan int),
		loop,
		bomb{},
	} {
		scope := newScope()
		if _, err := tenure.Once(ctx, client, scope, i, returns(value)); !errors.Is(err, tenure.ErrUnencodable) {
			t.Errorf("%T: got %v", value, err)
		}
		is(t, errOf(tenure.Once(ctx, client, scope, i, returns(0))), tenure.ErrNotKept)
	}
}

func TestJSONKeepsTypes(t *testing.T) {
	type all struct {
		inner
		At    time.Time
		Big   big.Int
		Set   map[int]struct{}
		Any   any
		Float float64
		Own   streamed
		ID    uuid.UUID
		cache int `json:"-"`
	}
	huge, _ := new(big.Int).SetString("123456789012345678901234567890", 10)
	value := all{inner{1}, time.Unix(1, 2).UTC(), *huge, map[int]struct{}{1: {}}, json.Number("9007199254740993"), 1.0 / 3, streamed{990}, uuid.New(), 5}
	var back all
	is(t, tenure.JSON.Decode(must(tenure.JSON.Encode(value)), &back), nil)
	value.cache = 0
	equal(t, back, value)
}

func TestANumberInADeepInterfaceKeepsItsDigits(t *testing.T) {
	type node struct {
		Next  *node
		Extra map[string][]any
	}
	value := []node{{Next: &node{Extra: map[string][]any{"ids": {json.Number("9007199254740993")}}}}}
	var back []node
	is(t, tenure.JSON.Decode(must(tenure.JSON.Encode(value)), &back), nil)
	equal(t, back, value)
}

func TestJSONReadsOnlyWhatIsTheSameValue(t *testing.T) {
	for _, test := range []struct {
		text string
		into any
		fits bool
	}{
		{`9007199254740993`, new(float64), false},
		{`{"ids":[1,9007199254740993]}`, new(struct{ IDs []float64 }), false},
		{`0.10000000000000001`, new(float64), true},
		{`{"Shown":1,"dropped":9007199254740993}`, new(inner), true},
		{`{"shown":0,"dropped":1}`, new(inner), true},
		{`{"other":1}`, new(inner), false},
		{`{"other":1}`, new(*inner), false},
		{`{"other":1}`, new(struct{}), true},
		{`"\ud800"`, new(string), false},
		{`"\ud83d\ude00 \\ud800"`, new(string), true},
		{"\"\xff\"", new(string), false},
		{`1 2`, new(int), false},
	} {
		if err := tenure.JSON.Decode(&tenure.Payload{Body: []byte(test.text)}, test.into); (err == nil) != test.fits {
			t.Errorf("%s into %T: got %v", test.text, test.into, err)
		}
	}
}

func TestNoResultIsToldFromZero(t *testing.T) {
	scope := newScope()
	must(tenure.Once(ctx, client, scope, "nil", returns[*int](nil)))
	must(tenure.Once(ctx, client, scope, "none", returns[any](nil)))
	must(tenure.Once(ctx, client, scope, "zero", returns(0)))
	for _, key := range []string{"nil", "none", "zero"} {
		equal(t, must(tenure.Once(ctx, client, scope, key, returns(1))), tenure.Result[int]{Replayed: true, Empty: key != "zero"})
	}
}

func TestAFingerprintDoesNotHaveTheEscapesOfEncodingJSON(t *testing.T) {
	value := struct {
		B string `json:"b"`
		A int    `json:"a"`
	}{"<&\u2028\b", 1}
	canonical := "{\"a\":1,\"b\":\"<&\u2028\\b\"}"
	equal(t, must(tenure.PortableFingerprint(value)), fmt.Sprintf("%x", sha256.Sum256([]byte(canonical))))
	for _, none := range []any{map[int]int{1: 1}, uint64(1 << 53), 1e20, "\xff"} {
		is(t, errOf(tenure.PortableFingerprint(none)), tenure.ErrInvalidArgument)
	}
}
