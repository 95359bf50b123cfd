package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/tally"
	"tenure/internal/wire"
)

// A Lease is this process's exclusive claim on one or several records. It sends heartbeats until it
// ends. Its methods are safe for concurrent use.
//
// You must end a lease from [Client.Lease] or [Client.LeaseAll]. Calls that pass a lease to your
// function, such as [Once], end it for you, and so does the middleware.
type Lease struct {
	client  *Client
	records wire.Command
	grant   *Grant
	slot    int
	options *options
	parent  context.Context
	ctx     context.Context
	cancel  context.CancelCauseFunc
	// endings counts the release or the abandon, for a shutdown.
	endings *tally.Tally
	// withdraw is set if the client chose the attempt, and a late copy of its acquire may still arrive.
	withdraw func()
	// unsettledUntil is when that copy expires, on [clock.Now].
	unsettledUntil time.Duration
	// inner counts the pending results of the calls that returned early within the action.
	inner      tally.Tally
	innerUntil atomic.Pointer[time.Time]
	// wasAsked means that the action has read MayHaveRun or the grant.
	wasAsked atomic.Bool
	// metRetryable means that a call within the action was refused with a retryable error.
	metRetryable atomic.Bool

	mu sync.Mutex
	// On [clock.Now]: until when the lease is certainly held, and when the next heartbeat is due.
	safeUntil, nextBeat time.Duration
	firstBeat           *time.Timer
	holdLimit           *time.Timer        // nil without WithMaxHold, and before the action begins
	stopBeats           context.CancelFunc // nil before the first heartbeat
	over                *LeaseLostError    // why the action must stop
	isSilent            bool               // no heartbeat is sent any more
	isGone              bool               // the token certainly holds nothing
	isKept              bool
	hasEnded            bool
	hasRun              bool       // the record is complete
	hasTold             bool       // the context is cancelled
	recording           *recording // the complete that is being sent
	mark                *recording // what End records, because the result was refused
	steps               []step
	isSealed            bool // the action has returned, so no transaction may begin
}

// Lease acquires the lease on a scope and key, and keeps it alive with heartbeats. If an earlier
// call has completed the record, the error is an [AlreadyCompleteError]. If another caller holds
// the lease, it is an [InProgressError].
//
// The caller must end the lease, usually by deferring [Lease.Close], or it can stay held until the
// process exits. Cancelling ctx cancels [Lease.Context] but does not end the lease, because the
// work may still be running.
func (c *Client) Lease(ctx context.Context, scope, key string, opts ...Option) (*Lease, error) {
	o, err := c.options(opts)
	if err != nil {
		return nil, err
	}
	return withHoldLimit(c.lease(ctx, one(scope, key), o))
}

// LeaseAll atomically acquires up to 16 records, either all of them or none, and keeps their lease
// alive with heartbeats. A positive [WithWait] is an error. The caller must end the lease, which
// applies to all its records. If no record is held, but only some are complete, or their results or
// tokens differ, the error is a [RefusedError] with the code "partly_complete".
func (c *Client) LeaseAll(ctx context.Context, names []Name, opts ...Option) (*Lease, error) {
	o, err := c.options(opts)
	if err != nil {
		return nil, err
	}
	return withHoldLimit(c.lease(ctx, several(names), o))
}

func withHoldLimit(lease *Lease, err error) (*Lease, error) {
	if err == nil {
		lease.limitHold()
	}
	return lease, err
}

// Hold acquires a lease, and keeps it alive with heartbeats while f runs. If the record is complete
// or held, f does not run, and the error matches [ErrAlreadyComplete] or [ErrInProgress]. If f
// returns nil without calling [Lease.Complete], the record is deleted, so the next caller runs
// again, except after [Lease.Keep], a receipt or a lost lease. [Lease.End] lists these rules, and
// those for an error of f, which Hold returns. If f returns nil without a stored result after the
// lease was lost, Hold returns a [LeaseLostError].
func (c *Client) Hold(ctx context.Context, scope, key string, f func(context.Context, *Lease) error, opts ...Option) error {
	lease, err := c.Lease(ctx, scope, key, opts...)
	if err != nil {
		return err
	}
	if err := lease.run(func() error { return f(lease.ctx, lease) }); err != nil {
		return err
	}
	lost := lease.loss()
	if lost = cmp.Or(lost, lease.end(nil)); lost != nil {
		return lost
	}
	return nil
}

