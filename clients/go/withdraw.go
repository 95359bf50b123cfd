package tenure

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"tenure/internal/wire"
)

// An acquire that its caller gives up may still be granted, and then nobody ends that lease. The
// client cleans up, but must never end a lease that a program has resumed with the attempt's ID.

// Withdraw ends the lease that an attempt holds, if any, and removes the attempt from the record's
// queue. It never acquires. Use it after an [UnknownError] if you will not resume that attempt and
// its action has not started: the next holder may not see MayHaveRun. An acquire that is delayed in
// the network can still be granted afterwards.
func (c *Client) Withdraw(ctx context.Context, scope, key, attempt string, opts ...Option) error {
	o, err := c.options(opts)
	if err != nil {
		return err
	}
	return c.withdraw(ctx, wire.Name{Scope: scope, Key: key}, attempt, o)
}

func (c *Client) withdraw(ctx context.Context, name wire.Name, attempt string, o *options) error {
	_, err := c.send(ctx, c.newCall(ctx, wire.OpWithdraw, wire.Command{Name: &name, Attempt: &attempt, Limit: o.slots()}, o))
	return err
}

// abandonAttempt is the one place that cleans up after an acquire has failed with err. It returns the
// error for the caller, which has the attempt's ID only if nothing is cleaned up.
func (c *Client) abandonAttempt(records wire.Command, err error, o *options) error {
	unknown, ok := err.(*UnknownError)
	if !ok || !o.isUnresumable {
		return err
	}
	c.giveUpAttempt(records, unknown.Attempt, o)
	return &UnknownError{Err: unknown.Err}
}

// reportRefusal returns the error of an acquire for a lease. If a resend has found another holder or
// fingerprint, the caller needs to know only that, and the earlier send is withdrawn.
func (c *Client) reportRefusal(records wire.Command, err error, o *options) error {
	unknown, ok := err.(*UnknownError)
	if !ok || o.attempt != nil || o.isLock {
		return err
	}
	switch unknown.Err.(type) {
	case *InProgressError, *FingerprintMismatchError:
	default:
		return err
	}
	if !o.isUnresumable { // otherwise abandonAttempt has done so
		c.withdrawInBackground(records, unknown.Attempt, o)
	}
	return unknown.Err
}

// withdrawal returns the function that withdraws an attempt.
func (c *Client) withdrawal(records wire.Command, attempt string, o *options) func() {
	return func() { c.withdrawInBackground(records, attempt, o) }
}

// afterComplete withdraws the attempt if a late copy of its acquire could outlive the completed record,
// and so take the key again. Otherwise a withdrawal would cost a commit for nothing.
func (l *Lease) afterComplete(reply wire.Reply) {
	if l.withdraw == nil || reply.At == nil {
		return
	}
	if ttlMs := reply.ExpiresMs - reply.At.NowMs; ttlMs < (l.unsettledUntil - reply.SentAt).Milliseconds() {
		l.withdraw()
	}
}

// giveUpAttempt withdraws an attempt, except that of a lock, whose waiter may try again.
func (c *Client) giveUpAttempt(records wire.Command, attempt string, o *options) {
	if o.isLock {
		o.waiter.isInDoubt = true
	} else {
		c.withdrawInBackground(records, attempt, o)
	}
}

func (c *Client) withdrawInBackground(records wire.Command, attempt string, o *options) {
	names := records.Names
	if records.Name != nil {
		names = []wire.Name{*records.Name}
	}
	background := *o
	background.timeout = c.config.Timeout
	withdrawAll := func() {
		for _, name := range names {
			err := c.withdraw(c.alive, name, attempt, &background)
			if err != nil && c.alive.Err() == nil {
				level := slog.LevelDebug
				if c.closing.Err() != nil {
					level = slog.LevelWarn
				}
				c.log().Log(c.alive, level, "tenure: an acquire is not withdrawn, so its lease may have to expire", "scope", name.Scope, "error", err)
			}
			if isUnanswered(err) {
				return
			}
		}
	}
	c.withdrawals.Go(withdrawAll)
	// A delayed request can arrive until its not_after_ms.
	acquire := wire.Call{Wait: o.wait, Timeout: o.timeout, SendTimeout: c.config.SendTimeout, ExpiresEarly: o.isUnresumable}
	time.AfterFunc(acquire.MaxValidity(), withdrawAll)
}

// orphans has an *orphan for each attempt whose caller has left while the response was on its way.
// All clients of the process share it, because any of them can resume an attempt.
var orphans sync.Map

type orphan struct {
	// decided is for the first of two: a call that resumes the attempt, or the response.
	decided sync.Once
	ended   chan struct{}
}

// orphan returns the function that gets the late response, and ends its grant.
func (c *Client) orphan(ctx context.Context, records wire.Command, attempt string, o *options) func(wire.Reply) {
	entry := &orphan{ended: make(chan struct{})}
	orphans.Store(attempt, entry)
	return func(late wire.Reply) {
		defer close(entry.ended)
		defer orphans.Delete(attempt)
		isUnused := false
		entry.decided.Do(func() { isUnused = true })
		// A resumed grant may be one that another process has got with the same attempt.
		if !isUnused || late.Answer == nil || late.Outcome != "acquired" || late.Resumed && !o.isUnresumable {
			return
		}
		own := *o
		if !o.isUnresumable {
			own.attempt = &attempt // so that the ending is not retried later
		}
		records.NotAfterMs = 0
		c.newLease(ctx, granted(records, late.Answer, o), grantOf(late.Answer, attempt), late.SentAt, &own).endUnused()
	}
}

// endUnused ends a lease that its caller never got. For a shutdown, that counts as a withdrawal.
func (l *Lease) endUnused() {
	l.endings = &l.client.withdrawals
	l.End(ErrNotBegun)
}

// adoptOrphan cancels the cleanup of an attempt that is being resumed, or waits for its end.
func adoptOrphan(ctx context.Context, attempt string) {
	found, ok := orphans.Load(attempt)
	if !ok {
		return
	}
	entry, isAdopted := found.(*orphan), false
	if entry.decided.Do(func() { isAdopted = true }); isAdopted {
		orphans.Delete(attempt)
		return
	}
	select {
	case <-entry.ended:
	case <-ctx.Done():
	}
}
