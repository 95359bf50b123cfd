package wire

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"tenure/internal/clock"
)

const (
	// probeTimeout is how soon a node must answer to count as home.
	probeTimeout = 500 * time.Millisecond
	// The limits of the time for which a node is avoided. It doubles while the node keeps failing.
	restMin, restMax = time.Second, 30 * time.Second
	// A node that fails within this time of its return has kept failing.
	relapse = 10 * time.Second
	// searchGap is the maximum time after a search that has found nothing.
	searchGap = 10 * time.Second
	// An extend waits for the node for at most this part of its lease, the search included. The
	// rest must last for a new connection to a far leader.
	homePart = 5
)

// home tracks the home node: the nearest node of the client's region. That node may know the result
// of a duplicate, and learns of a commit before the leader could tell it. So it gets the first send
// of a call.
type home struct {
	cluster    *Cluster
	searched   chan struct{} // closed after the first search
	once       sync.Once
	slots      chan struct{} // one for each acquire that goes alone
	nextLookup atomic.Int64  // the earliest time for a lookup, on the clock of leases

	mu        sync.Mutex
	node      Address
	leader    string // the last one that the node has named
	isStalled bool   // the node has failed a command, and gets only lookups until the next search
	avoidance avoidance
}

// An avoidance decides when the next search is due.
type avoidance struct {
	rest                time.Duration // 0 until a node was left
	nextSearch, foundAt time.Time
}

// beginSearch reports whether the caller is to search now.
func (a *avoidance) beginSearch(now time.Time) bool {
	if now.Before(a.nextSearch) {
		return false
	}
	a.rest = min(restMax, 2*a.rest)
	a.nextSearch = now.Add(min(cmp.Or(a.rest, searchGap), searchGap))
	return true
}

// leave notes a failure of the node that has taken this long.
func (a *avoidance) leave(cost time.Duration, now time.Time) {
	if now.Sub(a.foundAt)-cost >= relapse {
		a.rest = 0
	}
	a.rest = min(restMax, max(restMin, 2*cost, a.rest))
	a.nextSearch = now.Add(a.rest)
}

// A visit is one call's use of the node.
type visit struct {
	node       Address
	leader     string        // the one that the node had named when the call began
	began      time.Duration // on [clock.Now]
	cost       time.Duration // how long the call has waited for the node
	wasRetried bool
}

// hasLostLeader reports whether an unknown outcome means that the node has given its leader up, and
// holds a retry for the next one. After its own timeout it names the same leader, or none if it is cut
// off, and a retry would take as long again.
func (v visit) hasLostLeader(r result) bool {
	if r.leader == "" {
		return !r.timedOut
	}
	return r.leader != v.leader
}

// find returns the node, or the zero Address. It waits only for the first search.
func (h *home) find(ctx context.Context, timeout time.Duration) (found visit, isStalled bool) {
	h.mu.Lock()
	if (h.node == Address{} || h.isStalled) && h.avoidance.beginSearch(time.Now()) {
		go h.search(h.avoidance.rest > 0)
	}
	h.mu.Unlock()
	select {
	case <-h.searched:
	default:
		select {
		case <-h.searched:
		case <-ctx.Done():
		case <-time.After(timeout):
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	return visit{node: h.node, leader: h.leader, began: clock.Now()}, h.isStalled
}

// named notes the leader that a response of any node has named.
func (h *home) named(from Address, leader string) {
	if h == nil || leader == "" {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node == from {
		h.leader = leader
	}
}

// stall sends only lookups to a node until the next search. If the node follows a new leader, the old
// one has failed, and the node stays.
func (h *home) stall(v visit) {
	if h == nil || v.node == (Address{}) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node == v.node && h.leader == v.leader && !h.isStalled {
		h.isStalled = true
		h.avoidance.leave(v.cost, time.Now())
	}
}

// leave sends nothing to a node until the next search.
func (h *home) leave(node Address) {
	if h == nil || node == (Address{}) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.node != node {
		return
	}
	if h.node = (Address{}); !h.isStalled {
		h.avoidance.leave(0, time.Now())
	}
}

// search asks all endpoints at once. The first node of the region that answers is the nearest.
// A node that is still cut off names no leader and would hold completes, so a return needs a leader.
func (h *home) search(isReturn bool) {
	defer h.once.Do(func() { close(h.searched) })
	found := make(chan result, len(h.cluster.Endpoints))
	for index := range h.cluster.Endpoints {
		go func() { found <- h.probe(index) }()
	}
	for range h.cluster.Endpoints {
		if r := <-found; r.region == h.cluster.Region && (r.leader != "" || !isReturn) {
			h.mu.Lock()
			defer h.mu.Unlock()
			h.node, h.leader, h.isStalled, h.avoidance.foundAt = r.node, r.leader, false, time.Now()
			return
		}
	}
}

func (h *home) probe(index int) result {
	c := h.cluster
	node := c.route.httpOf(index)
	r := c.probe(context.Background(), node, probeTimeout)
	if behind := c.route.httpOf(index); behind != node {
		r = c.probe(context.Background(), behind, probeTimeout)
	}
	return r
}
