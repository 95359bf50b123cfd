package interop

// Responses that middleware renders in a handler's place.

import (
	"context"
	"net/http"
	"strings"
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

func TestOuterMiddlewareRendersAfterASilentHandler(t *testing.T) {
	for status, want := range map[int]string{201: notKept, 402: abandoned, 500: abandoned} {
		name := tenure.KeyOf(status)
		compare(t, "gin "+name, want, func(once *idempotency.Middleware) http.Handler {
			router := gin.New()
			router.POST("/payments", func(c *gin.Context) { c.Next(); c.JSON(status, "late") }, tenuregin.Middleware(once), func(*gin.Context) {})
			return router
		})
		compare(t, "gin, only a status "+name, want, func(once *idempotency.Middleware) http.Handler {
			router := gin.New()
			router.POST("/payments", func(c *gin.Context) { c.Next(); c.Status(status) }, tenuregin.Middleware(once), func(*gin.Context) {})
			return router
		})
		compare(t, "echo "+name, want, func(once *idempotency.Middleware) http.Handler {
			e := echo.New()
			e.POST("/payments", func(echo.Context) error { return nil }, func(next echo.HandlerFunc) echo.HandlerFunc {
				return func(c echo.Context) error { next(c); return c.JSON(status, "late") }
			}, tenureecho.Middleware(once))
			return e
		})
		compare(t, "echo5 "+name, want, func(once *idempotency.Middleware) http.Handler {
			e := echo5.New()
			e.POST("/payments", func(*echo5.Context) error { return nil }, func(next echo5.HandlerFunc) echo5.HandlerFunc {
				return func(c *echo5.Context) error { next(c); return c.JSON(status, "late") }
			}, tenureecho5.Middleware(once))
			return e
		})
	}
}

func TestASilentHandlerIsStoredAfterItsClientHasLeft(t *testing.T) {
	t.Parallel()
	router, runs := gin.New(), 0
	var leave context.CancelFunc
	router.POST("/payments", tenuregin.Middleware(newMiddleware(idempotency.Options{})), func(*gin.Context) { runs++; leave() })
	postAndLeave(router, &leave)
	equal(t, []int{post(router, "k").Code, runs}, []int{200, 1})
}

type payments struct{}

func (payments) Create(c *gin.Context) { c.Error(errStock); c.JSON(201, "paid") }

func TestAnErrorThatIsRenderedAsASuccessIsNotStored(t *testing.T) {
	asSuccess := func(c *gin.Context) {
		if c.Next(); len(c.Errors) > 0 && !c.Writer.Written() {
			c.JSON(200, gin.H{"ok": false})
		}
	}
	for name, test := range map[string]struct {
		handle gin.HandlerFunc
		want   string
	}{
		"an error":            {func(c *gin.Context) { c.Error(errStock) }, abandoned},
		"a panic":             {func(*gin.Context) { panic(errStock) }, abandoned},
		"a logged error":      {payments{}.Create, stored},
		"behind an interface": {interface{ Create(*gin.Context) }(payments{}).Create, stored},
	} {
		compare(t, "gin, "+name, test.want, func(once *idempotency.Middleware) http.Handler {
			router := gin.New()
			recovery := gin.CustomRecoveryWithWriter(nil, func(c *gin.Context, _ any) { c.JSON(200, gin.H{"ok": false}) })
			router.POST("/payments", tenuregin.Middleware(once), recovery, asSuccess, test.handle)
			return router
		})
		compare(t, "gin, before another handler, "+name, test.want, func(once *idempotency.Middleware) http.Handler {
			router := gin.New()
			recovery := gin.CustomRecoveryWithWriter(nil, func(c *gin.Context, _ any) { c.JSON(200, gin.H{"ok": false}) })
			router.POST("/payments", tenuregin.Middleware(once), recovery, asSuccess, test.handle, func(*gin.Context) {})
			return router
		})
	}
	compare(t, "echo", abandoned, func(once *idempotency.Middleware) http.Handler {
		e := echo.New()
		e.HTTPErrorHandler = func(_ error, c echo.Context) { c.NoContent(204) }
		e.POST("/payments", func(echo.Context) error { return echo.ErrNotFound }, tenureecho.Middleware(once))
		return e
	})
}

func TestWrapRefusesToBeAMiddlewareOfEchoOrGin(t *testing.T) {
	once, runs := newMiddleware(idempotency.Options{Optional: true}), 0
	router, e, e5 := gin.New(), echo.New(), echo5.New()
	router.POST("/payments", func(c *gin.Context) {
		once.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { runs++ })).ServeHTTP(c.Writer, c.Request)
	})
	e.POST("/payments", func(echo.Context) error { runs++; return nil }, echo.WrapMiddleware(once.Wrap))
	e5.POST("/payments", func(*echo5.Context) error { runs++; return nil }, echo5.WrapMiddleware(once.Wrap))
	for name, app := range map[string]http.Handler{"tenuregin.": router, "tenureecho.": e, "tenureecho5.": e5} {
		runs = 0
		if got := post(app, "k"); got.Code != 500 || !strings.Contains(got.Body.String(), name) {
			t.Errorf("got %d %s, want the advice to use %s", got.Code, got.Body, name)
		}
		equal(t, []int{postWithoutKey(app).Code, runs}, []int{200, 1})
	}
}
