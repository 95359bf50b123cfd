package interop

// What is particular to database/sql, its drivers and the frameworks. tests/clients has the scenarios
// that all languages share.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/gin-gonic/gin"
	_ "github.com/go-sql-driver/mysql"
	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/labstack/echo/v4"
	echo5 "github.com/labstack/echo/v5"
	_ "github.com/lib/pq"

	"tenure"
	"tenure/idempotency"
	"tenure/tenureecho"
	"tenure/tenureecho5"
	"tenure/tenuregin"
)

// databases has one for each driver, with that driver's default settings.
var databases = sync.OnceValue(func() map[string]tenure.Database {
	if os.Getenv("TENURE_TEST_POSTGRESQL_PORT") == "" {
		panic("no databases: run these tests through tests/databases/run")
	}
	postgres := os.ExpandEnv("postgres://tenure@127.0.0.1:$TENURE_TEST_POSTGRESQL_PORT/tenure?sslmode=disable")
	mysql := os.ExpandEnv("tenure@tcp(127.0.0.1:$TENURE_TEST_MYSQL_PORT)/tenure")
	all := map[string]tenure.Database{
		"pgx":   {Pool: must(sql.Open("pgx", postgres)), Dialect: tenure.PostgreSQL},
		"pq":    {Pool: must(sql.Open("postgres", postgres)), Dialect: tenure.PostgreSQL},
		"mysql": {Pool: must(sql.Open("mysql", mysql)), Dialect: tenure.MySQL},
	}
	for _, db := range all {
		must(db.Pool.Exec(db.Dialect.Schema()))
	}
	return all
})

func withEachDriver(t *testing.T, test func(*testing.T, tenure.Database)) {
	for name, db := range databases() {
		t.Run(name, func(t *testing.T) {
			test(t, db)
			equal(t, db.Pool.Stats().InUse, 0)
		})
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

func is(t *testing.T, err, kind error) {
	t.Helper()
	if !errors.Is(err, kind) {
		t.Fatalf("got %v, want %v", err, kind)
	}
}

func errOf[T any](_ T, err error) error { return err }

func hold(t *testing.T, opts ...tenure.Option) *tenure.Lease {
	lease := must(client.Lease(t.Context(), t.Name(), "k", opts...))
	t.Cleanup(func() { lease.Close() })
	return lease
}

func write[T any](lease *tenure.Lease, db tenure.Database, value T, opts ...tenure.Option) (T, error) {
	return tenure.Transaction(context.Background(), lease, db, func(context.Context, *sql.Tx) (T, error) { return value, nil }, opts...)
}

// commitsItself blocks a lease, and leaves an unfinished receipt.
func commitsItself(lease *tenure.Lease, db tenure.Database) error {
	return errOf(tenure.Transaction(context.Background(), lease, db, func(_ context.Context, tx *sql.Tx) (int, error) { return 1, tx.Commit() }))
}

func TestAReceiptKeepsEachKindOfPayload(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		for i, payload := range []*tenure.Payload{
			nil,
			{Body: []byte{}},
			{Type: "image/png", Body: []byte("\x00\xff'\\"), Attributes: map[string]string{"name": "é😀"}},
		} {
			for _, offered := range []*tenure.Payload{payload, {Body: []byte("again")}} {
				lease := hold(t)
				equal(t, must(write(lease, db, offered, tenure.WithStep(fmt.Sprint(i)))), payload)
				lease.End(nil)
			}
		}
		equal(t, hold(t).MayHaveRun(), true)
		equal(t, must(db.Sweep(t.Context(), time.Hour, 0)), 0)
		equal(t, must(db.Sweep(t.Context(), 0, 2)) >= 3, true)
	})
}

func writeWithoutLease[K tenure.Key](db tenure.Database, scope string, key K, value int, opts ...tenure.Option) (int, error) {
	return tenure.TransactionWithoutLease(context.Background(), db, scope, key, func(context.Context, *sql.Tx) (int, error) { return value, nil }, opts...)
}

