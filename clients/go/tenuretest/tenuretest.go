// Package tenuretest starts a Tenure cluster whose time and faults a test controls.
//
// The cluster is the program tenure (`tenure dev --test`), from TENURE_BIN or the PATH, and runs the
// code of real nodes in memory. Only its time moves, so a holder learns of a loss with its next
// request.
package tenuretest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"tenure"
	"tenure/internal/dev"
)

// A Cluster runs until the end of its test. Its methods fail that test if the cluster refuses them,
// so call them from the test's goroutine.
type Cluster struct {
	// Endpoints are the HTTP addresses of the nodes, and RPCEndpoints their RPC addresses.
	Endpoints, RPCEndpoints []string

	t    testing.TB
	http *http.Client
}

// An Option changes the cluster that [Start] starts.
type Option func(*options)

type options struct {
	nodes       int
	manualClock bool
	binary      string
	running     string // addresses, joined by commas so that the struct stays comparable
}

// Nodes sets the number of nodes. The default is one. Faults of the leader need three.
func Nodes(n int) Option { return func(o *options) { o.nodes = n } }

// ManualClock lets the cluster's time stand still, except for [Cluster.Advance].
func ManualClock() Option { return func(o *options) { o.manualClock = true } }

// Binary sets the path of the program tenure.
func Binary(path string) Option { return func(o *options) { o.binary = path } }

// Running uses the `tenure dev --test` at these HTTP addresses instead of starting one. That cluster
// keeps running after the test, with its records, clock and faults. RPCEndpoints stays empty.
func Running(endpoints ...string) Option {
	return func(o *options) { o.running = strings.Join(endpoints, ",") }
}

// Start starts a cluster on free ports of the loopback interface.
func Start(t testing.TB, opts ...Option) *Cluster {
	t.Helper()
	o := options{nodes: 1}
	for _, change := range opts {
		change(&o)
	}
	c := &Cluster{t: t}
	c.http = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	if o.running != "" {
		c.Endpoints = strings.Split(o.running, ",")
		c.call("GET", "test/faults", nil, nil) // A real cluster does not have this route.
	} else {
		c.start(o)
	}
	if o.manualClock {
		c.call("POST", "test/clock", object{"mode": "manual"}, nil)
	}
	return c
}

func (c *Cluster) start(o options) {
	c.t.Helper()
	running, err := dev.StartInMemory(o.binary, o.nodes)
	if err != nil {
		c.t.Fatalf("tenuretest: %v", err)
	}
	c.t.Cleanup(running.Stop)
	c.Endpoints = running.Endpoints()
	for _, node := range running.Nodes {
		c.RPCEndpoints = append(c.RPCEndpoints, node.RPC)
	}
}

// Client returns a new client of the cluster.
func (c *Cluster) Client() *tenure.Client {
	c.t.Helper()
	return c.ClientWith(tenure.Config{})
}

// ClientWith returns a new client with this configuration. It ignores the environment, which is for
// another cluster. At the end of the test it gives up what it still tries to record.
func (c *Cluster) ClientWith(config tenure.Config) *tenure.Client {
	c.t.Helper()
	if config.IgnoreEnvironment = true; len(config.Endpoints) == 0 {
		config.Endpoints = c.Endpoints
	}
	client, err := tenure.NewClient(config)
	if err != nil {
		c.t.Fatalf("tenuretest: %v", err)
	}
	c.t.Cleanup(func() {
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		client.Shutdown(ended)
	})
	return client
}

// Advance moves the cluster's time forward. Leases and records expire, and the requests that have
// waited for that are answered before it returns.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	c.call("POST", "test/clock", object{"advance_ms": d.Milliseconds()}, nil)
}

// SetManual gives a scope the steal policy manual. With a trailing *, it is for all scopes that begin
// with what is before it, such as "shop.*" for a middleware.
func (c *Cluster) SetManual(scope string) {
	c.t.Helper()
	policy := object{"steal": "manual", "scope": scope}
	if prefix, ok := strings.CutSuffix(scope, "*"); ok {
		policy = object{"steal": "manual", "scope_prefix": prefix}
	}
	c.call("POST", "policies", policy, nil)
}

