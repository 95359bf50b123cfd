package main

import (
	"context"
	"slices"

	"tenure"
	"tenure/internal/dev"
)

type cluster struct {
	nodes  *dev.Cluster
	client *tenure.Client
}

// startTenure starts nodes of this binary, or of TENURE_BIN if it is empty.
func startTenure(binary string) (*cluster, error) {
	nodes, err := dev.StartProcessesOf(binary, members)
	if err != nil {
		return nil, err
	}
	client, err := tenure.NewClient(tenure.Config{Endpoints: nodes.Endpoints(), IgnoreEnvironment: true})
	if err != nil {
		nodes.Stop()
		return nil, err
	}
	return &cluster{nodes, client}, nil
}

func (c *cluster) contenders(key string, count int) ([]contender, func(), error) {
	lock := func(ctx context.Context, held func()) error {
		return c.client.Lock(ctx, "bench", key, func(context.Context, *tenure.Lock) error { held(); return nil })
	}
	return slices.Repeat([]contender{lock}, count), func() {}, nil
}

func (c *cluster) stop() {
	c.client.Close()
	c.nodes.Stop()
}
