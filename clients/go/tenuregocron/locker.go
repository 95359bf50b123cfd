// Package tenuregocron lets several instances of a service share the jobs of gocron v2. With a
// [Locker] each run is on one of them, and with an [Elector] all runs are on the same one.
package tenuregocron

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/go-co-op/gocron/v2"

	"tenure"
	"tenure/internal/clock"
	"tenure/internal/defaults"
	"tenure/internal/input"
)

// ErrTaken is the normal reason to skip a run: some instance is running the job or has just run it,
// or another instance is the leader.
var ErrTaken = errors.New("tenuregocron: another instance has the job")

// An Option changes a [Locker]. An [Elector] uses only [WithLease] and [OnOutage].
type Option func(*options)

type options struct {
	lease    time.Duration
	period   *time.Duration
	origin   time.Time
	onOutage func(key string, err error)
	// alwaysFinishes means that no job stops when its context is cancelled.
	alwaysFinishes bool
}

// WithLease sets how long a lease lasts without a heartbeat, and so, with automatic takeover, how
// long other instances wait after one dies. The default is 30 s. It does not limit how long a job
// may run.
func WithLease(d time.Duration) Option {
	return func(o *options) { o.lease = d }
}

// OnOutage sets a callback for runs that are skipped although no other instance is known to run
// them: the cluster is unreachable or refuses the request, the record waits for an operator, the
// job has no name ([ErrUnnamed]), or the previous run was late ([ErrSkipped]). gocron treats these
// like any other skip. By default they are logged with [slog.Error]. Without [WithPeriod], the
// callback is not called if the previous run is still running.
func OnOutage(report func(key string, err error)) Option {
	return func(o *options) { o.onOutage = report }
}

// CompleteOnShutdown makes a [Locker] record a run as complete even if a shutdown cancelled its
// context. Use it for jobs that ignore their context, and so always finish. By default such a run
// counts as interrupted, because gocron does not tell a locker how a job ended. The locker can miss
// the shutdown if the job uses [gocron.WithContext], and then records an interrupted run as done,
// so cancel that context before Shutdown. A job created with [Locker.Task] does not need this
// option.
func CompleteOnShutdown() Option {
	return func(o *options) { o.alwaysFinishes = true }
}

func newOptions(given []Option) options {
	o := options{lease: defaults.Lease, origin: time.Unix(0, 0).UTC(), onOutage: func(key string, err error) {
		slog.Error("tenuregocron: a run is skipped, and may not run on any instance", "key", key, "error", err)
	}}
	for _, change := range given {
		change(&o)
	}
	return o
}

// skip returns the error for an acquire that has failed, and reports an outage.
func (o *options) skip(ctx context.Context, key string, err error) error {
	var busy *tenure.InProgressError
	if errors.Is(err, tenure.ErrAlreadyComplete) || errors.As(err, &busy) && !busy.Expired {
		return fmt.Errorf("%w: %w", ErrTaken, err)
	}
	if ctx.Err() == nil {
		o.onOutage(key, err)
	}
	return err
}

// A Locker is a [gocron.Locker] that gives each scheduled run of a job to one instance. The other
// instances skip that run. A job's name is its key, so name each job with [gocron.WithName]. A job
// without a name never runs: see [ErrUnnamed].
type Locker struct {
	client   *tenure.Client
	scope    string
	gap      time.Duration
	options  options
	held     sync.Map // the *tenure.Lease of each job that runs here
	ended    sync.Map // the *lock of each job's last run here
	seen     sync.Map // the *sighting of each job's last tick here
	finished sync.Map // by lease: whether a run has finished, if Task or Interrupted has told
}

