package tenuregocron

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"tenure"
)

// ErrSkipped means that a scheduled run was skipped because an earlier run of the job was late,
// or still holds its record.
var ErrSkipped = errors.New("tenuregocron: the tick is skipped")

var (
	errOutlasted = fmt.Errorf("%w: the previous run still holds the job's record", ErrSkipped)
	errTooSoon   = fmt.Errorf("%w: the previous run was late, and began within the same gap or period", ErrSkipped)
)

// A sighting is the run that served a job's last tick on this instance.
type sighting struct {
	token uint64
	tick  time.Time
}

// see notes the run for a tick, and returns the sighting before, or nil.
func (l *Locker) see(job string, token uint64, tick time.Time) *sighting {
	seen := &sighting{token, tick}
	before, _ := l.seen.Swap(job, seen)
	time.AfterFunc(2*l.interval(), func() { l.seen.CompareAndDelete(job, seen) })
	last, _ := before.(*sighting)
	return last
}

// refuse returns the error for a tick that has got no lease. An instance has each tick once. So if
// it meets the same run twice, the second tick has no run of its own, and that is reported.
func (l *Locker) refuse(ctx context.Context, job string, tick time.Time, err error) error {
	err = l.options.skip(ctx, job, err)
	var done *tenure.AlreadyCompleteError
	switch {
	case errors.As(err, &done):
		last := l.see(job, done.Token, tick)
		if last == nil || last.token != done.Token {
			return err
		}
		err = fmt.Errorf("%w: %w", errTooSoon, err)
		// Right after a tick, it is more likely a RunNow, which is no reason for an alarm.
		if tick.Sub(last.tick) >= l.gap/10 {
			l.options.onOutage(job, err)
			return err
		}
	case errors.Is(err, ErrTaken) && l.Lease(job) != nil:
		err = fmt.Errorf("%w: %w", errOutlasted, err)
	default:
		return err
	}
	slog.Warn("tenuregocron: a run is skipped", "key", job, "error", err)
	return err
}
