package tenure

import (
	"cmp"
	"context"
	"crypto/rand"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"tenure/internal/defaults"
	"tenure/internal/input"
	"tenure/internal/receipts"
)

const (
	claimWait       = 5 * time.Second
	claimTries      = 3
	stepCharacters  = 64
	mediaTypeBytes  = 255
	scopeCharacters = 128
	keyCharacters   = 255
)

// withoutLease has the options of a transaction that inherits none from a client.
var withoutLease = options{wait: claimWait, timeout: defaults.Timeout, concurrency: 1, limit: 1}

var fingerprintForm = regexp.MustCompile(`^[0-9A-Fa-f]{16,128}$`)

// Transact runs body in a SQL transaction, and commits its result in that transaction as a receipt
// row. If an earlier attempt left a receipt for this record and step, Transact returns its result
// without running body. So the writes through tx happen exactly once, for as long as the receipt
// exists. The body must not commit or roll back tx. The lease must hold a single record, and can
// commit each step only once.
//
// Transact takes [WithStep], [WithIsolation], [WithCodec], and [WithWait], which limits the wait
// for another holder's open transaction (5 s by default). MariaDB rounds that limit up to whole
// seconds, and MySQL uses the connection's lock timeout instead. The transaction is rolled back if
// body returns an error or panics, or if ctx ends.
//
// Transact does not complete the record: [Once] or the middleware does that afterwards. With
// [Client.Lease] or [Client.Hold], call [Lease.Complete] yourself. After any failure of the receipt
// itself, such as [ErrReceipt], [ErrInProgress] or a commit whose outcome is unknown, the record
// cannot be completed until a retry succeeds, even if the action ignores the error: see
// [Lease.ReceiptErr].
func Transact[T, Tx any](ctx context.Context, lease *Lease, db Adapter[Tx], body func(ctx context.Context, tx Tx) (T, error), opts ...Option) (T, error) {
	var none T
	switch {
	case lease == nil:
		return none, invalid("lease", "must not be nil")
	case len(lease.records.Names) > 1:
		return none, lease.refuseStep(invalid("lease", "it holds several records, and a receipt belongs to one"))
	}
	inherited := *lease.options
	inherited.wait, inherited.step = claimWait, ""
	o, err := inherited.with(opts)
	if err != nil {
		return none, lease.refuseStep(err)
	}
	o.fingerprint = lease.options.fingerprint
	t, err := newTransaction(db, lease.Name(), o)
	if err != nil {
		return none, lease.refuseStep(err)
	}
	if t.step, err = lease.beginStep(t.claim.Step); err != nil {
		return none, lease.refuseStep(err)
	}
	defer func() { lease.endStep(t.step) }()
	return commitOnce(ctx, t, db, body)
}

// TransactWithoutLease runs body in a SQL transaction, and commits its result in that transaction
// as a receipt row. It needs no client or cluster. If the scope and key already have a receipt for
// this step, even one written under a lease, it returns that result without running body. It takes
// [WithFingerprint] and the options of [Transact]. After any error, it is safe to call it again.
func TransactWithoutLease[T, Tx any, K Key](ctx context.Context, db Adapter[Tx], scope string, key K, body func(ctx context.Context, tx Tx) (T, error), opts ...Option) (T, error) {
	var none T
	o, err := withoutLease.with(opts)
	if err != nil {
		return none, err
	}
	// No node checks these, and MySQL would truncate them.
	name := Name{scope, KeyOf(key)}
	switch {
	case !input.IsScope(name.Scope, scopeCharacters):
		return none, invalid("scope", "must be 1 to %d characters, not blank, without ':' or control characters", scopeCharacters)
	case !input.IsKey(name.Key, keyCharacters):
		return none, invalid("key", "must be 1 to %d characters, not blank, without control characters", keyCharacters)
	case input.IsPlaceholderKey(name.Key):
		return none, invalid("key", input.PlaceholderRule)
	case o.fingerprint != nil && !fingerprintForm.MatchString(*o.fingerprint):
		return none, invalid("fingerprint", "must be 16 to 128 hex digits")
	}
	t, err := newTransaction(db, name, o)
	if err != nil {
		return none, err
	}
	return commitOnce(ctx, t, db, body)
}

