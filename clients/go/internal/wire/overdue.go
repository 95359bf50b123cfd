package wire

import (
	"cmp"
	"maps"
	"math"
	"net"
	"slices"
	"strings"
	"time"
)

// These rules decide when a request without a response leaves its node. They do no I/O: see monitor.go.
// A delay alone never causes a second write, because that would slow a slow cluster further. A request
// leaves only if the leader has changed and a later request has overtaken it, or if its node is silent
// while another node responds. All clients play the cases in crates/api/tests/overdue.json.

const (
	// homeStay is how long the home node gets to hand a request back after a leader change.
	homeStay = time.Second
	// A response is overdue after 1.5 times the last response's time, within these bounds.
	overdueMin, overdueMax = 250 * time.Millisecond, time.Second
	// The pause between two questions grows with the age of the request, within these bounds.
	questionPauseMin, questionPauseMax = 50 * time.Millisecond, time.Second
	// maxQuestions limits the unanswered questions to one peer.
	maxQuestions = 4
	// probeAllowance is the minimum time that a peer gets to respond to a probe.
	probeAllowance = 400 * time.Millisecond
	// parkedAfter is the age at which a wait is assumed to be for a held record.
	parkedAfter = 800 * time.Millisecond
	// returnWindow is how long nodes may still name the previous leader. The header has no term.
	returnWindow = 5 * time.Second
	// lookInterval is the time between two looks at an overdue request.
	lookInterval = 25 * time.Millisecond
	// stallMin is how late a look must be to show that this process has stalled.
	stallMin = 50 * time.Millisecond
	// forgetAfter bounds the memory for names whose addresses keep changing.
	forgetAfter = 10 * time.Minute

	never = time.Duration(math.MaxInt64)
)

// A peer is the other end of a connection. ip is empty unless the client has resolved a name.
type peer struct {
	Address
	ip string
}

// target returns the address to dial.
func (p peer) target() string {
	if p.ip == "" {
		return p.HostPort
	}
	_, port, _ := net.SplitHostPort(p.HostPort)
	return net.JoinHostPort(p.ip, port)
}

// A link is what the rules know of a connection.
type link struct {
	peer    peer
	changes int // of the leader, up to its last response
}

type flightKind int

const (
	repeatable flightKind = iota
	// waiting means that the node may hold the request until the record changes.
	waiting
	unrepeatable
)

// A flight is what the rules know of a request.
type flight struct {
	kind    flightKind
	peer    peer
	isHome  bool          // it goes to the node of the client's region
	since   time.Duration // the send
	changes int           // those of its link at the send
}

type verdict int

const (
	stay verdict = iota
	// inquire means that the request stays, and that questions may be due.
	inquire
	leaveOldLeader
	leaveSilent
)

// A suspect is a peer that has been overdue.
type suspect struct {
	overdueAt time.Duration
	isDemoted bool // it has not responded since overdueAt
	// isProbed means that it has responded to nothing since a probe at firstProbeAt.
	isProbed                  bool
	firstProbeAt, lastProbeAt time.Duration
	silentAt                  time.Duration // when a call found it silent, or 0
}

// overdue has the rules and their state. It is not safe for concurrent use.
type overdue struct {
	lastTook time.Duration
	// responder has responded to the latest request that has a response, which was sent at respondedTo.
	responder   peer
	respondedTo time.Duration

	leader, previous   string
	namedAt, changedAt time.Duration
	changes            int
	dropped            int // changes, as of the last drop of the idle connections

	setups   map[Address]time.Duration
	ips      map[Address][]string
	suspects map[peer]*suspect
	asking   map[peer]int
	askedAt  time.Duration
	turn     int
}

func newOverdue() *overdue {
	return &overdue{
		setups:   map[Address]time.Duration{},
		ips:      map[Address][]string{},
		suspects: map[peer]*suspect{},
		asking:   map[peer]int{},
	}
}