func TestAReceiptIsTheSameWithAndWithoutALease(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		same, other := tenure.WithFingerprint("AAAAAAAAAAAAAAAA"), tenure.WithFingerprint("bbbbbbbbbbbbbbbb")
		scope, lease, second := t.Name(), hold(t, same), tenure.WithStep("second")
		equal(t, must(writeWithoutLease(db, scope, "k", 1, same)), 1)
		equal(t, must(write(lease, db, 2)), 1)
		equal(t, must(write(lease, db, 3, second)), 3)
		equal(t, must(writeWithoutLease(db, scope, "k", 4, same, second)), 3)
		is(t, errOf(writeWithoutLease(db, scope, "k", 5, other)), tenure.ErrFingerprintMismatch)
		equal(t, must(writeWithoutLease(db, scope, 7, 6)), must(writeWithoutLease(db, scope, "7", 7)))
		equal(t, must(writeWithoutLease(db, scope, strings.Repeat("😀", 255), 8)), 8)
		for _, name := range [][2]string{{"a:b", "k"}, {"", "k"}, {scope, " "}, {scope, "a\n"}, {scope, "\xff"}, {scope, strings.Repeat("k", 256)}} {
			is(t, errOf(writeWithoutLease(db, name[0], name[1], 1)), tenure.ErrInvalidArgument)
		}
		is(t, errOf(writeWithoutLease(db, scope, "k", 1, tenure.WithFingerprint("990"))), tenure.ErrInvalidArgument)
	})
}

func TestAPanicOrAnUnreadableResultRollsBack(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		lease := hold(t)
		func() {
			defer func() { equal(t, recover(), "oops") }()
			tenure.Transaction(t.Context(), lease, db, func(context.Context, *sql.Tx) (int, error) { panic("oops") })
		}()
		is(t, errOf(write[fmt.Stringer](lease, db, time.Second)), tenure.ErrReceipt)
		equal(t, must(write(lease, db, 2)), 2)
		lease.Close()
		is(t, errOf(write(hold(t), db, "text")), tenure.ErrUnreadable)
	})
}

func TestAnOpenTransactionBlocksItsOwnLeaseAndTheNext(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		first := hold(t)
		var next *tenure.Lease
		must(tenure.Transaction(t.Context(), first, db, func(ctx context.Context, _ *sql.Tx) (int, error) {
			is(t, first.Complete(ctx, 0), tenure.ErrReceipt)
			next = hold(t)
			is(t, errOf(write(next, db, 2, tenure.WithWait(0))), tenure.ErrInProgress)
			return 1, nil
		}))
		is(t, next.ReceiptErr(), tenure.ErrInProgress)
		equal(t, must(write(next, db, 2)), 1)
		is(t, next.Complete(t.Context(), 1), nil)
		is(t, errOf(write(next, db, 3, tenure.WithStep("late"))), tenure.ErrInvalidArgument)
	})
}

func TestOnceTogetherCompletesOnlyTheItemsThatAreNotBlocked(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		outcomes, err := tenure.OnceTogether(t.Context(), client, t.Name(), []string{"a", "k"}, strings.Clone,
			func(_ context.Context, _ []string, leases []*tenure.Lease) ([]int, error) {
				commitsItself(leases[1], db)
				return nil, nil
			})
		is(t, err, tenure.ErrReceipt)
		equal(t, outcomes.Committable(), 1)
		is(t, errOf(write(hold(t), db, 2)), tenure.ErrReceipt)
	})
}

func TestARefusedCommitLeavesNoTrace(t *testing.T) {
	lease := hold(t)
	_, err := tenure.Transaction(t.Context(), lease, databases()["pgx"], func(_ context.Context, tx *sql.Tx) (settings string, err error) {
		is(t, tx.QueryRow("SELECT current_setting('transaction_isolation') || current_setting('lock_timeout')").Scan(&settings), nil)
		equal(t, settings, "serializable0")
		must(tx.Exec("CREATE TEMP TABLE twice (n int UNIQUE INITIALLY DEFERRED); INSERT INTO twice VALUES (1), (1)"))
		return settings, nil
	}, tenure.WithIsolation(sql.LevelSerializable))
	equal(t, strings.Contains(fmt.Sprint(err), "23505"), true)
	lease.End(err)
	equal(t, hold(t).MayHaveRun(), false)
}