// loss returns how the lease was lost, or nil if it is held, or its holder has ended it.
func (l *Lease) loss() *LeaseLostError {
	l.mu.Lock()
	defer l.unlock()
	if over := l.look(); over != nil && !l.hasRun && !l.isOwnEnd(over) {
		return over
	}
	return nil
}

func (c *Client) lease(ctx context.Context, records wire.Command, o *options) (*Lease, error) {
	began := time.Now()
	grant, reply, err := c.acquire(ctx, records, o)
	scope := firstName(&records).Scope
	if o.wait > 0 && !o.isConsumer {
		c.observe(Event{Kind: EventWaited, Scope: scope, Duration: time.Since(began)})
	}
	if err != nil {
		if _, isReplay := err.(*AlreadyCompleteError); isReplay {
			c.observe(Event{Kind: EventReplayed, Scope: scope})
		}
		noteRetryable(ctx, err)
		return nil, c.reportRefusal(records, err, o)
	}
	if len(grant.TookOver) > 0 {
		c.observe(Event{Kind: EventTookOver, Scope: scope})
	}
	held, sentAt := granted(records, reply.Answer, o), reply.SentAt
	// A lease counts from the send, and after a long wait much of it is over on that count.
	ends, confirming := time.Now().Add(o.timeout), ctx
	if o.attempt != nil {
		confirming = c.alive // it is never withdrawn, so it must become a lease that can be ended
	}
	for clock.Now() >= sentAt+o.lease/defaults.Heartbeats {
		if sentAt, err = c.beat(confirming, held, grant.Token, o, time.Until(ends)); err != nil {
			if lost, ok := errors.AsType[*LeaseLostError](err); ok {
				return nil, lost
			}
			if o.attempt == nil && ctx.Err() != nil {
				c.giveUpAttempt(records, grant.Attempt, o)
				return nil, interruption(ctx)
			}
			why := errors.New("it was acquired, and no heartbeat succeeded in time: " + unprefixed(err))
			return nil, c.abandonAttempt(records, &UnknownError{Attempt: grant.Attempt, Err: why}, o)
		}
	}
	lease := c.newLease(ctx, held, grant, sentAt, o)
	lease.slot, lease.unsettledUntil = reply.Slot, reply.UnsettledUntil
	if reply.Unsettled && o.attempt == nil {
		lease.withdraw = c.withdrawal(records, grant.Attempt, o)
	}
	if ctx.Err() != nil {
		c.withdrawals.Go(lease.endUnused)
		return nil, interruption(ctx)
	}
	return lease, nil
}

func (c *Client) newLease(ctx context.Context, records wire.Command, grant *Grant, sentAt time.Duration, o *options) *Lease {
	l := &Lease{client: c, records: records, grant: grant, options: o, parent: ctx, endings: &c.pending}
	l.ctx, l.cancel = context.WithCancelCause(enclose(ctx, l))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.renew(sentAt)
	// Most actions end before their first heartbeat, and need no goroutine.
	l.firstBeat = time.AfterFunc(l.nextBeat-clock.Now(), l.sendHeartbeats)
	return l
}

func firstName(records *wire.Command) Name {
	if records.Name != nil {
		return Name(*records.Name)
	}
	if len(records.Names) == 0 {
		return Name{}
	}
	return Name(records.Names[0])
}

// Name returns the scope and key of the record, or of the first of several.
func (l *Lease) Name() Name { return firstName(&l.records) }

// Token returns the fencing token, which increases with each new holder. Pass it to the system that
// you write to, so that the system can reject a token smaller than one it has seen. A lease that is
// resumed with [WithAttempt] keeps its token.
func (l *Lease) Token() uint64 { return l.grant.Token }

