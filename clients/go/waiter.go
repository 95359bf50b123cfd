package tenure

import (
	"context"
	"errors"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/wire"
)

// A waiter is the wait of one call of [Client.Lock]. All its tries have the same attempt, so that it
// never queues behind its own unused grant.
type waiter struct {
	client  *Client
	record  wire.Command
	options *options
	attempt string
	// isInDoubt means that a send may have taken the record unnoticed, or still may.
	isInDoubt bool

	outageBegan time.Time
	hasWarned   bool
}

// awaitLock acquires a lock. A shutdown cancels the wait.
func (c *Client) awaitLock(ctx context.Context, cancel context.CancelCauseFunc, record wire.Command, o *options) (*Lease, error) {
	open := c.closing
	if open.Err() != nil && c.isInAction(ctx) {
		open = c.closed
	}
	if open.Err() != nil {
		return nil, ErrClosed
	}
	detach := context.AfterFunc(open, func() { cancel(ErrClosed) })
	w := &waiter{client: c, record: record, options: o, attempt: NewAttempt()}
	lease, err := w.acquire(ctx)
	if w.isInDoubt && err == nil {
		// A late copy of the acquire could take the lock again.
		lease.withdraw = w.withdraw
	} else if w.isInDoubt {
		w.withdraw()
	}
	if !detach() {
		if err == nil {
			c.withdrawals.Go(lease.endUnused)
		}
		return nil, ErrClosed
	}
	// The attempt is withdrawn, so the caller only needs to know why it has no lock.
	if unknown, ok := err.(*UnknownError); ok && (errors.Is(err, ErrInProgress) || ctx.Err() != nil) {
		err = unknown.Err
	}
	return lease, err
}

// acquire tries again after an outage, and after a grant that expired before it could be used.
func (w *waiter) acquire(ctx context.Context) (*Lease, error) {
	until := time.Now().Add(w.options.wait)
	for left := w.options.wait; ; {
		try := *w.options
		try.wait, try.waiter = left, w
		lease, err := w.client.lease(ctx, w.record, &try)
		if left = time.Until(until) - defaults.PauseMax; err == nil || left <= 0 || ctx.Err() != nil || !w.mayPass(err) {
			return lease, err
		}
		w.noteRetry(unprefixed(err))
		if !clock.Sleep(ctx, defaults.PauseMax) {
			return nil, interruption(ctx)
		}
	}
}

// mayPass reports whether a later try can succeed without a change of the program or its settings.
func (w *waiter) mayPass(err error) bool {
	if refused, ok := errors.AsType[*RefusedError](err); ok {
		return w.options.wait == forever && (refused.Code == "restoring" || refused.Code == "storage_full")
	}
	return errors.Is(err, ErrLeaseLost) || errors.Is(err, ErrUnknown)
}

// noteRetry warns once per outage, which would otherwise look like a held lock.
func (w *waiter) noteRetry(obstacle string) {
	switch {
	case obstacle == "":
		w.outageBegan, w.hasWarned = time.Time{}, false
	case w.outageBegan.IsZero():
		w.outageBegan = time.Now()
	case !w.hasWarned && time.Since(w.outageBegan) >= w.options.timeout:
		w.hasWarned = true
		w.client.log().Warn("tenure: the cluster is unavailable; still waiting for the lock", "scope", w.record.Scope, "error", obstacle)
	}
}

func (w *waiter) withdraw() { w.client.withdrawInBackground(w.record, w.attempt, w.options) }
