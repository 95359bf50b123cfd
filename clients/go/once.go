package tenure

import (
	"context"
	"errors"
)

// A Result is the value that [Once] returns: the action's value from this call, or the stored value
// from an earlier call.
type Result[T any] struct {
	Value T
	// Replayed means that the action ran before, and not in this call.
	Replayed bool
	// Empty means that the replayed record has no result or a JSON null, for example because its
	// action returned nil or struct{}.
	Empty bool
}

// Once runs action unless a result is stored under this scope and key, and returns its result or
// the stored result. While another caller runs it, the error matches [ErrInProgress]; see
// [WithWait].
//
// The action runs on the caller's goroutine. Its context is [Lease.Context], which is cancelled
// when the lease is lost. If it returns an error or panics, nothing is stored, and by default the
// next call runs it again: see [Lease.End]. If the process dies or loses its lease, a later call
// within the record's TTL takes over, and sees [Lease.MayHaveRun]. In a manual scope, both cases
// wait for an operator.
//
// With the default codec, a map or slice of any is returned as duplicates get it: its numbers are
// json.Number, and its structs are maps.
//
// If the action succeeds, its result is stored even if ctx has ended meanwhile. If storing the
// result fails or times out, Once returns the value and a [NotRecordedError].
func Once[T any, K Key](ctx context.Context, c *Client, scope string, key K, action func(context.Context, *Lease) (T, error), opts ...Option) (Result[T], error) {
	if hooks := c.cluster.Telemetry.Load(); hooks != nil {
		return watchOnce(ctx, hooks.Watch(ctx, "once", scope), c, scope, KeyOf(key), action, opts)
	}
	return once(ctx, c, scope, KeyOf(key), action, opts)
}

func once[T any](ctx context.Context, c *Client, scope, key string, action func(context.Context, *Lease) (T, error), opts []Option) (Result[T], error) {
	o, err := c.options(opts)
	if err != nil {
		return Result[T]{}, err
	}
	lease, err := c.lease(ctx, one(scope, key), o)
	if done, ok := err.(*AlreadyCompleteError); ok {
		return replay[T](done)
	}
	if err != nil {
		return Result[T]{}, err
	}
	value, err := perform(lease, action)
	if err != nil {
		return Result[T]{}, err
	}
	payload, err := encodeResult(lease, value)
	value = asReplayed(o.codec, value)
	if o.returnsEarly && err == nil && lease.recordEarly(payload, nil) != nil {
		return Result[T]{Value: value}, nil
	}
	err = lease.store(context.WithoutCancel(ctx), payload, err, o)
	if errors.Is(err, ErrTooLarge) {
		lease.closeLater()
	} else {
		lease.Close()
	}
	return Result[T]{Value: value}, err
}

// perform runs an action. Unless that returns a value, the lease has ended.
func perform[T any](lease *Lease, action func(context.Context, *Lease) (T, error)) (value T, err error) {
	err = lease.run(func() (err error) {
		value, err = action(lease.ctx, lease)
		return err
	})
	if err == nil && isIterator(value) {
		// The action's own body has run, and may have done more than to make the iterator.
		lease.End(errCutOff)
		err = invalid("action", "it has returned an iterator, whose body has not run")
	}
	return value, err
}

func replay[T any](done *AlreadyCompleteError) (Result[T], error) {
	result := Result[T]{Replayed: true, Empty: isEmpty(done.Payload)}
	if err := done.Decode(&result.Value); err != nil {
		return Result[T]{Replayed: true}, err
	}
	return result, nil
}
