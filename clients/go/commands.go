package tenure

import (
	"cmp"
	"context"
	"slices"
	"time"

	"tenure/internal/input"
	"tenure/internal/wire"
)

// ClusterTime is a reading of the cluster's clock, in milliseconds. It is not wall-clock time: it
// stops while the whole cluster is down.
type ClusterTime int64

// Add returns the time t+d.
func (t ClusterTime) Add(d time.Duration) ClusterTime {
	return t + ClusterTime(d.Milliseconds())
}

// A Grant is the response to a successful acquire. It describes the lease that the caller now
// holds.
type Grant struct {
	// Token is the fencing token. Each later holder has a larger one.
	Token uint64
	// Attempt is the attempt ID of the acquire. Pass it to [WithAttempt] to get the same lease back
	// while this attempt still holds the record.
	Attempt    string
	LeaseUntil ClusterTime
	// TookOver lists the previous holders whose expired or abandoned leases this acquire took over,
	// at most one per record. It is empty if Resumed is true, so use [Grant.MayHaveRun] to check
	// for an earlier run.
	TookOver []Predecessor
	// Resumed means that an acquire with the same attempt ID already held this lease: the caller is
	// back after a crash, or a response was lost. The action may have run before.
	Resumed bool
	// Manual means that a record's scope has the manual takeover policy: after a lease expires, the
	// record waits for an operator.
	Manual bool
}

// MayHaveRun reports whether an earlier attempt may have run the action. If so, check for its side
// effect before you repeat it. It is false if the earlier attempt's record was released or has
// outlived its TTL.
func (g *Grant) MayHaveRun() bool {
	return len(g.TookOver) > 0 || g.Resumed
}

// A Predecessor is a previous holder whose expired or abandoned lease was taken over.
type Predecessor struct {
	Token    uint64
	Holder   string
	Acquired ClusterTime
	// Position is the index of the holder's record among the names passed to [Client.AcquireAll] or
	// [Client.LeaseAll].
	Position int
}

// A Record is the state that the cluster stores for one scope and key, as [Client.Get] returns it.
type Record struct {
	// Complete is true if the record was completed. It is false if the record is still in progress,
	// even if its lease has expired.
	Complete    bool
	Token       uint64
	Holder      string
	Fingerprint string

	// Acquired is when the lease was granted, and LeaseUntil is when it expires. They apply only
	// while the record is in progress.
	Acquired, LeaseUntil ClusterTime
	LeaseLeft            time.Duration

	// Completed is when the record was completed, and Expires is when its TTL ends. They apply only
	// to a complete record, as does Payload: the result, a marker (see [Payload.NotKept]), or nil
	// if the holder gave none.
	Completed, Expires ClusterTime
	Payload            *Payload
}

// Acquire requests the lease on a scope and key. It sends no heartbeats: call [Client.Extend]
// yourself. If an earlier call has completed the record, the error is an [AlreadyCompleteError]
// with the result. If another caller holds the lease, it is an [InProgressError].
func (c *Client) Acquire(ctx context.Context, scope, key string, opts ...Option) (*Grant, error) {
	return c.acquireAlone(ctx, one(scope, key), opts)
}

// Extend sends one heartbeat, which makes the lease last at least the given duration from now. It
// returns the new expiry time. If the token no longer holds the record, the error matches
// [ErrLeaseLost].
func (c *Client) Extend(ctx context.Context, scope, key string, token uint64, lease time.Duration, opts ...Option) (ClusterTime, error) {
	return c.byHolder(ctx, wire.OpExtend, one(scope, key), token, append(slices.Clip(opts), WithLease(lease)))
}

// Complete stores an action's result, which may be nil, and ends the lease that token holds. When
// it returns nil, a majority of the nodes has the completed record on disk. A repeat with the same
// token returns nil, and keeps the first result. If the token has lost the record, the error
// matches [ErrLeaseLost].
func (c *Client) Complete(ctx context.Context, scope, key string, token uint64, result *Payload, opts ...Option) error {
	_, err := c.byHolder(ctx, wire.OpComplete, withPayload(one(scope, key), result), token, opts)
	return err
}

// Release ends the lease that token holds by deleting its record. The next caller runs the action
// as a first attempt, and does not see MayHaveRun. If the token no longer holds the record, the
// error matches [ErrLeaseLost]. After a lost response, the call may return nil instead.
func (c *Client) Release(ctx context.Context, scope, key string, token uint64, opts ...Option) error {
	_, err := c.byHolder(ctx, wire.OpRelease, one(scope, key), token, opts)
	return err
}

// Abandon ends a lease immediately but keeps its record, so that the next holder sees MayHaveRun.
// In a manual scope the record waits for an operator. If the token no longer holds the record, the
// error matches [ErrLeaseLost]. After a lost response, the call may return nil instead.
func (c *Client) Abandon(ctx context.Context, scope, key string, token uint64, opts ...Option) error {
	_, err := c.byHolder(ctx, wire.OpAbandon, one(scope, key), token, opts)
	return err
}

