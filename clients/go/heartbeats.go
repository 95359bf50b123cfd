package tenure

import (
	"context"
	"errors"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/wire"
)

// A lease counts from before the send of the last acquire or heartbeat that was answered, and ends
// here a little earlier than on the cluster. So its holder knows of a loss before another caller can
// take the record.

const (
	// gridPart puts heartbeats on a grid of this part of the lease, so that many share a batch.
	gridPart = 30
	// leastBeat is the shortest useful time for a heartbeat.
	leastBeat = 10 * time.Millisecond
	// beatPause is the longest pause after a heartbeat that has failed.
	beatPause = 50 * time.Millisecond
)

// beat sends one heartbeat, and returns the time before its send.
func (c *Client) beat(ctx context.Context, records wire.Command, token uint64, o *options, timeout time.Duration) (time.Duration, error) {
	call := c.holderCall(ctx, wire.OpExtend, records, token, o)
	// If a node hangs, there must be time left for another.
	call.Timeout, call.SendTimeout = timeout, min(call.SendTimeout, max(o.lease/defaults.Heartbeats, leastBeat))
	reply, err := c.send(ctx, call)
	return reply.SentAt, err
}

// sendHeartbeats goes on after the lease counts as lost, because the action may still return a
// result, which is recorded unless another caller has taken over.
func (l *Lease) sendHeartbeats() {
	ctx, stop := context.WithCancel(l.client.alive)
	defer stop()
	l.mu.Lock()
	if l.isSilent {
		l.mu.Unlock()
		return
	}
	l.stopBeats = stop
	left := l.safeUntil - clock.Now()
	alarm := time.AfterFunc(left, func() { l.Err() })
	l.mu.Unlock()
	defer func() {
		// If the client has given up, the action must still hear when its lease is over.
		if l.ctx.Err() != nil {
			alarm.Stop()
		}
	}()

	lease := l.options.lease
	for {
		sentAt, err := l.client.beat(ctx, l.records, l.Token(), l.options, max(left, lease/defaults.Heartbeats, leastBeat))
		pause := min(beatPause, max(lease/10, leastBeat))
		l.mu.Lock()
		l.look()
		if lost, ok := errors.AsType[*LeaseLostError](err); ok {
			l.conclude(lost)
		} else if err == nil {
			l.renew(sentAt)
			alarm.Reset(l.safeUntil - clock.Now())
			pause = l.nextBeat - clock.Now()
		}
		left = l.safeUntil - clock.Now() - pause
		l.unlock()
		if err != nil && ctx.Err() == nil {
			l.client.log().Debug("tenure: a heartbeat has failed", "scope", l.Name().Scope, "error", err)
		}
		if !clock.Sleep(ctx, pause) {
			return
		}
	}
}

const reasonMaxHold = "max_hold"

// limitHold starts the time of [WithMaxHold], unless it runs already.
func (l *Lease) limitHold() {
	if l.options.maxHold == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holdLimit != nil {
		return
	}
	l.holdLimit = time.AfterFunc(l.options.maxHold, func() {
		l.mu.Lock()
		defer l.unlock()
		if !l.isSealed && !l.hasEnded {
			l.stopHeartbeats(&LeaseLostError{Reason: reasonMaxHold})
		}
	})
}

func (l *Lease) reportLoss(why *LeaseLostError) {
	l.client.log().Warn("tenure: a lease is lost, and another holder may be running", "scope", l.Name().Scope, "token", l.Token(), "error", why)
	l.client.observe(Event{Kind: EventLost, Scope: l.Name().Scope})
}

// The methods below need the lock.

func (l *Lease) liftHoldLimit() {
	if l.holdLimit != nil {
		l.holdLimit.Stop()
	}
}

func (l *Lease) renew(sentAt time.Duration) {
	lease := l.options.lease
	due := sentAt + lease/defaults.Heartbeats
	l.safeUntil, l.nextBeat = sentAt+lease-lease/defaults.MarginPart, due-due%max(lease/gridPart, 1)
}

// look returns why the action must stop, if it must. A lease that is lost stays lost.
func (l *Lease) look() *LeaseLostError {
	if l.over == nil && clock.Now() >= l.safeUntil {
		l.over = &LeaseLostError{Reason: "expired"}
	}
	return l.over
}

// stopHeartbeats stops the heartbeats and the action.
func (l *Lease) stopHeartbeats(why *LeaseLostError) {
	if l.over == nil {
		l.over = why
	}
	l.isSilent = true
	l.firstBeat.Stop()
	if l.stopBeats != nil {
		l.stopBeats()
	}
}

// conclude is for when the token certainly holds nothing.
func (l *Lease) conclude(why *LeaseLostError) {
	l.isGone = true
	l.stopHeartbeats(why)
}

// unlock releases the lock, and then tells the action and the observer if the lease is over.
func (l *Lease) unlock() {
	over, isNews := l.over, l.over != nil && !l.hasTold
	l.hasTold = over != nil
	l.mu.Unlock()
	if over == nil {
		return
	}
	l.cancel(over)
	if isNews && !l.isOwnEnd(over) {
		l.reportLoss(over)
	}
}

// isOwnEnd reports whether the holder itself has ended the lease. A heartbeat may hear of the holder's
// own complete before the holder does.
func (l *Lease) isOwnEnd(over *LeaseLostError) bool {
	return over.CurrentToken == l.Token() || over.Reason == "released" || over.Reason == "abandoned" || over.Reason == "kept"
}
