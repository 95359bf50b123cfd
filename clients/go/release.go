package tenure

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"tenure/internal/clock"
	"tenure/internal/defaults"
)

var pastTense = map[Ending]string{Release: "released", Abandon: "abandoned", Keep: "kept"}

// sendEnding sends a release or an abandon. If that has no answer in time, it goes on in the
// background for the rest of the lease.
func (l *Lease) sendEnding(ctx context.Context, ending Ending, timeout time.Duration) error {
	c := l.client
	l.endings.Add()
	defer l.endings.Done()
	call := c.holderCall(ctx, string(ending), l.records, l.Token(), l.options)
	call.Timeout = timeout
	_, err := c.send(ctx, call)
	if !isUnanswered(err) || l.isResumable() {
		l.afterEnding(ending, err)
		return err
	}
	l.mu.Lock()
	call.Timeout = min(l.safeUntil-clock.Now(), c.config.RecordWithin)
	l.mu.Unlock()
	l.endings.Go(func() {
		ctx, stop := context.WithTimeout(c.alive, call.Timeout)
		defer stop()
		_, err := c.send(ctx, call)
		for isUnanswered(err) && clock.Sleep(ctx, rand.N(defaults.PauseMax)) {
			_, err = c.send(ctx, call)
		}
		l.logEnding(ending, err)
		l.afterEnding(ending, err)
	})
	return err
}

// afterEnding keeps a late copy of the acquire from taking the record again. To withdraw a lease that
// is still held would delete its record, even in a manual scope, so the cluster must have confirmed
// the ending. The release of a lock loses nothing that way.
func (l *Lease) afterEnding(ending Ending, err error) {
	if l.withdraw != nil && (err == nil || ending == Release && l.options.isLock) {
		l.withdraw()
	}
}

// isResumable reports whether the caller has named its attempt. Its next call gets the same token, so
// an ending that outlived this call could end that call's lease.
func (l *Lease) isResumable() bool { return l.options.attempt != nil }

func isUnanswered(err error) bool {
	return !errors.Is(err, ErrLeaseLost) &&
		(errors.Is(err, ErrUnavailable) || errors.Is(err, ErrUnknown) || isInterruption(err))
}

func (l *Lease) logEnding(ending Ending, err error) {
	if err != nil && !errors.Is(err, ErrLeaseLost) {
		l.client.log().Warn("tenure: a lease is not "+pastTense[ending]+" so far", "scope", l.Name().Scope, "error", err)
	}
}
