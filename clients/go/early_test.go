package tenure_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure"
	"tenure/tenuretest"
)

func TestEarlyReturn(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	ctx, early := t.Context(), tenure.WithReturnEarly()

	t.Run("a later failure is logged and counted", func(t *testing.T) {
		var log bytes.Buffer
		var failures atomic.Int64
		c := cluster.ClientWith(tenure.Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), Observe: func(e tenure.Event) {
			if e.Kind == tenure.EventNotRecorded {
				failures.Add(1)
			}
		}})
		cluster.Inject(tenuretest.Steal, tenuretest.On{Op: "complete"})
		equal(t, errOf(tenure.Once(ctx, c, "s", "stolen", returns(1), early)), nil)
		c.Close()
		equal(t, failures.Load(), 1)
		equal(t, strings.Count(log.String(), "not recorded"), 1)
	})

	t.Run("a call with a short lease waits", func(t *testing.T) {
		cluster.Inject(tenuretest.Steal, tenuretest.On{Op: "complete", Key: "short"})
		_, err := tenure.Once(ctx, cluster.Client(), "s", "short", returns(1), early, tenure.WithLease(1100*time.Millisecond))
		is(t, err, tenure.ErrLeaseLost)
	})

	t.Run("an enclosing call times out, and ends later", func(t *testing.T) {
		c, failed := cluster.Client(), errors.New("failed")
		for state, failure := range map[string]error{"complete": nil, "absent": failed} {
			cluster.Inject(tenuretest.Refuse("no_leader"), tenuretest.On{Op: "complete", Scope: "inner", Times: tenuretest.Always})
			_, err := tenure.Once(ctx, c, "outer", state, func(ctx context.Context, _ *tenure.Lease) (int, error) {
				return must(tenure.Once(ctx, cluster.Client(), "inner", state, returns(1), early)).Value, failure
			}, early, tenure.WithTimeout(3*time.Second))
			equal(t, errors.Is(err, tenure.ErrNotRecorded), failure == nil)
			equal(t, stateOf(c, "outer", state), "held")
			cluster.Heal()
			eventually(t, func() bool { return stateOf(c, "outer", state) == state })
		}
	})
}
