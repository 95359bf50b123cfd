package interop

// What is particular to one framework. tests/frameworks has the handlers that all of them share.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/gin-gonic/gin"
	chi "github.com/go-chi/chi/v5/middleware"
	"github.com/labstack/echo/v4"
	"github.com/labstack/echo/v4/middleware"
	echo5 "github.com/labstack/echo/v5"

	"tenure"
	"tenure/idempotency"
	"tenure/tenureecho"
	"tenure/tenureecho5"
	"tenure/tenuregin"
)

// How the lease of a first request ends.
const stored, notKept, released, abandoned = "stored", "not kept", "released", "abandoned"

var errStock = errors.New("no stock")

func broken() io.Reader { return io.MultiReader(strings.NewReader("half"), iotest.ErrReader(errStock)) }

// compare checks that an application answers alike whether or not its request is covered, and how the
// lease ends.
func compare(t *testing.T, name, want string, build func(*idempotency.Middleware) http.Handler) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		service := tenure.NewAttempt()
		covering := func(method string) *idempotency.Middleware {
			o := idempotency.Options{Methods: []string{method}, Logger: slog.New(slog.DiscardHandler)}
			return must(idempotency.New(client, service, func(*http.Request) string { return "ada" }, o))
		}
		answer := func(app http.Handler) string {
			got := post(app, "k")
			return fmt.Sprintf("%d %q %q", got.Code, got.Result().Header.Get("Content-Type"), got.Body)
		}
		once := covering("POST")
		app, bare := build(once), answer(build(covering("PUT")))
		if first := answer(app); first != bare {
			t.Errorf("got %s, and without Tenure %s", first, bare)
		}
		must(0, once.Drain(t.Context()))
		got := "held"
		switch record, err := client.Get(t.Context(), once.Name("ada", "k").Scope, "k"); {
		case errors.Is(err, tenure.ErrAbsent):
			got = released
		case must(record, err).Complete:
			got = stored
			if replay := answer(build(covering("POST"))); strings.Contains(replay, "response_not_kept") {
				got = notKept
			} else if replay != bare {
				t.Errorf("the replay is %s, want %s", replay, bare)
			}
		case record.LeaseLeft == 0:
			got = abandoned
		}
		if got != want {
			t.Errorf("the request is %s, want %s", got, want)
		}
	})
}

func TestEcho(t *testing.T) {
	for name, test := range map[string]struct {
		handle echo.HandlerFunc
		want   string
	}{
		"no content":      {func(c echo.Context) error { return c.NoContent(204) }, stored},
		"silent":          {func(echo.Context) error { return nil }, stored},
		"declined":        {func(echo.Context) error { return echo.ErrPaymentRequired }, stored},
		"logged out":      {func(echo.Context) error { return echo.ErrUnauthorized }, released},
		"mapped outside":  {func(echo.Context) error { return errStock }, released},
		"gateway timeout": {func(echo.Context) error { return echo.ErrGatewayTimeout }, abandoned},
		"panic":           {func(echo.Context) error { panic("broken") }, released},
		"unencodable":     {func(c echo.Context) error { return c.JSON(201, math.NaN()) }, abandoned},
		"broken stream":   {func(c echo.Context) error { return c.Stream(200, "text/plain", broken()) }, abandoned},
		"late http.Error": {func(c echo.Context) error { c.String(200, "half"); http.Error(c.Response(), "no", 500); return nil }, abandoned},
		"late JSON error": {func(c echo.Context) error { c.String(200, "half"); return c.JSON(500, "no") }, abandoned},
		"retryable":       {func(echo.Context) error { return echo.NewHTTPError(409).SetInternal(tenure.ErrInProgress) }, abandoned},
		"conflict":        {func(echo.Context) error { return echo.NewHTTPError(409).SetInternal(errStock) }, stored},
		"timeout": {middleware.ContextTimeout(time.Millisecond)(func(c echo.Context) error {
			<-c.Request().Context().Done()
			return c.Request().Context().Err()
		}), abandoned},
	} {
		build := func(once echo.MiddlewareFunc) http.Handler {
			e := echo.New()
			e.Logger.SetOutput(io.Discard)
			// Like many, it does not look at Committed.
			e.HTTPErrorHandler = func(err error, c echo.Context) {
				answer := echo.ErrInternalServerError
				errors.As(err, &answer)
				c.String(answer.Code, err.Error())
			}
			e.Use(middleware.Recover(), func(next echo.HandlerFunc) echo.HandlerFunc {
				return func(c echo.Context) error {
					if err := next(c); err != errStock {
						return err
					}
					return echo.ErrGone
				}
			}, middleware.GzipWithConfig(middleware.GzipConfig{MinLength: 1000}), once)
			e.POST("/payments", test.handle)
			return e
		}
		compare(t, name, test.want, func(once *idempotency.Middleware) http.Handler { return build(tenureecho.Middleware(once)) })
	}
}

func TestEcho5(t *testing.T) {
	for name, test := range map[string]struct {
		handle echo5.HandlerFunc
		want   string
	}{
		"json":            {func(c *echo5.Context) error { return c.JSON(201, "paid") }, stored},
		"silent":          {func(*echo5.Context) error { return nil }, stored},
		"declined":        {func(*echo5.Context) error { return echo5.ErrForbidden }, stored},
		"unavailable":     {func(*echo5.Context) error { return echo5.ErrServiceUnavailable }, released},
		"gateway timeout": {func(*echo5.Context) error { return echo5.NewHTTPError(504, "") }, abandoned},
		"unencodable":     {func(c *echo5.Context) error { return c.JSON(201, math.NaN()) }, abandoned},
		"broken stream":   {func(c *echo5.Context) error { return c.Stream(200, "text/plain", broken()) }, abandoned},
	} {
		compare(t, name, test.want, func(once *idempotency.Middleware) http.Handler {
			e := echo5.New()
			e.POST("/payments", test.handle, tenureecho5.Middleware(once))
			return e
		})
	}
}

