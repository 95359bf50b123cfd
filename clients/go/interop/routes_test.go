package interop

import (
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

func TestTheHolderHasTheRoutesTemplateButNeverItsPath(t *testing.T) {
	service := tenure.NewAttempt()
	// Every record stays, with its holder.
	o := idempotency.Options{Store: func(*idempotency.Response) bool { return true }, OnError: tenure.Abandon}
	once := must(idempotency.New(client, service, func(*http.Request) string { return "ada" }, o))
	pay := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusCreated) })

	inner, outer := http.NewServeMux(), http.NewServeMux()
	inner.Handle("POST example.com/carts/{id}/", pay)
	outer.Handle("POST /carts/{id}/", once.Wrap(pay))
	withGin, withEcho, withEcho5 := gin.New(), echo.New(), echo5.New()
	withGin.Use(tenuregin.Middleware(once))
	withGin.POST("/carts/:id/", gin.WrapH(pay))
	withEcho.Use(tenureecho.Middleware(once))
	withEcho.POST("/carts/:id/", echo.WrapHandler(pay))
	withEcho5.Use(tenureecho5.Middleware(once))
	withEcho5.POST("/carts/:id/", echo5.WrapHandler(pay))

	for _, test := range []struct {
		name           string
		app            http.Handler
		path, template string
	}{
		{"no router", once.Wrap(pay), "/carts/secret/", ""},
		{"outer ServeMux", outer, "/carts/secret/", " /carts/{id}/"},
		{"inner ServeMux", once.Wrap(inner), "/carts/secret/", " /carts/{id}/"},
		{"its redirect", once.Wrap(inner), "/carts/secret", ""},
		{"its 404", once.Wrap(inner), "/secret", ""},
		{"gin", withGin, "/carts/secret/", " /carts/:id/"},
		{"gin's 404", withGin, "/secret", ""},
		{"echo", withEcho, "/carts/secret/", " /carts/:id/"},
		{"echo's 404", withEcho, "/secret", ""},
		{"echo 5", withEcho5, "/carts/secret/", " /carts/:id/"},
		{"echo 5's 404", withEcho5, "/secret", ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			name, r := once.Name("ada", tenure.NewAttempt()), httptest.NewRequest("POST", test.path, nil)
			r.Header.Set("Idempotency-Key", name.Key)
			r.Header.Set("X-Request-Id", "0123abcd")
			test.app.ServeHTTP(httptest.NewRecorder(), r)
			equal(t, must(client.Get(t.Context(), name.Scope, name.Key)).Holder, client.Holder()+" | POST"+test.template+" 0123abcd")
		})
	}
}
