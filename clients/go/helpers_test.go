package tenure_test

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func errOf[T any](_ T, err error) error { return err }

// is checks that err is of all these kinds.
func is(t *testing.T, err error, kinds ...error) {
	t.Helper()
	for _, kind := range kinds {
		if !errors.Is(err, kind) {
			t.Fatalf("got %v, want %v", err, kind)
		}
	}
}

func says(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), words) {
		t.Errorf("got %v, want an error with %q", err, words)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// eventually polls for a condition that nothing announces.
func eventually(t *testing.T, condition func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("the condition has not come true")
		}
	}
}

func returns[T any](value T) func(context.Context, *tenure.Lease) (T, error) {
	return func(context.Context, *tenure.Lease) (T, error) { return value, nil }
}

var scopes atomic.Int64

// newScope returns a scope that no other test has on the cluster of the examples.
func newScope() string { return "test-" + tenure.KeyOf(scopes.Add(1)) }

// stateOf tells how a lease has ended, on a cluster whose clock stands still.
func stateOf(c *tenure.Client, scope, key string) string {
	record, err := c.Get(context.Background(), scope, key)
	switch {
	case errors.Is(err, tenure.ErrAbsent):
		return "absent"
	case must(record, err).Complete:
		return "complete"
	case record.LeaseLeft == 0:
		return "abandoned"
	}
	return "held"
}
