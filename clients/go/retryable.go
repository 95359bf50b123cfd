package tenure

import (
	"context"
	"errors"
	"slices"

	"tenure/internal/leases"
)

func init() {
	leases.TookOver = func(lease any) bool { return lease.(*Lease).grant.TookOver != nil }
	leases.MetRetryable = func(lease any) bool { return lease.(*Lease).metRetryable.Load() }
	leases.IsRetryable = isRetryable
}

var retryableErrors = []error{
	ErrInProgress, ErrRetryLater, ErrUnavailable, ErrUnknown, ErrLeaseLost, ErrClosed,
	code("storage_full"), code("quota_exceeded"),
}

func isRetryable(err error) bool {
	return slices.ContainsFunc(retryableErrors, func(kind error) bool { return errors.Is(err, kind) })
}

// noteRetryable tells the actions around a call of its error. A net/http handler renders that error
// itself, so the middleware has no other way to see it.
func noteRetryable(ctx context.Context, err error) {
	if isRetryable(err) {
		for _, lease := range enclosureOf(ctx).all() {
			lease.metRetryable.Store(true)
		}
	}
}