// A Fault is what happens to a request. Each command of a batch counts as a request.
type Fault struct {
	do any
}

var (
	// LoseRequest breaks the connection before the request arrives.
	LoseRequest = Fault{"lose_request"}
	// LoseAnswer carries the request out, and breaks the connection before its answer.
	LoseAnswer = Fault{"lose_answer"}
	// Steal lets another holder, "test-thief", take over the record before the request arrives.
	Steal = Fault{"steal"}
)

// Refuse answers with a code of the HTTP API, such as "no_leader".
func Refuse(code string) Fault { return Fault{object{"answer": code}} }

// Delay lets the request arrive after d of the cluster's time.
func Delay(d time.Duration) Fault { return Fault{object{"delay_ms": d.Milliseconds()}} }

// RepeatAfter lets the request arrive once more after d of the cluster's time.
func RepeatAfter(d time.Duration) Fault { return Fault{object{"repeat_after_ms": d.Milliseconds()}} }

// Always is the value of [On.Times] for a fault that lasts until [Cluster.Heal].
const Always = 1_000_000_000

// On says which requests meet a fault. The zero value is the next request.
type On struct {
	// Op is the kind of request, such as "acquire", "extend" or "complete".
	Op     string `json:"op,omitempty"`
	Scope  string `json:"scope,omitempty"`
	Key    string `json:"key,omitempty"`
	Holder string `json:"holder,omitempty"`
	// Skip is how many matching requests pass first.
	Skip int `json:"-"`
	// Times is how many meet the fault. The default is one.
	Times int `json:"-"`
}

// Inject adds a fault. The function that it returns tells how many requests have met it.
func (c *Cluster) Inject(fault Fault, on On) (fired func() int) {
	c.t.Helper()
	var added struct{ ID int }
	c.call("POST", "test/faults", object{"on": on, "do": fault.do, "skip": on.Skip, "times": cmp.Or(on.Times, 1)}, &added)
	return func() int {
		c.t.Helper()
		var armed struct{ Faults []struct{ ID, Fired int } }
		c.call("GET", "test/faults", nil, &armed)
		for _, f := range armed.Faults {
			if f.ID == added.ID {
				return f.Fired
			}
		}
		return 0
	}
}

// Heal removes all faults, and their counts.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.call("DELETE", "test/faults", nil, nil)
}

// CrashLeader cuts the power of the leader. After d it comes back without what was not synced.
func (c *Cluster) CrashLeader(d time.Duration) { c.t.Helper(); c.leader("crash", d) }

// IsolateLeader cuts the leader off from the other nodes for d.
func (c *Cluster) IsolateLeader(d time.Duration) { c.t.Helper(); c.leader("isolate", d) }

// PauseLeader stops the leader for d.
func (c *Cluster) PauseLeader(d time.Duration) { c.t.Helper(); c.leader("pause", d) }

func (c *Cluster) leader(do string, d time.Duration) {
	c.t.Helper()
	c.call("POST", "test/leader", object{"do": do, "for_ms": d.Milliseconds()}, nil)
}

type object = map[string]any

func (c *Cluster) call(method, path string, body object, answer any) {
	c.t.Helper()
	check := func(err error) {
		c.t.Helper()
		if err != nil {
			c.t.Fatalf("tenuretest: %s /v1/%s: %v", method, path, err)
		}
	}
	var text []byte
	if body != nil {
		text, _ = json.Marshal(body)
	}
	request, err := http.NewRequest(method, "http://"+c.Endpoints[0]+"/v1/"+path, bytes.NewReader(text))
	check(err)
	request.Header.Set("Content-Type", "application/json")
	response, err := c.http.Do(request)
	check(err)
	defer response.Body.Close()
	text, err = io.ReadAll(response.Body)
	check(err)
	if response.StatusCode >= 300 {
		c.t.Fatalf("tenuretest: %s /v1/%s: %s", method, path, text)
	}
	if answer != nil {
		check(json.Unmarshal(text, answer))
	}
}
