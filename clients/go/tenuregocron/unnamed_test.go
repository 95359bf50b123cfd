package tenuregocron_test

import (
	"context"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"tenure/tenuregocron"
	"tenure/tenuretest"
)

func TestAJobWithoutItsNameDoesNotRun(t *testing.T) {
	t.Parallel()
	refusals := make(chan error, 1)
	locker := must(tenuregocron.NewLocker(tenuretest.Start(t).Client(), "cron", time.Minute,
		tenuregocron.OnOutage(func(_ string, err error) { refusals <- err })))
	scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(locker)))
	scheduler.Start()
	defer scheduler.Shutdown()
	start := func(task gocron.Task, opts ...gocron.JobOption) error {
		must(scheduler.NewJob(gocron.OneTimeJob(gocron.OneTimeJobStartImmediately()), task, opts...))
		return <-refusals
	}
	run := func(context.Context) error { t.Error("the job ran"); return nil }
	for _, task := range []gocron.Task{gocron.NewTask(tenuregocron.CompleteOnShutdown), gocron.NewTask(run), gocron.NewTask(t.Fail), locker.Task("report", run)} {
		is(t, start(task), tenuregocron.ErrUnnamed)
	}
	is(t, start(locker.Task("report", run), gocron.WithName("reprot")), tenuregocron.ErrUnlocked)

	for _, name := range []string{"reports.daily", "billing/invoices.send", "maintenance", "tenure.backup"} {
		is(t, must(locker.Lock(t.Context(), name)).Unlock(t.Context()), nil)
	}
}
