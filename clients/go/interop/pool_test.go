package interop

import (
	"context"
	"database/sql"
	"fmt"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"tenure"
	"tenure/idempotency"
	"tenure/tenurepgx"
)

func poolSource() string {
	databases()
	return os.ExpandEnv("postgres://tenure@127.0.0.1:$TENURE_TEST_POSTGRESQL_PORT/tenure?sslmode=disable")
}

func poolOfSize(t *testing.T, size int) tenure.Database {
	pool := must(sql.Open("pgx", poolSource()))
	pool.SetMaxOpenConns(size)
	t.Cleanup(func() { pool.Close() })
	return tenure.Database{Pool: pool, Dialect: tenure.PostgreSQL}
}

// burst sends keyed requests, whose handlers all begin work together, and expects them to succeed.
func burst(t *testing.T, requests int, work func(context.Context) error) {
	var arrived, ended sync.WaitGroup
	once := must(idempotency.New(client, "pool", func(*http.Request) string { return t.Name() }, idempotency.Options{}))
	app := once.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		arrived.Done()
		arrived.Wait()
		ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second)
		defer cancel()
		equal(t, work(ctx), nil)
	}))
	arrived.Add(requests)
	ended.Add(requests)
	for key := range requests {
		go func() {
			defer ended.Done()
			equal(t, post(app, fmt.Sprint(key)).Code, 200)
		}()
	}
	ended.Wait()
}

func TestABodyMayReadThroughItsPool(t *testing.T) {
	t.Run("database/sql", func(t *testing.T) {
		db := poolOfSize(t, 4)
		burst(t, 80, func(ctx context.Context) error {
			return errOf(idempotency.Transaction(ctx, db, func(ctx context.Context, _ *idempotency.Tx) (one int, err error) {
				return one, db.Pool.QueryRowContext(ctx, "SELECT 1").Scan(&one)
			}))
		})
	})
	t.Run("pgx", func(t *testing.T) {
		pool := must(pgxpool.New(t.Context(), poolSource()+"&pool_max_conns=4"))
		defer pool.Close()
		burst(t, 80, func(ctx context.Context) error {
			return errOf(idempotency.Transact(ctx, tenurepgx.Adapter(pool), func(ctx context.Context, _ pgx.Tx) (one int, err error) {
				return one, pool.QueryRow(ctx, "SELECT 1").Scan(&one)
			}))
		})
	})
}

func TestKeyedRequestsUseAllOtherConnections(t *testing.T) {
	for size, together := range map[int]int64{0: 5, 1: 1, 4: 3} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			db, all := poolOfSize(t, size), make(chan struct{})
			var inside atomic.Int64
			burst(t, 5, func(ctx context.Context) error {
				return errOf(idempotency.Transaction(ctx, db, func(ctx context.Context, _ *idempotency.Tx) (int, error) {
					if inside.Add(1) == together {
						close(all)
					}
					select {
					case <-all:
					case <-ctx.Done():
					}
					return 0, ctx.Err()
				}))
			})
		})
	}
}

func TestASecondTransactionOfARequestDoesNotWaitForItsFirst(t *testing.T) {
	db := poolOfSize(t, 2).Adapter()
	burst(t, 1, func(ctx context.Context) error {
		return errOf(idempotency.Transact(ctx, db, func(context.Context, *sql.Tx) (int, error) {
			return idempotency.Transact(ctx, db, func(context.Context, *sql.Tx) (int, error) { return 1, nil }, tenure.WithStep("audit"))
		}))
	})
}

func TestARequestLeavesTheQueueWhenItsContextEnds(t *testing.T) {
	db := poolOfSize(t, 2)
	isOpen, hasLeft := make(chan struct{}), make(chan struct{})
	var requests atomic.Int64
	nothing := func(context.Context, *idempotency.Tx) (int, error) { return 0, nil }
	burst(t, 2, func(ctx context.Context) error {
		if requests.Add(1) == 1 {
			return errOf(idempotency.Transaction(ctx, db, func(context.Context, *idempotency.Tx) (int, error) {
				close(isOpen)
				<-hasLeft
				return 0, nil
			}))
		}
		<-isOpen
		brief, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		defer cancel()
		equal(t, errOf(idempotency.Transaction(brief, db, nothing)), context.DeadlineExceeded)
		// A request without a key takes the free connection.
		equal(t, errOf(idempotency.Transaction(t.Context(), db, nothing)), nil)
		close(hasLeft)
		return errOf(idempotency.Transaction(ctx, db, nothing))
	})
}
