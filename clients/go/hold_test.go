package tenure_test

import (
	"context"
	"testing"
	"time"

	"tenure"
	"tenure/tenuretest"
)

func TestKeepAlsoHoldsAfterMaxHold(t *testing.T) {
	t.Parallel()
	client := tenuretest.Start(t, tenuretest.ManualClock()).Client()
	for onError, want := range map[tenure.Ending]string{tenure.Keep: "held", tenure.Release: "abandoned"} {
		_, err := tenure.Once(ctx, client, "s", string(onError), func(ctx context.Context, _ *tenure.Lease) (int, error) {
			<-ctx.Done()
			return 0, ctx.Err()
		}, tenure.WithOnError(onError), tenure.WithMaxHold(10*time.Millisecond))
		is(t, err, tenure.ErrLeaseLost)
		equal(t, stateOf(client, "s", string(onError)), want)
	}
}
