package wire

import (
	"reflect"
	"testing"
	"time"
)

// These are the tests of what overdue.json does not cover.

const ms = time.Millisecond

var (
	nodeA, nodeB, nodeC = Address{HostPort: "a:1"}, Address{HostPort: "b:1"}, Address{HostPort: "c:1"}
	peerA, peerB, peerC = peer{Address: nodeA}, peer{Address: nodeB}, peer{Address: nodeC}
)

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

// A scene is the rules with a manual clock.
type scene struct {
	*overdue
	now       time.Duration
	endpoints []Address
}

// ledBy returns the scene of a client that has heard of this leader.
func ledBy(leader string) *scene {
	s := &scene{newOverdue(), time.Hour, []Address{nodeA, nodeB, nodeC}}
	s.hear(peerA, leader)
	return s
}

func (s *scene) pass(d time.Duration) *scene { s.now += d; return s }

// hear is the response to a request that is sent now.
func (s *scene) hear(from peer, leader string) string {
	return s.responded(&link{peer: from}, leader, s.now, s.now)
}

func (s *scene) send(kind flightKind, to peer) *flight {
	f := s.sent(kind, &link{to, s.changes}, s.now)
	return &f
}

func (s *scene) verdict(f *flight) verdict {
	v, _ := s.look(f, s.now)
	return v
}

// ask returns the questions of a look. They stay unanswered.
func (s *scene) ask(f *flight) []peer {
	if s.verdict(f) != inquire {
		return nil
	}
	return s.questions(f, s.endpoints, s.now)
}

// probed returns an overdue request to a, whose probe has just been sent.
func (s *scene) probed() *flight {
	f := s.send(repeatable, peerA)
	s.pass(250 * ms).ask(f)
	return f
}

func TestQuestionsAvoidASilentEndpointAndAreBounded(t *testing.T) {
	s := ledBy("a:1")
	f, counts := s.send(repeatable, peerA), map[peer]int{}
	for range 100 {
		for _, p := range s.pass(100 * ms).ask(f) {
			if counts[p]++; p == peerB {
				s.asked(p)
			}
		}
	}
	equal(t, []int{counts[peerA], counts[peerC]}, []int{maxQuestions, 1})
	s.endpoints = []Address{nodeC}
	for range 100 {
		s.pass(time.Second).ask(f)
	}
	equal(t, s.asking[peerC], maxQuestions)
}

func TestASingleAddressIsAskedItself(t *testing.T) {
	s := ledBy("x:1")
	s.endpoints = []Address{nodeA}
	f := s.send(repeatable, peerA)
	equal(t, s.pass(250*ms).ask(f), []peer{peerA})
}

func TestALeaderIsRecognizedByTheIPAddressOfItsName(t *testing.T) {
	s := ledBy("10.0.0.1:1")
	f := s.send(repeatable, peer{nodeA, "10.0.0.1"})
	s.pass(250 * ms).ask(f)
	s.pass(time.Second).hear(peerB, "10.0.0.1:1")
	equal(t, s.verdict(f), inquire)
}

func TestTheProbeOfAnEarlierIncidentDoesNotCount(t *testing.T) {
	s := ledBy("b:1")
	s.probed()
	f := s.pass(time.Minute).send(repeatable, peerA)
	s.pass(250*ms).hear(peerB, "b:1")
	equal(t, s.verdict(f), inquire)
}

func TestACommandThatCannotBeRepeatedStays(t *testing.T) {
	s := ledBy("b:1")
	purge, other := s.send(unrepeatable, peerA), s.probed()
	s.pass(time.Second).hear(peerC, "c:1")
	equal(t, []verdict{s.verdict(other), s.verdict(purge)}, []verdict{leaveSilent, stay})
}

func TestAnOverdueAddressOfANameIsTriedLastUntilItResponds(t *testing.T) {
	s, ips := ledBy("x:1"), []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
	first, second := peer{nodeA, ips[0]}, peer{nodeA, ips[1]}
	s.endpoints = []Address{nodeA}
	equal(t, s.ordered(nodeA, ips), ips)
	f := s.send(repeatable, first)
	equal(t, s.pass(250*ms).ask(f), []peer{first, {nodeA, ips[2]}})
	equal(t, s.ordered(nodeA, ips), []string{ips[1], ips[2], ips[0]})
	s.demote(second, s.pass(ms).now)
	equal(t, s.ordered(nodeA, ips), []string{ips[2], ips[0], ips[1]})
	s.hear(first, "")
	equal(t, s.ordered(nodeA, ips), []string{ips[0], ips[2], ips[1]})
	s.demote(peerB, s.pass(time.Hour).now)
	equal(t, len(s.suspects), 1)
}

func TestAStallOfTheProcessIsNoTimeForTheRules(t *testing.T) {
	c := runningClock{lookAt: 100 * ms}
	equal(t, c.read(120*ms), 120*ms)
	equal(t, c.read(5000*ms), 150*ms)
	equal(t, c.resume(5010*ms), 150*ms)
	equal(t, c.read(5020*ms), 160*ms)
}

func TestOneCommandThatStaysKeepsItsWholeRequest(t *testing.T) {
	for name, test := range map[string]struct {
		batch []*ticket
		want  flightKind
	}{
		"no such command": {[]*ticket{{}, {}}, repeatable},
		"in a batch":      {[]*ticket{{}, {stays: true}, {}}, unrepeatable},
		"with a wait":     {[]*ticket{{waits: true, stays: true}}, unrepeatable},
	} {
		if got := kindOf(test.batch); got != test.want {
			t.Errorf("%s: got kind %d, want %d", name, got, test.want)
		}
	}
}