// AcquireAll atomically acquires up to 16 records with one fencing token: either all of them or
// none. It sends no heartbeats. It cannot wait for another holder: a positive [WithWait] is an
// error.
func (c *Client) AcquireAll(ctx context.Context, names []Name, opts ...Option) (*Grant, error) {
	return c.acquireAlone(ctx, several(names), opts)
}

// ExtendAll makes the leases of several records last at least this long from now, and returns the
// earliest end. If the token no longer holds one of them, the error matches [ErrLeaseLost].
func (c *Client) ExtendAll(ctx context.Context, names []Name, token uint64, lease time.Duration, opts ...Option) (ClusterTime, error) {
	return c.byHolder(ctx, wire.OpExtend, several(names), token, append(slices.Clip(opts), WithLease(lease)))
}

// CompleteAll stores the same result in all the named records, and ends their leases. A record that
// this token has already completed keeps its first result. If the token has lost one of the
// records, nothing changes, and the error matches [ErrLeaseLost].
func (c *Client) CompleteAll(ctx context.Context, names []Name, token uint64, result *Payload, opts ...Option) error {
	_, err := c.byHolder(ctx, wire.OpComplete, withPayload(several(names), result), token, opts)
	return err
}

// ReleaseAll deletes the named records, so that their next callers run as first attempts. If the
// token no longer holds one of them, nothing changes, and the error matches [ErrLeaseLost]. After a
// lost response, the call may return nil instead.
func (c *Client) ReleaseAll(ctx context.Context, names []Name, token uint64, opts ...Option) error {
	_, err := c.byHolder(ctx, wire.OpRelease, several(names), token, opts)
	return err
}

// AbandonAll ends the leases of several records immediately but keeps the records, so that their
// next holders see MayHaveRun. In a manual scope a record waits for an operator. If the token no
// longer holds one of the records, nothing changes, and the error matches [ErrLeaseLost]. After a
// lost response, the call may return nil instead.
func (c *Client) AbandonAll(ctx context.Context, names []Name, token uint64, opts ...Option) error {
	_, err := c.byHolder(ctx, wire.OpAbandon, several(names), token, opts)
	return err
}

// Get reads a record. If there is none, the error matches [ErrAbsent].
func (c *Client) Get(ctx context.Context, scope, key string, opts ...Option) (*Record, error) {
	o, err := c.options(opts)
	switch {
	case err != nil:
		return nil, err
	case scope == "":
		return nil, invalid("scope", "it is empty")
	case key == "":
		return nil, invalid("key", "it is empty")
	}
	call := c.newCall(ctx, wire.OpGet, one(scope, key), o)
	call.Path = wire.RecordPath(*call.Command.Name, o.stale)
	a, err := c.send(ctx, call)
	if err != nil {
		return nil, err
	}
	return &Record{
		Complete:    a.State == "complete",
		Token:       a.Token,
		Holder:      a.Holder,
		Fingerprint: a.Fingerprint,
		Acquired:    ClusterTime(a.AcquiredMs),
		LeaseUntil:  ClusterTime(a.LeaseUntilMs),
		LeaseLeft:   time.Duration(a.LeaseLeftMs) * time.Millisecond,
		Completed:   ClusterTime(a.CompletedMs),
		Expires:     ClusterTime(a.ExpiresMs),
		Payload:     (*Payload)(a.Payload),
	}, nil
}

// Waited is the state in which [Client.Wait] has found a record.
type Waited struct {
	// Outcome is "complete", "absent" (there is no record), "lease_expired" (the record is in
	// progress, but its lease has ended) or "timeout" (the lease was still held when the wait ended).
	Outcome string
	// Payload is the result of a complete record, a marker (see [Payload.NotKept]), or nil if the
	// holder gave none.
	Payload *Payload
}

// Wait waits until a record is complete or absent, or its lease has expired. It does not acquire
// the record. If the record is still held after d, which must be at most 24 h, the error is nil and
// the Outcome is "timeout".
func (c *Client) Wait(ctx context.Context, scope, key string, d time.Duration, opts ...Option) (Waited, error) {
	o, err := c.options(append(slices.Clip(opts), WithWait(d)))
	if err != nil {
		return Waited{}, err
	}
	call := c.newCall(ctx, wire.OpWait, one(scope, key), o)
	call.Wait = o.wait
	a, err := c.send(ctx, call)
	if err != nil {
		return Waited{}, err
	}
	return Waited{a.Outcome, (*Payload)(a.Payload)}, nil
}

// Purge deletes up to limit records whose TTL has ended, and reports whether more remain. The limit
// must be 1 to 10,000. The cluster also purges automatically. The client does not retry a purge
// whose outcome is unknown.
func (c *Client) Purge(ctx context.Context, limit int, opts ...Option) (deleted int, more bool, err error) {
	o, err := c.options(opts)
	if err != nil {
		return 0, false, err
	}
	a, err := c.send(ctx, c.newCall(ctx, wire.OpPurge, wire.Command{Limit: &limit, NotAfterMs: int64(o.notAfter)}, o))
	if err != nil {
		return 0, false, err
	}
	return a.Deleted, a.More, nil
}

