// Package wire carries commands to a cluster over its HTTP API. It finds nodes, shares batches and
// retries. What an answer means to a program is left to package tenure.
package wire

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"

	"tenure/internal/clock"
	"tenure/internal/telemetry"
	"tenure/internal/watched"
)

const (
	// The most connections of each lane.
	batchConnections, otherConnections, waitConnections = 8, 16, 32
	// The waiters of locks have connections for long waits, and share the others in turns.
	queueConnections, turnConnections = 768, 256
	// wanConnections lets 200 commands a second each wait 150 ms for a far leader, without queueing.
	wanConnections = 32
	// answerBytes is the most that is read of a response.
	answerBytes = 32 << 20
	bearer      = "Bearer "
)

// Settings say how to reach a cluster. They are checked, and have their defaults.
type Settings struct {
	Endpoints     []Address
	FollowsLeader bool
	ClusterID     string
	Region        string
	Credential    *watched.Value[string]
	RootCAs       *watched.Value[*x509.CertPool] // replaces those of TLS
	TLS           *tls.Config
	Dial          func(ctx context.Context, network, address string) (net.Conn, error) // nil unless supplied
	DialTimeout   time.Duration
}

// A Cluster is the way to the nodes of one cluster.
type Cluster struct {
	Settings
	route     *route
	home      *home // nil without a region
	transport *http.Transport
	pinned    pinned
	monitor   monitor
	lookUpIPs func(ctx context.Context, host string) ([]string, error)
	// The home node has its own lanes, so that neither it nor the leader holds up the other.
	atHome, abroad lanes
	waits, queues  lane
	queuePlaces    chan struct{} // one for each connection of queues that is in use
	turns          turns
	probes         probes
	// For acquires at the home node: see duplicates.go.
	singles, lookups lane
	// ahead is cluster time less [clock.Now], in milliseconds, or nil if it is not known.
	ahead atomic.Pointer[int64]
	// HasResponded is set once a node of the cluster has responded.
	HasResponded atomic.Bool
	// IsClosed is set once the client has shut down.
	IsClosed atomic.Bool
	// Telemetry is nil unless the client is instrumented.
	Telemetry atomic.Pointer[telemetry.Hooks]
}

// A node refuses the commands of holders last, so they share no batch with acquires. Heartbeats wait
// behind nothing else.
type lanes struct {
	acquires, endings, heartbeats, others lane
}

// New makes a Cluster. It connects at the first call.
func New(settings Settings) *Cluster {
	c := &Cluster{Settings: settings, lookUpIPs: lookUpIPs}
	c.monitor.cluster, c.monitor.rules = c, newOverdue()
	c.queuePlaces, c.turns.places = make(chan struct{}, queueConnections), make(chan struct{}, turnConnections)
	c.probes.named = map[Address]naming{}
	c.probes.latest, c.probes.heardAt = map[Address]*probe{}, map[Address]time.Duration{}
	c.route = &route{
		followsLeader: settings.FollowsLeader,
		clusterID:     settings.ClusterID,
		shunned:       map[Address]time.Time{},
		backoff:       map[Address]time.Duration{},
		isReachable: func(node Address) bool {
			p := c.sharedProbe(node)
			return p.await(context.Background()) && p.result.status == http.StatusOK
		},
	}
	for _, address := range settings.Endpoints {
		c.route.endpoints = append(c.route.endpoints, endpoint{address, address})
	}
	if settings.Region != "" {
		c.home = &home{cluster: c, searched: make(chan struct{}), slots: make(chan struct{}, singleConnections)}
	}
	limits, connections := map[*lane]int{&c.waits: waitConnections, &c.queues: queueConnections, &c.turns.lane: turnConnections}, 0
	for _, to := range []*lanes{&c.atHome, &c.abroad} {
		limits[&to.acquires], limits[&to.endings] = batchConnections, batchConnections
		limits[&to.heartbeats], limits[&to.others] = batchConnections, otherConnections
	}
	limits[&c.atHome.acquires], limits[&c.atHome.endings] = wanConnections, wanConnections
	limits[&c.lookups], limits[&c.singles] = batchConnections, singleConnections
	for l, limit := range limits {
		l.cluster, l.limit = c, limit
		connections += limit
	}
	c.transport, c.pinned.transports = newTransport(connections, c.dial), map[peer]*http.Transport{}
	return c
}

