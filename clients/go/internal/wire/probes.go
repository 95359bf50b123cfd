package wire

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"tenure/internal/clock"
)

// A frozen node keeps its connections open, so a request that waits there looks like a held record.
// Probes tell the two apart.

const (
	// probeInterval is the least time between two probes of a node.
	probeInterval = time.Second
	// silence is how often one failed probe ends a wait although no other node is known to be better.
	silence = 10 * time.Second
	// headStart is how long a waiter's next node may take to answer before the others are probed too.
	headStart = 250 * time.Millisecond
)

var errSilent = errors.New("the node is silent")

// A probe is one request for /livez, which all callers of that second share.
type probe struct {
	sentAt time.Duration
	// silentSince is the time of the first in an unbroken series of unanswered probes.
	silentSince time.Duration
	done        chan struct{}
	result      result // set before done is closed
}

func (p *probe) isDone() bool {
	select {
	case <-p.done:
		return true
	default:
		return false
	}
}

func (p *probe) isAnswered() bool { return p.isDone() && p.result.err == nil }

// await reports whether the node has answered by the time that ctx ends.
func (p *probe) await(ctx context.Context) bool {
	select {
	case <-p.done:
	case <-ctx.Done():
	}
	return p.isAnswered()
}

// probes has the latest probe of each node.
type probes struct {
	mu      sync.Mutex
	latest  map[Address]*probe
	heardAt map[Address]time.Duration // when a probe was last answered
	named   map[Address]naming
}

// A naming is a node's latest response that has named a leader.
type naming struct {
	leader, region string
	at             time.Duration
}

func (p *probes) noteLeader(node Address, r result) {
	if r.leader != "" {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.named[node] = naming{r.leader, r.region, clock.Now()}
	}
}

// isNewLeader reports whether the cluster has another leader than the silent node knew.
func (p *probes) isNewLeader(leader string, silent Address) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return leader != "" && leader != silent.HostPort && leader != p.named[silent].leader
}

// sharedProbe returns the node's probe of this second.
func (c *Cluster) sharedProbe(node Address) *probe {
	c.probes.mu.Lock()
	defer c.probes.mu.Unlock()
	now, last := clock.Now(), c.probes.latest[node]
	if last != nil && now-last.sentAt < probeInterval {
		return last
	}
	p := &probe{sentAt: now, silentSince: now, done: make(chan struct{})}
	if last != nil && c.probes.heardAt[node] < last.silentSince && now-last.sentAt < 3*probeInterval {
		p.silentSince = last.silentSince
	}
	c.probes.latest[node] = p
	go func() {
		defer close(p.done)
		if p.result = c.probe(context.Background(), node, 2*c.DialTimeout); p.result.err == nil {
			c.probes.mu.Lock()
			defer c.probes.mu.Unlock()
			c.probes.heardAt[node] = clock.Now()
		}
	}()
	return p
}

// isSilent reports whether the node of p has answered no probe for as long as a dial may take.
func (c *Cluster) isSilent(node Address, p *probe) bool {
	c.probes.mu.Lock()
	defer c.probes.mu.Unlock()
	return c.probes.heardAt[node] < p.silentSince && clock.Now()-p.silentSince >= c.DialTimeout
}

// watch gives a request up if its node is silent, and the leader has changed. Leaving puts the request's
// outcome in doubt, so a short stall of a node, a gateway or a link is no reason by itself.
func (c *Cluster) watch(ctx context.Context, node Address, giveUp context.CancelCauseFunc) {
	var decisive *probe
	next, decidesAt := clock.Now()+probeInterval, clock.Now()+silence
	for clock.Sleep(ctx, next-clock.Now()) {
		p := c.sharedProbe(node)
		if next = p.sentAt + probeInterval; clock.Now() >= decidesAt {
			decisive, decidesAt = p, clock.Now()+silence
		}
		if decisive != nil && decisive.isDone() && !decisive.isAnswered() {
			giveUp(errSilent)
		}
		if !c.isSilent(node, p) {
			continue
		}
		other := c.findOther(ctx, node, func(r result) bool { return c.probes.isNewLeader(r.leader, node) })
		if other != (Address{}) && c.isSilent(node, p) {
			c.route.prefer(other, node)
			c.home.leave(node)
			giveUp(errSilent)
		}
	}
}

// avoidSilent turns the route away from its next node, if that does not answer and another one does.
func (c *Cluster) avoidSilent(ctx context.Context) {
	node := c.route.pick()
	p := c.sharedProbe(node)
	brief, cancel := context.WithTimeout(ctx, p.sentAt+headStart-clock.Now())
	defer cancel()
	if p.await(brief) {
		return
	}
	if other := c.findOther(ctx, node, func(result) bool { return true }); other != (Address{}) && !p.isAnswered() {
		c.route.prefer(other, node)
	}
}

// avoidUnheard is for a call that has failed at the home node. The cause may be a lost link to the
// leader, which this client cannot reach either. So if the next node has not responded since the call
// began, and a node in another region has, the route turns to that one. A wrong guess costs a hop.
func (c *Cluster) avoidUnheard(v visit) {
	next, others := c.route.pick(), c.route.all()
	c.probes.mu.Lock()
	isHeard := c.probes.named[next].at > v.began
	others = slices.DeleteFunc(others, func(node Address) bool {
		last := c.probes.named[node]
		return last.at <= v.began || node == v.node || last.region == c.Region
	})
	c.probes.mu.Unlock()
	if !isHeard && len(others) > 0 {
		c.route.prefer(others[0], next)
	}
}

// findOther probes all endpoints but one, and returns the first whose answer fits, or the zero Address.
func (c *Cluster) findOther(ctx context.Context, except Address, fits func(result) bool) Address {
	ctx, cancel := context.WithTimeout(ctx, probeInterval)
	defer cancel()
	found := make(chan Address, len(c.Endpoints))
	for index := range c.Endpoints {
		go func() {
			// The probe of an RPC port finds the node's HTTP address.
			for last := except; ; {
				node := c.route.httpOf(index)
				if node == last || node == except {
					found <- Address{}
					return
				}
				if p := c.sharedProbe(node); p.await(ctx) && fits(p.result) {
					found <- node
					return
				}
				last = node
			}
		}()
	}
	for range c.Endpoints {
		if node := <-found; node != (Address{}) {
			return node
		}
	}
	return Address{}
}