func (c *Client) acquireAlone(ctx context.Context, records wire.Command, opts []Option) (*Grant, error) {
	o, err := c.options(opts)
	if err != nil {
		return nil, err
	}
	records.NotAfterMs, o.isLowLevel = int64(o.notAfter), true
	grant, _, err := c.acquire(ctx, records, o)
	return grant, err
}

// acquire also returns the reply. The lease began after that was sent.
func (c *Client) acquire(ctx context.Context, records wire.Command, o *options) (*Grant, wire.Reply, error) {
	if c.closing.Err() != nil && !o.isLock {
		return nil, wire.Reply{}, ErrClosed
	}
	if records.Names != nil && o.wait > 0 {
		return nil, wire.Reply{}, invalid("wait_ms", "an acquire of several records never waits")
	}
	isPlaceholder := func(name wire.Name) bool { return input.IsPlaceholderKey(name.Key) }
	if !o.isLock && (records.Name != nil && isPlaceholder(*records.Name) || slices.ContainsFunc(records.Names, isPlaceholder)) {
		return nil, wire.Reply{}, invalid("key", input.PlaceholderRule)
	}
	if records.Name != nil {
		c.early.await(ctx, Name(*records.Name), o.timeout)
	}
	command := records
	command.Holder, command.Fingerprint, command.Limit = o.holder, o.fingerprint, o.slots()
	command.LeaseMs, command.TTLMs = milliseconds(&o.lease), milliseconds(o.ttl)
	if command.Attempt = o.attempt; o.isLock {
		command.Attempt = &o.waiter.attempt
	} else if o.attempt == nil {
		attempt := NewAttempt()
		command.Attempt = &attempt
	}
	call := c.newCall(ctx, wire.OpAcquire, command, o)
	call.Wait, call.Queues, call.ExpiresEarly = o.wait, o.isLock, o.isUnresumable
	call.NoEarlyResend = o.isLowLevel || o.attempt != nil
	call.Timeout = cmp.Or(o.acquireTimeout, call.Timeout)
	if o.attempt != nil {
		adoptOrphan(ctx, *o.attempt)
	} else {
		call.Orphans, call.Orphan = &c.withdrawals, func() func(wire.Reply) { return c.orphan(ctx, records, *command.Attempt, o) }
	}
	if o.isLock {
		call.OnRetry = o.waiter.noteRetry
	}
	reply, err := c.send(ctx, call)
	if o.isLock && reply.Unsettled {
		o.waiter.isInDoubt = true
	}
	switch {
	case err != nil:
		return nil, reply, c.abandonAttempt(records, err, o)
	case reply.Outcome == "replay":
		completed, expires := ClusterTime(reply.CompletedMs), ClusterTime(reply.ExpiresMs)
		return nil, reply, &AlreadyCompleteError{reply.Token, (*Payload)(reply.Payload), completed, expires, o.codec}
	}
	return grantOf(reply.Answer, *command.Attempt), reply, nil
}

// granted returns the records that a grant is for. A slot of a semaphore has a key of its own.
func granted(asked wire.Command, a *wire.Answer, o *options) wire.Command {
	if o.slots() == nil {
		return asked
	}
	return one(asked.Scope, a.Key)
}

func grantOf(a *wire.Answer, attempt string) *Grant {
	grant := &Grant{
		Token:      a.Token,
		Attempt:    attempt,
		LeaseUntil: ClusterTime(a.LeaseUntilMs),
		Resumed:    a.Resumed,
		Manual:     a.Manual || a.TTLUntilMs == wire.Never,
	}
	for position, p := range a.TookOver {
		if p != nil {
			grant.TookOver = append(grant.TookOver, Predecessor{p.Token, p.Holder, ClusterTime(p.AcquiredMs), position})
		}
	}
	return grant
}

// byHolder sends a command with a token. It returns the end of the lease after an extend.
func (c *Client) byHolder(ctx context.Context, op string, command wire.Command, token uint64, opts []Option) (ClusterTime, error) {
	o, err := c.options(opts)
	if err != nil {
		return 0, err
	}
	command.NotAfterMs = int64(o.notAfter)
	reply, err := c.send(ctx, c.holderCall(ctx, op, command, token, o))
	if err != nil {
		return 0, err
	}
	return ClusterTime(reply.LeaseUntilMs), nil
}

func (c *Client) holderCall(ctx context.Context, op string, command wire.Command, token uint64, o *options) *wire.Call {
	command.Token = &token
	switch op {
	case wire.OpExtend:
		command.LeaseMs = milliseconds(&o.lease)
	case wire.OpComplete:
		command.TTLMs = milliseconds(o.ttl)
	}
	return c.newCall(ctx, op, command, o)
}

// withPayload takes a copy, because a send may outlast its call.
func withPayload(command wire.Command, result *Payload) wire.Command {
	command.Payload = (*wire.Payload)(result.clone())
	return command
}
