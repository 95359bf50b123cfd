// Package interop tests the client and its adapters with the real libraries. It is a module of its
// own, so that no program depends on those.
package interop

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/gin-gonic/gin"
	"github.com/jackc/pgx/v5"
	"github.com/labstack/echo/v4"

	"tenure"
	"tenure/idempotency"
	"tenure/internal/dev"
	"tenure/tenureecho"
	"tenure/tenuregin"
	"tenure/tenurepgx"
	"tenure/tenuretest"
)

var client *tenure.Client

func TestMain(m *testing.M) {
	gin.SetMode(gin.TestMode)
	cluster := must(dev.StartInMemory("", 1))
	defer cluster.Stop()
	client = must(tenure.NewClient(tenure.Config{Endpoints: cluster.Endpoints(), IgnoreEnvironment: true}))
	m.Run()
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func post(app http.Handler, key string) *httptest.ResponseRecorder {
	request, got := httptest.NewRequest("POST", "/payments", strings.NewReader(`{"cents":990}`)), httptest.NewRecorder()
	request.Header.Set("Idempotency-Key", key)
	request.Header.Set("Accept-Encoding", "gzip")
	app.ServeHTTP(got, request)
	return got
}

func Example_receipts() {
	ctx, pool := context.Background(), databases()["pgx"].Pool
	must(pool.Exec("CREATE TABLE payments (id serial, cents int)"))

	db := tenure.Database{Pool: pool, Dialect: tenure.PostgreSQL} // or tenure.MySQL
	book := func(ctx context.Context, lease *tenure.Lease) (int64, error) {
		return tenure.Transaction(ctx, lease, db, func(ctx context.Context, tx *sql.Tx) (id int64, err error) {
			err = tx.QueryRowContext(ctx, "INSERT INTO payments (cents) VALUES ($1) RETURNING id", 990).Scan(&id)
			return id, err
		})
	}
	result, err := tenure.Once(ctx, client, "payments", "order-1", book)

	fmt.Println(result.Value, err)
	// Output: 1 <nil>
}

func Example_pgx() {
	ctx, pool := context.Background(), pgxPool()
	must(pool.Exec(ctx, "CREATE TABLE refunds (id serial, cents int)"))
	lease := must(client.Lease(ctx, "refunds", "order-1"))
	defer lease.Close()

	db := tenurepgx.Adapter(pool) // a *pgxpool.Pool
	id, err := tenure.Transact(ctx, lease, db, func(ctx context.Context, tx pgx.Tx) (id int64, err error) {
		err = tx.QueryRow(ctx, "INSERT INTO refunds (cents) VALUES ($1) RETURNING id", 990).Scan(&id)
		return id, err
	})

	fmt.Println(id, err)
	// Output: 1 <nil>
}

func adapterOf(pool *sql.DB) tenure.Adapter[*sql.Tx] {
	return tenure.Adapter[*sql.Tx]{
		Dialect: tenure.PostgreSQL,
		Transaction: func(ctx context.Context, level sql.IsolationLevel, f func(*sql.Tx) error) error {
			tx, err := pool.BeginTx(ctx, &sql.TxOptions{Isolation: level})
			if err != nil {
				return err
			}
			defer tx.Rollback() // also after a panic
			if err := f(tx); err != nil {
				return err
			}
			return tx.Commit()
		},
		Query: func(ctx context.Context, tx *sql.Tx, statement string, values ...any) (tenure.Rows, error) {
			return tx.QueryContext(ctx, statement, values...)
		},
	}
}

func TestMyAdapter(t *testing.T) {
	tenuretest.CheckAdapter(t, adapterOf(testPool()))
}

func testPool() *sql.DB { return databases()["pgx"].Pool }

func Example_echo() {
	authenticate := func(next echo.HandlerFunc) echo.HandlerFunc {
		return func(c echo.Context) error { c.Set("account", "ada"); return next(c) }
	}
	pay := func(c echo.Context) error { fmt.Println("paying"); return c.String(201, "paid") }

	accountOf := tenureecho.Principal(func(c echo.Context) string { return c.Get("account").(string) })
	once, err := idempotency.New(client, "shop", accountOf, idempotency.Options{})
	if err != nil {
		log.Fatal(err)
	}
	e := echo.New()
	e.POST("/payments", pay, authenticate, tenureecho.Middleware(once))

	fmt.Println(post(e, "echo").Body, post(e, "echo").Body)
	// Output:
	// paying
	// paid paid
}

func Example_gin() {
	authenticate := func(c *gin.Context) { c.Set("account", "ada") }
	pay := func(c *gin.Context) { fmt.Println("paying"); c.String(201, "paid") }

	accountOf := tenuregin.Principal(func(c *gin.Context) string { return c.GetString("account") })
	once, err := idempotency.New(client, "shop", accountOf, idempotency.Options{})
	if err != nil {
		log.Fatal(err)
	}
	router := gin.New()
	router.POST("/payments", authenticate, tenuregin.Middleware(once), pay)

	fmt.Println(post(router, "gin").Body, post(router, "gin").Body)
	// Output:
	// paying
	// paid paid
}

func Example_optionalKey() {
	db := tenure.Database{Pool: testPool(), Dialect: tenure.PostgreSQL}
	must(db.Pool.Exec("CREATE TABLE orders (id serial, cents int)"))
	authenticate := func(c *gin.Context) { c.Set("account", "ada") }

	once, err := idempotency.New(client, "orders", tenuregin.PrincipalFromKey("account"), idempotency.Options{
		Optional: true, AllowAnonymous: true, Exclude: []string{"/auth/*"},
	})
	if err != nil {
		log.Fatal(err)
	}
	router := gin.New()
	router.Use(authenticate, tenuregin.Middleware(once))

	router.POST("/payments", func(c *gin.Context) {
		id, err := idempotency.Transaction(c, db, func(ctx context.Context, tx *idempotency.Tx) (id int64, err error) {
			err = tx.QueryRowContext(ctx, "INSERT INTO orders (cents) VALUES ($1) RETURNING id", 990).Scan(&id)
			return id, err
		})
		if err != nil {
			c.AbortWithError(http.StatusInternalServerError, err)
			return
		}
		c.JSON(http.StatusCreated, id)
	})

	fmt.Println(post(router, "k").Body, post(router, "k").Body, postWithoutKey(router).Body)
	// Output: 1 1 2
}
