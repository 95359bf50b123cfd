package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/wire"
)

// A recording is a result on its way into the record.
type recording struct {
	payload *Payload
	options *options
	isMark  bool
	stop    context.CancelFunc // set when it goes on behind its call; guarded by the lease's lock

	// An early recording has no caller.
	isEarly     bool
	ifTooLarge  *Payload // replaces the usual mark, unless it is nil
	traceParent string
}

// Complete stores the action's result, and ends the lease. The codec encodes the result, unless it
// is a *[Payload]. Complete takes [WithTTL], [WithTimeout] and [WithCodec]. When it returns nil, a
// majority of the nodes has the completed record on disk. If [Lease.ReceiptErr] is not nil,
// Complete ends the lease without a result, and returns that error. Every other error is a
// [NotRecordedError].
//
// If ctx ends, Complete returns, and the client keeps trying to store the result in the background.
func (l *Lease) Complete(ctx context.Context, result any, opts ...Option) error {
	if err := l.seal(); err != nil {
		return err
	}
	l.Keep()
	o, err := l.options.with(opts)
	if err != nil {
		return &NotRecordedError{l, err}
	}
	ctx, cancel := outliving(ctx)
	defer cancel()
	payload, unencodable := encode(o.codec, result)
	return l.store(ctx, payload, unencodable, o)
}

// store records a payload, or if there is none because it is unencodable, the mark.
func (l *Lease) store(ctx context.Context, payload *Payload, unencodable error, o *options) error {
	if unencodable != nil {
		err := l.record(ctx, &recording{payload: markOf(unencodable), options: o, isMark: true})
		return &NotRecordedError{l, errors.Join(fmt.Errorf("%w: %w", ErrUnencodable, unencodable), err)}
	}
	if err := l.record(ctx, &recording{payload: payload, options: o}); err != nil {
		return &NotRecordedError{l, err}
	}
	return nil
}

// record sends a complete. If that fails and may still succeed, it goes on in the background.
func (l *Lease) record(ctx context.Context, r *recording) error {
	c := l.client
	c.pending.Add()
	defer c.pending.Done()
	until := time.Now().Add(c.config.RecordWithin)
	l.beginRecording(r)
	retryable, err := l.try(ctx, r, r.options.timeout)
	if !retryable {
		return err
	}
	c.pending.Go(func() { l.retry(r, until, err) })
	return err
}

func (l *Lease) beginRecording(r *recording) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.stopRecording()
	l.isKept, l.recording, l.mark = true, r, nil
}

// recordBehind takes an early recording to its end, which includes the mark after a refusal.
func (l *Lease) recordBehind(r *recording) error {
	until := time.Now().Add(l.client.config.RecordWithin)
	retryable, err := l.try(l.client.alive, r, r.options.timeout)
	if retryable {
		err = l.retry(r, until, err)
	}
	l.mu.Lock()
	next := l.recording
	l.mu.Unlock()
	if next != nil && next.isEarly {
		err = errors.Join(err, l.recordBehind(next))
	}
	return err
}

// retry returns the outcome of its last try.
func (l *Lease) retry(r *recording, until time.Time, err error) error {
	if l.inner.Count() > 0 {
		l.inner.Wait(l.client.alive)
		until = time.Now().Add(l.client.config.RecordWithin)
	}
	ctx, stop := context.WithDeadline(l.client.alive, until)
	defer stop()
	l.mu.Lock()
	if r.stop = stop; l.recording != r {
		stop()
	}
	l.mu.Unlock()
	retryable := true
	for retryable && clock.Sleep(ctx, rand.N(defaults.PauseMax)) {
		retryable, err = l.try(ctx, r, l.client.config.RecordWithin)
	}
	l.mu.Lock()
	gaveUp := l.recording == r
	if gaveUp {
		l.recording = nil
		l.stopHeartbeats(&LeaseLostError{Reason: "kept"})
	}
	l.unlock()
	if !r.isEarly && (gaveUp || errors.Is(err, ErrLeaseLost)) {
		l.client.log().Warn("tenure: an action ran, is not recorded, and may run again", "scope", l.Name().Scope, "error", err)
	}
	return err
}

// try sends the complete with its retries, and reports whether a further try may succeed.
func (l *Lease) try(ctx context.Context, r *recording, timeout time.Duration) (retryable bool, err error) {
	if err := l.awaitInner(ctx); err != nil {
		return true, err
	}
	command := l.records
	command.Payload = (*wire.Payload)(r.payload)
	call := l.client.holderCall(ctx, wire.OpComplete, command, l.Token(), r.options)
	call.Timeout, call.TraceParent = timeout, cmp.Or(r.traceParent, call.TraceParent)
	reply, err := l.client.send(ctx, call)
	lost, isLost := errors.AsType[*LeaseLostError](err)
	isUnfit := !r.isMark && (errors.Is(err, ErrTooLarge) || errors.Is(err, code("payload_too_large")) || errors.Is(err, ErrInvalidArgument))

	l.mu.Lock()
	isFirst, isCurrent, hasEnded := err == nil && !l.hasRun, l.recording == r, l.hasEnded
	retryable = isCurrent && err != nil && !isLost && !isUnfit
	if isCurrent && !retryable {
		l.recording = nil
	}
	switch {
	case err == nil:
		l.hasRun = true
		l.conclude(&LeaseLostError{Reason: "completed", CurrentToken: l.Token()})
	case isLost:
		l.conclude(lost)
	case isUnfit && isCurrent && r.isEarly:
		l.recording = &recording{payload: markOf(err), options: l.options, isMark: true, isEarly: true}
		if r.ifTooLarge != nil && errors.Is(err, ErrTooLarge) {
			l.recording.payload = r.ifTooLarge
		}
	case isUnfit && isCurrent:
		// The options of this complete may be what was refused. Those of the acquire were accepted.
		l.mark = &recording{payload: markOf(err), options: l.options, isMark: true}
	}
	l.unlock()
	if isFirst {
		l.afterComplete(reply)
		l.client.observe(Event{Kind: EventRan, Scope: l.Name().Scope})
	}
	if isUnfit && hasEnded && !r.isEarly {
		l.Close()
	}
	return retryable, err
}

func (l *Lease) isRecorded() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasRun
}

func (l *Lease) isRecording() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.recording != nil
}

// stopRecording needs the lock.
func (l *Lease) stopRecording() {
	if l.recording != nil && l.recording.stop != nil {
		l.recording.stop()
	}
	l.recording = nil
}

// closeLater leaves the caller one more lease in which to complete with less.
func (l *Lease) closeLater() {
	l.client.pending.Go(func() {
		clock.Sleep(l.client.closing, l.options.lease)
		l.Close()
	})
}
