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
)

// ErrTaken is the normal reason to skip a run: another instance has it, or has had it.
var ErrTaken = errors.New("tenuregocron: another instance has the job")

// An Option changes a [Locker] or an [Elector].
type Option func(*options)

type options struct {
	lease    []tenure.Option
	onOutage func(key string, err error)
}

// WithLease sets for how long an instance that has died keeps the others out. The default is 30 s.
// A job may take longer, because heartbeats are sent.
func WithLease(d time.Duration) Option {
	return func(o *options) { o.lease = []tenure.Option{tenure.WithLease(d)} }
}

// OnOutage sets the function that hears of a run that is skipped although no other instance is known
// to have it: the cluster does not answer or refuses, or the record waits for an operator. gocron
// counts these like any other skip. By default they go to [slog.Error].
func OnOutage(report func(key string, err error)) Option {
	return func(o *options) { o.onOutage = report }
}

func newOptions(given []Option) options {
	o := options{onOutage: func(key string, err error) {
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
}

// NewLocker returns a locker under which two runs of a job never overlap, and begin at least gap
// apart, unless the instance of the first has died.
//
// Instances reach the same tick at slightly different times, and a short job is over before the last
// of them asks. So make gap more than their clocks differ, and less than the period. The ticks of a
// [gocron.DurationJob] count from the start of each instance: give it nearly the whole period.
func NewLocker(client *tenure.Client, scope string, gap time.Duration, opts ...Option) (*Locker, error) {
	if gap < time.Millisecond {
		return nil, &tenure.RefusedError{Code: "invalid_argument", Field: "gap", Detail: fmt.Sprintf("must be at least 1ms, and is %v", gap)}
	}
	return &Locker{client: client, scope: scope, gap: gap, options: newOptions(opts)}, nil
}

// Lock acquires the record of a job. The error matches [ErrTaken] unless there is an outage.
func (l *Locker) Lock(ctx context.Context, job string) (gocron.Lock, error) {
	// The record of an instance that dies must last until the next run, which is then told.
	opts := append([]tenure.Option{tenure.WithTTL(2*l.gap + 24*time.Hour)}, l.options.lease...)
	lease, err := l.client.Lease(ctx, l.scope, job, opts...)
	if err != nil {
		return nil, l.options.skip(ctx, job, err)
	}
	l.held.Store(job, lease)
	return &lock{l, lease, time.Now().Add(l.gap)}, nil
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
	until  time.Time
}

// Unlock completes the record, for what is left of the gap. A release would let in the next instance.
func (l *lock) Unlock(ctx context.Context) error {
	l.locker.held.CompareAndDelete(l.lease.Name().Key, l.lease)
	defer l.lease.Close()
	err := l.lease.Complete(ctx, nil, tenure.WithTTL(max(time.Until(l.until), 0)+time.Millisecond))
	if err != nil {
		// gocron drops this error.
		slog.Warn("tenuregocron: a job ran, and is not recorded so far", "key", l.lease.Name().Key, "error", err)
	}
	return err
}