func TestBadArgumentsOfReceipts(t *testing.T) {
	db, lease := databases()["pgx"], hold(t)
	both := must(client.LeaseAll(t.Context(), []tenure.Name{{Scope: t.Name(), Key: "a"}, {Scope: t.Name(), Key: "b"}}))
	defer both.Close()
	for _, err := range []error{
		errOf(write(nil, db, 1)),
		errOf(write(both, db, 1)),
		errOf(write(lease, tenure.Database{Pool: db.Pool}, 1)),
		errOf(write(lease, tenure.Database{Dialect: db.Dialect}, 1)),
		errOf(write(lease, db, 1, tenure.WithStep(strings.Repeat("é", 65)))),
		errOf(write(lease, db, 1, tenure.WithStep("\x00"))),
		errOf(write(lease, db, 1, tenure.WithStep("\xff"))),
		errOf(write(lease, db, 1, tenure.WithWait(-1))),
		errOf(db.Sweep(t.Context(), 30, 0)),
		errOf(db.Sweep(t.Context(), time.Hour, -1)),
	} {
		is(t, err, tenure.ErrInvalidArgument)
	}
}

func TestAnotherRequestsReceiptIs422InEachFramework(t *testing.T) {
	db := databases()["pgx"]
	o := idempotency.Options{ResponseLimit: 8, Logger: slog.New(slog.DiscardHandler)}
	o.Refusal = func(p idempotency.Problem) (string, []byte) { return "text/plain", []byte(p.Code) }
	once := must(idempotency.New(client, "receipts", func(*http.Request) string { return "ada" }, o))
	earlier := must(client.Lease(t.Context(), once.Name("ada", "k").Scope, "k", tenure.WithFingerprint("0123456789abcdef")))
	must(write(earlier, db, 1))
	earlier.Close()
	pay := func(r *http.Request) error { return errOf(write(idempotency.LeaseFrom(r.Context()), db, 2)) }

	e, e5, router := echo.New(), echo5.New(), gin.New()
	e.POST("/payments", func(c echo.Context) error { return pay(c.Request()) }, tenureecho.Middleware(once))
	e5.POST("/payments", func(c *echo5.Context) error { return pay(c.Request()) }, tenureecho5.Middleware(once))
	renderErrors := func(c *gin.Context) { c.Next(); c.JSON(500, c.Errors) }
	router.POST("/payments", renderErrors, tenuregin.Middleware(once), func(c *gin.Context) { c.Error(pay(c.Request)) })
	large := once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pay(r)
		fmt.Fprint(w, "too large to be held back")
	}))
	for name, app := range map[string]http.Handler{"echo": e, "echo5": e5, "gin": router, "large": large} {
		got := post(app, "k")
		equal(t, fmt.Sprintln(name, got.Code, got.Body), name+" 422 key_reused\n")
	}

	silent := once.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { commitsItself(idempotency.LeaseFrom(r.Context()), db) }))
	equal(t, post(silent, "silent").Body.String(), "response_broken")
}

func TestAnIgnoredInvalidTransactionPreventsTheComplete(t *testing.T) {
	lease := hold(t)
	is(t, errOf(write(lease, databases()["pgx"], 1, tenure.WithStep("\n"))), tenure.ErrInvalidArgument)
	is(t, lease.Complete(t.Context(), nil), tenure.ErrInvalidArgument)
}

func TestTheFirstCallerGetsAnUntypedResultAsTheReceiptHasIt(t *testing.T) {
	db, scope := databases()["pgx"], tenure.NewAttempt()
	body := func(context.Context, *sql.Tx) ([]any, error) { return []any{7}, nil }
	first := must(tenure.TransactionWithoutLease(t.Context(), db, scope, "k", body))
	equal(t, first, must(tenure.TransactionWithoutLease(t.Context(), db, scope, "k", body)))
}