// TransactWithoutReceipt runs body in an ordinary SQL transaction, which needs no receipts table
// and does not deduplicate. It takes [WithIsolation], and ignores the other options of [Transact].
func TransactWithoutReceipt[T, Tx any](ctx context.Context, db Adapter[Tx], body func(ctx context.Context, tx Tx) (T, error), opts ...Option) (T, error) {
	var none, value T
	o, err := withoutLease.with(opts)
	if err == nil {
		_, err = db.open()
	}
	if err != nil {
		return none, err
	}
	if err := cmp.Or(db.run(ctx, o.isolation, func(tx Tx, _ receipts.Tx) (err error) {
		value, err = body(ctx, tx)
		return err
	})); err != nil {
		return none, err
	}
	return value, nil
}

func commitOnce[T, Tx any](ctx context.Context, t *transaction, db Adapter[Tx], body func(context.Context, Tx) (T, error)) (none T, err error) {
	var value T
	table := t.table
	for range claimTries {
		var existing *receipts.Row
		var refusal error // of the claim
		var isBodysFailure bool
		failure, commit := db.run(ctx, t.options.isolation, func(own Tx, tx receipts.Tx) (err error) {
			if existing, refusal = table.Claim(ctx, tx, t.claim); refusal != nil || existing != nil {
				return errNotClaimed
			}
			if value, err = body(ctx, own); err != nil {
				isBodysFailure = true
				return err
			}
			return storeReceipt(ctx, t, tx, value)
		})
		switch {
		case refusal == nil:
		case table.failure(refusal) == receipts.LockTimeout:
			return none, t.block(lockedReceipt{})
		// The receipt may be newer than the snapshot, or swept since the insert.
		case table.failure(refusal) == receipts.Conflict, errors.Is(refusal, sql.ErrNoRows):
			continue
		default:
			return none, t.fail(table.explain(refusal))
		}
		if existing != nil {
			err = t.replay(existing, &value)
		} else if err = failure; err == nil {
			value, err = asReplayed(t.options.codec, value), t.conclude(commit)
		} else if !isBodysFailure && table.failure(err) != receipts.Conflict {
			err = t.fail(err)
		}
		if err != nil {
			return none, err
		}
		return value, nil
	}
	return none, t.block(lockedReceipt{})
}

// errNotClaimed rolls back a transaction whose body does not run.
var errNotClaimed = errors.New("tenure: the receipt is not claimed")

// A transaction is one call of [Transact].
type transaction struct {
	table   receiptTable
	options *options
	claim   *receipts.Claim
	step    step // what the lease is to remember
}

func newTransaction[Tx any](db Adapter[Tx], name Name, o *options) (*transaction, error) {
	table, err := db.open()
	if err != nil {
		return nil, err
	}
	if !utf8.ValidString(o.step) || utf8.RuneCountInString(o.step) > stepCharacters || strings.ContainsFunc(o.step, unicode.IsControl) {
		return nil, invalid("step", "must be UTF-8 of up to %d characters, without control characters", stepCharacters)
	}
	var attempt [16]byte
	rand.Read(attempt[:])
	claim := &receipts.Claim{Scope: name.Scope, Key: name.Key, Step: o.step, Attempt: hex.EncodeToString(attempt[:]), Wait: o.wait}
	if hash := o.fingerprint; hash != nil {
		claim.Fingerprint = sql.NullString{String: strings.ToLower(*hash), Valid: true}
	}
	return &transaction{table: table, options: o, claim: claim}, nil
}

