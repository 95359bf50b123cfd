package idempotency_test

// What is particular to net/http. tests/clients has the scenarios of all languages.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/textproto"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tenure"
	"tenure/idempotency"
	"tenure/tenuretest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func middleware(client *tenure.Client, o idempotency.Options) *idempotency.Middleware {
	o.Logger = slog.New(slog.DiscardHandler)
	return must(idempotency.New(client, tenure.NewAttempt(), func(*http.Request) string { return "ada" }, o))
}

func listen(t *testing.T, handler http.Handler) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.Start()
	t.Cleanup(server.Close)
	return server
}

// An exchange is all that a client sees.
type exchange struct {
	Hints           []int
	Status          int
	Header, Trailer http.Header
	Body            string
	IsBroken        bool
}

func post(server *httptest.Server, body string) (seen exchange) {
	ctx := httptrace.WithClientTrace(context.Background(), &httptrace.ClientTrace{Got1xxResponse: func(status int, _ textproto.MIMEHeader) error {
		seen.Hints = append(seen.Hints, status)
		return nil
	}})
	request := must(http.NewRequestWithContext(ctx, "POST", server.URL+"/orders", strings.NewReader(body)))
	request.Header.Set("Idempotency-Key", "k")
	request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response, err := server.Client().Do(request)
	if err != nil {
		return exchange{IsBroken: true}
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	response.Header.Del("Date")
	return exchange{seen.Hints, response.StatusCode, response.Header, response.Trailer, string(text), err != nil}
}

func (e exchange) has(t *testing.T, code string) {
	t.Helper()
	if !strings.Contains(e.Body, `"code":"`+code+`"`) {
		t.Errorf("got %+v, want %s", e, code)
	}
}

func TestEachWayToWriteAResponseIsAsWithoutTheMiddleware(t *testing.T) {
	client := tenuretest.Start(t).Client()
	for name, test := range map[string]struct {
		handle func(http.ResponseWriter)
		isKept bool
	}{
		"nothing":        {func(http.ResponseWriter) {}, true},
		"a guessed type": {func(w http.ResponseWriter) { io.WriteString(w, "<html>") }, true},
		"no type": {func(w http.ResponseWriter) {
			w.Header()["Content-Type"] = nil
			io.WriteString(w, "<html>")
		}, true},
		"a flush first": {func(w http.ResponseWriter) {
			must(0, http.NewResponseController(w).Flush())
			io.WriteString(w, "<html>")
		}, true},
		"too late": {func(w http.ResponseWriter) {
			w.WriteHeader(201)
			w.WriteHeader(202)
			w.Header().Set("Late", "1")
		}, true},
		"odd fields": {func(w http.ResponseWriter) {
			w.Header()["lower"] = []string{"é\xff", " a\nb "}
			w.Header()["no name"] = []string{"1"}
		}, true},
		"early hints": {func(w http.ResponseWriter) {
			w.WriteHeader(103)
			w.WriteHeader(201)
		}, true},
		"trailers": {func(w http.ResponseWriter) {
			w.Header().Set("Trailer", "Sum")
			io.WriteString(w, "a")
			w.Header().Set("Sum", "1")
			w.Header().Set(http.TrailerPrefix+"More", "2")
		}, true},
		"a body where none may be": {func(w http.ResponseWriter) {
			w.WriteHeader(204)
			if _, err := io.WriteString(w, "a"); err != http.ErrBodyNotAllowed {
				panic(err)
			}
		}, true},
		"a deadline": {func(w http.ResponseWriter) {
			must(0, http.NewResponseController(w).SetWriteDeadline(time.Now().Add(time.Minute)))
		}, true},
		"over the limit": {func(w http.ResponseWriter) {
			for range 3 {
				io.WriteString(w, strings.Repeat("a", 3000))
			}
		}, false},
		"a hijack": {func(w http.ResponseWriter) {
			conn, _, _ := w.(http.Hijacker).Hijack()
			defer conn.Close()
			io.WriteString(conn, "HTTP/1.1 201 Created\r\nConnection: close\r\n\r\nraw")
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			handler := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { test.handle(w) })
			server := listen(t, middleware(client, idempotency.Options{ResponseLimit: 5000, Wait: time.Minute}).Wrap(handler))
			want := post(listen(t, handler), "")
			equal(t, post(server, ""), want)

			replay := post(server, "")
			if !test.isKept {
				replay.has(t, "response_not_kept")
				return
			}
			want.Header.Set("Idempotent-Replayed", "true")
			want.Header.Del("Content-Length")
			replay.Header.Del("Content-Length")
			want.Hints, want.Trailer = nil, nil
			equal(t, replay, want)
		})
	}
}

