package tenure_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"tenure"
	"tenure/tenuretest"
)

func TestOnceManyKeepsTheOrder(t *testing.T) {
	client := tenuretest.Start(t).Client()
	const ran, failed, busy, waits = tenure.Ran, tenure.Failed, tenure.InProgress, tenure.NotStarted
	inOrder := []tenure.Option{tenure.WithInOrder()}
	for name, test := range map[string]struct {
		first string
		opts  []tenure.Option
		want  []tenure.Status
	}{
		"a failure stops it":    {"fails", inOrder, []tenure.Status{failed, waits}},
		"a held item stops it":  {"held", inOrder, []tenure.Status{busy, waits}},
		"a mismatch passes":     {"reused", []tenure.Option{tenure.WithInOrder(), tenure.WithFingerprint(strings.Repeat("a", 16))}, []tenure.Status{failed, ran}},
		"concurrent items pass": {"fails", []tenure.Option{tenure.WithConcurrency(2)}, []tenure.Status{failed, ran}},
	} {
		t.Run(name, func(t *testing.T) {
			scope := newScope()
			must(client.Acquire(t.Context(), scope, "held"))
			must(tenure.Once(t.Context(), client, scope, "reused", returns(1), tenure.WithFingerprint(strings.Repeat("b", 16))))
			outcomes, _ := tenure.OnceMany(t.Context(), client, scope, []string{test.first, "next"}, strings.Clone, failing, test.opts...)
			equal(t, []tenure.Status{outcomes[0].Status, outcomes[1].Status}, test.want)
			if test.want[1] == waits {
				is(t, outcomes[1].Err, tenure.ErrNotStarted)
				equal(t, errors.Is(outcomes[1].Err, tenure.ErrInProgress), false)
				is(t, errOf(client.Get(t.Context(), scope, "next")), tenure.ErrAbsent)
			}
		})
	}
}

func TestOnceManyNeedsAnOrderThatItCanKeep(t *testing.T) {
	client, scope := tenuretest.Start(t).Client(), newScope()
	for _, opts := range [][]tenure.Option{nil, {tenure.WithConcurrency(1)}, {tenure.WithInOrder(), tenure.WithConcurrency(2)}} {
		for _, keys := range [][]string{nil, {"a"}} {
			outcomes, err := tenure.OnceMany(t.Context(), client, scope, keys, strings.Clone, failing, opts...)
			refused, isRefused := errors.AsType[*tenure.RefusedError](err)
			equal(t, isRefused && refused.Field == "independent", true)
			equal(t, []int{len(outcomes), outcomes.Committable()}, []int{len(keys), 0})
		}
	}
	is(t, errOf(client.Get(t.Context(), scope, "a")), tenure.ErrAbsent)
}

func failing(_ context.Context, key string, _ *tenure.Lease) (int, error) {
	if key == "fails" {
		return 0, errors.New("failed")
	}
	return 1, nil
}
