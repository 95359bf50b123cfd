package tenure

import (
	"context"
	"database/sql"
	"errors"
	"math/rand/v2"
	"slices"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/telemetry"
	"tenure/internal/wire"
)

const (
	// maxRuns is the maximum number of runs of one call that lose their lease or find their receipt busy.
	maxRuns = 3
	// tryWait is how long one attempt waits for another holder.
	tryWait = 5 * time.Second
	// tryGrace is how long the last attempt may take beyond the call's wait.
	tryGrace           = time.Second
	backoffMax         = 2 * time.Second
	delayMin, delayMax = time.Second, 5 * time.Second
	recordPoll         = 20 * time.Millisecond
)

// Consumed is the result of [Consume]. The message is done, so acknowledge it.
type Consumed struct {
	// Ran is true if this call ran the action, and false if the message was a duplicate.
	Ran bool
	// Recorded is false if the action has returned, but the cluster has not stored that. The client
	// keeps trying in the background, unless the lease was lost. A duplicate may then run again.
	Recorded bool
}

// ErrRetryLater means that [Consume] could not process a message in time, through no fault of the
// message. [RetryLaterError] has the details. Test for it first, because it wraps other kinds.
var ErrRetryLater = errors.New("tenure: deliver the message again later")

// A RetryLaterError asks for another delivery of a message. That delivery should not count as one of
// the message's attempts.
type RetryLaterError struct {
	// Delay is how long to wait before the next delivery: from 1 to 5 s.
	Delay time.Duration
	// Err is the last obstacle, such as an [InProgressError], [ErrUnavailable] or [ErrClosed].
	Err error
}

func (e *RetryLaterError) Error() string { return ErrRetryLater.Error() + ": " + unprefixed(e.Err) }

// Is makes [errors.Is] match this error with [ErrRetryLater].
func (e *RetryLaterError) Is(target error) bool { return target == ErrRetryLater }

func (e *RetryLaterError) Unwrap() error { return e.Err }

// Consume runs action for a queue's message, unless a record says that the message is done. If it
// returns no error, acknowledge the message.
//
// Unlike [Once], it waits through a held lease, an outage and every refusal of the cluster. By
// default it waits until ctx ends. After [WithWait], which counts from the call's start but never
// cuts an action short, or when the client is closed, it returns a [RetryLaterError]. Its only
// other errors are [ErrFingerprintMismatch], [ErrInvalidArgument], [Lease.ReceiptErr], and those of
// ctx and of the action.
//
// An error of the action ends the lease as in Once. If the action has only stopped because its
// lease was lost or its receipt was busy, it runs again with [Lease.MayHaveRun], up to three times
// in all. After the action has returned nil, it never runs again in this call, and a failure to
// record that is no error: see [Consumed]. So an action that stops early must return an error.
// Begin and end each transaction inside the action.
//
// Consume takes the options of Once, except [WithAttempt] and [WithReturnEarly].
func Consume[K Key](ctx context.Context, c *Client, scope string, key K, action func(context.Context, *Lease) error, opts ...Option) (Consumed, error) {
	own := func(o *options) { o.wait, o.isConsumer = forever, true }
	o, err := c.options(append([]Option{own}, opts...))
	if err != nil {
		return Consumed{}, err
	}
	name := Name{scope, KeyOf(key)}
	isSame := func(l *Lease) bool { return l.client == c && l.Name() == name && l.Err() == nil }
	switch {
	case o.attempt != nil || o.returnsEarly:
		return Consumed{}, invalid("options", "Consume takes neither WithAttempt nor WithReturnEarly")
	case slices.ContainsFunc(enclosureOf(ctx).all(), isSame):
		return Consumed{}, invalid("action", "a nested Consume of the same record would wait for itself")
	}
	o.isUnresumable = true
	call := consumption{client: c, name: name, options: o, action: action, began: time.Now()}
	for {
		switch ending, err := call.watch(ctx); {
		case ending == wasDuplicate:
			return Consumed{Recorded: true}, nil
		case ending == hasReturned:
			if err != nil {
				c.log().Warn("tenure: a message is done, but not recorded", "scope", scope, "error", err)
			}
			return Consumed{Ran: true, Recorded: err == nil}, nil
		case ending == hasFailed:
			return Consumed{}, err
		case ending == gaveUp || call.runs >= maxRuns || call.left() == 0:
			return Consumed{}, retryLater(err)
		}
	}
}

