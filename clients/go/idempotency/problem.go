package idempotency

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A Problem is an error response from the middleware itself, as RFC 9457 problem details.
type Problem struct {
	Type      string `json:"type"`
	Title     string `json:"title"`
	Status    int    `json:"status"`
	Detail    string `json:"detail"`
	Code      string `json:"code"`
	Retryable bool   `json:"retryable"`
	// Outcome is "refused" if no handler ran for this request, or if the handler's receipt was
	// locked or belonged to a different request. It is "unknown" for other failures after the
	// handler began. It says nothing about earlier requests with the same key.
	Outcome string `json:"outcome"`
	// ResponseStatus is the HTTP status of the original response, if Code is "response_not_kept".
	// It is 0 if that status is unknown.
	ResponseStatus int `json:"response_status,omitempty"`
	// Expired means that the lease has expired or was abandoned in a manual scope, so that retries
	// fail until its holder finishes or an operator resolves the record.
	Expired bool `json:"expired,omitempty"`

	leaseLeft time.Duration
	challenge string // for WWW-Authenticate
}

const (
	problemPrefix = "urn:tenure:problem:"
	problemType   = "application/problem+json"
)

const (
	sendAgain = "the request was not processed: retry with the same key"
	overLimit = "the request was not processed, because the service has exceeded its %s in the store: retry later with the same key"
	sendLater = "the request was not processed: retry later with the same key"
)

// problems has the same words as the middleware of the other languages.
var problems = map[string]Problem{
	"key_missing": {Status: 400, Title: "Idempotency-Key is missing",
		Detail: "send an Idempotency-Key that is new for each new request, and the same for its retries"},
	"key_malformed": {Status: 400, Title: "Idempotency-Key is malformed"},
	"body_broken":   {Status: 400, Title: "The request body is truncated", Detail: sendAgain, Retryable: true},
	"unauthenticated": {Status: 401, Title: "The request's credentials name no principal",
		Detail: "the request was not processed: authenticate again, and retry with the same key"},
	"no_principal": {Status: 403, Title: "The request has no principal",
		Detail: "keys are stored per principal, and this request has no principal"},
	"coding_not_accepted": {Status: 406, Title: "The request already ran, and its response has another content coding"},
	"in_progress": {Status: 409, Title: "A request is outstanding for this Idempotency-Key",
		Detail: "the request is in progress: retry with the same key to get its response", Retryable: true},
	"response_not_kept": {Status: 409, Title: "The request already ran, and its response was not kept",
		Detail: "the request has completed and is not run again: look up its result in another way"},
	"body_too_large": {Status: 413, Title: "The request's body is over the limit"},
	"key_reused": {Status: 422, Title: "Idempotency-Key is already used",
		Detail: "the key was used with a different method, path, query or body: use a new key for a new request"},
	"ran_elsewhere": {Status: 422, Title: "The request already ran under another host name or path",
		Detail: "the request is not run again: retry where it was first sent to get its response"},
	"response_broken": {Status: 500, Title: "The response body is truncated",
		Detail: "its transaction may not have committed: retry with the same key", Retryable: true, Outcome: "unknown"},
	"record_unreadable": {Status: 500, Title: "The record holds no response",
		Detail: "the request is not run again: another program or a later version wrote this record"},
	"internal": {Status: 500, Title: "The service hit an unexpected error",
		Detail: "the request was not processed: see the service's log"},
	"store_unreachable": {Status: 503, Title: "The idempotency key store is unavailable", Detail: sendAgain, Retryable: true},
	"too_many_running":  {Status: 503, Title: "Too many requests are running", Detail: sendLater, Retryable: true},
	"shutting_down":     {Status: 503, Title: "The service is shutting down", Detail: sendLater, Retryable: true},
	"lease_lost": {Status: 503, Title: "The request was stopped: lease lost",
		Detail: "the request ran in part, and may run again: retry with the same key", Retryable: true, Outcome: "unknown"},
}

func problem(code string) *Problem {
	p := problems[code]
	p.Type, p.Code, p.Outcome = problemPrefix+code, code, cmp.Or(p.Outcome, "refused")
	return &p
}

func (p *Problem) with(detail string) *Problem {
	p.Detail = detail
	return p
}

func (m *Middleware) refuse(w http.ResponseWriter, p *Problem) {
	p.Title = strings.ReplaceAll(p.Title, defaultHeader, m.options.Header)
	p.Detail = strings.ReplaceAll(p.Detail, defaultHeader, m.options.Header)
	contentType, body := m.shape(*p)
	w.Header().Set("Content-Type", contentType)
	if p.Status == http.StatusServiceUnavailable || p.Code == "in_progress" {
		wait := min(cmp.Or(p.leaseLeft, m.options.RetryAfter), m.options.RetryAfter)
		w.Header().Set("Retry-After", strconv.Itoa(int((wait+time.Second-1)/time.Second)))
	}
	if p.challenge != "" {
		w.Header().Set("WWW-Authenticate", p.challenge)
	}
	w.WriteHeader(p.Status)
	w.Write(body)
}

func (m *Middleware) shape(p Problem) (contentType string, body []byte) {
	contentType = problemType
	body, _ = json.Marshal(p)
	if m.options.Refusal == nil {
		return contentType, body
	}
	defer func() {
		if cause := recover(); cause != nil {
			m.log().Error("tenure: Options.Refusal has panicked", "service", m.service, "panic", cause)
		}
	}()
	return m.options.Refusal(p)
}
