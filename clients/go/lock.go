package tenure

import (
	"context"
	"iter"
	"time"

	"tenure/internal/wire"
)

const (
	// maxLimit is a node's limit for the slots of a semaphore.
	maxLimit = 256
	// holderWait is how long one request of [Client.Holders] waits for a change.
	holderWait = 10 * time.Second
)

// A Lock is held by the function of [Client.Lock]. Its methods are safe for concurrent use.
type Lock struct{ lease *Lease }

// Token returns the fencing token. Give it to a resource that refuses a smaller one than it has seen.
// Tokens order the holders of one slot only.
func (l *Lock) Token() uint64 { return l.lease.Token() }

// Slot returns which of the slots of [WithLimit] this lock holds, from 0.
func (l *Lock) Slot() int { return l.lease.slot }

// MayHaveRun reports whether the previous holder may have stopped without releasing the lock.
func (l *Lock) MayHaveRun() bool { return l.lease.MayHaveRun() }

// Err returns nil while the lock is certainly held, and otherwise a [LeaseLostError].
func (l *Lock) Err() error { return l.lease.Err() }

// Keep says that work may go on after the function has returned. The lock is then not released, and
// its lease expires.
func (l *Lock) Keep() { l.lease.Keep() }

// Lock runs f while it holds a distributed lock. It waits its turn in FIFO order until ctx ends, or
// for the time of [WithWait], after which the error matches [ErrInProgress]. WithWait(0) does not wait.
// It also takes [WithLimit], [WithLease], [WithHolder] and [WithMaxHold]. It is not reentrant.
// The wait continues through an outage, with a warning after [Config.Timeout].
//
// The lock is released when f returns or panics. In a manual scope, an error or a panic leaves it for
// an operator. After [Unsure] or [Lock.Keep], its lease expires instead.
//
// If the lock is lost, f's context is cancelled. Lock returns f's error, or else a [LeaseLostError].
func (c *Client) Lock(ctx context.Context, scope, key string, f func(context.Context, *Lock) error, opts ...Option) error {
	if hooks := c.cluster.Telemetry.Load(); hooks != nil {
		return c.watchLock(ctx, hooks.Watch(ctx, "lock", scope), scope, key, f, opts)
	}
	return c.lock(ctx, scope, key, f, opts)
}

func (c *Client) lock(ctx context.Context, scope, key string, f func(context.Context, *Lock) error, opts []Option) error {
	asLock := func(o *options) { o.isLock, o.isUnresumable, o.wait = true, true, forever }
	o, err := c.options(append([]Option{asLock}, opts...))
	if err != nil {
		return err
	}
	o.fingerprint, o.onError = nil, ""
	c.locks.Add()
	defer c.locks.Done()
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	lease, err := c.awaitLock(waiting, cancel, one(scope, key), o)
	if err != nil {
		return err
	}
	if err := lease.run(func() error { return f(lease.ctx, &Lock{lease}) }); err != nil {
		return err
	}
	if err := lease.Err(); err != nil {
		lease.End(nil)
		return err
	}
	if lost := lease.end(nil); lost != nil {
		return lost
	}
	return nil
}

// A Holder has a valid lease on a record.
type Holder struct {
	Token uint64
	// Name is its [Config.Holder] or [WithHolder].
	Name string
}

// Holders yields who holds a record, or nil if nobody does, and then each change. It may skip a holder
// that comes and goes between two requests. It needs cluster version 8.
//
// It ends with an error when ctx ends or the client is closed, and at most 10 s plus [Config.Timeout]
// after the cluster has become unreachable. So its last value never stays stale.
func (c *Client) Holders(ctx context.Context, scope, key string, opts ...Option) iter.Seq2[*Holder, error] {
	return func(yield func(*Holder, error) bool) {
		o, err := c.options(opts)
		if err != nil {
			yield(nil, err)
			return
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(c.closing, cancel)()
		var known uint64
		for wait := time.Duration(0); ; wait = holderWait {
			call := c.newCall(ctx, wire.OpHolder, one(scope, key), o)
			if call.Wait, call.Queues = wait, true; known != 0 {
				token := known
				call.Command.Token = &token
			}
			reply, err := c.send(ctx, call)
			if c.closing.Err() != nil {
				err = ErrClosed
			}
			if err != nil {
				yield(nil, needsVersion8("Holders", err))
				return
			}
			if wait > 0 && reply.Token == known {
				continue
			}
			var holder *Holder
			if known = reply.Token; known != 0 {
				holder = &Holder{known, reply.Holder}
			}
			if !yield(holder, nil) {
				return
			}
		}
	}
}