// A consumption is one call of [Consume]. Each of its runs acquires the record, and calls the action.
type consumption struct {
	client  *Client
	name    Name
	options *options
	action  func(context.Context, *Lease) error
	began   time.Time
	runs    int
}

// A runEnding says what the error of a run means.
type runEnding int

const (
	hasFailed runEnding = iota // the error is for the caller
	wasDuplicate
	hasReturned    // an error is that of the recording
	wasInterrupted // by the loss of the lease, or by a busy receipt
	gaveUp         // before it got the lease
)

func (s *consumption) left() time.Duration { return max(0, s.options.wait-time.Since(s.began)) }

// watch gives a run the span and the metrics of a Once.
func (s *consumption) watch(ctx context.Context) (ending runEnding, err error) {
	hooks := s.client.cluster.Telemetry.Load()
	if hooks == nil {
		return s.run(ctx, nil)
	}
	w := hooks.Watch(ctx, "once", s.name.Scope)
	defer func() {
		if ending == wasDuplicate {
			w.Note("replayed")
		}
		w.End(err)
	}()
	return s.run(w.Wait(ctx, s.name.Key), w)
}

func (s *consumption) run(ctx context.Context, w telemetry.Watch) (runEnding, error) {
	held, cancel := context.WithCancel(ctx)
	defer cancel()
	lease, err := s.acquireUnlessClosed(held, cancel)
	switch {
	case err == nil:
	case errors.Is(err, ErrAlreadyComplete):
		return wasDuplicate, nil
	case ctx.Err() != nil:
		return hasFailed, interruption(ctx)
	case isObstacle(err):
		return gaveUp, err
	default:
		return hasFailed, err
	}
	if s.runs++; s.runs > 1 && !lease.grant.MayHaveRun() {
		lease.grant.Resumed = true // the record of the last run was deleted
	}
	act := func(ctx context.Context) error { return s.action(ctx, lease) }
	mayRunAgain, began := true, clock.Now()
	err = lease.run(func() (err error) {
		if w != nil {
			err = watchAction(lease.ctx, w, lease, act)
		} else {
			err = act(lease.ctx)
		}
		isPastMaxHold := s.options.maxHold > 0 && clock.Now()-began >= s.options.maxHold
		mayRunAgain = err != nil && !isPastMaxHold
		return err
	})
	switch {
	case err == nil:
		return hasReturned, s.record(ctx, lease)
	case mayRunAgain && ctx.Err() == nil:
		if trouble := lease.ownTrouble(err); trouble != nil {
			return wasInterrupted, trouble
		}
	}
	return hasFailed, err
}

// acquireUnlessClosed calls cancel if the client is closed during the wait, but not during the action.
func (s *consumption) acquireUnlessClosed(ctx context.Context, cancel func()) (*Lease, error) {
	c, began := s.client, time.Now()
	// A shutdown waits for the withdrawal that this may begin.
	c.withdrawals.Add()
	defer c.withdrawals.Done()
	stop := context.AfterFunc(c.closing, cancel)
	lease, err := s.acquire(ctx)
	if s.options.wait > 0 {
		c.observe(Event{Kind: EventWaited, Scope: s.name.Scope, Duration: time.Since(began)})
	}
	if err == nil || errors.Is(err, ErrAlreadyComplete) {
		c.waitLog.NoteProgress(s.name.Scope)
	}
	if stop() || errors.Is(err, ErrAlreadyComplete) {
		return lease, err
	}
	if lease != nil {
		c.withdrawals.Go(lease.endUnused)
	}
	return nil, ErrClosed
}

