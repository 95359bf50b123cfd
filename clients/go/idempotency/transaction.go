package idempotency

import (
	"context"
	"database/sql"
	"strconv"

	"tenure"
	"tenure/internal/pools"
)

// Transact runs body in a transaction of any database library. If ctx belongs to a request with a
// lease, the transaction has a receipt (the row that records a committed transaction), as in
// [tenure.Transact]: if an earlier attempt left that receipt, body does not run, and the stored
// result is returned. Without a lease, it is an ordinary transaction. So one handler serves
// requests with and without a key, and runs in unit tests.
//
// The body must not end tx, or nest another call. Name each further transaction of a request with
// [tenure.WithStep].
//
// With the adapters of database/sql and pgx, requests with a lease leave one connection of a limited
// pool free, so that a body may also read through the pool. A further request waits until ctx ends.
// Requests without a lease can still exhaust the pool.
func Transact[T, Tx any](ctx context.Context, db tenure.Adapter[Tx], body func(ctx context.Context, tx Tx) (T, error), opts ...tenure.Option) (T, error) {
	if lease := LeaseFrom(ctx); lease != nil {
		withOwnContext := func(_ context.Context, tx Tx) (T, error) { return body(ctx, tx) }
		return tenure.Transact(pools.ForRequest(ctx, lease), lease, db, withOwnContext, opts...)
	}
	return tenure.TransactWithoutReceipt(ctx, db, body, opts...)
}

// Transaction runs body in a transaction of database/sql: with a receipt (the row that records a
// committed transaction) if ctx belongs to a request with a lease, and otherwise an ordinary one.
// If the receipt already exists, body does not run, and the stored result is returned. The
// transaction is rolled back if body fails or panics, ctx ends, or the receipt cannot store its
// result. The body may also call [Tx.Commit] and [Tx.Rollback]. Name each further transaction of a
// request with [tenure.WithStep].
//
// A call on the same pool with the body's context becomes a savepoint, and ignores its options.
// Requests with a lease leave one connection of a limited pool free: see [Transact].
func Transaction[T any](ctx context.Context, db tenure.Database, body func(ctx context.Context, tx *Tx) (T, error), opts ...tenure.Option) (T, error) {
	if outer, ok := ctx.Value(txKey{db.Pool}).(*Tx); ok {
		return inSavepoint(ctx, db, &Tx{Tx: outer.Tx, depth: outer.depth + 1}, body)
	}
	return Transact(ctx, db.Adapter(), func(ctx context.Context, tx *sql.Tx) (T, error) {
		return inSavepoint(ctx, db, &Tx{Tx: tx}, body)
	}, opts...)
}

type txKey struct{ pool *sql.DB }

func inSavepoint[T any](ctx context.Context, db tenure.Database, tx *Tx, body func(context.Context, *Tx) (T, error)) (value T, err error) {
	if err := tx.send("SAVEPOINT"); err != nil {
		return value, err
	}
	if tx.depth == 0 {
		return body(context.WithValue(ctx, txKey{db.Pool}, tx), tx)
	}
	isDone := false
	defer func() {
		// The outer body may ignore the error, and must not commit half of this one.
		if !isDone && (tx.Rollback() != nil || tx.send("RELEASE SAVEPOINT") != nil) {
			tx.Tx.Rollback()
		}
	}()
	if value, err = body(context.WithValue(ctx, txKey{db.Pool}, tx), tx); err == nil {
		err = tx.send("RELEASE SAVEPOINT")
	}
	isDone = err == nil
	return value, err
}

// A Tx is the transaction of [Transaction]. Its Commit and Rollback act on a savepoint, so code
// that ends its own transaction cannot separate its writes from the receipt (the row that records a
// committed transaction).
type Tx struct {
	*sql.Tx
	depth int
}

// Commit sets a new savepoint, so that [Tx.Rollback] no longer undoes the earlier writes. The
// writes become durable only when the outermost [Transaction] commits.
func (tx *Tx) Commit() error {
	if err := tx.send("RELEASE SAVEPOINT"); err != nil {
		return err
	}
	return tx.send("SAVEPOINT")
}

// Rollback undoes the writes since the start of the body, or since the last [Tx.Commit]. The
// transaction stays open: if the body then returns no error, the receipt is still committed.
func (tx *Tx) Rollback() error { return tx.send("ROLLBACK TO SAVEPOINT") }

func (tx *Tx) send(verb string) error {
	_, err := tx.Exec(verb + " tenure_" + strconv.Itoa(tx.depth))
	return err
}
