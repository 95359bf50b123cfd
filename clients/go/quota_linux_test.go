package tenure_test

import (
	"cmp"
	"errors"
	"os"
	"os/exec"
	"testing"
	"time"

	"tenure"
	"tenure/internal/dev"
)

func TestOnlyARateQuotaSaysWhenToRetry(t *testing.T) {
	t.Parallel()
	cluster := must(dev.StartProcesses(1))
	defer cluster.Stop()
	c := must(tenure.NewClient(tenure.Config{Endpoints: cluster.Endpoints()}))
	defer c.Close()
	binary := cmp.Or(os.Getenv("TENURE_BIN"), "tenure")
	for limit, retryAfter := range map[string]time.Duration{"per-second": time.Second, "records": 0} {
		must(exec.Command(binary, "quota", "set", limit, "--"+limit, "1", "--endpoints", cluster.Nodes[0].RPC).Output())
		var refused *tenure.RefusedError
		eventually(t, func() bool { return errors.As(errOf(c.Acquire(ctx, limit, newScope())), &refused) })
		equal(t, refused.Code, "quota_exceeded")
		equal(t, refused.RetryAfter, retryAfter)
	}
}
