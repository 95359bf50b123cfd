package tenure_test

import (
	"testing"

	"tenure"
	"tenure/internal/dev"
)

func TestASecuredClusterIsReachedThroughEitherPort(t *testing.T) {
	t.Parallel()
	cluster := must(dev.StartProcesses(1, "--secure"))
	defer cluster.Stop()
	for _, endpoint := range []string{cluster.Nodes[0].HTTP, cluster.Nodes[0].RPC} {
		config := tenure.Config{Endpoints: []string{endpoint}, CA: cluster.CA, CredentialFile: cluster.CredentialFile}
		equal(t, must(tenure.Once(ctx, must(tenure.NewClient(config)), "s", "k", returns(1))).Value, 1)
	}
	config := tenure.Config{Endpoints: cluster.Endpoints(), CA: cluster.CA}
	is(t, errOf(must(tenure.NewClient(config)).Acquire(ctx, "s", "k")), tenure.ErrUnauthenticated)
	config.CA = ""
	isUnavailable(t, config, "expects TLS")
}
