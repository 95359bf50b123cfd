package tenuregocron_test

import (
	"context"
	"errors"
	"math"
	"testing"
	"time"

	"github.com/go-co-op/gocron/v2"

	"tenure"
	"tenure/tenuregocron"
	"tenure/tenuretest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got %v, want %v", err, want)
	}
}

func noOutage(t *testing.T) tenuregocron.Option {
	return tenuregocron.OnOutage(func(_ string, err error) { t.Errorf("an outage was reported: %v", err) })
}

func TestAShortJobRunsOnOneSchedulerInAPeriod(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	ended := make(chan error)
	var jobs []gocron.Job
	for range 3 {
		locker := must(tenuregocron.NewLocker(cluster.Client(), "cron", 50*time.Minute, noOutage(t)))
		scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(locker)))
		t.Cleanup(func() { scheduler.Shutdown() })
		jobs = append(jobs, must(scheduler.NewJob(
			gocron.DurationJob(time.Hour),
			gocron.NewTask(func() { ended <- locker.Lease("report").Err() }),
			gocron.WithName("report"),
			gocron.WithEventListeners(onLockError(gocron.AfterLockError, ended)),
		)))
		scheduler.Start()
	}
	for period := range 3 {
		is(t, jobs[period].RunNow(), nil)
		is(t, <-ended, nil)
		if waited := must(cluster.Client().Wait(t.Context(), "cron", "report", time.Minute)); waited.Outcome != "complete" {
			t.Fatalf("after the job, its record is %s", waited.Outcome)
		}
		cluster.Advance(10 * time.Minute)
		for _, late := range jobs {
			is(t, late.RunNow(), nil)
			is(t, <-ended, tenuregocron.ErrTaken)
		}
		cluster.Advance(50 * time.Minute)
	}
}

// onLockError spares this module a requirement of gocron's package for UUIDs.
func onLockError[ID any](listen func(func(ID, string, error)) gocron.EventListener, errs chan<- error) gocron.EventListener {
	return listen(func(_ ID, _ string, err error) { errs <- err })
}

func TestAJobThatOutlastsItsGapKeepsOthersOutAndThenNoLonger(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	locker := must(tenuregocron.NewLocker(cluster.Client(), "cron", time.Millisecond, noOutage(t)))
	lock := must(locker.Lock(t.Context(), "report"))
	cluster.Advance(time.Second)
	_, err := locker.Lock(t.Context(), "report")
	is(t, err, tenuregocron.ErrTaken)
	is(t, lock.Unlock(t.Context()), nil)
	if locker.Lease("report") != nil {
		t.Error("a job that has ended has a lease")
	}
	cluster.Advance(5 * time.Millisecond)
	is(t, must(locker.Lock(t.Context(), "report")).Unlock(t.Context()), nil)
}

func TestTheRunAfterACrashIsToldAWeekLater(t *testing.T) {
	t.Parallel()
	const week = 7 * 24 * time.Hour
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	dead := must(tenuregocron.NewLocker(cluster.Client(), "cron", week-time.Hour))
	must(dead.Lock(t.Context(), "report"))
	cluster.Advance(week)
	next := must(tenuregocron.NewLocker(cluster.Client(), "cron", week-time.Hour))
	must(next.Lock(t.Context(), "report"))
	if !next.Lease("report").MayHaveRun() {
		t.Error("it is not told")
	}
}

func TestARunThatAShutdownInterruptsIsNotComplete(t *testing.T) {
	t.Parallel()
	period := []tenuregocron.Option{tenuregocron.WithPeriod(time.Hour), tenuregocron.WithOrigin(time.Now())}
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	for job, opts := range map[string][]tenuregocron.Option{"gap": nil, "period": period, "finishes": {tenuregocron.CompleteOnShutdown()}} {
		locker := must(tenuregocron.NewLocker(cluster.Client(), "cron", 50*time.Minute, opts...))
		scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(locker), gocron.WithStopTimeout(time.Minute)))
		began := make(chan struct{})
		must(scheduler.NewJob(gocron.DurationJob(time.Hour), gocron.NewTask(func(ctx context.Context) { close(began); <-ctx.Done() }),
			gocron.WithName(job), gocron.WithStartAt(gocron.WithStartImmediately())))
		scheduler.Start()
		<-began
		is(t, scheduler.Shutdown(), nil)
		isComplete := must(cluster.Client().Get(t.Context(), "cron", job)).Complete

		cluster.Advance(10 * time.Minute)
		late := must(tenuregocron.NewLocker(cluster.Client(), "cron", 50*time.Minute, opts...))
		_, err := late.Lock(t.Context(), job)
		is(t, err, tenuregocron.ErrTaken)
		cluster.Advance(51 * time.Minute)
		must(late.Lock(t.Context(), job))
		if isTold := late.Lease(job).MayHaveRun(); isComplete != (job == "finishes") || isTold == isComplete {
			t.Errorf("%s: the record is complete: %v, and the next run has MayHaveRun: %v", job, isComplete, isTold)
		}
	}
}

