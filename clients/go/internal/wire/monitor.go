package wire

import (
	"context"
	"errors"
	"sync"
	"time"

	"tenure/internal/clock"
)

// The monitor has already chosen the next node for a request that ends with one of these errors.
var (
	errOldLeader   = errors.New("the leader has changed")
	errFoundSilent = errors.New("the node is silent")
)

// A monitor applies the rules of overdue.go to the requests in flight. They all share one timer, so a
// request that gets its response in time costs no allocation.
type monitor struct {
	cluster *Cluster

	mu    sync.Mutex
	rules *overdue
	clock runningClock
	trips []*trip
	timer *time.Timer
}

func (m *monitor) now() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.clock.read(clock.Now())
}

// sent adds a request that has got its connection. It may get another, if that one was closed.
func (m *monitor) sent(t *trip, kind flightKind, isHome bool, on *link) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if t.link == nil {
		t.place, m.trips = len(m.trips), append(m.trips, t)
	}
	now := clock.Now()
	t.link, t.flight = on, m.rules.sent(kind, on, m.clock.read(now))
	t.flight.isHome = isHome
	m.schedule(now, overdueMin)
}

// end removes a request, and notes its response if it has one.
func (m *monitor) end(t *trip, r *result) {
	m.mu.Lock()
	if last := len(m.trips) - 1; t.link != nil {
		m.trips[last].place = t.place
		m.trips[t.place] = m.trips[last]
		m.trips[last], m.trips = nil, m.trips[:last]
	}
	var replaced string
	if r.err == nil && t.link != nil {
		now := m.clock.read(clock.Now())
		m.rules.timed(&t.flight, now)
		replaced = m.rules.responded(t.link, r.leader, t.flight.since, now)
	}
	m.mu.Unlock()
	m.cluster.home.named(t.node, r.leader)
	m.leaveLeader(replaced, t.node)
}

// responded notes the response to a probe, or the first response on a connection.
func (m *monitor) responded(on *link, leader string, sentAt time.Duration, isFirst bool) {
	m.mu.Lock()
	now := m.clock.read(clock.Now())
	if isFirst {
		m.rules.connected(on.peer.Address, now-sentAt)
	}
	replaced := m.rules.responded(on, leader, sentAt, now)
	m.mu.Unlock()
	m.cluster.home.named(on.peer.Address, leader)
	m.leaveLeader(replaced, on.peer.Address)
}

// leaveLeader keeps new requests away from a replaced leader, unless it has reported the change itself.
func (m *monitor) leaveLeader(replaced string, responder Address) {
	if replaced == "" {
		return
	}
	if old, _ := named(responder, replaced); old != responder {
		m.cluster.route.prefer(responder, old)
	}
}

func (m *monitor) ordered(node Address, ips []string) []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rules.ordered(node, ips)
}

func (m *monitor) headStart(node Address) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.rules.headStart(node)
}

func (m *monitor) demote(p peer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rules.demote(p, m.clock.read(clock.Now()))
}

// schedule sets the timer unless it is set. It is never set for longer than overdueMin, so a new
// request need not move it.
func (m *monitor) schedule(now, after time.Duration) {
	if m.clock.lookAt != 0 || after == never {
		return
	}
	after = min(after, overdueMin)
	if m.clock.lookAt = now + after; m.timer == nil {
		m.timer = time.AfterFunc(after, m.look)
	} else {
		m.timer.Reset(after)
	}
}

func (m *monitor) look() {
	c := m.cluster
	endpoints := c.route.all()
	verdicts, drops := map[*trip]verdict{}, false
	m.mu.Lock()
	now, next := m.clock.resume(clock.Now()), never
	for _, t := range m.trips {
		v, after := m.rules.look(&t.flight, now)
		if next = min(next, after); v == inquire {
			for _, p := range m.rules.questions(&t.flight, endpoints, now) {
				go m.ask(p)
			}
		} else if v != stay {
			verdicts[t] = v
			if m.rules.drops() || v == leaveSilent {
				drops = true
			}
		}
	}
	responder := m.rules.responder.Address
	m.schedule(clock.Now(), next)
	m.mu.Unlock()

	if drops {
		c.CloseIdleConnections()
	}
	for t, v := range verdicts {
		switch v {
		case leaveOldLeader:
			t.cancel(errOldLeader)
		case leaveSilent:
			// Otherwise the responder is another address of the same name.
			if responder != t.node {
				c.route.prefer(responder, t.node)
				c.home.leave(t.node)
			}
			t.cancel(errFoundSilent)
		}
	}
}

func (m *monitor) ask(p peer) {
	m.cluster.probePeer(context.Background(), m.cluster.transportTo(p), p, 2*m.cluster.DialTimeout)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.rules.asked(p)
}