func TestAHandlerThatGivesUpOnALostLeaseStoresNothing(t *testing.T) {
	t.Parallel()
	cluster := tenuretest.Start(t)
	cluster.Inject(tenuretest.Steal, tenuretest.On{Op: "extend"})
	m := middleware(cluster.Client(), idempotency.Options{Lease: 3 * time.Second})
	seen := post(listen(t, m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Location", "/orders/1")
		<-r.Context().Done()
		equal(t, errors.Is(context.Cause(r.Context()), tenure.ErrLeaseLost), true)
	}))), "")
	seen.has(t, "lease_lost")
	equal(t, []string{seen.Header.Get("Retry-After"), seen.Header.Get("Location")}, []string{"1", ""})
}

// telling runs first for the first request, and answers a retry that is told of it with "told".
func telling(first http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if idempotency.LeaseFrom(r.Context()).MayHaveRun() {
			io.WriteString(w, "told")
		} else {
			first(w, r)
		}
	}
}

func TestAResponseThatBreaksOffIsAbandoned(t *testing.T) {
	client := tenuretest.Start(t).Client()
	for name, handle := range map[string]http.HandlerFunc{
		"less than its length": func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "9")
			io.WriteString(w, "a")
		},
		"a panic after the status": func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(201)
			panic("broken")
		},
		"an abort after a flush": func(w http.ResponseWriter, _ *http.Request) {
			io.WriteString(w, "half")
			w.(http.Flusher).Flush()
			panic(http.ErrAbortHandler)
		},
	} {
		t.Run(name, func(t *testing.T) {
			server := listen(t, middleware(client, idempotency.Options{}).Wrap(telling(handle)))
			equal(t, post(server, ""), post(listen(t, handle), ""))
			equal(t, post(server, "").Body, "told")
		})
	}
}

func TestAStreamThatStopsAtTheDisconnectTimeoutIsAbandoned(t *testing.T) {
	outer, leave := context.WithCancel(t.Context())
	m := middleware(tenuretest.Start(t).Client(), idempotency.Options{DisconnectTimeout: time.Millisecond})
	handler := m.Wrap(telling(func(w http.ResponseWriter, r *http.Request) {
		io.WriteString(w, "half")
		leave()
		<-r.Context().Done()
	}))
	request := httptest.NewRequestWithContext(outer, "POST", "/orders", nil)
	request.Header.Set("Idempotency-Key", "k")
	handler.ServeHTTP(httptest.NewRecorder(), request)
	equal(t, post(listen(t, handler), "").Body, "told")
}

func TestATimeoutHandlerInsideKeepsTheLease(t *testing.T) {
	client := tenuretest.Start(t, tenuretest.ManualClock()).Client()
	serve := func(limit time.Duration, handle http.HandlerFunc) *httptest.Server {
		server := listen(t, middleware(client, idempotency.Options{}).Wrap(http.TimeoutHandler(handle, limit, "")))
		equal(t, post(server, "").Status, 503)
		return server
	}
	post(serve(time.Millisecond, func(http.ResponseWriter, *http.Request) { <-t.Context().Done() }), "").has(t, "in_progress")
	own := func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "own", http.StatusServiceUnavailable) }
	equal(t, post(serve(time.Hour, own), "").Body, "own\n")
}

func TestTheKeyCanBeInAnotherField(t *testing.T) {
	wrapped := middleware(tenuretest.Start(t).Client(), idempotency.Options{Header: "x-request-id"}).Wrap(http.NotFoundHandler())
	equal(t, strings.Contains(post(listen(t, wrapped), "").Body, "x-request-id is missing"), true)
	for _, replayed := range []string{"", "true"} {
		request, got := httptest.NewRequest("POST", "/", nil), httptest.NewRecorder()
		request.Header.Set("X-Request-ID", "k")
		wrapped.ServeHTTP(got, request)
		equal(t, got.Header().Get("Idempotent-Replayed"), replayed)
	}
}

func TestAHandlerOutlivesATimeoutOutside(t *testing.T) {
	m := middleware(tenuretest.Start(t).Client(), idempotency.Options{RunningLimit: 1})
	outer, cancel := context.WithCancel(t.Context())
	proceed := make(chan struct{})
	handler := http.TimeoutHandler(m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		cancel()
		<-proceed
		_, hasDeadline := r.Context().Deadline()
		equal(t, hasDeadline, false)
		fmt.Fprint(w, r.Context().Err())
	})), time.Minute, "")
	request := httptest.NewRequestWithContext(outer, "POST", "/orders", nil)
	request.Header.Set("Idempotency-Key", "k")
	handler.ServeHTTP(httptest.NewRecorder(), request)

	server := listen(t, handler)
	post(server, "").has(t, "too_many_running")
	equal(t, m.Drain(outer), context.Canceled)
	post(server, "").has(t, "shutting_down")
	close(proceed)
	equal(t, m.Drain(t.Context()), nil)
}

