package tenure_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"testing"

	"tenure"
	"tenure/tenuretest"
)

func TestAnActionThatChecksFirstLeavesATrace(t *testing.T) {
	client := tenuretest.Start(t).Client()
	for name, test := range map[string]struct {
		read     func(*tenure.Lease)
		opts     []tenure.Option
		hasTrace bool
	}{
		"MayHaveRun":  {func(l *tenure.Lease) { l.MayHaveRun() }, nil, true},
		"Grant":       {func(l *tenure.Lease) { l.Grant() }, nil, true},
		"printing":    {func(l *tenure.Lease) { _ = fmt.Sprint(l.Name(), l.Token()) }, nil, false},
		"WithOnError": {func(l *tenure.Lease) { l.MayHaveRun() }, []tenure.Option{tenure.WithOnError(tenure.Release)}, false},
	} {
		scope := newScope()
		tenure.Once(t.Context(), client, scope, "k", func(_ context.Context, lease *tenure.Lease) (int, error) {
			test.read(lease)
			return 0, errors.New("failed")
		}, test.opts...)
		if got := must(client.Acquire(t.Context(), scope, "k")).MayHaveRun(); got != test.hasTrace {
			t.Errorf("after %s, the retry has MayHaveRun: %t", name, got)
		}
	}
}

func TestAPlaceholderIsAKeyOnlyForALock(t *testing.T) {
	ctx, client, scope := t.Context(), tenuretest.Start(t).Client(), newScope()
	is(t, errOf(tenure.Once(ctx, client, scope, "null", returns(1))), tenure.ErrInvalidArgument)
	is(t, errOf(tenure.Consume(ctx, client, scope, "null", nil)), tenure.ErrInvalidArgument)
	is(t, errOf(client.LeaseAll(ctx, []tenure.Name{{Scope: scope, Key: "None"}})), tenure.ErrInvalidArgument)
	is(t, errOf(client.Get(ctx, scope, "null")), tenure.ErrAbsent)
	is(t, client.Lock(ctx, scope, "null", func(context.Context, *tenure.Lock) error { return nil }), nil)
}

func TestAHoldersOwnEndingIsNoLoss(t *testing.T) {
	client, scope := tenuretest.Start(t).Client(), newScope()
	is(t, client.Hold(t.Context(), scope, "done", func(ctx context.Context, lease *tenure.Lease) error { return lease.Complete(ctx, 1) }), nil)
	is(t, client.Hold(t.Context(), scope, "freed", func(ctx context.Context, lease *tenure.Lease) error { return lease.Release(ctx) }), nil)
}

func TestTheFirstCallerGetsAnUntypedResultAsADuplicateDoes(t *testing.T) {
	ctx, client, scope := t.Context(), tenuretest.Start(t).Client(), newScope()
	for range 2 {
		equal(t, must(tenure.Once(ctx, client, scope, "map", returns(map[string]any{"id": 7}))).Value, map[string]any{"id": json.Number("7")})
		equal(t, must(tenure.Once(ctx, client, scope, "list", returns([]map[string]any{{"id": 7}}))).Value, []map[string]any{{"id": json.Number("7")}})
	}
	type order struct{ Note any }
	equal(t, must(tenure.Once(ctx, client, scope, "struct", returns(order{7}))).Value, order{7})
	equal(t, must(tenure.Once(ctx, client, scope, "long", returns([]any{int64(1<<60 + 1)}))).Value, []any{json.Number("1152921504606846977")})
}
