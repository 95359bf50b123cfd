package tenuretest

import (
	"bytes"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"tenure"
)

// CheckAdapter tests that an adapter keeps the contract of [tenure.Adapter]. It starts a cluster,
// as [Start] does. The database must have the table tenure_receipts, and allow two connections. The
// test writes to that table in a scope of its own, and deletes its rows afterwards. On PostgreSQL
// it also creates a temporary table.
func CheckAdapter[Tx any](t *testing.T, db tenure.Adapter[Tx], opts ...Option) {
	c := contract[Tx]{db: db, client: Start(t, opts...).Client(), scope: "contract-" + tenure.NewAttempt()}
	t.Cleanup(func() { c.alone(t, "DELETE FROM tenure_receipts WHERE scope = ?", c.scope) })
	t.Run("values come back unchanged", c.values)
	t.Run("a commit is replayed", c.replay)
	t.Run("an error or a panic rolls back", c.rollback)
	t.Run("a transaction is not a savepoint", c.nesting)
	t.Run("a transaction cannot be used after its end", c.lifetime)
	t.Run("nothing commits after an ignored abort", c.ignoredAbort)
	t.Run("a second holder waits for the first", c.race)
	t.Run("a failed statement is an error", c.failedStatement)
	t.Run("a sweep deletes only old receipts", c.sweep)
	if db.Dialect == tenure.PostgreSQL {
		t.Run("a refused commit is an error", c.refusedCommit)
		t.Run("the isolation level can be set", c.isolation)
	}
}

type contract[Tx any] struct {
	db     tenure.Adapter[Tx]
	client *tenure.Client
	scope  string
}

// query returns the only column of a statement that is written with ?, with "NULL" for null.
func (c contract[Tx]) query(tx Tx, statement string, values ...any) (column []string, err error) {
	quote := "`"
	if c.db.Dialect == tenure.PostgreSQL {
		quote = `"`
		for i := range values {
			statement = strings.Replace(statement, "?", fmt.Sprintf("CAST($%d AS text)", i+1), 1)
		}
	}
	if c.db.Schema != "" {
		schema := quote + strings.ReplaceAll(c.db.Schema, quote, quote+quote) + quote
		statement = strings.ReplaceAll(statement, "tenure_receipts", schema+".tenure_receipts")
	}
	rows, err := c.db.Query(context.Background(), tx, strings.ReplaceAll(statement, " key,", " "+quote+"key"+quote+","), values...)
	if err != nil {
		return nil, err
	}
	for rows.Next() {
		var value sql.NullString
		if err = errors.Join(err, rows.Scan(&value)); !value.Valid {
			value.String = "NULL"
		}
		column = append(column, value.String)
	}
	return column, errors.Join(err, rows.Err())
}

// alone runs a statement in a transaction of its own.
func (c contract[Tx]) alone(t *testing.T, statement string, values ...any) (column []string) {
	t.Helper()
	check(t, c.db.Transaction(context.Background(), sql.LevelDefault, func(tx Tx) (err error) {
		column, err = c.query(tx, statement, values...)
		return err
	}), nil)
	return column
}

// An effect is a further row of the table. Its step is the key of the call that wrote it.
func (c contract[Tx]) writeEffect(tx Tx, key string) error {
	const insert = "INSERT INTO tenure_receipts (scope, key, step, attempt, written_at) VALUES (?, ?, ?, '', CURRENT_TIMESTAMP)"
	_, err := c.query(tx, insert, c.scope, tenure.NewAttempt(), key)
	return err
}

func (c contract[Tx]) expectEffects(t *testing.T, key string, want int) {
	t.Helper()
	if got := len(c.alone(t, "SELECT attempt FROM tenure_receipts WHERE scope = ? AND step = ?", c.scope, key)); got != want {
		t.Errorf("%d effects are committed, want %d", got, want)
	}
}

