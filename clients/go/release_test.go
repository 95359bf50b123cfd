package tenure_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"tenure"
)

const notFinalized = `{"outcome":"refused","code":"version_not_finalized","detail":"finalize it"}`

func TestARefusedAbandonIsLoggedAndLeavesTheErrorOfTheAction(t *testing.T) {
	n := start(t, &node{intercept: func(w http.ResponseWriter, r *http.Request) bool {
		isAbandon := r.URL.Path == "/v1/abandon"
		if isAbandon {
			http.Error(w, notFinalized, http.StatusConflict)
		}
		return isAbandon
	}})
	var logged strings.Builder
	c := clientOf(tenure.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))}, n)
	failure := errors.New("the action has failed")
	fail := func(context.Context, *tenure.Lease) (int, error) { return 0, failure }
	equal(t, errOf(tenure.Once(ctx, c, "s", "k", fail, tenure.WithOnError(tenure.Abandon))), failure)
	is(t, c.Close(), nil)
	if line := logged.String(); !strings.Contains(line, "level=WARN") || !strings.Contains(line, "finalize it") {
		t.Errorf("got the log %q, want a warning with the refusal", line)
	}
}
