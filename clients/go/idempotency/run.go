package idempotency

import (
	"context"
	"net/http"
	"slices"

	"tenure"
)

// run calls the handler of a request that holds its record, and ends the lease by what it did.
func (m *Middleware) run(w http.ResponseWriter, r *http.Request, lease *tenure.Lease, next http.Handler) (refusal *Problem) {
	defer lease.Close()
	rec := newRecorder(w, m.options.ResponseLimit)
	hasReturned := false
	defer func() {
		// A panic before any status is an error of the handler. After one, the response broke off.
		if hasReturned || rec.status == 0 {
			return
		}
		rec.notKept = bodyBroken
		isStored := m.conclude(rec, lease)
		if cause := recover(); cause == http.ErrAbortHandler && isStored && !rec.isSent {
			rec.discard()
			refusal = problem("response_broken")
		} else if cause != nil {
			panic(cause)
		}
	}()
	next.ServeHTTP(rec, r)
	hasReturned = true

	// A handler that gives up on a cancelled context writes an error, or nothing, which is not the
	// 200 that it looks like.
	if lost := lease.Err(); lost != nil && (rec.status == 0 || rec.status >= 400) && !rec.isSent {
		m.log().Warn("tenure: the lease of a handler was lost", "service", m.service, "token", lease.Token(), "error", lost)
		rec.discard()
		return problem("lease_lost")
	}
	rec.finish()
	m.conclude(rec, lease)
	rec.send()
	return nil
}

// conclude records the response, or ends the lease without it. It reports which.
func (m *Middleware) conclude(rec *recorder, lease *tenure.Lease) (isStored bool) {
	payload := m.payloadOf(rec)
	if payload == nil {
		if slices.Contains(notBegun, rec.status) {
			lease.End(tenure.ErrNotBegun)
		}
		lease.Close()
		return false
	}
	if err := lease.Complete(context.WithoutCancel(lease.Context()), payload); err != nil {
		m.log().Warn("tenure: a request was run, and is not recorded so far", "service", m.service, "error", err)
		rec.header.Set("Idempotency-Recorded", "false")
	}
	return true
}

// payloadOf returns nil if nothing is to be stored.
func (m *Middleware) payloadOf(rec *recorder) (payload *tenure.Payload) {
	defer func() {
		if cause := recover(); cause != nil {
			m.log().Error("tenure: a callback has panicked, and the response is not kept", "service", m.service, "panic", cause)
			payload = mark(rec.status, hookFailed)
		}
	}()
	response := &Response{Status: rec.status, Header: rec.ownHeader()}
	if rec.notKept == "" {
		response.Body = append([]byte{}, rec.body...)
	}
	if !m.options.Store(response) {
		return nil
	}
	if rec.notKept != "" {
		return mark(rec.status, rec.notKept)
	}
	if m.options.Strip != nil {
		m.options.Strip(response)
	}
	return store(rec.status, response.Header, response.Body, m.options.UnstoredHeaders)
}
