package interop

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"tenure"
	"tenure/tenurepgx"
	"tenure/tenuretest"
)

func TestABodyThatIgnoresADeadlockWritesOnce(t *testing.T) {
	db, lease := databases()["mysql"], hold(t)
	must(db.Pool.Exec("CREATE OR REPLACE TABLE deadlocks (id int PRIMARY KEY AUTO_INCREMENT, n int)"))
	must(db.Pool.Exec("INSERT INTO deadlocks VALUES (1, 0), (2, 0)"))
	const touch, pay = "UPDATE deadlocks SET n = 1 WHERE id = ?", "INSERT INTO deadlocks (n) VALUES (990)"
	// InnoDB aborts the smaller transaction.
	rival := must(db.Pool.Begin())
	must(rival.Exec("INSERT INTO deadlocks (n) VALUES (0)" + strings.Repeat(", (0)", 100)))
	must(rival.Exec(touch, 2))
	_, err := tenure.Transaction(t.Context(), lease, db, func(_ context.Context, tx *sql.Tx) (int, error) {
		must(tx.Exec(touch, 1))
		won := make(chan error)
		go func() { won <- errOf(rival.Exec(touch, 1)) }()
		equal(t, strings.Contains(fmt.Sprint(errOf(tx.Exec(touch, 2))), "1213"), true)
		is(t, <-won, nil)
		is(t, rival.Rollback(), nil)
		return 1, errOf(tx.Exec(pay))
	})
	is(t, err, tenure.ErrReceipt)
	must(tenure.Transaction(t.Context(), lease, db, func(_ context.Context, tx *sql.Tx) (int, error) { return 1, errOf(tx.Exec(pay)) }))
	var rows int
	is(t, db.Pool.QueryRow("SELECT count(*) FROM deadlocks WHERE n = 990").Scan(&rows), nil)
	equal(t, rows, 1)
}

func TestAMySQLConnectionReturnsToItsPoolUnchanged(t *testing.T) {
	databases() // creates the table
	for _, autocommit := range []string{"0", "1"} {
		pool := must(sql.Open("mysql", os.ExpandEnv("tenure@tcp(127.0.0.1:$TENURE_TEST_MYSQL_PORT)/tenure?autocommit=")+autocommit))
		defer pool.Close()
		pool.SetMaxOpenConns(1)
		db := tenure.Database{Pool: pool, Dialect: tenure.MySQL}
		read := func(what string) (value string) {
			is(t, pool.QueryRow("SELECT "+what).Scan(&value), nil)
			return value
		}
		for name, end := range map[string]func(cancel func()) error{
			"commit": func(func()) error { return nil },
			"error":  func(func()) error { return errStock },
			"panic":  func(func()) error { panic(errStock) },
			"cancel": func(cancel func()) error { cancel(); return nil },
		} {
			key, connection := tenure.NewAttempt(), read("CONNECTION_ID()")
			func() {
				ctx, cancel := context.WithCancel(t.Context())
				defer func() { recover(); cancel() }()
				tenure.TransactionWithoutLease(ctx, db, "pool", key, func(context.Context, *sql.Tx) (int, error) { return 1, end(cancel) })
			}()
			equal(t, name+read("@@autocommit"), name+autocommit)
			equal(t, name == "cancel" || read("CONNECTION_ID()") == connection, true)
			equal(t, must(writeWithoutLease(db, "pool", key, 2)) == 1, name == "commit")
		}
	}
}

// A test cannot expect its own failure, so the contract runs in a child process.
func TestAnAdapterThatNestsAsASavepointFailsTheContract(t *testing.T) {
	if os.Getenv("TENURE_TEST_CHILD") == "" {
		child := exec.Command(os.Args[0], "-test.run", t.Name()+"/savepoint")
		child.Env = append(os.Environ(), "TENURE_TEST_CHILD=1")
		if output, _ := child.Output(); !strings.Contains(string(output), "0 effects are committed, want 1") {
			t.Errorf("the contract has not found it:\n%s", output)
		}
		return
	}
	outer := must(pgxPool().Begin(t.Context()))
	t.Cleanup(func() { outer.Rollback(context.Background()) })
	nesting := tenurepgx.Adapter(pgxPool())
	nesting.Transaction = func(ctx context.Context, _ sql.IsolationLevel, f func(pgx.Tx) error) error {
		return pgx.BeginFunc(ctx, outer, f)
	}
	tenuretest.CheckAdapter(t, nesting)
}
