package tenuregocron

import (
	"context"
	"errors"
	"sync/atomic"

	"tenure"
)

// An Elector is a [gocron.Elector] that lets one instance run all the jobs. The first instance that
// has a job to run becomes the leader, until it is closed or loses its lease. If the leader dies,
// runs are skipped until its lease expires. Losing the lease does not stop a running job: use the
// context of [Elector.Lease] for that.
type Elector struct {
	client     *tenure.Client
	scope, key string
	attempt    string // after an outage, it gets its own lease back without waiting for that to run out
	options    options
	lease      atomic.Pointer[tenure.Lease]
	turn       chan struct{} // held by the one who acquires or releases
	isClosed   bool
	isUnsure   bool // an acquire had an unknown outcome, so the attempt may hold the record
}

// NewElector returns an elector. Instances that use the same scope and key compete for one
// leadership.
func NewElector(client *tenure.Client, scope, key string, opts ...Option) *Elector {
	return &Elector{client: client, scope: scope, key: key, attempt: tenure.NewAttempt(), options: newOptions(opts), turn: make(chan struct{}, 1)}
}

// IsLeader acquires the leadership if it is free, and returns nil if this instance is the leader.
// If another instance is the leader, the error matches [ErrTaken].
func (e *Elector) IsLeader(ctx context.Context) error {
	if e.Lease() != nil {
		return nil
	}
	select {
	case e.turn <- struct{}{}:
		defer func() { <-e.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if e.isClosed {
		return errors.New("tenuregocron: the elector is closed")
	}
	if e.Lease() != nil {
		return nil
	}
	// The context is that of one job, which ends the acquire and not the leadership.
	leading, cancel := context.WithCancel(context.WithoutCancel(ctx))
	detach := context.AfterFunc(ctx, cancel)
	lease, err := e.client.Lease(leading, e.scope, e.key, tenure.WithLease(e.options.lease), tenure.WithAttempt(e.attempt))
	if !detach() && err == nil {
		lease.End(tenure.ErrNotBegun)
		err = ctx.Err()
	}
	if e.isUnsure = err != nil && (e.isUnsure || errors.Is(err, tenure.ErrUnknown)); err != nil {
		cancel()
		return e.options.skip(ctx, e.key, err)
	}
	// Heartbeats for a lease that counts as lost would keep every instance from leading.
	context.AfterFunc(lease.Context(), func() {
		lease.Close()
		cancel()
	})
	e.lease.Store(lease)
	return nil
}

// Lease returns the leader's lease if this instance is the leader, and otherwise nil.
func (e *Elector) Lease() *tenure.Lease {
	if lease := e.lease.Load(); lease != nil && lease.Err() == nil {
		return lease
	}
	return nil
}

// Close releases the leadership, and this elector never becomes the leader again. Call it after the
// scheduler has shut down and its running jobs have returned.
func (e *Elector) Close() error {
	e.turn <- struct{}{}
	defer func() { <-e.turn }()
	e.isClosed = true
	if lease := e.Lease(); lease != nil {
		return lease.Release(context.Background())
	}
	if e.isUnsure {
		// If this fails, the lease expires.
		e.client.Withdraw(context.Background(), e.scope, e.key, e.attempt)
		e.isUnsure = false
	}
	return nil
}
