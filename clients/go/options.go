package tenure

import (
	"database/sql"
	"time"

	"tenure/internal/defaults"
)

// forever caps time limits, so that sums with math.MaxInt64 do not overflow.
const forever = defaults.TTLMax

// An Option changes one call. A call ignores those that do not concern it. Durations count in whole
// milliseconds.
type Option func(*options)

type options struct {
	lease, wait, timeout  time.Duration
	ttl                   *time.Duration
	fingerprint, attempt  *string
	notAfter              ClusterTime
	onError               Ending
	codec                 Codec
	stale, isStrict       bool
	returnsEarly          bool
	concurrency           int
	fingerprintOf         func(index int) (string, error)
	step                  string
	isolation             sql.IsolationLevel
	holder                string
	maxHold               time.Duration
	limit                 int
	isLock, isUnresumable bool
	waiter                *waiter // of a lock
}

// WithLease sets how long the holder is protected without a heartbeat. The default is 30 s.
func WithLease(d time.Duration) Option { return func(o *options) { o.lease = d } }

// WithTTL sets how long the record is kept, from the acquire and again from its completion. A later
// duplicate runs the action again. The default is 24 h.
func WithTTL(d time.Duration) Option { return func(o *options) { o.ttl = &d } }

// WithWait lets a call wait for another holder, up to a day, before it fails with [ErrInProgress].
func WithWait(d time.Duration) Option { return func(o *options) { o.wait = d } }

// WithTimeout replaces [Config.Timeout].
func WithTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// WithFingerprint gives a hash of the request, such as a [PortableFingerprint]. A duplicate with
// another one fails with [ErrFingerprintMismatch].
func WithFingerprint(hash string) Option { return func(o *options) { o.fingerprint = &hash } }

// WithAttempt names this try. A caller that has stored the name, and comes back with it after a
// crash, gets its lease again at once. Two callers must not share one.
func WithAttempt(name string) Option { return func(o *options) { o.attempt = &name } }

// WithoutResume promises that the caller will not resume an acquire whose outcome is unknown. The
// client then withdraws such an acquire in the background, so that an unused grant does not block the
// record until its lease expires. [UnknownError.Attempt] is empty. [Client.Lock] always does this.
func WithoutResume() Option { return func(o *options) { o.isUnresumable = true } }

// WithMaxHold limits how long an action or a lock's function may run. After d, its context is
// cancelled and the heartbeats stop, so a holder that hangs loses its lease. A late result is still
// recorded, unless another caller has taken over. By default there is no limit.
func WithMaxHold(d time.Duration) Option { return func(o *options) { o.maxHold = d } }

// WithLimit lets up to n callers hold a [Client.Lock] at a time. It is 1 by default, and at most 256.
func WithLimit(n int) Option { return func(o *options) { o.limit = n } }

// WithHolder replaces [Config.Holder], for example with the address that [Client.Holders] reports.
func WithHolder(name string) Option { return func(o *options) { o.holder = name } }

// WithNotAfter has a single command refused, with the code "too_late", if it arrives after t.
func WithNotAfter(t ClusterTime) Option { return func(o *options) { o.notAfter = t } }

// WithOnError sets how the lease ends after an error of the action. See [Lease.End].
func WithOnError(ending Ending) Option { return func(o *options) { o.onError = ending } }

// WithCodec replaces [Config.Codec].
func WithCodec(codec Codec) Option { return func(o *options) { o.codec = codec } }

// WithStrictResults makes a result that duplicates could not read back an error for the first caller,
// as [Config.StrictResults] does for all calls.
func WithStrictResults() Option { return func(o *options) { o.isStrict = true } }

// WithReturnEarly lets [Once] return before its result is recorded, which saves one commit. A crash, or
// an exit without [Client.Close], can then repeat an action whose caller saw success, and other clients
// briefly see the record in progress. A later failure is logged, with an [EventNotRecorded].
//
// The call still waits in a manual scope, near the end of its lease, and while completes fail or queue up.
// An enclosing Once or [Client.Lock] waits for the result if this call has its action's context.
func WithReturnEarly() Option { return func(o *options) { o.returnsEarly = true } }

// WithStaleRead lets any node answer [Client.Get], perhaps with what is out of date.
func WithStaleRead() Option { return func(o *options) { o.stale = true } }

// WithConcurrency lets [OnceMany] run n actions at a time. The default is one, in order.
func WithConcurrency(n int) Option { return func(o *options) { o.concurrency = n } }

// WithFingerprints gives [OnceMany] and [OnceTogether] the fingerprint of the item at each index.
func WithFingerprints(of func(index int) (string, error)) Option {
	return func(o *options) { o.fingerprintOf = of }
}

// WithStep names the receipt of a [Transaction], in up to 64 characters. Each further transaction
// under one lease needs a name of its own.
func WithStep(name string) Option { return func(o *options) { o.step = name } }

// WithIsolation sets the isolation level of a [Transaction]. The default is that of the connection.
func WithIsolation(level sql.IsolationLevel) Option { return func(o *options) { o.isolation = level } }

// options returns the client's defaults with the given changes.
func (c *Client) options(given []Option) (*options, error) {
	return options{
		lease: defaults.Lease, timeout: c.config.Timeout, holder: c.config.Holder,
		codec: c.config.Codec, isStrict: c.config.StrictResults, concurrency: 1, limit: 1,
	}.with(given)
}

// slots returns the limit of a semaphore, or nil for a plain record.
func (o *options) slots() *int {
	if !o.isLock || o.limit == 1 {
		return nil
	}
	return &o.limit
}

// with checks only what a node cannot, so that all clients refuse a value with the same words.
func (o options) with(given []Option) (*options, error) {
	for _, change := range given {
		change(&o)
	}
	o.lease, o.timeout, o.wait = o.lease.Truncate(time.Millisecond), min(o.timeout, forever), min(o.wait, forever)
	switch {
	case o.lease < 0:
		return nil, invalid("lease_ms", "must not be negative")
	case o.ttl != nil && *o.ttl < 0:
		return nil, invalid("ttl_ms", "must not be negative")
	case o.wait < 0:
		return nil, invalid("wait_ms", "must not be negative")
	case o.wait > defaults.WaitMax && !o.isLock:
		return nil, invalid("wait_ms", "must be at most %d", defaults.WaitMax.Milliseconds())
	case o.timeout < time.Millisecond:
		return nil, invalid("timeout", "must be at least 1ms, and is %v", o.timeout)
	case o.maxHold != 0 && o.maxHold < time.Millisecond:
		return nil, invalid("max_hold", "must be 0 or at least 1ms, and is %v", o.maxHold)
	case o.limit < 1 || o.limit > maxLimit:
		return nil, invalid("limit", "must be 1 to %d", maxLimit)
	case o.limit > 1 && !o.isLock:
		return nil, invalid("limit", "it applies to Lock only")
	case o.attempt != nil && o.isUnresumable:
		return nil, invalid("attempt", "it cannot be combined with Lock or WithoutResume")
	case o.concurrency < 1:
		return nil, invalid("concurrency", "must be at least 1")
	case o.onError != "" && o.onError != Release && o.onError != Abandon && o.onError != Keep:
		return nil, invalid("on_error", `must be "release", "abandon" or "keep"`)
	}
	return &o, nil
}

func milliseconds(d *time.Duration) *int64 {
	if d == nil {
		return nil
	}
	ms := d.Milliseconds()
	return &ms
}