// NewLocker returns a locker under which two runs of a job never overlap, and start at least gap
// apart, unless the instance of the first run has died or lost its lease. With automatic takeover,
// an interrupted or failed run (see [Locker.Task]) blocks the next run for at most a day, even if
// gap is longer.
//
// Instances reach the same tick at slightly different times, and a short job can finish before the
// last instance tries to run it. So make gap longer than the clock skew between instances, and
// shorter than the job's period. The ticks of a [gocron.DurationJob] count from each instance's
// start, so for such a job make gap nearly the whole period.
//
// After a late run, the next tick can fall into the gap, and is then skipped. [WithPeriod] prevents
// that by ending each gap with its period at the latest, so runs can then start less than gap
// apart.
//
// A locker has one gap and one period, so give jobs with another period their own locker, with
// [gocron.WithDistributedJobLocker]. For a job without a fixed period, such as a monthly job, omit
// [WithPeriod].
func NewLocker(client *tenure.Client, scope string, gap time.Duration, opts ...Option) (*Locker, error) {
	o := newOptions(opts)
	// Else a wrong setting would show only at the first run, which may be in a month.
	for _, rule := range []struct {
		field  string
		holds  bool
		detail string
	}{
		{"gap", gap >= time.Millisecond && gap < defaults.TTLMax, fmt.Sprintf("must be 1ms to 3650 days, and is %v", gap)},
		{"period", o.period == nil || *o.period >= gap && *o.period < defaults.TTLMax, "must be at least the gap, and less than 3650 days"},
		{"origin", o.origin.Year() >= 1900 && o.origin.Year() <= 2200, "must be in the years 1900 to 2200"},
		{"lease", o.lease >= defaults.LeaseMin && o.lease <= defaults.LeaseMax, fmt.Sprintf("must be 2ms to 24h, and is %v", o.lease)},
		{"scope", input.IsScope(scope, 128), "must have 1 to 128 characters and no ':'"},
		{"client", client != nil, "must not be nil"},
	} {
		if !rule.holds {
			return nil, &tenure.RefusedError{Code: "invalid_argument", Field: rule.field, Detail: rule.detail}
		}
	}
	return &Locker{client: client, scope: scope, gap: gap, options: o}, nil
}

// Lock acquires the lease for one run of a job. gocron calls it before each run. If another
// instance is running the job or has just run it, the error matches [ErrTaken]. With [WithPeriod],
// the instance that claims the tick instead waits for a run of an earlier period, and fails with
// [ErrSkipped] if the current period ends first.
//
// After a slow call or an outage, the previous run's record can outlast its gap, the minimum time
// between starts that you pass to [NewLocker]. Lock then waits for that record to expire, for up to
// one gap or the rest of the period, so that the run is not skipped on every instance.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	if isUnnamed(job) {
		l.options.onOutage(job, ErrUnnamed)
		return nil, ErrUnnamed
	}
	tick := time.Now()
	run := &lock{locker: l, job: ctx, nextTick: tick.Add(l.gap)}
	deadline := run.nextTick
	var err error
	if l.options.period != nil {
		// The record of the tick selects an instance. That of the job keeps runs from overlapping.
		var scheduled time.Time
		scheduled, deadline = l.options.periodAt(tick)
		if run.claim, err = l.acquire(ctx, job+"@"+scheduled.UTC().Format(time.RFC3339Nano)); err != nil {
			return nil, l.refuse(ctx, job, tick, err)
		}
	}
	if run.lease, err = l.awaitJob(ctx, job, tick, deadline); err != nil {
		if run.claim != nil {
			run.claim.End(tenure.ErrNotBegun)
		}
		return nil, l.refuse(ctx, job, tick, err)
	}
	if run.until = time.Now().Add(l.gap); run.claim != nil && run.until.After(deadline) {
		run.until, run.nextTick = deadline, deadline
	}
	run.periodEnd = deadline
	l.see(job, cmp.Or(run.claim, run.lease).Token(), tick)
	l.held.Store(job, run.lease)
	return run, nil
}

// ttl lets the record of an instance that dies last until the next run, which is then told.
func (l *Locker) ttl() tenure.Option {
	return tenure.WithTTL(min(2*l.interval()+day, defaults.TTLMax))
}

// interval is the period, or else the gap.
func (l *Locker) interval() time.Duration { return *cmp.Or(l.options.period, &l.gap) }

func (l *Locker) acquire(ctx context.Context, key string) (*tenure.Lease, error) {
	return l.client.Lease(ctx, l.scope, key, l.ttl(), tenure.WithLease(l.options.lease), tenure.WithoutResume())
}

// awaitJob acquires the record of a job, and waits for an earlier run's until the deadline.
func (l *Locker) awaitJob(ctx context.Context, job string, tick, deadline time.Time) (*tenure.Lease, error) {
	for {
		lease, err := l.acquire(ctx, job)
		if err == nil || !l.isOfEarlierRun(job, tick, err) {
			return lease, err
		}
		if time.Now().After(deadline) {
			return nil, errOutlasted
		}
		clock.Sleep(ctx, min(l.interval()/20, time.Second))
	}
}

