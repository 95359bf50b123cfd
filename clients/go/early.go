package tenure

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tenure/internal/clock"
	"tenure/internal/early"
	"tenure/internal/wire"
)

// The conditions of [WithReturnEarly].
const (
	earlyMaxResults = 1000
	earlyMaxBytes   = 16 << 20
	earlyMaxAge     = 2 * time.Second
	earlyMinLease   = time.Second
)

func init() {
	early.Record = func(lease, payload, ifTooLarge any) <-chan struct{} {
		return lease.(*Lease).recordEarly(payload.(*Payload).clone(), ifTooLarge.(*Payload))
	}
}

// An earlyResult is being recorded after its call has returned.
type earlyResult struct {
	name  Name
	size  int
	since time.Duration
	done  chan struct{}
}

// earlyResults has the pending results of a client.
type earlyResults struct {
	lastCompleteFailed atomic.Bool
	byName             sync.Map // of *earlyResult

	mu    sync.Mutex
	byAge []*earlyResult
	bytes int
}

// admit returns nil if the call must wait.
func (e *earlyResults) admit(name Name, size int, now time.Duration) *earlyResult {
	e.mu.Lock()
	defer e.mu.Unlock()
	isStalled := len(e.byAge) > 0 && now-e.byAge[0].since > earlyMaxAge
	if e.lastCompleteFailed.Load() || isStalled || len(e.byAge) >= earlyMaxResults || e.bytes+size > earlyMaxBytes {
		return nil
	}
	result := &earlyResult{name, size, now, make(chan struct{})}
	e.byAge, e.bytes = append(e.byAge, result), e.bytes+size
	e.byName.Store(name, result)
	return result
}

func (e *earlyResults) remove(result *earlyResult) {
	e.mu.Lock()
	defer e.mu.Unlock()
	i := slices.Index(e.byAge, result)
	e.byAge, e.bytes = slices.Delete(e.byAge, i, i+1), e.bytes-result.size
	e.byName.CompareAndDelete(result.name, result)
	close(result.done)
}

// await makes a duplicate wait for the pending result of its record.
func (e *earlyResults) await(ctx context.Context, name Name, timeout time.Duration) {
	if result, ok := e.byName.Load(name); ok {
		select {
		case <-result.(*earlyResult).done:
		case <-ctx.Done():
		case <-time.After(timeout):
		}
	}
}

// awaitInner waits for the pending results of the action. All waits of a lease share one timeout.
func (l *Lease) awaitInner(ctx context.Context) error {
	if l.inner.Count() == 0 {
		return nil
	}
	until := time.Now().Add(l.options.timeout)
	l.innerUntil.CompareAndSwap(nil, &until)
	limited, cancel := context.WithDeadline(ctx, *l.innerUntil.Load())
	defer cancel()
	switch {
	case l.inner.Wait(limited) == nil:
		return nil
	case ctx.Err() != nil:
		return interruption(ctx)
	}
	return fmt.Errorf("%w; the result of an inner call is not recorded yet", ErrUnavailable)
}

// awaitInnerOrDefer is awaitInner before a release or an abandon. After an error, end runs later.
func (l *Lease) awaitInnerOrDefer(ctx context.Context, end func()) error {
	if l.isResumable() {
		l.inner.Wait(l.client.alive)
		return nil
	}
	err := l.awaitInner(ctx)
	if err != nil {
		l.endings.Go(func() {
			l.inner.Wait(l.client.alive)
			end()
		})
	}
	return err
}

// recordEarly is [early.Record]. ifTooLarge may be nil.
func (l *Lease) recordEarly(payload, ifTooLarge *Payload) <-chan struct{} {
	c := l.client
	// This comes before the check, so that a shutdown either is seen or waits.
	c.pending.Add()
	defer c.pending.Done()
	if l.awaitInner(c.alive) != nil || c.closing.Err() != nil || l.grant.Manual || check(&wire.Command{Payload: (*wire.Payload)(payload)}) != nil || !l.sealWithMargin() {
		return nil
	}
	result := c.early.admit(l.Name(), sizeOf(payload), clock.Now())
	if result == nil {
		return nil
	}
	enclosing := enclosureOf(l.ctx).outer.all()
	for _, outer := range enclosing {
		outer.inner.Add()
	}
	r := &recording{payload: payload, ifTooLarge: ifTooLarge, options: l.options, isEarly: true}
	// A framework may reuse the caller's context as soon as the call has returned.
	r.traceParent = c.traceParent(l.parent)
	l.beginRecording(r)
	l.cancel(&LeaseLostError{Reason: "completed", CurrentToken: l.Token()})
	c.pending.Go(func() {
		if err := l.recordBehind(r); err != nil {
			c.log().Warn("tenure: a call returned early, and its result was not recorded", "scope", l.Name().Scope, "may_run_again", !l.isRecorded(), "error", err)
			c.observe(Event{Kind: EventNotRecorded, Scope: l.Name().Scope})
		}
		c.early.remove(result)
		for _, outer := range enclosing {
			outer.inner.Done()
		}
	})
	return result.done
}

// sealWithMargin refuses further transactions, and reports whether the lease is valid by a wide margin.
func (l *Lease) sealWithMargin() bool {
	l.mu.Lock()
	defer l.unlock()
	l.isSealed = true
	return l.look() == nil && l.blocker() == nil && l.safeUntil-clock.Now() >= max(l.options.lease/2, earlyMinLease)
}

func sizeOf(p *Payload) int {
	if p == nil {
		return 0
	}
	size := len(p.Body) + len(p.Type)
	for name, value := range p.Attributes {
		size += len(name) + len(value)
	}
	return size
}