// A result is what became of one send of a command.
type result struct {
	node   Address
	sentAt time.Duration // on [clock.Now]
	shared sharing

	// If there was an answer.
	status     int
	body       []byte
	answer     *Answer // set by parse
	retryAfter time.Duration
	region     string
	leader     string
	timedOut   bool // the node's own request timeout has caused an unknown outcome
	// isOutdated means that the credential was refused, and its file has another one by now.
	isOutdated bool

	// If there was none.
	err    error
	unsent bool    // no byte of it was written
	winner Address // the endpoint that has beaten its dial
}

// parse reads the body. One that is no JSON has no members.
func (r *result) parse() {
	if r.answer = new(Answer); parseAnswer(r.body, r.answer) != nil {
		r.answer = new(Answer)
	}
}

// sharing says whose answer a result has.
type sharing int

const (
	ownRequest sharing = iota
	wholeBatch
	placeInBatch
)

// newRequest makes a POST, or without a body a GET.
func (c *Cluster) newRequest(ctx context.Context, node Address, path string, body []byte) *http.Request {
	method := http.MethodPost
	if body == nil {
		method = http.MethodGet
	}
	request, err := http.NewRequestWithContext(ctx, method, node.String()+path, bytes.NewReader(body))
	if err != nil {
		panic(err) // addresses were parsed, and paths escaped
	}
	request.Header.Set("User-Agent", "tenure-go")
	if body != nil {
		request.Header.Set("Content-Type", "application/json")
	}
	if credential := c.Credential.Get(); credential != "" {
		request.Header.Set("Authorization", bearer+credential)
	}
	return request
}

// exchange sends a request once.
func (c *Cluster) exchange(transport *http.Transport, node Address, request *http.Request) result {
	var r result
	// Go repeats a POST only if none of it was written, as long as it has no Idempotency-Key.
	response, err := transport.RoundTrip(request)
	if err == nil {
		r, err = c.read(node, response)
	}
	if err != nil {
		var failed *dialError
		if r = (result{err: err, unsent: errors.As(err, &failed)}); r.unsent && failed.refusal != nil {
			r = *failed.refusal
		}
	}
	r.node = node
	return r
}

func (c *Cluster) read(node Address, response *http.Response) (result, error) {
	defer response.Body.Close()
	var body bytes.Buffer
	body.Grow(int(min(max(response.ContentLength, 0), answerBytes)) + bytes.MinRead)
	if _, err := body.ReadFrom(io.LimitReader(response.Body, answerBytes)); err != nil {
		return result{}, err
	}
	r := result{status: response.StatusCode, body: body.Bytes(), region: response.Header.Get("X-Tenure-Region")}
	if seconds, err := strconv.ParseUint(response.Header.Get("Retry-After"), 10, 31); err == nil {
		r.retryAfter = time.Duration(seconds) * time.Second
	}
	if r.status == http.StatusUnauthorized && c.Credential != nil {
		r.isOutdated = response.Request.Header.Get("Authorization") != bearer+c.Credential.Reload()
	}
	r.leader, r.timedOut = response.Header.Get("X-Tenure-Leader"), response.Header.Get("X-Tenure-Timed-Out") == "true"
	c.probes.noteLeader(node, r)
	c.route.heard(node, r.leader)
	return r, nil
}

// probe asks a node whether it is alive.
func (c *Cluster) probe(ctx context.Context, node Address, limit time.Duration) result {
	return c.probePeer(ctx, c.transport, peer{Address: node}, limit)
}

func (c *Cluster) probePeer(ctx context.Context, transport *http.Transport, to peer, limit time.Duration) result {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var used *conn
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { used = got.Conn.(*conn) }})
	sentAt := c.monitor.now()
	r := c.exchange(transport, to.Address, c.newRequest(ctx, to.Address, "/livez", nil))
	c.closeIdleIfClosed(transport)
	if r.err == nil && used != nil {
		c.monitor.responded(&used.link, r.leader, sentAt, false)
	}
	return r
}

// clusterTime estimates the cluster's time after d, in milliseconds, or returns 0. The cluster is
// never noticeably ahead of the estimate, because an outage counts as no time there.
func (c *Cluster) clusterTime(d time.Duration) int64 {
	ahead := c.ahead.Load()
	if ahead == nil {
		return 0
	}
	return *ahead + (clock.Now() + d).Milliseconds()
}

// heardTime takes note of the time of an answer, if that came from the log.
func (c *Cluster) heardTime(answer *Answer) {
	if answer.At != nil && answer.At.Slot != nil {
		ahead := answer.At.NowMs - clock.Now().Milliseconds()
		c.ahead.Store(&ahead)
	}
}