// lateUnlock lets gocron cancel a job's context first, which is otherwise a race.
type lateUnlock struct {
	locker   gocron.Locker
	lock     gocron.Lock
	job      context.Context
	unlocked chan error
}

func (l lateUnlock) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	l.job, l.lock = ctx, must(l.locker.Lock(ctx, job))
	return l, nil
}

func (l lateUnlock) Unlock(ctx context.Context) error {
	<-l.job.Done()
	l.unlocked <- l.lock.Unlock(ctx)
	return nil
}

func TestARunIsRecordedIfOnlyItsJobEnds(t *testing.T) {
	t.Parallel()
	client := tenuretest.Start(t, tenuretest.ManualClock()).Client()
	locker, unlocked := must(tenuregocron.NewLocker(client, "cron", time.Hour)), make(chan error)
	for _, name := range []string{"limited", "updated", "interrupted"} {
		scheduler := must(gocron.NewScheduler(gocron.WithDistributedLocker(lateUnlock{locker: locker, unlocked: unlocked})))
		defer scheduler.Shutdown()
		hourly := gocron.DurationJob(time.Hour)
		task := gocron.NewTask(func() {
			if name != "limited" {
				must(scheduler.Update(scheduler.Jobs()[0].ID(), hourly, gocron.NewTask(func() {})))
			}
			if name == "interrupted" {
				locker.Interrupted(name)
			}
		})
		must(scheduler.NewJob(hourly, task, gocron.WithName(name), gocron.WithLimitedRuns(1), gocron.WithStartAt(gocron.WithStartImmediately())))
		scheduler.Start()
		is(t, <-unlocked, nil)
		if isComplete := must(client.Get(t.Context(), "cron", name)).Complete; isComplete == (name == "interrupted") {
			t.Errorf("%s: the record is complete: %v", name, isComplete)
		}
	}
}

func TestOutagesAreReportedApart(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	var reported error
	report := tenuregocron.OnOutage(func(_ string, err error) { reported = err })
	cluster.SetManual("payouts")
	must(cluster.Client().Acquire(t.Context(), "payouts", "job"))
	cluster.Advance(time.Minute)
	cluster.Inject(tenuretest.Refuse("storage_full"), tenuretest.On{Scope: "cron", Times: tenuretest.Always})
	for _, scope := range []string{"cron", "payouts"} {
		for _, try := range []func(context.Context) error{
			tenuregocron.NewElector(cluster.Client(), scope, "job", report).IsLeader,
			func(ctx context.Context) error {
				_, err := must(tenuregocron.NewLocker(cluster.Client(), scope, time.Minute, report)).Lock(ctx, "job")
				return err
			},
		} {
			reported = nil
			if err := try(t.Context()); err == nil || err != reported || errors.Is(err, tenuregocron.ErrTaken) {
				t.Errorf("%s: got %v, and %v was reported", scope, err, reported)
			}
		}
	}
}

// On the manual clock, each record outlasts its gap, as it does in an outage.
func TestARunIsNotSkippedInSilenceForTheRunBefore(t *testing.T) {
	t.Parallel()
	const gap = 300 * time.Millisecond
	for _, unlock := range []string{"done", "slow"} {
		cluster := tenuretest.Start(t, tenuretest.ManualClock())
		var reported error
		report := tenuregocron.OnOutage(func(_ string, err error) { reported = err })
		locker := must(tenuregocron.NewLocker(cluster.Client(), "cron", gap, report))
		lock := must(locker.Lock(t.Context(), "report"))
		nextPeriod := time.After(gap)
		if unlock == "slow" {
			cluster.Inject(tenuretest.Refuse("storage_full"), tenuretest.On{Op: "complete", Times: tenuretest.Always})
		} else {
			locker = must(tenuregocron.NewLocker(cluster.Client(), "cron", gap, report))
		}
		lock.Unlock(t.Context())
		<-nextPeriod
		if _, err := locker.Lock(t.Context(), "report"); err == nil || err != reported {
			t.Errorf("%s: got %v, and %v was reported", unlock, err, reported)
		}
	}
}

func TestARunWaitsForTheRecordOfTheRunBefore(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	before := must(tenuregocron.NewLocker(cluster.Client(), "cron", time.Millisecond))
	is(t, must(before.Lock(t.Context(), "report")).Unlock(t.Context()), nil)
	<-time.After(2 * time.Millisecond) // its gap

	refused := make(chan struct{}, 100)
	client := cluster.ClientWith(tenure.Config{Observe: func(tenure.Event) { refused <- struct{}{} }})
	locked := make(chan error)
	go func() {
		_, err := must(tenuregocron.NewLocker(client, "cron", time.Hour, noOutage(t))).Lock(t.Context(), "report")
		locked <- err
	}()
	<-refused
	cluster.Advance(time.Second)
	is(t, <-locked, nil)
}

