package tenure_test

import (
	"testing"

	"tenure"
	"tenure/internal/dev"
)

func TestAClientWithoutACASaysThatTheNodeNeedsTLS(t *testing.T) {
	t.Parallel()
	cluster := must(dev.StartProcesses(1, "--secure"))
	defer cluster.Stop()
	for _, endpoint := range []string{cluster.Nodes[0].HTTP, cluster.Nodes[0].RPC} {
		isUnavailable(t, tenure.Config{Endpoints: []string{endpoint}}, "the node needs TLS (it expects TLS: set Config.CA")
	}
}
