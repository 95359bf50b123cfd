package tenuregocron

import (
	"context"
	"errors"

	"github.com/go-co-op/gocron/v2"
)

// ErrUnlocked is the error of a [Locker.Task] that does not run, because its locker does not hold the job.
var ErrUnlocked = errors.New("tenuregocron: a task has no lock: give the scheduler this locker, and the job this name")

// Task returns a task that reports the result of run to the locker, which gocron does not do. job must
// be the name in [gocron.WithName], or the task reports [ErrUnlocked] to [OnOutage] and does not run.
//
// If run returns nil, the run counts as finished, even during a shutdown, unless it called
// [Locker.Interrupted]. After an error, such as ctx.Err() when StopJobs or Update has cancelled the
// job, or after a panic, the next run sees MayHaveRun if it starts within one day plus two gaps of
// this run's start, or one day plus two periods with [WithPeriod]. The gap is the minimum time
// between starts that you pass to [NewLocker].
func (l *Locker) Task(job string, run func(ctx context.Context) error) gocron.Task {
	return gocron.NewTask(func(ctx context.Context) error {
		lease := l.Lease(job)
		if lease == nil {
			l.options.onOutage(job, ErrUnlocked)
			return ErrUnlocked
		}
		isFinished := false
		defer func() { l.finished.LoadOrStore(lease, isFinished) }()
		err := run(ctx)
		isFinished = err == nil
		return err
	})
}
