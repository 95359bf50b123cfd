package tenure

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"tenure/internal/tally"
	"tenure/internal/waitlog"
	"tenure/internal/wire"
)

// A Client connects to one Tenure cluster. It is safe for concurrent use, and batches concurrent
// calls, so create one and share it.
type Client struct {
	config  Config
	cluster *wire.Cluster
	// pending counts what must reach the cluster before the process may exit.
	pending tally.Tally
	// Shutdown waits only briefly for these: the calls of Lock, and the cleanup of unused acquires.
	locks, withdrawals tally.Tally
	// closing ends when Shutdown begins, closed when it stops waiting for locks, and alive when it gives up.
	closing, closed, alive       context.Context
	beginClose, endClose, giveUp context.CancelFunc
	// flawedTypes has the result types that a warning has named.
	flawedTypes sync.Map
	early       earlyResults
	waitLog     waitlog.Log
}

// NewClient checks the configuration and makes a client. It connects at its first call.
func NewClient(config Config) (*Client, error) {
	if err := config.fill(); err != nil {
		return nil, err
	}
	settings, err := config.settings()
	if err != nil {
		return nil, err
	}
	c := &Client{config: config, cluster: wire.New(settings)}
	c.closing, c.beginClose = context.WithCancel(context.Background())
	c.closed, c.endClose = context.WithCancel(context.Background())
	c.alive, c.giveUp = context.WithCancel(context.Background())
	return c, nil
}

// Close is [Client.Shutdown] without a deadline. Call it before the process exits. In an outage it
// blocks while pending results are retried: see [Config.RecordWithin].
func (c *Client) Close() error {
	return c.Shutdown(context.Background())
}

// Shutdown refuses further acquires, cancels waiting [Client.Lock] and [Consume] calls, and waits
// until pending results, releases and abandons have reached the cluster, or their retries have
// ended. Call it before the process exits. It does not wait for running actions: they keep their
// leases, and can still end them.
//
// It waits up to [Config.CloseTimeout] for running Lock callbacks, and for cancelled acquires to be
// withdrawn. Meanwhile, a nested Lock call still works if it has the context of such a callback or
// of an action.
//
// If Shutdown returns ctx's error, heartbeats and background retries stop, and actions whose
// results are not stored may run again.
func (c *Client) Shutdown(ctx context.Context) error {
	defer c.cluster.CloseIdleConnections()
	defer c.cluster.IsClosed.Store(true)
	c.beginClose()
	brief, cancel := context.WithTimeout(ctx, c.config.CloseTimeout)
	defer cancel()
	c.locks.Wait(brief)
	c.endClose()
	err := c.pending.Wait(ctx)
	if c.withdrawals.Wait(brief) != nil {
		err = ctx.Err()
	}
	if locks, withdrawals := c.locks.Count(), c.withdrawals.Count(); locks+withdrawals > 0 {
		c.log().Warn("tenure: closed with unfinished work, whose leases may have to expire", "locks", locks, "withdrawals", withdrawals)
	}
	if err != nil {
		c.giveUp()
	}
	return err
}

// An Event reports an occurrence, such as a run or a replay, to [Config.Observe]. Low-level calls
// such as [Client.Acquire] do not report runs, replays, takeovers or waits.
type Event struct {
	Kind  EventKind
	Scope string
	// Duration is how long the acquire took, including any wait for another holder. It is set only
	// for [EventWaited].
	Duration time.Duration
}

// An EventKind says what an [Event] reports. Its few values are suitable as metric labels.
type EventKind string

const (
	// EventRan means that an action has run, and its record is now complete.
	EventRan EventKind = "ran"
	// EventReplayed means that a call did not run its action, because the record was already
	// complete.
	EventReplayed EventKind = "replayed"
	// EventTookOver means that a call took over from a holder whose lease had expired or was
	// abandoned.
	EventTookOver EventKind = "took_over"
	// EventLost means that a holder lost its lease, could not renew it in time, or exceeded
	// [WithMaxHold]. If no other caller has taken over, its result may still be stored.
	EventLost EventKind = "lost"
	// EventWaited means that a call that was allowed to wait for another holder has finished its
	// acquire, with or without success, even if there was no other holder. [Event.Duration] is how
	// long that took.
	EventWaited EventKind = "waited"
	// EventUnreplayable means that duplicates cannot get an action's result, because it exceeds its
	// scope's size limit or does not decode correctly. It is not reported if the call itself fails
	// with [ErrTooLarge] or [ErrUnencodable].
	EventUnreplayable EventKind = "unreplayable"
	// EventNotRecorded means that a call returned under [WithReturnEarly], and its result then was
	// not confirmed as stored. The action may run again.
	EventNotRecorded EventKind = "not_recorded"
)

func (c *Client) observe(event Event) {
	if c.config.Observe == nil {
		return
	}
	// A panic here must not come between a lease and its end.
	defer func() {
		if cause := recover(); cause != nil {
			c.log().Warn("tenure: Config.Observe has panicked", "panic", cause)
		}
	}()
	c.config.Observe(event)
}

func (c *Client) log() *slog.Logger { return c.config.log() }

// Holder returns the display name under which the client holds leases. See [Config.Holder].
func (c *Client) Holder() string { return c.config.Holder }
