package interop

// Handlers that were written without the middleware in mind.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/labstack/echo/v4"
	echo5 "github.com/labstack/echo/v5"

	"tenure"
	"tenure/idempotency"
	"tenure/tenureecho"
	"tenure/tenureecho5"
	"tenure/tenuregin"
)

func middlewareOf(principal string, o idempotency.Options) *idempotency.Middleware {
	o.Logger = slog.New(slog.DiscardHandler)
	return must(idempotency.New(client, tenure.NewAttempt(), func(*http.Request) string { return principal }, o))
}

func TestGinsOwnContextHasTheLease(t *testing.T) {
	router := gin.New()
	router.Use(tenuregin.Middleware(middlewareOf("ada", idempotency.Options{Optional: true})))
	router.NoRoute(func(c *gin.Context) {
		derived, cancel := context.WithCancel(c)
		defer cancel()
		want := idempotency.LeaseFrom(c.Request.Context())
		for _, ctx := range []context.Context{c, c.Copy(), derived} {
			equal(t, idempotency.LeaseFrom(ctx) == want, true)
		}
		c.String(200, "%v", want != nil)
	})
	equal(t, []string{post(router, "k").Body.String(), postWithoutKey(router).Body.String()}, []string{"true", "false"})
}

func TestAnAnonymousRequestKeepsTheFrameworksOwnWriterAndErrors(t *testing.T) {
	once, runs := middlewareOf("", idempotency.Options{AllowAnonymous: true}), 0
	router := gin.New()
	router.Use(func(c *gin.Context) { c.Set("writer", c.Writer) }, tenuregin.Middleware(once))
	router.NoRoute(func(c *gin.Context) { runs++; equal(t, c.MustGet("writer") == c.Writer, true); c.Status(410) })

	e := echo.New()
	e.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error { equal[error](t, next(c), echo.ErrUnauthorized); return echo.ErrGone }
	}, tenureecho.Middleware(once))
	e.Any("/*", func(echo.Context) error { runs++; return echo.ErrUnauthorized })

	e5 := echo5.New()
	e5.Use(func(next echo5.HandlerFunc) echo5.HandlerFunc {
		return func(c *echo5.Context) error { next(c); return echo5.NewHTTPError(410, "") }
	}, tenureecho5.Middleware(once))
	e5.Any("/*", func(*echo5.Context) error { runs++; return echo5.ErrUnauthorized })

	for _, app := range []http.Handler{router, e, e5} {
		equal(t, []int{post(app, "k").Code, post(app, "k").Code}, []int{410, 410})
	}
	equal(t, runs, 6)
}

func TestOneHandlerWritesWithAndWithoutAKey(t *testing.T) {
	withEachDriver(t, func(t *testing.T, db tenure.Database) {
		must(db.Pool.Exec("CREATE TABLE IF NOT EXISTS transfers (name varchar(64))"))
		for how, test := range map[string]struct {
			write func(ctx context.Context, tx *idempotency.Tx, insert func(*idempotency.Tx)) error
			rows  int
		}{
			"only writes": {func(_ context.Context, tx *idempotency.Tx, insert func(*idempotency.Tx)) error {
				insert(tx)
				return nil
			}, 1},
			"commits": {func(_ context.Context, tx *idempotency.Tx, insert func(*idempotency.Tx)) error {
				defer tx.Rollback()
				insert(tx)
				return tx.Commit()
			}, 1},
			"rolls back a part": {func(_ context.Context, tx *idempotency.Tx, insert func(*idempotency.Tx)) error {
				insert(tx)
				must(0, tx.Commit())
				insert(tx)
				return tx.Rollback()
			}, 1},
			"nests": {func(ctx context.Context, _ *idempotency.Tx, insert func(*idempotency.Tx)) error {
				for _, err := range []error{nil, errStock, nil} {
					is(t, errOf(idempotency.Transaction(ctx, db, func(_ context.Context, tx *idempotency.Tx) (int, error) { insert(tx); return 0, err })), err)
				}
				return nil
			}, 2},
			"fails": {func(_ context.Context, tx *idempotency.Tx, insert func(*idempotency.Tx)) error {
				insert(tx)
				return errStock
			}, 0},
		} {
			name := tenure.NewAttempt()
			insert := func(tx *idempotency.Tx) { must(tx.Exec(fmt.Sprintf("INSERT INTO transfers VALUES ('%s')", name))) }
			router := gin.New()
			router.Use(tenuregin.Middleware(middlewareOf("ada", idempotency.Options{Optional: true})))
			// The 500 makes each retry run, so that only the receipt prevents a second transfer.
			router.NoRoute(func(c *gin.Context) {
				_, err := idempotency.Transaction(c, db, func(ctx context.Context, tx *idempotency.Tx) (int, error) { return 1, test.write(ctx, tx, insert) })
				equal(t, err == nil || errors.Is(err, errStock) && test.rows == 0, true)
				c.Status(500)
			})
			var rows [4]int
			for i := range rows {
				if i < 2 {
					post(router, "k")
				} else {
					postWithoutKey(router)
				}
				must(0, db.Pool.QueryRow(fmt.Sprintf("SELECT count(*) FROM transfers WHERE name = '%s'", name)).Scan(&rows[i]))
			}
			if want := [4]int{test.rows, test.rows, 2 * test.rows, 3 * test.rows}; rows != want {
				t.Errorf("a handler that %s leaves %v rows, want %v", how, rows, want)
			}
		}
	})
}

func postWithoutKey(app http.Handler) *httptest.ResponseRecorder {
	response := httptest.NewRecorder()
	app.ServeHTTP(response, httptest.NewRequest("POST", "/payments", nil))
	return response
}