func TestGin(t *testing.T) {
	for name, test := range map[string]struct {
		handle gin.HandlerFunc
		want   string
	}{
		"only a status":    {func(c *gin.Context) { c.Status(500); c.Status(202) }, stored},
		"declined":         {func(c *gin.Context) { c.AbortWithStatusJSON(402, "no funds") }, stored},
		"a logged error":   {func(c *gin.Context) { c.Error(errStock); c.JSON(201, "paid") }, stored},
		"an error":         {func(c *gin.Context) { c.Error(errStock) }, released},
		"a timeout":        {func(c *gin.Context) { c.Error(context.DeadlineExceeded) }, abandoned},
		"a failed binding": {func(c *gin.Context) { c.BindJSON(new(int)) }, abandoned},
		"only an abort":    {func(c *gin.Context) { c.Abort() }, abandoned},
		"unencodable":      {func(c *gin.Context) { c.JSON(201, math.NaN()) }, abandoned},
		"broken stream":    {func(c *gin.Context) { c.DataFromReader(200, -1, "text/plain", broken(), nil) }, abandoned},
		"late http.Error":  {func(c *gin.Context) { c.String(200, "half"); http.Error(c.Writer, "no", 500) }, abandoned},
		"late JSON error":  {func(c *gin.Context) { c.String(200, "half"); c.JSON(400, "no") }, abandoned},
		"retryable":        {func(c *gin.Context) { c.Error(tenure.ErrInProgress); c.JSON(409, "busy") }, abandoned},
		"conflict":         {func(c *gin.Context) { c.Error(errStock); c.JSON(409, "sold") }, stored},
		"silent":           {func(*gin.Context) {}, stored},
		"no route":         {nil, abandoned},
	} {
		compare(t, name, test.want, func(once *idempotency.Middleware) http.Handler {
			router := gin.New()
			router.Use(func(c *gin.Context) {
				c.ShouldBindBodyWithJSON(new(any))
				if c.Next(); len(c.Errors) > 0 && c.Writer.Size() <= 0 {
					c.String(503, "failed, and the context has %v", c.Request.Context().Err())
				}
			}, tenuregin.Middleware(once))
			if test.handle != nil {
				router.POST("/payments", test.handle)
			}
			return router
		})
	}
}

func TestAPlainHandlerInAFrameworkMayWriteNothing(t *testing.T) {
	silent := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	compare(t, "echo", stored, func(once *idempotency.Middleware) http.Handler {
		e := echo.New()
		e.POST("/payments", echo.WrapHandler(once.Wrap(silent)))
		return e
	})
	compare(t, "gin", stored, func(once *idempotency.Middleware) http.Handler {
		router := gin.New()
		router.POST("/payments", gin.WrapH(once.Wrap(silent)))
		return router
	})
}

func TestATimeoutOutsideReachesTheHandler(t *testing.T) {
	compare(t, "chi", abandoned, func(once *idempotency.Middleware) http.Handler {
		return chi.Timeout(2 * time.Second)(once.Wrap(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			<-r.Context().Done()
		})))
	})
}

func newMiddleware(o idempotency.Options) *idempotency.Middleware {
	o.Logger = slog.New(slog.DiscardHandler)
	return must(idempotency.New(client, tenure.NewAttempt(), func(*http.Request) string { return "ada" }, o))
}

// postAndLeave sends a request whose client disconnects when the handler calls *leave.
func postAndLeave(app http.Handler, leave *context.CancelFunc) {
	var ctx context.Context
	ctx, *leave = context.WithCancel(context.Background())
	request := httptest.NewRequestWithContext(ctx, "POST", "/payments", strings.NewReader(`{"cents":990}`))
	request.Header.Set("Idempotency-Key", "k")
	app.ServeHTTP(httptest.NewRecorder(), request)
}

func TestAGinStreamDoesNotSeeItsClientLeave(t *testing.T) {
	router := gin.New()
	var leave context.CancelFunc
	router.POST("/payments", tenuregin.Middleware(newMiddleware(idempotency.Options{})), func(c *gin.Context) {
		rows := 0
		c.Stream(func(w io.Writer) bool { leave(); rows++; fmt.Fprint(w, rows); return rows < 5 })
	})
	postAndLeave(router, &leave)
	retry := post(router, "k")
	equal(t, retry.Body.String()+retry.Header().Get("Idempotent-Replayed"), "12345true")
}

func TestAnEndlessGinStreamStopsAtTheDisconnectTimeout(t *testing.T) {
	router, once := gin.New(), newMiddleware(idempotency.Options{DisconnectTimeout: time.Millisecond})
	var leave context.CancelFunc
	router.POST("/payments", tenuregin.Middleware(once), func(c *gin.Context) {
		if idempotency.LeaseFrom(c.Request.Context()).MayHaveRun() {
			c.String(200, "told")
			return
		}
		c.String(200, "half")
		leave()
		<-c.Writer.CloseNotify()
	})
	postAndLeave(router, &leave)
	equal(t, post(router, "k").Body.String(), "told")
}

func TestAnIgnoredDeadlineDoesNotReachTheHandler(t *testing.T) {
	app := chi.Timeout(time.Hour)(newMiddleware(idempotency.Options{IgnoreDeadline: true}).Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, hasDeadline := r.Context().Deadline()
		fmt.Fprint(w, hasDeadline)
	})))
	equal(t, post(app, "k").Body.String(), "false")
}
