package interop

import (
	"context"
	"database/sql"
	"errors"
	"os"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"tenure"
	"tenure/tenurepgx"
	"tenure/tenuretest"
)

var pgxPool = sync.OnceValue(func() *pgxpool.Pool {
	databases() // creates the table
	return must(pgxpool.New(context.Background(), os.ExpandEnv("postgres://tenure@127.0.0.1:$TENURE_TEST_POSTGRESQL_PORT/tenure")))
})

func TestEachAdapterKeepsTheContract(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		adapter := db.Adapter()
		// The other tests have the default schema, and the count of changed rows.
		adapter.Schema, adapter.Exec = "tenure \"`%s.x", nil
		create := `CREATE SCHEMA IF NOT EXISTS "tenure ""` + "`" + `%s.x"`
		if db.Dialect == tenure.MySQL {
			create = "CREATE SCHEMA IF NOT EXISTS `tenure \"``%s.x`"
		}
		must(db.Pool.Exec(create))
		must(db.Pool.Exec(adapter.CreateTable()))
		tenuretest.CheckAdapter(t, adapter)
	})
	t.Run("tenurepgx", func(t *testing.T) {
		tenuretest.CheckAdapter(t, tenurepgx.Adapter(pgxPool()))
		equal(t, pgxPool().Stat().AcquiredConns(), 0)
	})
}

func TestPgxSavepointsStayInTheReceiptsTransaction(t *testing.T) {
	db, runs := tenurepgx.Adapter(pgxPool()), 0
	for range 2 {
		lease := hold(t)
		must(tenure.Transact(t.Context(), lease, db, func(ctx context.Context, tx pgx.Tx) (int, error) {
			runs++
			is(t, pgx.BeginFunc(ctx, tx, func(pgx.Tx) error { return errStock }), errStock)
			return 1, nil
		}))
		lease.Close()
	}
	equal(t, runs, 1)

	lease := hold(t)
	tenure.Transact(t.Context(), lease, db, func(ctx context.Context, tx pgx.Tx) (int, error) { return 1, tx.Rollback(ctx) }, tenure.WithStep("ends"))
	is(t, lease.ReceiptErr(), tenure.ErrReceipt)
}

func TestABodyThatRollsBackInSQLLeavesNoReceipt(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		lease := hold(t)
		is(t, errOf(tenure.Transaction(t.Context(), lease, db, func(_ context.Context, tx *sql.Tx) (int, error) {
			return 1, errOf(tx.Exec("ROLLBACK"))
		})), tenure.ErrReceipt)
		equal(t, must(write(lease, db, 2)), 2)
	})
}

func TestAnIgnoredFailureOfTheReceiptBlocksTheComplete(t *testing.T) {
	sound := databases()["pgx"].Adapter()
	missing := sound
	missing.Schema = "missing"
	for name, test := range map[string]struct {
		db    tenure.Adapter[*sql.Tx]
		value any
	}{
		"no table":          {missing, 1},
		"unstorable result": {sound, make(chan int)},
	} {
		t.Run(name, func(t *testing.T) {
			lease := hold(t)
			_, err := tenure.Transact(t.Context(), lease, test.db, func(context.Context, *sql.Tx) (any, error) { return test.value, nil })
			is(t, err, tenure.ErrReceipt)
			is(t, lease.ReceiptErr(), tenure.ErrReceipt)
			must(write(lease, databases()["pgx"], 2))
			equal(t, lease.ReceiptErr(), nil)
		})
	}
}

func TestAFaultyAdapterDoesNotTurnAFailureIntoASuccess(t *testing.T) {
	type body = func(*sql.Tx) error
	sound, lost := databases()["pgx"].Adapter(), errors.New("no response")
	for name, test := range map[string]struct {
		transaction func(run func(body) error, f body) error
		err         error
		isBlocked   bool
	}{
		"it swallows the error": {func(run func(body) error, f body) error { run(f); return nil }, errStock, false},
		"it does nothing":       {func(func(body) error, body) error { return nil }, nil, true},
		"its commit is unknown": {func(run func(body) error, f body) error { run(f); return lost }, nil, true},
		"it tries again": {func(run func(body) error, f body) error {
			run(func(tx *sql.Tx) error { f(tx); return lost })
			run(f)
			return nil
		}, nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			faulty, lease := sound, hold(t)
			faulty.Transaction = func(ctx context.Context, level sql.IsolationLevel, f body) error {
				return test.transaction(func(f body) error { return sound.Transaction(ctx, level, f) }, f)
			}
			_, err := tenure.Transact(t.Context(), lease, faulty, func(context.Context, *sql.Tx) (int, error) { return 1, test.err })
			equal(t, []bool{err != nil, lease.ReceiptErr() != nil}, []bool{true, test.isBlocked})
		})
	}
}
