package tenure_test

import (
	"context"
	"runtime"
	"testing"
	"weak"

	"tenure"
)

func TestAChainOfCallsKeepsNoEndedLeaseInMemory(t *testing.T) {
	client, scope, last := clientOf(tenure.Config{}, start(t, &node{})), newScope(), context.Background()
	var leases []weak.Pointer[tenure.Lease]
	for key := range 50 {
		is(t, client.Hold(last, scope, tenure.KeyOf(key), func(ctx context.Context, lease *tenure.Lease) error {
			last, leases = context.WithoutCancel(ctx), append(leases, weak.Make(lease))
			return nil
		}), nil)
	}
	eventually(t, func() bool { runtime.GC(); return leases[0].Value() == nil })
	runtime.KeepAlive(last)
}
