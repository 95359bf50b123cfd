package tenure_test

import (
	"bytes"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"tenure"
)

const waiting = "a message is waiting"

func TestConsumeLogsItsFirstFailureIfNoNodeHasEverResponded(t *testing.T) {
	t.Parallel()
	plain, secured := httptest.NewServer(http.NotFoundHandler()), httptest.NewTLSServer(http.NotFoundHandler())
	defer plain.Close()
	defer secured.Close()
	for mistake, endpoint := range map[string]string{
		"another program": plain.URL,
		"wrong CA":        secured.URL,
		"missing TLS":     "http://" + secured.Listener.Addr().String(),
		"needless TLS":    "https://" + plain.Listener.Addr().String(),
	} {
		t.Run(mistake, func(t *testing.T) {
			var logged bytes.Buffer
			logger := slog.New(slog.NewTextHandler(&logged, nil))
			c := must(tenure.NewClient(tenure.Config{Endpoints: []string{endpoint}, Logger: logger, Timeout: 50 * time.Millisecond}))
			for _, scope := range []string{"a", "b"} {
				is(t, errOf(tenure.Consume(ctx, c, scope, "k", handled, tenure.WithWait(0))), tenure.ErrRetryLater)
				equal(t, strings.Count(logged.String(), waiting), 1)
			}
		})
	}
}

func TestConsumeLogsADenialAtOnceButNoOutage(t *testing.T) {
	t.Parallel()
	for _, response := range []struct {
		status   int
		body     string
		warnings int
	}{
		{401, "", 1},
		{403, "", 1},
		{429, "", 1},
		{429, `{"outcome":"refused","code":"overloaded","cause":"rate_limit"}`, 1},
		{429, `{"outcome":"refused","code":"overloaded"}`, 0},
		{503, `{"outcome":"refused","code":"no_leader"}`, 0},
		{404, "", 0},
	} {
		t.Run(http.StatusText(response.status), func(t *testing.T) {
			t.Parallel()
			var logged bytes.Buffer
			n := start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
				if r.URL.Path != "/v1/acquire" {
					return false
				}
				w.WriteHeader(response.status)
				io.WriteString(w, response.body)
				return true
			}})
			c := clientOf(tenure.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil)), Timeout: time.Second}, n)
			is(t, errOf(tenure.Consume(ctx, c, "s", "k", handled, tenure.WithWait(0))), tenure.ErrRetryLater)
			equal(t, strings.Count(logged.String(), waiting), response.warnings)
		})
	}
}