func TestGoRepeatsARequestWithAKeyAndGetsTheReplay(t *testing.T) {
	var runs, requests atomic.Int64
	wrapped := middleware(tenuretest.Start(t).Client(), idempotency.Options{}).Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { runs.Add(1) }))
	server := listen(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if wrapped.ServeHTTP(w, r); requests.Add(1) == 2 {
			panic(http.ErrAbortHandler)
		}
	}))
	// Go repeats only on a connection that was used before.
	must(server.Client().Get(server.URL)).Body.Close()
	equal(t, post(server, "500").Header.Get("Idempotent-Replayed"), "true")
	equal(t, []int64{requests.Load(), runs.Load()}, []int64{3, 2})
}

func TestABodyThatWasReadOutsideIsADefect(t *testing.T) {
	wrapped := middleware(tenuretest.Start(t).Client(), idempotency.Options{}).Wrap(http.NotFoundHandler())
	post(listen(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.ParseForm()
		wrapped.ServeHTTP(w, r)
	})), "amount=500").has(t, "internal")
}

func TestAHandlerThatIsWrappedTwiceRunsOnce(t *testing.T) {
	m := middleware(tenuretest.Start(t).Client(), idempotency.Options{})
	server := listen(t, m.Wrap(m.Wrap(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.Copy(w, r.Body) }))))
	equal(t, post(server, "paid").Body, "paid")
	equal(t, post(server, "paid").Header.Get("Idempotent-Replayed"), "true")
}

func TestASecondMiddlewareIsNotPassedOver(t *testing.T) {
	client, ada := tenuretest.Start(t).Client(), func(*http.Request) string { return "ada" }
	outer := must(idempotency.New(client, "shop", ada, idempotency.Options{}))
	inner := must(idempotency.New(client, "shop", ada, idempotency.Options{RequestLimit: 1000}))
	server := listen(t, outer.Wrap(inner.Wrap(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		t.Error("the handler ran without the options of its middleware")
	}))))
	post(server, "paid")
}

func TestBadOptionsAreRefused(t *testing.T) {
	anyone := func(*http.Request) string { return "ada" }
	for service, o := range map[string]idempotency.Options{"a:b": {}, "header": {Header: "Key:"}, " ": {}, "ttl": {TTL: 3600}, "limit": {ResponseLimit: 2 << 20}} {
		_, err := idempotency.New(new(tenure.Client), service, anyone, o)
		equal(t, errors.Is(err, tenure.ErrInvalidArgument), true)
	}
}

func TestOnlyHeadAndSendfileExcuseAShortBody(t *testing.T) {
	client := tenuretest.Start(t).Client()
	for _, test := range []struct {
		method, header, body string
		status, runs         int
	}{
		{"POST", "X-Accel-Redirect", "", 200, 1},
		{"POST", "X-Sendfile", "", 0, 1},
		{"HEAD", "X-Other", "", 200, 1},
		{"POST", "X-Sendfile", "half", 200, 2},
		{"POST", "X-Other", "", 200, 2},
		{"POST", "X-Other", "", 0, 2},
		{"POST", "X-Other", "over the limit", 200, 2},
	} {
		runs, once := 0, middleware(client, idempotency.Options{Methods: []string{test.method}, ResponseLimit: 8})
		app := once.Wrap(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Content-Length", "100")
			w.Header().Set(test.header, "/report.pdf")
			if runs++; test.status != 0 {
				io.WriteString(w, test.body)
			}
		}))
		for range 2 {
			request := httptest.NewRequest(test.method, "/", nil)
			request.Header.Set("Idempotency-Key", "k")
			app.ServeHTTP(httptest.NewRecorder(), request)
		}
		if runs != test.runs {
			t.Errorf("%+v ran %d times", test, runs)
		}
	}
}

func TestAnUnknownEndingIsRefused(t *testing.T) {
	anyone := func(*http.Request) string { return "ada" }
	_, err := idempotency.New(new(tenure.Client), "shop", anyone, idempotency.Options{OnError: "retry"})
	equal(t, errors.Is(err, tenure.ErrInvalidArgument), true)
}
