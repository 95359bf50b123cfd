package wire

import (
	"cmp"
	"strconv"
	"strings"
	"sync"
	"time"

	"tenure/internal/input"
)

// The limits of the time for which a node that has failed is not taken as the leader. It doubles with
// each failed probe.
const probePauseMin, probePauseMax = time.Second, 30 * time.Second

// An Address is where a node listens.
type Address struct {
	HostPort string
	TLS      bool
}

func (a Address) String() string {
	// The zone of an IPv6 address is escaped in a URL.
	hostPort := strings.ReplaceAll(a.HostPort, "%", "%25")
	if a.TLS {
		return "https://" + hostPort
	}
	return "http://" + hostPort
}

// named reads the address that a node has named. A node cannot turn TLS off.
func named(from Address, text string) (Address, bool) {
	scheme, hostPort, err := input.Address(text)
	return Address{hostPort, from.TLS}, err == nil && scheme == ""
}

// An endpoint is an address that the program gave. If that is an RPC port, http is its node's.
type endpoint struct {
	given, http Address
}

// A route selects the node for a request: the leader if it is known, else the endpoint whose turn it
// is. Every node forwards to the leader, so a wrong choice only costs a hop.
type route struct {
	followsLeader bool
	isReachable   func(Address) bool

	mu          sync.Mutex
	endpoints   []endpoint
	turn        int
	leader      Address
	shunned     map[Address]time.Time     // not taken as the leader until then
	backoff     map[Address]time.Duration // the pause after the last probe, if that has failed
	probing     Address
	clusterID   string
	incarnation string
}

func (r *route) pick() Address {
	r.mu.Lock()
	defer r.mu.Unlock()
	return cmp.Or(r.leader, r.endpoints[r.turn].http)
}

// httpOf returns the HTTP address of the endpoint at this index, as far as it is known.
func (r *route) httpOf(index int) Address {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.endpoints[index].http
}

// all returns the HTTP addresses of the endpoints, as far as they are known.
func (r *route) all() []Address {
	r.mu.Lock()
	defer r.mu.Unlock()
	nodes := make([]Address, len(r.endpoints))
	for i, e := range r.endpoints {
		nodes[i] = e.http
	}
	return nodes
}

// heard takes note of the leader that a node has named. Behind a gateway its address may be out of
// reach, so no call goes there before a probe in the background has had an answer.
func (r *route) heard(from Address, leader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.followsLeader || leader == "" || leader == r.leader.HostPort {
		return
	}
	switch node, ok := named(from, leader); {
	case !ok || node == r.probing || time.Now().Before(r.shunned[node]):
	case node == from:
		r.leader = node
	case r.probing == Address{}:
		r.probing = node
		go r.probe(node)
	}
}

func (r *route) probe(node Address) {
	isReachable := r.isReachable(node)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probing = Address{}
	if isReachable {
		r.leader = node
		delete(r.backoff, node)
		return
	}
	r.backoff[node] = min(max(2*r.backoff[node], probePauseMin), probePauseMax)
	r.shunned[node] = time.Now().Add(r.backoff[node])
}

// leave goes on with another node, and for some time ignores those who name this one as the leader.
func (r *route) leave(node Address) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if until := time.Now().Add(probePauseMin); until.After(r.shunned[node]) {
		r.shunned[node] = until
	}
	if r.leader == node {
		r.leader = Address{}
	}
	if current := &r.endpoints[r.turn]; current.http == node {
		// The node may come back with another HTTP port.
		current.http = current.given
		r.turn = (r.turn + 1) % len(r.endpoints)
	}
}

// prefer leaves a silent node for an endpoint that has answered.
func (r *route) prefer(endpoint, silent Address) {
	r.leave(silent)
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, e := range r.endpoints {
		if e.http == endpoint {
			r.turn = i
		}
	}
}

func (r *route) isEndpoint(node Address) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.endpoints {
		if e.given == node {
			return true
		}
	}
	return false
}

// introduce stores the HTTP address of the node behind an RPC port.
func (r *route) introduce(rpc, http Address) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, e := range r.endpoints {
		if e.given == rpc {
			r.endpoints[i].http = http
		}
	}
}

// admits reports whether a node is of the client's cluster, which is the first one reached unless
// the program has named one. After a restore it follows the later generation, and never goes back.
func (r *route) admits(clusterID, incarnation string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.clusterID = cmp.Or(r.clusterID, clusterID)
	differs := r.incarnation != "" && incarnation != r.incarnation
	if clusterID != r.clusterID || differs && generation(incarnation) <= generation(r.incarnation) {
		return false
	}
	r.incarnation = incarnation
	return true
}

// generation returns the 2 of "2-9f2c04e1".
func generation(incarnation string) int64 {
	text, _, _ := strings.Cut(incarnation, "-")
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}
