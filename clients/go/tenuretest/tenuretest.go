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

// A Cluster is a Tenure cluster for tests, with a controllable clock and fault injection. Its
// methods fail the test on an error, so call them from the test's goroutine.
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
	running     []string
}

// Nodes sets the number of nodes. The default is 1. Crashing, isolating or pausing the leader needs
// at least 3.
func Nodes(n int) Option { return func(o *options) { o.nodes = n } }

// ManualClock freezes the cluster's clock, so that only [Cluster.Advance] moves it.
func ManualClock() Option { return func(o *options) { o.manualClock = true } }

// Binary sets the path of the tenure executable. The default is TENURE_BIN, or tenure on the PATH.
func Binary(path string) Option { return func(o *options) { o.binary = path } }

// Running uses the `tenure dev --test` at these HTTP addresses instead of starting one. That
// cluster keeps running after the test, with its records, clock and faults. [Nodes] and [Binary]
// are ignored, and RPCEndpoints stays empty.
// An argument can be a list with commas, or empty, as from an environment variable.
func Running(endpoints ...string) Option {
	listed := strings.FieldsFunc(strings.Join(endpoints, ","), func(r rune) bool { return r == ',' })
	return func(o *options) { o.running = listed }
}

// Start starts an in-memory cluster on free loopback ports, and returns when it is ready. It
// launches `tenure dev --test` as a child process, from [Binary], TENURE_BIN or the PATH, and fails
// the test if it cannot. That process stops when the test ends. With [Running], Start only attaches
// to an existing cluster, and never stops it.
func Start(t testing.TB, opts ...Option) *Cluster {
	t.Helper()
	o := options{nodes: 1}
	for _, change := range opts {
		change(&o)
	}
	c := &Cluster{t: t}
	c.http = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	if len(o.running) > 0 {
		c.Endpoints = o.running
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

// Client returns a new client of the cluster. The client is closed when the test ends.
func (c *Cluster) Client() *tenure.Client {
	c.t.Helper()
	return c.ClientWith(tenure.Config{})
}

// ClientWith returns a new client of the cluster with this configuration. It ignores the TENURE_
// environment variables. When the test ends, the client is closed and drops its pending results.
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

// Advance moves the cluster's clock forward by d. Leases and records expire accordingly. The
// cluster responds to requests that waited for that time before Advance returns, but their calls
// may return later. The clients' clocks do not move.
func (c *Cluster) Advance(d time.Duration) {
	c.t.Helper()
	c.call("POST", "test/clock", object{"advance_ms": d.Milliseconds()}, nil)
}

// SetManual gives a scope the manual takeover policy, under which an operator must resolve an
// expired lease. Existing leases are not affected. A trailing * matches every scope with that
// prefix, such as "shop.*" for a middleware.
func (c *Cluster) SetManual(scope string) {
	c.t.Helper()
	policy := object{"steal": "manual", "scope": scope}
	if prefix, ok := strings.CutSuffix(scope, "*"); ok {
		policy = object{"steal": "manual", "scope_prefix": prefix}
	}
	c.call("POST", "policies", policy, nil)
}

// A Fault is a failure that [Cluster.Inject] injects into requests. Each command of a batch counts
// as a request. Losing or delaying one command affects its whole batch.
type Fault struct {
	do any
}

var (
	// LoseRequest breaks the connection before the request arrives.
	LoseRequest = Fault{"lose_request"}
	// LoseAnswer executes the request, and breaks the connection before the response arrives.
	LoseAnswer = Fault{"lose_answer"}
	// Steal lets another holder, "test-thief", take over the record before the request arrives. It
	// does not change a complete record. To test a lost lease, inject it into an extend or a complete.
	Steal = Fault{"steal"}
)

// Refuse returns a fault that responds with an error code of the HTTP API, such as "no_leader". If
// the code leaves the outcome unknown, as "outcome_unknown" does, the request is executed first. A
// code that only some operations can return, such as "lease_lost", needs one of them in [On.Op].
// [Cluster.Inject] fails the test if the code is unknown or does not fit the operation.
func Refuse(code string) Fault { return Fault{object{"answer": code}} }

// Delay returns a fault that delays the request by d of cluster time.
func Delay(d time.Duration) Fault { return Fault{object{"delay_ms": d.Milliseconds()}} }

// RepeatAfter returns a fault that delivers the request normally, and again after d of cluster
// time.
func RepeatAfter(d time.Duration) Fault { return Fault{object{"repeat_after_ms": d.Milliseconds()}} }

// Always is the value of [On.Times] for a fault that lasts until [Cluster.Heal].
const Always = 1_000_000_000

// On selects the requests into which a fault is injected. The zero value selects only the next
// request.
type On struct {
	// Op limits the fault to one operation, such as "acquire", "extend" or "complete". If it is empty,
	// there is no such limit. Withdraw, Holders and multi-record commands, such as AcquireAll,
	// never match.
	Op     string `json:"op,omitempty"`
	Scope  string `json:"scope,omitempty"`
	Key    string `json:"key,omitempty"`
	Holder string `json:"holder,omitempty"`
	// Skip is the number of matching requests that pass before the fault is first injected.
	Skip int `json:"-"`
	// Times is the number of matching requests into which the fault is injected. The default is 1.
	Times int `json:"-"`
}

// Inject injects a fault into the requests that match on. The returned function reports how often
// it has fired. If several faults match a request, only the first applies, and the others wait for
// later requests.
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

// Heal removes all the faults that [Cluster.Inject] has added, and resets their counts.
func (c *Cluster) Heal() {
	c.t.Helper()
	c.call("DELETE", "test/faults", nil, nil)
}

// CrashLeader simulates a power failure of the leader. The node restarts after d of real time, and
// loses its unsynced writes. CrashLeader returns without waiting for a new leader or the recovery,
// and fails the test if d exceeds 10 min or the cluster has fewer than 3 [Nodes].
func (c *Cluster) CrashLeader(d time.Duration) { c.t.Helper(); c.leader("crash", d) }

// IsolateLeader cuts the leader off from the other nodes for d of real time. IsolateLeader returns
// without waiting for a new leader or the recovery, and fails the test if d exceeds 10 min or the
// cluster has fewer than 3 [Nodes].
func (c *Cluster) IsolateLeader(d time.Duration) { c.t.Helper(); c.leader("isolate", d) }

// PauseLeader freezes the leader for d of real time, like a suspended process. PauseLeader returns
// without waiting for a new leader or the recovery, and fails the test if d exceeds 10 min or the
// cluster has fewer than 3 [Nodes].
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