func (s *consumption) acquire(ctx context.Context) (*Lease, error) {
	// The first try does not wait, so that a record that awaits an operator is logged at once.
	for wait, backoff := time.Duration(0), defaults.PauseMin; ; wait = tryWait {
		lease, err := s.try(ctx, wait)
		if !isObstacle(err) || ctx.Err() != nil || errors.Is(err, ErrClosed) {
			return lease, err
		}
		// A node or a gateway does not read a huge request, so it cannot name the invalid field.
		if len(s.name.Key) > 4*keyCharacters {
			return nil, invalid("key", "must have at most %d characters", keyCharacters)
		}
		s.logWait(err)
		if backoff = min(4*backoff, backoffMax); holderOf(err) != nil {
			backoff = defaults.PauseMin
		}
		if !clock.Sleep(ctx, min(backoff/2+rand.N(backoff/2), s.left())) || s.left() == 0 {
			return nil, err
		}
	}
}

// try makes one attempt, which is withdrawn if its outcome is unknown.
func (s *consumption) try(ctx context.Context, wait time.Duration) (*Lease, error) {
	o, left := *s.options, s.left()
	if o.wait > 0 {
		o.wait = min(left, wait)
		o.acquireTimeout = min(o.timeout, left-o.wait+tryGrace)
	}
	lease, err := s.client.lease(ctx, one(s.name.Scope, s.name.Key), &o)
	if err != nil {
		return nil, err
	}
	if err := lease.Err(); err != nil {
		lease.End(ErrNotBegun)
		return nil, err
	}
	return lease, nil
}

// record tries for one lease period, or until ctx ends. After that, the lease goes on trying by itself.
func (s *consumption) record(ctx context.Context, lease *Lease) error {
	o := *s.options
	until := time.Now().Add(o.lease)
	o.timeout = min(o.timeout, o.lease)
	payload, unencodable := encode(o.codec, struct{}{})
	err := lease.store(context.WithoutCancel(lease.parent), payload, unencodable, &o)
	lease.Close()
	for lease.isRecording() && time.Now().Before(until) && clock.Sleep(ctx, recordPoll) {
	}
	if lease.isRecorded() {
		return nil
	}
	return err
}

// logWait logs what needs a person at once, and what normally passes only after a minute.
func (s *consumption) logWait(cause error) {
	_, isRefused := errors.AsType[*RefusedError](cause)
	busy, isBusy := errors.AsType[*InProgressError](cause)
	needsPerson := isRefused || isBusy && busy.Expired || wire.DenialOf(cause) != wire.NotDenied
	mayBeMisconfigured := s.client.waitLog.IsFirstFailure() && !s.client.cluster.HasResponded.Load()
	if s.client.waitLog.IsDue(s.name.Scope, needsPerson, s.began, time.Now()) || mayBeMisconfigured {
		s.client.log().Warn("tenure: a message is waiting", "scope", s.name.Scope, "error", cause)
	}
}

// isObstacle reports whether a later attempt may succeed after this error of an acquire.
func isObstacle(err error) bool {
	isFinal := errors.Is(err, ErrAlreadyComplete) || errors.Is(err, ErrFingerprintMismatch) || errors.Is(err, ErrInvalidArgument)
	return err != nil && !isFinal
}

// holderOf returns nil unless another caller has the record, with a lease that has not expired.
func holderOf(err error) *InProgressError {
	if busy, ok := errors.AsType[*InProgressError](err); ok && !busy.Expired {
		return busy
	}
	return nil
}

func retryLater(cause error) error {
	if busy := holderOf(cause); busy != nil {
		return &RetryLaterError{min(max(busy.RetryAfter, delayMin), delayMax), cause}
	}
	return &RetryLaterError{delayMax, cause}
}

// ownTrouble returns the loss of this ended lease, or its busy receipt, if that is why its action has failed.
func (l *Lease) ownTrouble(err error) error {
	if busy := (lockedReceipt{}); l.ReceiptErr() == busy && errors.Is(err, busy) {
		return busy
	}
	lost, _ := l.Err().(*LeaseLostError)
	if lost == nil || l.isRecorded() || !slices.Contains([]string{"expired", "absent", "stolen", "completed"}, lost.Reason) {
		return nil
	}
	// database/sql rolls a transaction back when its context ends, and may then only say that it is over.
	if errors.Is(err, lost) || errors.Is(err, sql.ErrTxDone) {
		return lost
	}
	return nil
}
