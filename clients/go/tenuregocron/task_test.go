package tenuregocron_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"tenure/tenuregocron"
	"tenure/tenuretest"
)

// observed reports the end of each run.
type observed struct {
	gocron.Locker
	lock     gocron.Lock
	unlocked chan error
}

func (o observed) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	o.lock = must(o.Locker.Lock(ctx, job))
	return o, nil
}

func (o observed) Unlock(ctx context.Context) error {
	o.unlocked <- o.lock.Unlock(ctx)
	return nil
}

func TestATaskIsRecordedOnlyIfItReturnsNil(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	hourly := gocron.DurationJob(time.Hour)
	for how, cancel := range map[string]func(gocron.Scheduler) error{
		"StopJobs":  gocron.Scheduler.StopJobs,
		"Shutdown":  gocron.Scheduler.Shutdown,
		"RemoveJob": func(s gocron.Scheduler) error { return s.RemoveJob(s.Jobs()[0].ID()) },
		"Update": func(s gocron.Scheduler) error {
			_, err := s.Update(s.Jobs()[0].ID(), hourly, gocron.NewTask(func() {}))
			return err
		},
	} {
		for then, end := range map[string]func(context.Context) error{
			"stops":    context.Context.Err,
			"finishes": func(context.Context) error { return nil },
		} {
			job, began, unlocked := how+"-"+then, make(chan struct{}), make(chan error, 1)
			locker := must(tenuregocron.NewLocker(cluster.Client(), "cron", 50*time.Minute))
			scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(observed{Locker: locker, unlocked: unlocked})))
			task := locker.Task(job, func(ctx context.Context) error { close(began); <-ctx.Done(); return end(ctx) })
			must(scheduler.NewJob(hourly, task, gocron.WithName(job), gocron.WithStartAt(gocron.WithStartImmediately())))
			scheduler.Start()
			<-began
			is(t, cancel(scheduler), nil)
			is(t, <-unlocked, nil)
			if how != "Shutdown" {
				is(t, scheduler.Shutdown(), nil)
			}

			isComplete := must(cluster.Client().Get(t.Context(), "cron", job)).Complete
			cluster.Advance(time.Hour)
			must(locker.Lock(t.Context(), job))
			if mayHaveRun := locker.Lease(job).MayHaveRun(); isComplete != (then == "finishes") || mayHaveRun == isComplete {
				t.Errorf("%s: the record is complete: %v, and the next run has MayHaveRun: %v", job, isComplete, mayHaveRun)
			}
		}
	}
}
