package idempotency

import (
	"net/http"
	"strings"
)

// Anonymous is the value that a principal function returns for a request that certainly has no
// user, whatever credentials it carries. With [Options.AllowAnonymous] that request goes to the
// handler without deduplication. Without that option it gets 403.
const Anonymous = "\x00anonymous"

// checkAnonymous is for a request whose principal function has found nobody. If the request has a key,
// its client expects protection: credentials are then refused, and the first other request is logged.
func (m *Middleware) checkAnonymous(r *http.Request) *Problem {
	if len(r.Header.Values(m.options.Header)) == 0 {
		return nil
	}
	if credentials := strings.TrimSpace(r.Header.Get("Authorization")); credentials != "" {
		refusal := problem("unauthenticated")
		refusal.challenge = "Bearer"
		// A value without a space may be a bare API key.
		if scheme, _, ok := strings.Cut(credentials, " "); ok && fieldName.MatchString(scheme) {
			refusal.challenge = scheme
		}
		return refusal
	}
	if !m.hasSeenAnonymous.Swap(true) {
		path, _, _ := strings.Cut(targetOf(r), "?")
		m.log().Warn("tenure: a request with a key has no principal, and runs unprotected under AllowAnonymous. "+
			"If its route has a user, authenticate before the middleware. This is logged once",
			"service", m.service, "method", r.Method, "path", path)
	}
	return nil
}