func TestATickInTheGapOfALateRunIsReported(t *testing.T) {
	t.Parallel()
	const gap = 5 * time.Second
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	var reported error
	report := tenuregocron.OnOutage(func(_ string, err error) { reported = err })
	locker := must(tenuregocron.NewLocker(cluster.Client(), "cron", gap, report))
	is(t, must(locker.Lock(t.Context(), "report")).Unlock(t.Context()), nil)
	<-time.After(gap / 10) // the next tick
	_, err := locker.Lock(t.Context(), "report")
	is(t, err, tenuregocron.ErrSkipped)
	is(t, reported, err)
}

func TestWithAPeriodTheTickAfterALateRunRunsOnce(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t)
	client, next := cluster.Client(), time.Now().Add(3*time.Second)
	lock := func() (gocron.Lock, error) {
		period, origin := tenuregocron.WithPeriod(time.Hour), tenuregocron.WithOrigin(next)
		return must(tenuregocron.NewLocker(client, "cron", 50*time.Minute, period, origin, noOutage(t))).Lock(t.Context(), "report")
	}
	late := must(lock())
	<-time.After(time.Until(next))
	// One instance gets the tick, and waits for the late run.
	ended := make(chan error)
	for range 3 {
		go func() {
			run, err := lock()
			if err == nil {
				err = run.Unlock(t.Context())
			}
			ended <- err
		}()
	}
	is(t, <-ended, tenuregocron.ErrTaken)
	is(t, <-ended, tenuregocron.ErrTaken)
	is(t, late.Unlock(t.Context()), nil)
	is(t, <-ended, nil)
	cluster.Advance(55 * time.Minute)
	_, err := lock()
	is(t, err, tenuregocron.ErrTaken)
}

func TestARecordWithoutATimeMeansTaken(t *testing.T) {
	t.Parallel()
	client := tenuretest.Start(t).Client()
	is(t, must(client.Lease(t.Context(), "cron", "report")).Complete(t.Context(), nil), nil)
	_, err := must(tenuregocron.NewLocker(client, "cron", time.Millisecond, noOutage(t))).Lock(t.Context(), "report")
	is(t, err, tenuregocron.ErrTaken)
}

func TestBadSettingsAreRefusedAtOnce(t *testing.T) {
	errOf := func(_ *tenuregocron.Locker, err error) error { return err }
	client := new(tenure.Client)
	for _, err := range []error{
		errOf(tenuregocron.NewLocker(client, "cron", 50)),
		errOf(tenuregocron.NewLocker(client, "cron", math.MaxInt64)),
		errOf(tenuregocron.NewLocker(client, "a:b", time.Minute)),
		errOf(tenuregocron.NewLocker(client, "", time.Minute)),
		errOf(tenuregocron.NewLocker(client, "cron", time.Minute, tenuregocron.WithLease(30))),
		errOf(tenuregocron.NewLocker(client, "cron", time.Minute, tenuregocron.WithLease(48*time.Hour))),
		errOf(tenuregocron.NewLocker(client, "cron", time.Minute, tenuregocron.WithPeriod(60))),
		errOf(tenuregocron.NewLocker(nil, "cron", time.Minute)),
	} {
		is(t, err, tenure.ErrInvalidArgument)
	}
}

func TestOneInstanceLeadsUntilItClosesOrLosesItsLease(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t, tenuretest.ManualClock())
	first := tenuregocron.NewElector(cluster.Client(), "cron", "leader", noOutage(t))
	second := tenuregocron.NewElector(cluster.Client(), "cron", "leader", noOutage(t), tenuregocron.WithLease(3*time.Second))
	job, endJob := context.WithCancel(t.Context())
	is(t, first.IsLeader(job), nil)
	endJob()
	is(t, second.IsLeader(t.Context()), tenuregocron.ErrTaken)
	is(t, first.Lease().Context().Err(), nil)

	is(t, first.Close(), nil)
	is(t, second.IsLeader(t.Context()), nil)
	if first.IsLeader(t.Context()) == nil {
		t.Fatal("an elector that is closed leads")
	}

	leading := second.Lease().Context()
	cluster.Inject(tenuretest.Steal, tenuretest.On{Op: "extend"})
	<-leading.Done()
	is(t, second.IsLeader(t.Context()), tenuregocron.ErrTaken)
	cluster.Advance(time.Hour)
	is(t, second.IsLeader(t.Context()), nil)
}
