package tenure_test

import (
	"context"
	"testing"
	"time"

	"tenure"
	"tenure/tenuretest"
)

func TestKeepHoldsAfterMaxHoldHoweverTheActionEnds(t *testing.T) {
	t.Parallel()
	client := tenuretest.Start(t, tenuretest.ManualClock()).Client()
	for onError, want := range map[tenure.Ending]string{tenure.Keep: "held", tenure.Release: "abandoned"} {
		for key, err := range map[string]error{"left": nil, "not begun": tenure.ErrNotBegun} {
			client.Hold(ctx, string(onError), key, func(ctx context.Context, _ *tenure.Lease) error {
				<-ctx.Done()
				return err
			}, tenure.WithOnError(onError), tenure.WithMaxHold(10*time.Millisecond))
			equal(t, stateOf(client, string(onError), key), want)
		}
	}
}
