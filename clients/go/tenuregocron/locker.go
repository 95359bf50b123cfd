// Package tenuregocron lets several instances of a service share the jobs of gocron v2. With a
// [Locker] each run is on one of them, and with an [Elector] all runs are on the same one.
package tenuregocron

import (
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

// ErrTaken is the normal reason to skip a run: another instance has it, or has had it.
var ErrTaken = errors.New("tenuregocron: another instance has the job")

// An Option changes a [Locker] or an [Elector].
type Option func(*options)

type options struct {
	lease    time.Duration
	onOutage func(key string, err error)
}

// WithLease sets for how long an instance that has died keeps the others out. The default is 30 s.
// A job may take longer, because heartbeats are sent.
func WithLease(d time.Duration) Option {
	return func(o *options) { o.lease = d }
}

// OnOutage sets the function that hears of a run that is skipped although no other instance is known
// to have it: the cluster does not answer or refuses, or the record waits for an operator. gocron
// counts these like any other skip. By default they go to [slog.Error].
func OnOutage(report func(key string, err error)) Option {
	return func(o *options) { o.onOutage = report }
}

func newOptions(given []Option) options {
	o := options{lease: defaults.Lease, onOutage: func(key string, err error) {
		slog.Error("tenuregocron: a run is skipped, and may be on no instance", "key", key, "error", err)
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

// A Locker is a [gocron.Locker]. Its keys are the names of the jobs, so give each job one with
// [gocron.WithName].
type Locker struct {
	client  *tenure.Client
	scope   string
	gap     time.Duration
	options options
	held    sync.Map // the *tenure.Lease of each job that runs here
	ended   sync.Map // the *lock of each job's last run here
}

// NewLocker returns a locker under which two runs of a job never overlap, and begin at least gap
// apart, unless the instance of the first has died.
//
// Instances reach the same tick at slightly different times, and a short job is over before the last
// of them asks. So make gap more than their clocks differ, and less than the period. The ticks of a
// [gocron.DurationJob] count from the start of each instance: give it nearly the whole period.
func NewLocker(client *tenure.Client, scope string, gap time.Duration, opts ...Option) (*Locker, error) {
	o := newOptions(opts)
	// Else a wrong setting would show only at the first run, which may be in a month.
	for _, rule := range []struct {
		field  string
		holds  bool
		detail string
	}{
		{"gap", gap >= time.Millisecond && gap < defaults.TTLMax, fmt.Sprintf("must be 1ms to 3650 days, and is %v", gap)},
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

// Lock acquires the record of a job. The error matches [ErrTaken] unless there is an outage.
//
// A slow lock or unlock, or an outage, makes the record of a run outlast its gap. The next run waits
// for that record, for at most one gap: else all instances would skip it.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	tick := time.Now()
	// The record of an instance that dies must last until the next run, which is then told.
	ttl := tenure.WithTTL(min(2*l.gap+24*time.Hour, defaults.TTLMax))
	for {
		lease, err := l.client.Lease(ctx, l.scope, job, ttl, tenure.WithLease(l.options.lease))
		switch {
		case err == nil:
			l.held.Store(job, lease)
			return &lock{locker: l, lease: lease, until: time.Now().Add(l.gap), nextTick: tick.Add(l.gap)}, nil
		case !l.isOfEarlierRun(job, tick, err):
			return nil, l.options.skip(ctx, job, err)
		case time.Since(tick) > l.gap:
			return nil, l.options.skip(ctx, job, errOutlasted)
		}
		clock.Sleep(ctx, min(l.gap/20, time.Second))
	}
}

var errOutlasted = errors.New("tenuregocron: the record of the run before has outlasted its gap")

// isOfEarlierRun reports whether a tick was refused because of a run that is over, and was not for it.
func (l *Locker) isOfEarlierRun(job string, tick time.Time, refusal error) bool {
	var busy *tenure.InProgressError
	if errors.As(refusal, &busy) {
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

// Lease returns the lease of a job that runs in this process, or nil. gocron hands a job nothing of
// its lock. The lease has the fencing token, MayHaveRun, and a context that ends when it is lost.
func (l *Locker) Lease(job string) *tenure.Lease {
	held, _ := l.held.Load(job)
	lease, _ := held.(*tenure.Lease)
	return lease
}

type lock struct {
	locker *Locker
	lease  *tenure.Lease
	// until is the end of the gap. A tick after nextTick is for another run than this one.
	until, nextTick time.Time
}

// Unlock completes the record, for what is left of the gap. A release would let in the next instance.
func (l *lock) Unlock(ctx context.Context) error {
	l.locker.ended.Store(l.lease.Name().Key, l)
	context.AfterFunc(l.lease.Context(), func() { l.locker.ended.CompareAndDelete(l.lease.Name().Key, l) })
	l.locker.held.CompareAndDelete(l.lease.Name().Key, l.lease)
	defer l.lease.Close()
	result := &tenure.Payload{Type: "text/plain", Body: l.nextTick.UTC().AppendFormat(nil, time.RFC3339Nano)}
	err := l.lease.Complete(ctx, result, tenure.WithTTL(max(time.Until(l.until), 0)+time.Millisecond))
	if err != nil {
		// gocron drops this error.
		slog.Warn("tenuregocron: a job ran, and is not recorded so far", "key", l.lease.Name().Key, "error", err)
	}
	return err
}
