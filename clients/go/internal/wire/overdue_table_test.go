package wire

import (
	"encoding/json"
	"os"
	"testing"
	"time"
)

// A step is an event or an expectation of overdue.json, which describes the fields.
type step struct {
	At, Sent                      time.Duration
	Do, ID, Node, Leader, Verdict string
	Wait, Old                     bool
	Questions                     []int
	Drops                         *int
	Except                        map[string]struct{ Verdict string }
}

// A player stands in for the monitor.
type player struct {
	*scene
	zero, lookAt time.Duration
	pending      map[string]*flight
	order        []string
	left         map[string]bool
	// questionsAt is the number of questions when each request began.
	questionsAt                  map[string]int
	asks, asksAtExpect, allDrops int
}

func nodeOf(name string) Address { return Address{HostPort: name + ":1"} }

func TestTheSharedTableOfOverdueRules(t *testing.T) {
	text, err := os.ReadFile("../../../../crates/api/tests/overdue.json")
	equal(t, err, nil)
	var table struct {
		Cases []struct {
			Name, Leader string
			Skip         map[string]string
			Steps        []step
		}
	}
	equal(t, json.Unmarshal(text, &table), nil)
	equal(t, len(table.Cases) > 0, true)
	for _, test := range table.Cases {
		if test.Skip["go"] != "" {
			continue
		}
		t.Run(test.Name, func(t *testing.T) {
			p := &player{scene: ledBy(""), pending: map[string]*flight{}, left: map[string]bool{}, questionsAt: map[string]int{}}
			p.zero, p.lookAt = p.now+time.Second, never
			p.hear(peerC, headerOf(test.Leader))
			for _, s := range test.Steps {
				p.advance(p.zero + s.At*ms)
				p.play(t, s)
			}
		})
	}
}

func headerOf(leader string) string {
	if leader == "" {
		return ""
	}
	return nodeOf(leader).HostPort
}

func (p *player) advance(to time.Duration) {
	for p.lookAt <= to {
		p.now, p.lookAt = p.lookAt, never
		for _, id := range p.order {
			if f := p.pending[id]; f != nil {
				p.lookAtOne(id, f)
			}
		}
	}
	p.now = to
}

func (p *player) lookAtOne(id string, f *flight) {
	v, after := p.look(f, p.now)
	if after != never {
		p.lookAt = min(p.lookAt, p.now+after)
	}
	switch v {
	case stay:
	case inquire:
		for _, asked := range p.questions(f, p.endpoints, p.now) {
			if p.asked(asked); asked != f.peer {
				p.asks++
			}
		}
	default:
		if p.drops() {
			p.allDrops++
		}
		p.left[id] = true
		delete(p.pending, id)
	}
}

func (p *player) play(t *testing.T, s step) {
	on, sentAt := &link{peer: peer{Address: nodeOf(s.Node)}}, p.zero+s.Sent*ms
	switch s.Do {
	case "send":
		kind := repeatable
		if s.Wait {
			kind = waiting
		}
		if !s.Old {
			on.changes = p.changes
		}
		f := p.sent(kind, on, p.now)
		p.pending[s.ID], p.order, p.questionsAt[s.ID] = &f, append(p.order, s.ID), p.asks
		p.lookAt = min(p.lookAt, p.now+overdueMin)
	case "answer":
		f := p.pending[s.ID]
		delete(p.pending, s.ID)
		p.timed(f, p.now)
		p.responded(&link{peer: f.peer}, "", f.since, p.now)
	case "connect":
		p.connected(on.peer.Address, p.now-sentAt)
		fallthrough
	case "hear":
		p.responded(on, headerOf(s.Leader), sentAt, p.now)
	case "expect":
		p.expect(t, s)
	default:
		t.Fatalf("unknown step %q", s.Do)
	}
}

func (p *player) expect(t *testing.T, s step) {
	questions := p.asks - max(p.asksAtExpect, p.questionsAt[s.ID])
	p.asksAtExpect = p.asks
	got, want := "wait", s.Verdict
	if p.left[s.ID] {
		got = "leave"
	} else if questions > 0 {
		got = "ask"
	}
	if except, ok := s.Except["go"]; ok {
		want = except.Verdict
	}
	if got != want {
		t.Fatalf("at %d: got %s, want %s", s.At, got, want)
	}
	if s.Questions != nil && (questions < s.Questions[0] || questions > s.Questions[1]) {
		t.Errorf("at %d: got %d questions, want %v", s.At, questions, s.Questions)
	}
	if s.Drops != nil && p.allDrops != *s.Drops {
		t.Errorf("at %d: got %d drops, want %d", s.At, p.allDrops, *s.Drops)
	}
}
