package wire

import (
	"reflect"
	"testing"
	"time"
)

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
	s := &scene{newOverdue(false), time.Hour, []Address{nodeA, nodeB, nodeC}}
	s.hear(peerA, leader)
	return s
}

func (s *scene) pass(d time.Duration) *scene { s.now += d; return s }

// hear is the response to a request that is sent now.
func (s *scene) hear(from peer, leader string) string {
	return s.responded(from, leader, s.now, s.now)
}

func (s *scene) send(kind flightKind, to peer) *flight {
	f := &flight{kind: kind}
	s.sent(f, to, s.now)
	return f
}

func (s *scene) dial(to peer) *flight { return &flight{peer: to, since: s.now} }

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

func TestAResponseIsOverdueByTheLastResponsesTime(t *testing.T) {
	for last, limit := range map[time.Duration]time.Duration{ms: 250 * ms, 400 * ms: 600 * ms, time.Minute: time.Second} {
		s := ledBy("a:1")
		earlier := s.send(repeatable, peerA)
		s.timed(earlier, s.pass(last).now)
		f := s.send(repeatable, peerA)
		v, next := s.look(f, s.pass(limit-ms).now)
		equal(t, []any{v, next}, []any{stay, ms})
		equal(t, s.pass(ms).verdict(f), inquire)
	}
}

func TestAWaitNeverSetsTheLastResponsesTime(t *testing.T) {
	s := ledBy("a:1")
	wait := s.send(waiting, peerA)
	s.timed(wait, s.pass(700*ms).now)
	f := s.send(repeatable, peerA)
	equal(t, s.pass(250*ms).verdict(f), inquire)
}

func TestQuestionsAreLimitedPerClientAndBackOff(t *testing.T) {
	s := ledBy("a:1")
	flights := []*flight{s.send(repeatable, peerA), s.send(repeatable, peerA)}
	var times []time.Duration
	for range 20_000 {
		s.pass(ms)
		for _, f := range flights {
			for _, p := range s.ask(f) {
				s.hear(p, "a:1")
				if s.asked(p); p != peerA {
					times = append(times, s.now-f.since)
				}
			}
		}
	}
	equal(t, times[:3], []time.Duration{250 * ms, 300 * ms, 360 * ms})
	equal(t, times[len(times)-1]-times[len(times)-2], time.Second)
	equal(t, s.verdict(flights[0]), inquire) // a delay alone causes no second write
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

func TestAnOverdueRequestIsResentOncePerNewLeader(t *testing.T) {
	s := ledBy("a:1")
	f := s.send(repeatable, peerA)
	equal(t, s.hear(peerB, "b:1"), "a:1")
	equal(t, s.pass(249*ms).verdict(f), stay)
	equal(t, s.pass(ms).verdict(f), leaveOldLeader)
	f = s.send(repeatable, peerB)
	equal(t, s.pass(time.Second).hear(peerC, "B:1"), "")
	equal(t, s.verdict(f), inquire)
	s.hear(peerC, "c:1")
	equal(t, s.verdict(f), leaveOldLeader)
}

func TestWhatIsNoChangeOfTheLeader(t *testing.T) {
	for name, test := range map[string]func(*scene) *flight{
		"a missing header": func(s *scene) *flight {
			f := s.send(repeatable, peerA)
			s.hear(peerB, "")
			s.hear(peerB, "a:1")
			return f
		},
		"the first leader": func(s *scene) *flight {
			s.overdue = newOverdue(false)
			f := s.send(repeatable, peerA)
			s.hear(peerB, "b:1")
			return f
		},
		"the response to an older request": func(s *scene) *flight {
			f := s.send(repeatable, peerA)
			s.responded(peerB, "b:1", s.now-ms, s.now)
			return f
		},
		"nodes that keep disagreeing": func(s *scene) *flight {
			s.hear(peerB, "b:1")
			f := s.send(repeatable, peerB)
			for range 5 {
				s.pass(4999*ms).hear(peerC, "a:1")
				s.hear(peerB, "b:1")
			}
			return f
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := ledBy("a:1")
			f := test(s)
			equal(t, s.pass(250*ms).verdict(f), inquire)
		})
	}
}

