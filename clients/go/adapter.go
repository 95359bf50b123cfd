package tenure

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"tenure/internal/receipts"
)

const sweepBatch = 1000

// A Dialect is the SQL dialect of a database that stores receipts (the rows that record committed
// transactions).
type Dialect string

const (
	// PostgreSQL is the dialect of receipts on PostgreSQL. Its placeholders are $1, $2 and so on.
	PostgreSQL Dialect = "postgresql"
	// MySQL is the dialect of receipts on MySQL and MariaDB. Its placeholder is ?.
	MySQL Dialect = "mysql"
)

var tables = map[Dialect]func(schema string) receipts.Table{PostgreSQL: receipts.PostgreSQL, MySQL: receipts.MySQL}

// Schema returns the SQL statements that create the table tenure_receipts. Put them in a migration:
// the client never runs them. It panics for an unknown dialect.
func (d Dialect) Schema() string { return Adapter[any]{Dialect: d}.CreateTable() }

// Rows is the result of a query. The rows of database/sql and of pgx satisfy this interface. The
// client calls Next until it returns false, which must close the rows, and scans each column into a
// [sql.NullString].
type Rows interface {
	Next() bool
	Scan(targets ...any) error
	Err() error
}

// An Adapter lets [Transact] use a database library whose transactions have the type Tx. Test a
// custom adapter with tenuretest.CheckAdapter.
//
// With GORM, begin with db.WithContext(ctx).Begin(options), and query with
// tx.Statement.ConnPool.QueryContext. On MySQL, do not let GORM begin the transaction. Instead,
// wrap the *sql.Tx from the Transaction function of [Database.Adapter], which turns autocommit off.
type Adapter[Tx any] struct {
	Dialect Dialect
	// Schema is the PostgreSQL schema or MySQL database that contains the table tenure_receipts.
	// The default is the connection's search path or database.
	Schema string

	// Transaction is required for every dialect. It calls f once, in a new transaction that is not
	// nested in another. It commits if f returns nil, and rolls back after an error or a panic.
	// Afterwards, statements through the Tx must fail. [sql.LevelDefault] must leave the isolation
	// level as the connection has it. On MySQL, Transaction must also turn autocommit off while f
	// runs, or a body that ignores a deadlock commits its later writes.
	Transaction func(ctx context.Context, level sql.IsolationLevel, f func(Tx) error) error
	// Query runs one statement in tx, and returns its rows. The statement uses the dialect's
	// placeholders, and each value is a string or nil. If tx has already been committed or rolled
	// back, the error should be [sql.ErrTxDone].
	Query func(ctx context.Context, tx Tx, statement string, values ...any) (Rows, error)

	// Exec runs one statement in tx, and returns the number of affected rows. Only the MySQL dialect
	// calls it. If it is nil, the client uses Query, at the cost of two more statements per receipt.
	Exec func(ctx context.Context, tx Tx, statement string, values ...any) (int64, error)
	// ErrorCode is optional. It returns an error's SQLSTATE on PostgreSQL and its number on MySQL,
	// or "". The default knows the errors of pgx, lib/pq and go-sql-driver/mysql, also when wrapped
	// or joined. A failed commit has an unknown outcome, unless its code means a serialization
	// failure, a deadlock or a constraint violation.
	ErrorCode func(error) string
}

// CreateTable returns the SQL statements that create the table tenure_receipts in the adapter's
// Schema, which must exist. It does not run them: put them in a migration. It panics for an invalid
// Dialect or Schema.
func (a Adapter[Tx]) CreateTable() string {
	table, err := a.table()
	if err != nil {
		panic(err)
	}
	return table.Create()
}

// Sweep deletes the receipts (the rows that record committed transactions) that are older than
// olderThan. It returns how many it deleted, even after an error. Each transaction deletes up to
// batch rows, or 1000 if batch is 0.
//
// A key runs again once its receipt is deleted and its record's TTL has ended.
func (a Adapter[Tx]) Sweep(ctx context.Context, olderThan time.Duration, batch int) (deleted int64, err error) {
	db, err := a.open()
	switch {
	case err != nil:
		return 0, err
	// A bare 30 is 30 ns, and would delete all.
	case olderThan != 0 && olderThan < time.Millisecond:
		return 0, invalid("olderThan", "must be 0 or at least 1ms, and is %v", olderThan)
	case batch < 0:
		return 0, invalid("batch", "must not be negative")
	}
	batch = cmp.Or(batch, sweepBatch)
	for {
		var count int64
		failure, commit := a.run(ctx, sql.LevelDefault, func(_ Tx, tx receipts.Tx) (err error) {
			count, err = db.Sweep(ctx, tx, olderThan, batch)
			return err
		})
		if err := cmp.Or(failure, commit); err != nil {
			return deleted, db.explain(err)
		}
		if deleted += count; count < int64(batch) {
			return deleted, nil
		}
	}
}

func (a Adapter[Tx]) table() (receipts.Table, error) {
	in, ok := tables[a.Dialect]
	switch {
	case !ok:
		return nil, invalid("Dialect", "must be %q or %q, and is %q", PostgreSQL, MySQL, a.Dialect)
	case !utf8.ValidString(a.Schema) || strings.Contains(a.Schema, "\x00"):
		return nil, invalid("Schema", "must be UTF-8 without a NUL character")
	}
	return in(a.Schema), nil
}

// A receiptTable is the table of a valid adapter.
type receiptTable struct {
	receipts.Table
	codeOf func(error) string
}

func (a Adapter[Tx]) open() (receiptTable, error) {
	table, err := a.table()
	switch {
	case err != nil:
		return receiptTable{}, err
	case a.Transaction == nil || a.Query == nil:
		return receiptTable{}, invalid("Adapter", "its Transaction and Query must not be nil")
	case a.ErrorCode == nil:
		return receiptTable{table, table.Code}, nil
	}
	return receiptTable{table, a.ErrorCode}, nil
}

func (t receiptTable) failure(err error) receipts.Failure { return t.Classify(t.codeOf(err)) }

// explain adds the remedy to the error for a missing table.
func (t receiptTable) explain(err error) error {
	if t.failure(err) != receipts.NoTable {
		return err
	}
	return fmt.Errorf("%w: %w. Create the table:\n%s", ErrReceipt, err, t.Create())
}

var (
	errNotFinished = fmt.Errorf("%w: the adapter's Transaction returned before its function had", ErrReceipt)
	errRepeated    = errors.New("tenure: the adapter's Transaction must call its function only once")
)

// run calls f in a transaction. It returns a failure if the commit was not tried, and otherwise the
// commit's error. It does not rely on the adapter to pass f's error on.
func (a Adapter[Tx]) run(ctx context.Context, level sql.IsolationLevel, f func(Tx, receipts.Tx) error) (failure, commit error) {
	failure, isCalled := errNotFinished, false
	err := a.Transaction(ctx, level, func(own Tx) error {
		if isCalled {
			commit = errRepeated
			return errRepeated
		}
		isCalled = true
		tx := receipts.Tx{Query: func(ctx context.Context, statement string, values ...any) (receipts.Rows, error) {
			return a.Query(ctx, own, statement, values...)
		}}
		if a.Exec != nil {
			tx.Exec = func(ctx context.Context, statement string, values ...any) (int64, error) {
				return a.Exec(ctx, own, statement, values...)
			}
		}
		failure = f(own, tx)
		return failure
	})
	switch {
	case failure == errNotFinished:
		return cmp.Or(err, failure), nil
	case failure != nil:
		return failure, nil
	}
	return nil, cmp.Or(commit, err)
}
