package tenuretest_test

import (
	"context"
	"testing"

	"tenure"
	"tenure/tenuretest"
)

func TestARunningClusterIsUsedWithoutABinaryAndLeftRunning(t *testing.T) {
	send := func(t *testing.T, cluster *tenuretest.Cluster, text string) string {
		result, err := tenure.Once(t.Context(), cluster.Client(), "mail", "order-1",
			func(context.Context, *tenure.Lease) (string, error) { return text, nil })
		if err != nil {
			t.Fatal(err)
		}
		return result.Value
	}
	first := tenuretest.Start(t)
	t.Run("attached", func(t *testing.T) {
		send(t, tenuretest.Start(t, tenuretest.Running(first.Endpoints...), tenuretest.Binary("/nonexistent")), "first")
	})
	if got := send(t, first, "second"); got != "first" {
		t.Errorf("the duplicate got %q", got)
	}
}

func TestRunningTakesTheValueOfAVariable(t *testing.T) {
	own := tenuretest.Start(t, tenuretest.Running(""))
	listed := tenuretest.Start(t, tenuretest.Running(own.Endpoints[0]+","+own.Endpoints[0]))
	if len(listed.Endpoints) != 2 || listed.Endpoints[1] != own.Endpoints[0] {
		t.Fatalf("the endpoints are %v", listed.Endpoints)
	}
}