func (t *transaction) replay(row *receipts.Row, value any) error {
	if own := t.claim.Fingerprint; own.Valid && row.Fingerprint.Valid && own != row.Fingerprint {
		return t.block(&FingerprintMismatchError{Stored: row.Fingerprint.String, Received: own.String})
	}
	if !row.Body.Valid {
		return t.block(fmt.Errorf("%w: the receipt is unfinished: an earlier body has committed by itself. Check its effect, and repair or delete the row", ErrReceipt))
	}
	t.markCommitted()
	if !row.Type.Valid {
		return nil
	}
	payload := &Payload{Type: row.Type.String, Body: row.Body.V}
	if row.Attributes.Valid {
		if err := json.Unmarshal([]byte(row.Attributes.String), &payload.Attributes); err != nil {
			return fmt.Errorf("%w: %w", ErrUnreadable, err)
		}
	}
	return decode(t.options.codec, payload, value)
}

// storeReceipt is always strict about reading a result back, because it can still roll the effect back.
func storeReceipt[T any](ctx context.Context, t *transaction, tx receipts.Tx, value T) error {
	payload, err := encode(t.options.codec, value)
	if found := readBack(t.options.codec, payload, value); err == nil && found != nil {
		err = found.error
	}
	if err != nil {
		return fmt.Errorf("%w: rolled back, because the result cannot be serialized: %w", ErrReceipt, err)
	}
	result, err := resultOf(payload)
	if err != nil {
		return err
	}
	switch isStored, err := t.table.Store(ctx, tx, t.claim, result); {
	case err != nil && !errors.Is(err, sql.ErrTxDone):
		return err
	case !isStored:
		return t.block(fmt.Errorf("%w: the result cannot be stored: the transaction has ended in its body, for example in a deadlock, or the receipt was changed", ErrReceipt))
	}
	return nil
}

// conclude takes the outcome of the commit. Only an error that proves a rollback leaves the step free.
func (t *transaction) conclude(commit error) error {
	if commit == nil {
		t.markCommitted()
		return nil
	}
	if failure := t.table.failure(commit); failure == receipts.Conflict || failure == receipts.Violation {
		return commit
	}
	return t.block(commit)
}

func (t *transaction) markCommitted() { t.step = step{name: t.step.name, isTaken: true} }

// fail keeps the record from being completed, although the transaction has had no effect.
func (t *transaction) fail(err error) error {
	t.step.failure = err
	return err
}

func (t *transaction) block(err error) error {
	t.step.blocker = err
	return err
}

func resultOf(p *Payload) (receipts.Result, error) {
	r := receipts.Result{Body: sql.Null[[]byte]{V: []byte{}, Valid: true}}
	switch {
	case p == nil:
		return r, nil
	case len(p.Body) > defaults.PayloadBytes:
		return r, fmt.Errorf("%w: rolled back, because the result has %d bytes, and the limit is %d", ErrReceipt, len(p.Body), defaults.PayloadBytes)
	case len(p.Type) > mediaTypeBytes:
		return r, fmt.Errorf("%w: rolled back, because the result's type has more than %d bytes", ErrReceipt, mediaTypeBytes)
	}
	r.Type = sql.NullString{String: p.Type, Valid: true}
	if len(p.Body) > 0 {
		r.Body.V = p.Body
	}
	if len(p.Attributes) > 0 {
		encoded, err := JSON.Encode(p.Attributes)
		if err != nil {
			return r, fmt.Errorf("%w: rolled back, because the result's attributes cannot be serialized: %w", ErrReceipt, err)
		}
		r.Attributes = sql.NullString{String: string(encoded.Body), Valid: true}
	}
	return r, nil
}

// lockedReceipt is an [InProgressError] whose holder is a transaction, and has no lease to run out.
type lockedReceipt struct{}

func (lockedReceipt) Error() string {
	return "tenure: the receipt is locked by another transaction, which is still open"
}

func (lockedReceipt) Unwrap() error { return &InProgressError{RetryAfter: time.Second} }
