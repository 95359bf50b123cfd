package tenure_test

import (
	"log/slog"
	"strings"
	"testing"

	"tenure"
	"tenure/internal/dev"
)

func TestAnOversizedResultIsLoggedAndNotKept(t *testing.T) {
	t.Setenv("TENURE_MAX_RESULT_SIZE", "s=4KiB")
	cluster := must(dev.StartProcesses(1))
	defer cluster.Stop()
	var log strings.Builder
	c := must(tenure.NewClient(tenure.Config{Endpoints: []string{cluster.Nodes[0].HTTP}, Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	is(t, errOf(tenure.Once(ctx, c, "s", "small", returns("x"))), nil)
	is(t, errOf(tenure.Once(ctx, c, "s", "large", returns(strings.Repeat("x", 5000)))), nil)
	is(t, errOf(tenure.Once(ctx, c, "s", "large", returns("again"))), tenure.ErrNotKept)
	c.Close()
	equal(t, strings.Count(log.String(), "limit=4096"), 1)
}