// lease returns a lease that the cluster has ended already, so that the next call gets one too.
func (c contract[Tx]) lease(t *testing.T, key string, opts ...tenure.Option) *tenure.Lease {
	t.Helper()
	lease, err := c.client.Lease(t.Context(), c.scope, key, append(opts, tenure.WithLease(time.Hour))...)
	check(t, err, nil)
	check(t, c.client.Abandon(t.Context(), c.scope, key, lease.Token()), nil)
	return lease
}

// write commits an effect with this result, unless then fails.
func (c contract[Tx]) write(lease *tenure.Lease, result string, then func(Tx) error, opts ...tenure.Option) (string, error) {
	got, err := tenure.Transact(context.Background(), lease, c.db, func(_ context.Context, tx Tx) (tenure.Payload, error) {
		err := c.writeEffect(tx, lease.Name().Key)
		if err == nil && then != nil {
			err = then(tx)
		}
		return tenure.Payload{Body: []byte(result)}, err
	}, opts...)
	return string(got.Body), err
}

func (c contract[Tx]) expectResult(t *testing.T, lease *tenure.Lease, offered, want string) {
	t.Helper()
	if got, err := c.write(lease, offered, nil); got != want || err != nil {
		t.Errorf("the result is %q, want %q: %v", got, want, err)
	}
	c.expectEffects(t, lease.Name().Key, 1)
}

func check(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("the error is %v, want %v", err, want)
	}
}

