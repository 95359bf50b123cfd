package interop

import (
	"log/slog"
	"math"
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

// Each function returns a service whose authentication stores id under "user", and its middleware.
var servicesWithUser = map[string]func(id any, handle func()) (http.Handler, *idempotency.Middleware){
	"gin": func(id any, handle func()) (http.Handler, *idempotency.Middleware) {
		once, router := allowingAnonymous(tenuregin.PrincipalFromKey("user")), gin.New()
		router.Use(func(c *gin.Context) { c.Set("user", id) }, tenuregin.Middleware(once))
		router.NoRoute(func(c *gin.Context) { handle(); c.String(201, "made") })
		return router, once
	},
	"echo": func(id any, handle func()) (http.Handler, *idempotency.Middleware) {
		once, e := allowingAnonymous(tenureecho.PrincipalFromKey("user")), echo.New()
		e.Use(func(next echo.HandlerFunc) echo.HandlerFunc {
			return func(c echo.Context) error { c.Set("user", id); return next(c) }
		}, tenureecho.Middleware(once))
		e.Any("/*", func(c echo.Context) error { handle(); return c.String(201, "made") })
		return e, once
	},
	"echo5": func(id any, handle func()) (http.Handler, *idempotency.Middleware) {
		once, e := allowingAnonymous(tenureecho5.PrincipalFromKey("user")), echo5.New()
		e.Use(func(next echo5.HandlerFunc) echo5.HandlerFunc {
			return func(c *echo5.Context) error { c.Set("user", id); return next(c) }
		}, tenureecho5.Middleware(once))
		e.Any("/*", func(c *echo5.Context) error { handle(); return c.String(201, "made") })
		return e, once
	},
}

func allowingAnonymous(principal func(*http.Request) string) *idempotency.Middleware {
	o := idempotency.Options{AllowAnonymous: true, Logger: slog.New(slog.DiscardHandler)}
	return must(idempotency.New(client, tenure.NewAttempt(), principal, o))
}

type (
	accountID uint32
	userUUID  [16]byte
)

func TestAUserIDInTheContextIsThePrincipal(t *testing.T) {
	for framework, serviceWith := range servicesWithUser {
		t.Run(framework, func(t *testing.T) {
			for id, principal := range map[any]string{
				"ada":                  "ada",
				-7:                     "-7",
				accountID(7):           "7",
				uint64(math.MaxUint64): "18446744073709551615",
				float64(12345678):      "12345678",
				userUUID{15: 0xab}:     "00000000-0000-0000-0000-0000000000ab",
			} {
				runs := 0
				service, once := serviceWith(id, func() { runs++ })
				equal(t, []int{post(service, "k").Code, post(service, "k").Code, runs}, []int{201, 201, 1})
				name := once.Name(principal, "k")
				equal(t, must(client.Get(t.Context(), name.Scope, name.Key)).Complete, true)
			}
		})
	}
}

func TestAZeroUserIDIsAnonymous(t *testing.T) {
	for _, serviceWith := range servicesWithUser {
		for _, id := range []any{nil, "", uint(0), 0.0, userUUID{}} {
			runs := 0
			service, _ := serviceWith(id, func() { runs++ })
			equal(t, []int{post(service, "k").Code, post(service, "k").Code, runs}, []int{201, 201, 2})
		}
	}
}

func TestAValueThatIsNoUserIDNeverReachesTheHandler(t *testing.T) {
	for framework, serviceWith := range servicesWithUser {
		for _, id := range []any{struct{ ID int }{7}, &struct{ ID int }{7}, true, 1.5, float64(1 << 53), math.NaN(), []byte("ada")} {
			runs := 0
			service, _ := serviceWith(id, func() { runs++ })
			service.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))
			func() {
				defer func() {
					if recover() == nil {
						t.Errorf("%s took %#v as a user ID", framework, id)
					}
				}()
				post(service, "k")
			}()
			equal(t, runs, 1)
		}
	}
}
