package tenure

import (
	"context"
	"sync/atomic"

	"tenure/internal/telemetry"
)

func init() {
	telemetry.Of = func(client any) *atomic.Pointer[telemetry.Hooks] { return &client.(*Client).cluster.Telemetry }
}

// watchAction runs the action of an instrumented call in its span.
func watchAction(ctx context.Context, w telemetry.Watch, lease *Lease, action func(context.Context) error) error {
	outcome := "failed"
	defer func() { w.Note(outcome) }()
	err := action(w.Act(ctx, lease.grant.TookOver != nil))
	if err == nil {
		outcome = "ran"
	}
	return err
}

func watchOnce[T any](ctx context.Context, w telemetry.Watch, c *Client, scope, key string, action func(context.Context, *Lease) (T, error), opts []Option) (result Result[T], err error) {
	defer func() {
		if result.Replayed {
			w.Note("replayed")
		}
		w.End(err)
	}()
	return once(w.Wait(ctx, key), c, scope, key, func(ctx context.Context, lease *Lease) (value T, err error) {
		err = watchAction(ctx, w, lease, func(ctx context.Context) (err error) {
			value, err = action(ctx, lease)
			return err
		})
		return value, err
	}, opts)
}

func (c *Client) watchLock(ctx context.Context, w telemetry.Watch, scope, key string, f func(context.Context, *Lock) error, opts []Option) (err error) {
	defer func() { w.End(err) }()
	return c.lock(w.Wait(ctx, key), scope, key, func(ctx context.Context, lock *Lock) error {
		return watchAction(ctx, w, lock.lease, func(ctx context.Context) error { return f(ctx, lock) })
	}, opts)
}