// sent returns a request that has got its connection.
func (o *overdue) sent(kind flightKind, on *link, now time.Duration) flight {
	f := flight{kind: kind, peer: on.peer, since: now, changes: on.changes}
	// Only a load balancer can hide the old leader behind an address.
	if f.changes != o.changes && o.leads(on.peer) {
		f.changes = o.changes
	}
	return f
}

// timed notes how long the response to a request has taken.
func (o *overdue) timed(f *flight, now time.Duration) {
	if f.kind == repeatable {
		o.lastTook = now - f.since
	}
}

// connected notes how long the setup of a connection has taken, including its first response.
func (o *overdue) connected(node Address, took time.Duration) { o.setups[node] = took }

// responded notes any response of the cluster. If the leader has changed, it returns the previous one.
func (o *overdue) responded(on *link, leader string, sentAt, now time.Duration) (replaced string) {
	if s := o.suspects[on.peer]; s != nil {
		s.isDemoted, s.isProbed, s.silentAt = false, false, 0
	}
	if sentAt >= o.respondedTo {
		o.responder, o.respondedTo = on.peer, sentAt
	}
	replaced = o.noteLeader(leader, sentAt, now)
	on.changes = o.changes
	return replaced
}

func (o *overdue) noteLeader(leader string, sentAt, now time.Duration) (replaced string) {
	if leader == "" || sentAt < o.namedAt {
		return ""
	}
	if o.namedAt = sentAt; strings.EqualFold(leader, o.leader) {
		return ""
	}
	isReturn := strings.EqualFold(leader, o.previous) && now-o.changedAt < returnWindow
	o.leader, o.previous, o.changedAt = leader, o.leader, now
	if isReturn || o.previous == "" {
		return ""
	}
	o.changes++
	return o.previous
}

func (o *overdue) leads(p peer) bool {
	return strings.EqualFold(o.leader, p.HostPort) || o.leader == p.target()
}

// headStart returns how long a dial runs before others start beside it.
func (o *overdue) headStart(node Address) time.Duration { return max(overdueMin, 2*o.setups[node]) }

// drops reports whether a request that leaves its connection is the first since a leader change. It
// then closes the idle connections: behind a load balancer, any of them may lead to the old leader.
func (o *overdue) drops() bool {
	isFirst := o.dropped != o.changes
	o.dropped = o.changes
	return isFirst
}

// demote makes later dials try this address of a name last, until it responds.
func (o *overdue) demote(p peer, now time.Duration) *suspect {
	s := o.suspects[p]
	if s == nil {
		maps.DeleteFunc(o.suspects, func(_ peer, s *suspect) bool { return now-s.overdueAt > forgetAfter })
		s = &suspect{lastProbeAt: now - questionPauseMax}
		o.suspects[p] = s
	}
	s.overdueAt, s.isDemoted = now, true
	return s
}