// Grant returns the cluster's response that granted the lease. Unless the lease was resumed, the
// response lists the previous holders that it took over from. A call counts as a call of
// [Lease.MayHaveRun].
func (l *Lease) Grant() Grant {
	l.wasAsked.Store(true)
	return *l.grant
}

// MayHaveRun reports whether an earlier attempt may have had the action's effect, for example
// before a crash. If so, check for that effect before you repeat it. It is false if the earlier
// attempt's record was released or has outlived its TTL.
//
// After this call, an error abandons the lease by default, so that the retry checks too.
func (l *Lease) MayHaveRun() bool {
	l.wasAsked.Store(true)
	return l.grant.MayHaveRun()
}

// Context returns a child of the context that acquired the lease. It is cancelled when the lease is
// lost, ends or is about to expire. Its [context.Cause] is then a [LeaseLostError]. An erase or an
// operator's action is noticed only at the next heartbeat.
func (l *Lease) Context() context.Context { return l.ctx }

// Err returns a [LeaseLostError] if the lease is known to be lost, may have expired, or was ended
// by its holder, and otherwise nil. It sends no request but reads the clock, so after a pause of
// the process it reports a loss sooner than [Lease.Context] does.
func (l *Lease) Err() error {
	l.mu.Lock()
	defer l.unlock()
	if over := l.look(); over != nil {
		return over
	}
	return nil
}

// Keep marks the action's outcome as unknown. If the lease then ends without a result, it is not
// released but expires: see [Keep]. An explicit [Lease.Release] still deletes the record.
func (l *Lease) Keep() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isKept = true
}

// Release ends the lease by deleting its record, even if an earlier attempt may have run, and stops
// trying to store a pending result. The next caller runs the action as a first attempt. If the
// record is already complete, taken over or gone, nothing changes, and the error matches
// [ErrLeaseLost]. After a lost response, the call may return nil instead.
//
// It also works with a context that has already ended. If ctx ends during the call, or the cluster
// does not answer in time, the release continues in the background. With [WithAttempt], the call
// instead ignores the end of ctx, and makes no background retries.
func (l *Lease) Release(ctx context.Context) error {
	if ctx.Err() != nil || l.isResumable() {
		ctx = context.WithoutCancel(ctx)
	}
	// The lease's own context, which is cancelled first, may be the one that was given.
	ctx, cancel := outliving(ctx)
	defer cancel()
	l.endings.Add()
	defer l.endings.Done()
	l.mu.Lock()
	l.hasEnded, l.mark = true, nil
	l.stopRecording()
	l.unlock()
	if err := l.awaitInnerOrDefer(ctx, func() { l.logEnding(Release, l.releaseNow(l.client.alive)) }); err != nil {
		return err
	}
	return l.releaseNow(ctx)
}

func (l *Lease) releaseNow(ctx context.Context) error {
	l.mu.Lock()
	l.conclude(&LeaseLostError{Reason: "released"})
	l.unlock()
	return l.sendEnding(ctx, Release, l.options.timeout)
}

// outliving returns a context that ends with ctx, unless the end of a lease is the cause.
func outliving(ctx context.Context) (context.Context, context.CancelFunc) {
	detached, cancel := context.WithCancelCause(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() {
		if cause := context.Cause(ctx); !errors.Is(cause, ErrLeaseLost) {
			cancel(cause)
		}
	})
	return detached, func() { stop(); cancel(nil) }
}

// Close ends the lease as if its action had failed (see [Lease.End]), which usually releases it. It
// does nothing if the lease was already completed or released, so it is safe to defer after
// [Client.Lease] or [Client.LeaseAll]. Do not call it in the action of [Once], which still needs
// the lease to store the result. Close always returns nil.
func (l *Lease) Close() error {
	l.End(errFailed)
	return nil
}

