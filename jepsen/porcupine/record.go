package main

// The rules of one record, from docs/use/concepts.md, docs/use/keys.md and docs/reference/http.md.

import "cmp"

const dayMs = 24 * 3600 * 1000

type phase int

const (
	absent phase = iota
	held
	expired // in progress, and free to be taken over
	complete
)

type record struct {
	phase phase
	// 0 after a grant with an unknown outcome, until a response shows the token.
	token int64
	// Each later grant has a larger token than this.
	floor                   int64
	attempt, holder, result string
	abandoned               bool
	ttlMs                   int64
	lease, expiry           span
}

// A moment is a record at the time of a call.
type moment struct {
	record
	now span
}

// at returns each phase that the record can have at that time.
func (r record) at(now span) []moment {
	var moments []moment
	add := func(phase phase, possible func(m *moment) bool) {
		if m := (moment{r, now}); possible(&m) {
			m.phase = phase
			if phase == absent {
				m.delete()
			}
			moments = append(moments, m)
		}
	}
	switch r.phase {
	case absent:
		return []moment{{r, now}}
	case complete:
		add(complete, func(m *moment) bool { return ahead(&m.expiry, &m.now) })
		add(absent, func(m *moment) bool { return reached(&m.expiry, &m.now) })
	default:
		add(held, func(m *moment) bool { return ahead(&m.lease, &m.now) })
		add(expired, func(m *moment) bool { return reached(&m.lease, &m.now) && ahead(&m.expiry, &m.now) })
		add(absent, func(m *moment) bool { return reached(&m.lease, &m.now) && reached(&m.expiry, &m.now) })
	}
	return moments
}

func (r *record) delete() { *r = record{floor: r.floor} }

func (r *record) inProgress() bool { return r.phase == held || r.phase == expired }

// hasToken reports whether the record can have the token. If so, it has that token from now on.
func (r *record) hasToken(token int64) bool {
	if r.phase != absent && r.token == 0 && token > r.floor {
		r.token, r.floor = token, token
	}
	return r.phase != absent && r.token == token
}

// apply changes the record as the command does, and returns the outcome. It returns "" if the command
// changes nothing here.
func (m *moment) apply(name string, r request) string {
	if name == "acquire" {
		return m.acquire(r)
	}
	// An expired lease still belongs to its holder, until another caller takes it over.
	if !m.inProgress() || name == "extend" && m.abandoned || !m.hasToken(r.Token) {
		return ""
	}
	switch name {
	case "complete":
		m.phase, m.result, m.expiry = complete, r.Mark, m.now.plus(cmp.Or(r.TTLMs, m.ttlMs))
		return "completed"
	case "release":
		m.delete()
		return "released"
	case "abandon":
		if !m.abandoned {
			m.expiry = later(m.expiry, m.now.plus(max(m.ttlMs, dayMs)))
		}
		// The manual says only that the lease has ended.
		m.abandoned, m.lease = true, span{0, m.now.last}
		return "abandoned"
	default:
		m.lease = later(m.lease, m.now.plus(r.LeaseMs))
		m.mayRestartTTL()
		return "extended"
	}
}

// The cluster version decides whether a renewal restarts the TTL, and a history does not show the version.
func (m *moment) mayRestartTTL() { m.expiry.last = max(m.expiry.last, m.now.last+m.ttlMs) }

func (m *moment) acquire(r request) string {
	switch {
	case m.inProgress() && m.attempt == r.Attempt && !m.abandoned:
		// The manual does not say whether a resumed lease is renewed, so the model allows both.
		m.lease.last = max(m.lease.last, m.now.last+r.LeaseMs)
		m.mayRestartTTL()
		return "resumed"
	case m.phase == absent || m.phase == expired:
		m.record = record{
			phase: held, floor: m.floor, attempt: r.Attempt, holder: r.Mark, ttlMs: r.TTLMs,
			lease: m.now.plus(r.LeaseMs), expiry: m.now.plus(r.TTLMs),
		}
		return "acquired"
	}
	return ""
}

// explain returns the record after a call with a response. False if the record cannot give that response.
func (m moment) explain(c call) (record, bool) {
	r := c.response
	// An error also has an outcome, "refused".
	said := cmp.Or(r.Code, r.State, r.Outcome)
	var ok bool
	switch {
	case c.name == "get" || c.name == "wait":
		ok = m.reads(said)
	case said == "lease_lost":
		ok = m.refuses(c)
	case said == "replay":
		ok = m.phase == complete
	case said == "already_complete":
		ok = m.phase == complete && m.hasToken(c.request.Token)
	case said == "in_progress":
		ok = m.phase == held && m.attempt != c.request.Attempt
	case r.Resumed:
		ok = m.apply(c.name, c.request) == "resumed"
	case said == "acquired":
		ok = m.precedes(r) && m.apply(c.name, c.request) == said
	default:
		ok = said != "" && m.apply(c.name, c.request) == said
	}
	hasResult := said == "replay" || said == "complete"
	ok = ok && m.shows(r) && (!hasResult || m.result == string(r.Payload.Body))
	return m.record, ok
}

func (r *record) reads(said string) bool {
	return map[string]bool{
		"absent":        r.phase == absent,
		"in_progress":   r.inProgress(),
		"timeout":       r.phase == held,
		"lease_expired": r.phase == expired,
		"complete":      r.phase == complete,
	}[said]
}

// refuses reports whether a command can get lease_lost, with the reason in its response.
func (r *record) refuses(c call) bool {
	if current := c.response.CurrentToken; current != 0 && !r.hasToken(current) {
		return false
	}
	isOwn := r.token == c.request.Token
	return map[string]bool{
		"absent":    r.phase == absent,
		"stolen":    r.inProgress() && (!isOwn || c.name == "extend" && r.abandoned),
		"completed": r.phase == complete && !(isOwn && c.name == "complete"),
	}[c.response.Reason]
}

// precedes reports whether this can be the record that a new grant has replaced.
func (r *record) precedes(grant *response) bool {
	if grant.TookOver == nil {
		return r.phase == absent
	}
	return r.phase == expired && r.hasToken(grant.TookOver.Token) && r.holder == grant.TookOver.Holder
}

// shows reports whether the record can have the token, holder and deadlines in a response.
func (r *record) shows(in *response) bool {
	return (in.Token == 0 || r.hasToken(in.Token)) &&
		(in.Holder == "" || in.Holder == r.holder) &&
		r.lease.shownAs(in.LeaseUntilMs) &&
		r.expiry.shownAs(cmp.Or(in.TTLUntilMs, in.ExpiresMs))
}