// isOfEarlierRun reports whether a tick was refused because of a run that was not for it.
func (l *Locker) isOfEarlierRun(job string, tick time.Time, refusal error) bool {
	if busy, ok := errors.AsType[*tenure.InProgressError](refusal); ok {
		if l.options.period != nil {
			return !busy.Expired
		}
		last, _ := l.ended.Load(job)
		ended, ok := last.(*lock)
		// Its lease lasts as long as its complete is on the way.
		return ok && !busy.Expired && ended.lease.Err() == nil && tick.After(ended.nextTick)
	}
	var done *tenure.AlreadyCompleteError
	if !errors.As(refusal, &done) || done.Payload == nil {
		return false
	}
	nextTick, err := time.Parse(time.RFC3339Nano, string(done.Payload.Body))
	return err == nil && tick.After(nextTick)
}

// Lease returns the lease of a job that is running in this process, or nil. Call it from the job to
// get the fencing token, MayHaveRun, and a context that is cancelled when the lease is lost.
func (l *Locker) Lease(job string) *tenure.Lease {
	held, _ := l.held.Load(job)
	lease, _ := held.(*tenure.Lease)
	return lease
}

type lock struct {
	locker *Locker
	job    context.Context // gocron cancels it at a shutdown
	lease  *tenure.Lease
	claim  *tenure.Lease // of the tick; nil without a period
	// until is the end of the gap. A tick after nextTick is for another run than this one.
	until, nextTick time.Time
	periodEnd       time.Time
}

// Unlock completes the record, for what is left of the gap. A release would let in the next instance.
func (l *lock) Unlock(ctx context.Context) error {
	isInterrupted := isShutDown(l.job) && !l.locker.options.alwaysFinishes
	if isFinished, isKnown := l.locker.finished.LoadAndDelete(l.lease); isKnown {
		isInterrupted = !isFinished.(bool)
	}
	l.locker.ended.Store(l.lease.Name().Key, l)
	context.AfterFunc(l.lease.Context(), func() { l.locker.ended.CompareAndDelete(l.lease.Name().Key, l) })
	l.locker.held.CompareAndDelete(l.lease.Name().Key, l.lease)
	defer l.lease.Close()
	// At a shutdown, gocron passes the cancelled context of the job.
	if ctx.Err() != nil {
		ctx = context.WithoutCancel(ctx)
	}
	if isInterrupted {
		l.leaveUnfinished(ctx)
		return nil
	}
	result := &tenure.Payload{Type: "text/plain", Body: l.nextTick.UTC().AppendFormat(nil, time.RFC3339Nano)}
	err := l.lease.Complete(ctx, result, tenure.WithTTL(max(time.Until(l.until), 0)+time.Millisecond))
	if l.claim != nil {
		defer l.claim.Close()
		err = errors.Join(err, l.claim.Complete(ctx, nil))
	}
	if err != nil {
		// gocron drops this error.
		slog.Warn("tenuregocron: a job ran, but its result is not recorded yet", "key", l.lease.Name().Key, "error", err)
	}
	return err
}

// leaveUnfinished ends an interrupted run, so that the next one has MayHaveRun. The run may have
// finished after all, so no other instance gets the same tick.
func (l *lock) leaveUnfinished(ctx context.Context) {
	if l.claim == nil {
		l.expireAt(ctx, l.lease, l.until)
		return
	}
	l.expireAt(ctx, l.claim, l.periodEnd)
	l.lease.End(context.Canceled)
}

// expireAt stops the heartbeats of a lease, and lets it last until the end, or for a day at most.
func (l *lock) expireAt(ctx context.Context, lease *tenure.Lease, end time.Time) {
	client, name, left := l.locker.client, lease.Name(), time.Until(end)
	switch {
	case left <= 0:
		lease.End(context.Canceled)
		return
	case left < l.locker.options.lease:
		// A lease cannot be shortened. If the process exits first, it runs out as after a crash.
		time.AfterFunc(left, func() { client.Abandon(context.Background(), name.Scope, name.Key, lease.Token()) })
	}
	if _, err := client.Extend(ctx, name.Scope, name.Key, lease.Token(), min(max(left, defaults.LeaseMin), defaults.LeaseMax)); err != nil {
		slog.Warn("tenuregocron: an interrupted run may be repeated within its gap", "key", name.Key, "error", err)
	}
	lease.End(tenure.ErrUnsure)
}
