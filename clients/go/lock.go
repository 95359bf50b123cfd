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

// A Lock is the held lock that [Client.Lock] passes to its callback. Its methods are safe for
// concurrent use.
type Lock struct{ lease *Lease }

// Token returns the fencing token, which increases with each new holder. Pass it to the system that
// you write to, so that the system can reject a token smaller than one it has seen. In a semaphore,
// it orders only the holders of one slot.
func (l *Lock) Token() uint64 { return l.lease.Token() }

// Slot returns the index of the semaphore slot (permit) that this holder has, from 0 to one less
// than [WithLimit]. It is always 0 for a mutex.
func (l *Lock) Slot() int { return l.lease.slot }

// MayHaveRun reports whether the previous holder may have stopped without releasing the lock. It
// can also be true after a lost response to this acquire. It is false if the previous holder's
// record has outlived its TTL, by default 24 h from its last heartbeat.
func (l *Lock) MayHaveRun() bool { return l.lease.MayHaveRun() }

// Err returns a [LeaseLostError] if the lock is known to be lost, may have expired, or was
// released, and otherwise nil. It sends no request.
func (l *Lock) Err() error { return l.lease.Err() }

// Keep lets the lock expire instead of releasing it when the callback returns. Use it if work may
// still be running then.
func (l *Lock) Keep() { l.lease.Keep() }

// Lock runs f while it holds a distributed lock. It waits its turn, normally in FIFO order, until
// ctx ends or for the time of [WithWait]. If the lock is still held after that time, the error
// matches [ErrInProgress]. WithWait(0) does not wait. It also takes [WithLimit], [WithLease],
// [WithHolder] and [WithMaxHold]. It is not reentrant. The wait continues through an outage, with a
// warning after [Config.Timeout].
//
// The lock is released when f returns or panics. In a manual scope, an error or a panic leaves it for
// an operator. After [Unsure] or [Lock.Keep], its lease expires instead.
//
// If the lock is lost, f's context is cancelled. Lock then returns f's error, or a [LeaseLostError]
// if f returned nil.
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

// A Holder is the current holder of a lock or lease, as [Client.Holders] reports it.
type Holder struct {
	Token uint64
	// Name is the holder's display name: by default host:pid. See [Config.Holder] and [WithHolder].
	Name string
}

// Holders watches a lock: it yields the current holder, or nil if there is no unexpired lease, and
// then each change. It may skip a short-lived holder, and on a semaphore it watches only slot 0.
//
// The sequence ends with an error when ctx ends, when the client is closed, or within about 10 s
// plus [Config.Timeout] after the cluster becomes unreachable.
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
				yield(nil, err)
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
