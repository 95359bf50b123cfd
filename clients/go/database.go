package tenure

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"time"

	"tenure/internal/pools"
)

// A Database is a database/sql pool in which [Transaction] commits your writes together with a
// receipt, the row that prevents a repeat. The driver must be pgx, lib/pq or go-sql-driver/mysql.
type Database struct {
	// Pool is the connection pool. Each receipt transaction takes its own connection from it.
	Pool    *sql.DB
	Dialect Dialect
}

// Transaction runs body in a transaction of database/sql, and commits its result there as a receipt
// row. If an earlier attempt left that receipt, body does not run, and the stored result is
// returned. To commit several transactions under one lease, name each with [WithStep]. [Transact]
// describes the options and errors.
func Transaction[T any](ctx context.Context, lease *Lease, db Database, body func(ctx context.Context, tx *sql.Tx) (T, error), opts ...Option) (T, error) {
	return Transact(ctx, lease, db.Adapter(), body, opts...)
}

// TransactionWithoutLease runs body in a transaction of database/sql, unless the scope and key have a
// receipt, and returns the new or stored result. It needs no cluster. [TransactWithoutLease] describes the
// options.
func TransactionWithoutLease[T any, K Key](ctx context.Context, db Database, scope string, key K, body func(ctx context.Context, tx *sql.Tx) (T, error), opts ...Option) (T, error) {
	return TransactWithoutLease(ctx, db.Adapter(), scope, key, body, opts...)
}

// Sweep deletes the receipts that are older than olderThan, in transactions of up to batch rows
// (1000 if 0), and returns how many it deleted. A key runs again once its receipt is deleted and
// its record's TTL has ended.
func (db Database) Sweep(ctx context.Context, olderThan time.Duration, batch int) (deleted int64, err error) {
	return db.Adapter().Sweep(ctx, olderThan, batch)
}

// Adapter returns an [Adapter] for the pool, to use with [Transact]. Use it to set options such as
// [Adapter.Schema].
func (db Database) Adapter() Adapter[*sql.Tx] {
	return Adapter[*sql.Tx]{
		Dialect: db.Dialect,
		Transaction: func(ctx context.Context, level sql.IsolationLevel, f func(*sql.Tx) error) error {
			if db.Pool == nil {
				return invalid("Pool", "must not be nil")
			}
			size := func() int { return db.Pool.Stats().MaxOpenConnections }
			return pools.Run(ctx, db.Pool, size, func() error { return db.transaction(ctx, level, f) })
		},
		Query: func(ctx context.Context, tx *sql.Tx, statement string, values ...any) (Rows, error) {
			return tx.QueryContext(ctx, statement, values...)
		},
		Exec: func(ctx context.Context, tx *sql.Tx, statement string, values ...any) (int64, error) {
			result, err := tx.ExecContext(ctx, statement, values...)
			if err != nil {
				return 0, err
			}
			return result.RowsAffected()
		},
	}
}

func (db Database) transaction(ctx context.Context, level sql.IsolationLevel, f func(*sql.Tx) error) error {
	if db.Dialect == MySQL {
		return db.withoutAutocommit(ctx, level, f)
	}
	tx, err := db.Pool.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := f(tx); err != nil {
		return err
	}
	return tx.Commit()
}

// withoutAutocommit runs a transaction on MySQL. A deadlock ends that, and with autocommit each later
// statement of f would commit by itself.
func (db Database) withoutAutocommit(ctx context.Context, level sql.IsolationLevel, f func(*sql.Tx) error) error {
	conn, err := db.Pool.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()
	var wasOn, hasEnded bool
	if err := conn.QueryRowContext(ctx, "SELECT @@autocommit").Scan(&wasOn); err != nil {
		return err
	}
	if wasOn {
		defer func() { restoreAutocommit(ctx, conn, hasEnded) }()
		if _, err := conn.ExecContext(ctx, "SET autocommit = 0"); err != nil {
			return err
		}
	}
	tx, err := conn.BeginTx(ctx, &sql.TxOptions{Isolation: level})
	if err != nil {
		return err
	}
	defer func() { hasEnded = hasEnded || tx.Rollback() == nil }()
	if err := f(tx); err != nil {
		return err
	}
	err = tx.Commit()
	hasEnded = err == nil
	return err
}

// restoreAutocommit would commit an open transaction. So unless the transaction has certainly ended, it
// removes the connection from its pool instead.
func restoreAutocommit(ctx context.Context, conn *sql.Conn, hasEnded bool) {
	if hasEnded {
		if _, err := conn.ExecContext(ctx, "SET autocommit = 1"); err == nil {
			return
		}
	}
	conn.Raw(func(any) error { return driver.ErrBadConn })
}
