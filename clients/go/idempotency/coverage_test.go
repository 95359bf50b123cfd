package idempotency_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"tenure"
	"tenure/idempotency"
	"tenure/tenuretest"
)

// send returns the status and the body of a POST. An empty key is left out.
func send(app http.Handler, target, key string, header ...string) string {
	request, response := httptest.NewRequest("POST", target, strings.NewReader("{}")), httptest.NewRecorder()
	if key != "" {
		request.Header.Set("Idempotency-Key", key)
	}
	if len(header) > 0 {
		request.Header.Set(header[0], header[1])
	}
	app.ServeHTTP(response, request)
	if response.Code >= 400 {
		return fmt.Sprint(response.Code)
	}
	return fmt.Sprint(response.Code, " ", response.Body)
}

func counting() http.HandlerFunc {
	runs := 0
	return func(w http.ResponseWriter, _ *http.Request) { runs++; fmt.Fprint(w, runs) }
}

func TestAnAnonymousRequestPassesOnlyIfThatIsAllowed(t *testing.T) {
	client, log := tenuretest.Start(t).Client(), new(bytes.Buffer)
	user := func(r *http.Request) string {
		if r.Header.Get("User") == "broken" {
			panic("the authentication has failed")
		}
		return r.Header.Get("User")
	}
	o := idempotency.Options{Logger: slog.New(slog.NewTextHandler(log, nil))}
	equal(t, send(must(idempotency.New(client, "shop", user, o)).Wrap(counting()), "/", "k"), "403")

	o.AllowAnonymous = true
	app := must(idempotency.New(client, "shop", user, o)).Wrap(counting())
	equal(t, send(app, "/", ""), "200 1")
	equal(t, log.String(), "")
	equal(t, []string{send(app, "/", "k"), send(app, "/", "k"), send(app, "/", "mal formed")}, []string{"200 2", "200 3", "200 4"})
	equal(t, strings.Count(log.String(), "AllowAnonymous"), 1)
	equal(t, []string{send(app, "/", "k", "User", "ada"), send(app, "/", "k", "User", "ada"), send(app, "/", "", "User", "ada")},
		[]string{"200 5", "200 5", "400"})
	defer func() { equal(t, recover(), "the authentication has failed") }()
	send(app, "/", "k", "User", "broken")
}

func TestAnExcludedPathPassesBeforeThePrincipal(t *testing.T) {
	client, asked := tenuretest.Start(t).Client(), 0
	nobody := func(*http.Request) string { asked++; return "" }
	app := must(idempotency.New(client, "shop", nobody, idempotency.Options{Exclude: []string{"/log.in", "/auth/*", "*/hook"}})).Wrap(counting())
	for _, target := range []string{"/log.in", "/log.in?next=/", "/auth/", "/auth/a/b", "/a/b/hook"} {
		equal(t, send(app, target, "k")[:3], "200")
	}
	equal(t, asked, 0)
	for _, target := range []string{"/log-in", "/log.in/", "/a/log.in", "/auth", "/a?b=/hook", "/%61uth/a"} {
		equal(t, send(app, target, "k"), "403")
	}
	_, err := idempotency.New(client, "shop", nobody, idempotency.Options{Exclude: []string{"login"}})
	equal(t, err.(*tenure.RefusedError).Field, "Exclude")
}