func TestAReturnAfterFiveSecondsIsAChange(t *testing.T) {
	s := ledBy("a:1")
	s.hear(peerB, "b:1")
	equal(t, s.pass(5*time.Second).hear(peerC, "a:1"), "b:1")
}

func TestARequestLeavesAnAddressThatRespondsToNoProbe(t *testing.T) {
	for setup, allowance := range map[time.Duration]time.Duration{ms: 400 * ms, 450 * ms: 900 * ms} {
		s := ledBy("b:1")
		s.connected(nodeA, setup)
		s.connected(nodeB, time.Minute)
		f := s.probed()
		s.pass(allowance).hear(peerB, "b:1")
		equal(t, s.verdict(f), inquire)
		equal(t, s.pass(ms).verdict(f), inquire) // no other address has responded since
		s.hear(peerB, "b:1")
		equal(t, s.verdict(f), leaveSilent)
	}
}

func TestARequestStaysAtASilentLeader(t *testing.T) {
	s := ledBy("a:1")
	f := s.probed()
	s.pass(time.Second).hear(peerB, "a:1")
	equal(t, s.verdict(f), inquire)

	// The endpoint has a name, and the leader's address does not.
	s = ledBy("10.0.0.1:1")
	f = s.send(repeatable, peer{nodeA, "10.0.0.1"})
	s.pass(250 * ms).ask(f)
	s.pass(time.Second).hear(peerB, "10.0.0.1:1")
	equal(t, s.verdict(f), inquire)
}

func TestAnyResponseRestartsTheWaitForAProbe(t *testing.T) {
	s := ledBy("b:1")
	f := s.probed()
	s.responded(peerA, "", 0, s.pass(399*ms).now)
	equal(t, s.ask(f)[0], peerA)
	s.pass(400*ms).hear(peerB, "b:1")
	equal(t, s.verdict(f), inquire)
	s.pass(ms).hear(peerB, "b:1")
	equal(t, s.verdict(f), leaveSilent)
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

func TestAWaitIsParkedAfter800Milliseconds(t *testing.T) {
	s := ledBy("b:1")
	f := s.send(waiting, peerA)
	equal(t, s.pass(250*ms).ask(f), []peer{peerC})
	s.hear(peerC, "c:1")
	equal(t, s.pass(549*ms).verdict(f), leaveOldLeader)
	v, next := s.look(f, s.pass(ms).now)
	equal(t, []any{v, next}, []any{stay, never})
}

func TestAParkedWaitLeavesAnAddressThatACallHasFoundSilent(t *testing.T) {
	s := ledBy("b:1")
	here, elsewhere := s.send(waiting, peerA), s.send(waiting, peerC)
	call := s.pass(time.Minute).probed()
	s.pass(time.Second).hear(peerB, "b:1")
	equal(t, s.verdict(here), stay)
	equal(t, s.verdict(call), leaveSilent)
	equal(t, []verdict{s.verdict(here), s.verdict(elsewhere)}, []verdict{leaveSilent, stay})
	s.hear(peerA, "b:1")
	equal(t, s.verdict(here), stay)
}

func TestASlowDialIsLeftForAnEndpointThatResponds(t *testing.T) {
	s := ledBy("b:1")
	f := s.dial(peerA)
	equal(t, s.pass(249*ms).verdict(f), stay)
	equal(t, s.pass(ms).ask(f), []peer{peerC})
	s.hear(peerA, "b:1")
	equal(t, s.verdict(f), inquire)
	s.hear(peerC, "b:1")
	equal(t, s.verdict(f), leaveSlowDial)

	s.connected(nodeA, 200*ms)
	equal(t, s.verdict(f), stay)
	equal(t, s.pass(150*ms).verdict(f), leaveSlowDial)
	s.hasRegion = true
	equal(t, s.verdict(f), stay)
}

func TestTheDialOfADistantLeaderIsNotLeft(t *testing.T) {
	s := ledBy("a:1")
	f := s.dial(peerA)
	s.pass(900*ms).hear(peerB, "a:1")
	equal(t, s.verdict(f), inquire)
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