func (c contract[Tx]) values(t *testing.T) {
	for value, want := range map[any]string{`é'\ %s ? $1 😀`: `é'\ %s ? $1 😀`, "": "", nil: "NULL"} {
		if got := c.alone(t, "SELECT ?", value); len(got) != 1 || got[0] != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func (c contract[Tx]) replay(t *testing.T) {
	var all bytes.Buffer
	for b := range 256 {
		all.WriteByte(byte(b))
	}
	first, other := tenure.WithFingerprint("aaaaaaaaaaaaaaaa"), tenure.WithFingerprint("bbbbbbbbbbbbbbbb")
	c.expectResult(t, c.lease(t, "replay", first), all.String(), all.String())
	c.expectResult(t, c.lease(t, "replay", first), "again", all.String())
	_, err := c.write(c.lease(t, "replay", other), "other", nil)
	check(t, err, tenure.ErrFingerprintMismatch)
}

func (c contract[Tx]) rollback(t *testing.T) {
	lease, failed := c.lease(t, "rollback"), errors.New("the body has failed")
	_, err := c.write(lease, "error", func(Tx) error { return failed })
	check(t, err, failed)
	func() {
		defer func() { recover() }()
		c.write(lease, "panic", func(Tx) error { panic(failed) })
	}()
	c.expectEffects(t, "rollback", 0)
	c.expectResult(t, lease, "retry", "retry")
}

func (c contract[Tx]) nesting(t *testing.T) {
	var inner error
	c.db.Transaction(t.Context(), sql.LevelDefault, func(Tx) error {
		// A pool of one connection has none left.
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		inner = c.db.Transaction(ctx, sql.LevelDefault, func(tx Tx) error { return c.writeEffect(tx, "nesting") })
		return errors.New("the outer transaction rolls back")
	})
	if inner == nil {
		c.expectEffects(t, "nesting", 1)
	}
}

func (c contract[Tx]) lifetime(t *testing.T) {
	for _, failure := range []error{errors.New("the body has failed"), nil} {
		var leaked Tx
		_, err := c.write(c.lease(t, "lifetime"), "", func(tx Tx) error { leaked = tx; return failure })
		check(t, err, failure)
		if c.writeEffect(leaked, "lifetime") == nil {
			t.Error("a goroutine that outlives the body can still write")
		}
	}
	c.expectEffects(t, "lifetime", 1)
}

// ignoredAbort lets the database abort the transaction, as MySQL does after a deadlock.
func (c contract[Tx]) ignoredAbort(t *testing.T) {
	abort := "SELECT no_such_column FROM tenure_receipts"
	if c.db.Dialect == tenure.MySQL {
		abort = "ROLLBACK"
	}
	_, err := c.write(c.lease(t, "aborted"), "aborted", func(tx Tx) error {
		c.query(tx, abort)
		c.writeEffect(tx, "aborted")
		return nil
	})
	if err == nil {
		t.Error("an aborted transaction has succeeded")
	}
	if c.expectResult(t, c.lease(t, "aborted"), "retry", "retry"); t.Failed() && c.db.Dialect == tenure.MySQL {
		t.Log("turn autocommit off in Transaction, or build on that of tenure.Database.Adapter")
	}
}

func (c contract[Tx]) race(t *testing.T) {
	first, second := c.lease(t, "race"), c.lease(t, "race")
	waited := make(chan string, 1)
	_, err := c.write(first, "first", func(Tx) error {
		// On MySQL, the wait is the connection's, and a read may wait too.
		if c.db.Dialect == tenure.PostgreSQL {
			c.expectEffects(t, "race", 0)
			if _, err := c.write(second, "hasty", nil, tenure.WithWait(50*time.Millisecond)); !errors.Is(err, tenure.ErrInProgress) {
				t.Errorf("after its wait, a second holder gets %v, want ErrInProgress: set ErrorCode", err)
			}
		}
		go func() {
			got, err := c.write(second, "second", nil, tenure.WithWait(time.Minute))
			waited <- fmt.Sprint(got, " ", err)
		}()
		return nil
	})
	check(t, err, nil)
	if got := <-waited; got != "first <nil>" {
		t.Errorf("the second holder gets %s, want the result of the first", got)
	}
	c.expectEffects(t, "race", 1)
}

func (c contract[Tx]) failedStatement(t *testing.T) {
	c.db.Transaction(t.Context(), sql.LevelDefault, func(tx Tx) error {
		_, err := c.query(tx, "SELECT no_such_column FROM tenure_receipts")
		if err == nil {
			t.Error("Query has hidden the error")
		}
		return err
	})
}

func (c contract[Tx]) sweep(t *testing.T) {
	for _, key := range []string{"old", "old", "old", "fresh"} {
		check(t, c.db.Transaction(t.Context(), sql.LevelDefault, func(tx Tx) error { return c.writeEffect(tx, key) }), nil)
	}
	c.alone(t, "UPDATE tenure_receipts SET written_at = written_at - INTERVAL '100' YEAR WHERE scope = ? AND step = 'old'", c.scope)
	if deleted, err := c.db.Sweep(t.Context(), 99*365*24*time.Hour, 2); deleted != 3 || err != nil {
		t.Errorf("%d receipts are deleted, want 3: %v", deleted, err)
	}
	c.expectEffects(t, "old", 0)
	c.expectEffects(t, "fresh", 1)
}

func (c contract[Tx]) refusedCommit(t *testing.T) {
	_, err := c.write(c.lease(t, "refused"), "refused", func(tx Tx) error {
		_, created := c.query(tx, "CREATE TEMP TABLE tenure_contract (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) ON COMMIT DROP")
		_, inserted := c.query(tx, "INSERT INTO tenure_contract VALUES (1), (1)")
		if err := errors.Join(created, inserted); err != nil {
			t.Error(err)
		}
		return nil
	})
	if err == nil {
		t.Error("Transaction has hidden the error of its commit")
	}
	c.expectResult(t, c.lease(t, "refused"), "retry", "retry")
}

func (c contract[Tx]) isolation(t *testing.T) {
	_, err := c.write(c.lease(t, "isolation"), "", func(tx Tx) error {
		level, err := c.query(tx, "SELECT current_setting('transaction_isolation')")
		if fmt.Sprint(level) != "[serializable]" {
			t.Errorf("the level is %v, want serializable", level)
		}
		return err
	}, tenure.WithIsolation(sql.LevelSerializable))
	check(t, err, nil)
}
