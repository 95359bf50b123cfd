package tenuregocron

import (
	"context"
	"log/slog"

	"github.com/go-co-op/gocron/v2"
)

// Task returns a task that reports the result of run to the locker, which gocron does not do. job must
// be the name in [gocron.WithName].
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
			slog.Warn("tenuregocron: a task runs without its lock: give the scheduler this locker, and the job this name", "key", job)
			return run(ctx)
		}
		isFinished := false
		defer func() { l.finished.LoadOrStore(lease, isFinished) }()
		err := run(ctx)
		isFinished = err == nil
		return err
	})
}
