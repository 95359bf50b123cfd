package main

// A span is a cluster time of which only bounds are known, both inclusive. The time of a command with
// an unknown outcome is one, and so is each deadline that such a command sets.
type span struct{ first, last int64 }

func exactly(ms int64) span { return span{ms, ms} }

func (s span) plus(ms int64) span { return span{s.first + ms, s.last + ms} }

func later(a, b span) span { return span{max(a.first, b.first), max(a.last, b.last)} }

// reached narrows both spans to the case that now is at or after the deadline. False if it cannot be.
func reached(deadline, now *span) bool {
	deadline.last, now.first = min(deadline.last, now.last), max(now.first, deadline.first)
	return deadline.first <= now.last
}

// ahead narrows both spans to the case that now is before the deadline. False if it cannot be.
func ahead(deadline, now *span) bool {
	deadline.first, now.last = max(deadline.first, now.first+1), min(now.last, deadline.last-1)
	return now.first < deadline.last
}

// shownAs narrows the span to the time in a response, where 0 means none. False if it cannot be that time.
func (s *span) shownAs(ms int64) bool {
	if ms == 0 {
		return true
	}
	possible := s.first <= ms && ms <= s.last
	*s = exactly(ms)
	return possible
}