// End ends the lease without a result. err is the error with which the action stopped, and decides
// whether the lease is released ([Release]), abandoned ([Abandon]) or left to expire ([Keep]). The
// first matching row applies:
//
//	[ErrUnsure], Keep was called, or not renewed in time   Keep
//	any, after the time of [WithMaxHold]                   Abandon; Keep with WithOnError(Keep)
//	nil                                                    Release
//	[ErrNotBegun]                                          Release; Abandon if MayHaveRun
//	a cancellation or timeout, or the context has ended    Abandon
//	any other, with [WithOnError]                          as given
//	any other, after a call of [Lease.MayHaveRun]          Abandon
//	any other                                              Release; Abandon if MayHaveRun or manual
//
// If a [Transaction] has found a receipt or may have committed one, the lease is abandoned instead
// of released.
//
// End does nothing after Complete, Release or an earlier End, with one exception: if Complete's
// result was refused as too large or invalid, End completes the record with a marker, so that
// duplicates get [ErrNotKept]. In an outage, the client retries a release or an abandon in the
// background for up to the rest of the lease, except with [WithAttempt].
func (l *Lease) End(err error) { l.end(err) }

// end returns a [LeaseLostError] if only the ending has found out that the lease was lost.
func (l *Lease) end(err error) *LeaseLostError {
	l.endings.Add()
	defer l.endings.Done()
	l.mu.Lock()
	hadEnded := l.hasEnded
	l.hasEnded = true
	l.liftHoldLimit()
	if mark := l.mark; mark != nil {
		l.unlock()
		l.record(context.WithoutCancel(l.parent), mark)
		return nil
	}
	if hadEnded || l.isGone || l.recording != nil {
		l.unlock()
		return nil
	}
	l.unlock()
	isCut := l.parent.Err() != nil
	if l.awaitInnerOrDefer(l.client.alive, func() { l.endNow(l.client.alive, err, isCut) }) != nil {
		return nil
	}
	return l.endNow(context.WithoutCancel(l.parent), err, isCut)
}

func (l *Lease) endNow(ctx context.Context, err error, isCut bool) *LeaseLostError {
	l.mu.Lock()
	if l.isGone || l.recording != nil {
		l.unlock()
		return nil
	}
	over := l.look()
	// After WithMaxHold the lease may still be valid, and the next holder need not wait for it to expire.
	isPastMaxHold := over != nil && over.Reason == reasonMaxHold
	ending := chooseEnding(facts{
		grant: l.grant, err: err, isCut: isCut, isKept: over != nil && !isPastMaxHold || l.isKept,
		isPastMaxHold: isPastMaxHold, onError: l.options.onError, hasReceipt: slices.ContainsFunc(l.steps, step.mayHaveReceipt), isLock: l.options.isLock,
		wasAsked: l.wasAsked.Load(),
	})
	left := l.safeUntil - clock.Now()
	if isPastMaxHold {
		left = l.options.timeout // no time passes on the cluster during an outage
	}
	l.stopHeartbeats(&LeaseLostError{Reason: pastTense[ending]})
	l.unlock()
	if ending == Keep {
		return nil
	}
	err = l.sendEnding(ctx, ending, min(l.options.timeout, left))
	l.logEnding(ending, err)
	lost, isLost := err.(*LeaseLostError)
	if !isLost || isPastMaxHold || lost.CurrentToken == l.Token() {
		return nil
	}
	l.reportLoss(lost)
	return lost
}

// mayBegin returns why the action must not begin, if it must not.
func (l *Lease) mayBegin() error {
	if l.parent.Err() != nil {
		return interruption(l.parent)
	}
	return l.Err()
}

// run calls the action. Unless run returns nil, the lease has ended, also after a panic.
func (l *Lease) run(action func() error) error {
	if err := l.mayBegin(); err != nil {
		l.End(ErrNotBegun)
		return err
	}
	l.limitHold()
	err := errFailed
	defer func() {
		if err != nil {
			l.End(err)
		}
	}()
	if err = action(); err == nil {
		return l.seal()
	}
	if errors.Is(err, ErrNotBegun) {
		return spent{explain(l.ctx, err)}
	}
	return explain(l.ctx, err)
}

// explain adds the loss of the lease to the error of an action that was cancelled because of it.
func explain(ctx context.Context, err error) error {
	if !errors.Is(err, context.Canceled) || errors.Is(err, ErrLeaseLost) {
		return err
	}
	if lost, ok := context.Cause(ctx).(*LeaseLostError); ok {
		return fmt.Errorf("%w: %w", lost, err)
	}
	return err
}