// ordered notes the addresses of a name, and returns them in the order in which to dial them.
func (o *overdue) ordered(node Address, ips []string) []string {
	o.ips[node] = ips
	rank := func(ip string) time.Duration {
		if s := o.suspects[peer{node, ip}]; s != nil && s.isDemoted {
			return s.overdueAt
		}
		return -1
	}
	return slices.SortedStableFunc(slices.Values(ips), func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
}

// look returns what a request must do now, and the time until the next look.
func (o *overdue) look(f *flight, now time.Duration) (verdict, time.Duration) {
	if f.kind == waiting {
		if s := o.suspects[f.peer]; s != nil && s.silentAt > f.since {
			return leaveSilent, lookInterval
		}
	}
	if f.kind == unrepeatable || f.kind == waiting && now-f.since >= parkedAfter {
		return stay, never
	}
	overdueAt := f.since + min(max(o.lastTook*3/2, overdueMin), overdueMax)
	if now < overdueAt {
		return stay, overdueAt - now
	}
	isSilent := f.kind == repeatable && o.isSilent(f, o.demote(f.peer, now), now)
	staysHome := f.isHome && now < max(f.since, o.changedAt)+homeStay
	switch {
	case isSilent:
		o.suspects[f.peer].silentAt = now
		return leaveSilent, lookInterval
	// If nothing has overtaken the request, everything is slow, and a new connection would be too.
	case f.changes != o.changes && o.respondedTo >= overdueAt && !staysHome:
		return leaveOldLeader, lookInterval
	}
	return inquire, lookInterval
}

// isSilent reports whether another peer has responded to a request that was sent after the time for
// the suspect's probe was over. That shows that neither this process nor its link is the cause.
func (o *overdue) isSilent(f *flight, s *suspect, now time.Duration) bool {
	if now-s.lastProbeAt > 2*questionPauseMax {
		s.isProbed = false // that was an earlier incident
	}
	allowance := max(probeAllowance, 2*o.setups[f.peer.Address])
	return s.isProbed && o.respondedTo > max(f.since, s.firstProbeAt+allowance) && !o.leads(f.peer)
}

// questions returns the peers whose /livez to request after the verdict inquire. The caller reports
// the end of each request to asked.
func (o *overdue) questions(f *flight, endpoints []Address, now time.Duration) (peers []peer) {
	pause := min(max((now-f.since)/6, questionPauseMin), questionPauseMax)
	others := o.others(f.peer, endpoints)
	// A young wait is usually for a held record, so it does not probe its node.
	if f.kind == repeatable && !slices.Contains(others, f.peer) && o.startProbe(f.peer, pause, now) {
		peers = append(peers, f.peer)
	}
	if now-o.askedAt >= pause {
		o.turn++
		first := o.turn % len(others)
		other := slices.MinFunc(slices.Concat(others[first:], others[:first]), func(a, b peer) int { return o.asking[a] - o.asking[b] })
		if o.asking[other] < maxQuestions {
			o.askedAt, peers = now, append(peers, other)
		}
	}
	for _, p := range peers {
		o.asking[p]++
	}
	return peers
}

func (o *overdue) startProbe(p peer, pause, now time.Duration) bool {
	s := o.suspects[p]
	if s.isProbed {
		pause = max(pause, probeAllowance)
	}
	if now-s.lastProbeAt < pause {
		return false
	}
	s.lastProbeAt = now
	if o.asking[p] >= maxQuestions {
		return false
	}
	if !s.isProbed {
		s.isProbed, s.firstProbeAt = true, now
	}
	return true
}

// others returns the peers that may know more than p does.
func (o *overdue) others(p peer, endpoints []Address) (others []peer) {
	for _, node := range endpoints {
		if node != p.Address {
			others = append(others, peer{Address: node})
		}
	}
	for _, ip := range o.ips[p.Address] {
		if p.ip != "" && ip != p.ip {
			others = append(others, peer{p.Address, ip})
		}
	}
	if others == nil {
		// Behind a load balancer, another connection may lead to another node.
		return []peer{{Address: p.Address}}
	}
	return others
}

// asked notes the end of a question, with or without a response.
func (o *overdue) asked(p peer) {
	if o.asking[p]--; o.asking[p] == 0 {
		delete(o.asking, p)
	}
}

// A runningClock gives the rules their time. It stands still while a look is late, so that a stall of
// this process does not count against a node.
type runningClock struct {
	lookAt  time.Duration // when the next look is due, or 0 if none is
	stalled time.Duration
}

func (c *runningClock) read(now time.Duration) time.Duration {
	if c.lookAt != 0 {
		now = min(now, c.lookAt+stallMin)
	}
	return now - c.stalled
}

// resume is read for the start of a look.
func (c *runningClock) resume(now time.Duration) time.Duration {
	running := c.read(now)
	c.lookAt, c.stalled = 0, now-running
	return running
}
