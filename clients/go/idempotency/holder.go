package idempotency

import (
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"tenure/internal/adapter"
)

const holderCharacters = 128

var (
	// Callers choose the method, so any other text stays out of the name.
	knownMethods = []string{"CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "TRACE"}
	// Other text could be personal data.
	opaqueID    = regexp.MustCompile(`(?i)^([0-9a-f]{8,64}|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$`)
	traceParent = regexp.MustCompile(`^[0-9a-f]{2}-([0-9a-f]{32})-[0-9a-f]{16}-[0-9a-f]{2}(-|$)`)
	redirect    = reflect.TypeOf(http.RedirectHandler("/", http.StatusFound))
)

// holderName returns "PROCESS | METHOD TEMPLATE ID", which tells an operator to which request a record
// belongs. It never has the path, which can contain a secret.
func holderName(process, template string, r *http.Request) string {
	start, end := process+" | OTHER", ""
	if slices.Contains(knownMethods, r.Method) {
		start = process + " | " + r.Method
	}
	if id := requestID(r); id != "" {
		end = " " + id
	}
	room := holderCharacters - utf8.RuneCountInString(start) - len(end)
	if room < 0 {
		return process
	}
	middle := []rune(" " + template)
	return start + strings.TrimRight(string(middle[:min(room, len(middle))]), " ") + end
}

func requestID(r *http.Request) string {
	if id := r.Header.Get("X-Request-Id"); opaqueID.MatchString(id) {
		return id
	}
	if parent := traceParent.FindStringSubmatch(r.Header.Get("Traceparent")); parent != nil && strings.Trim(parent[1], "0") != "" {
		return parent[1]
	}
	return ""
}

// routeOf returns the template of a request's route, or "". inner is the router inside the middleware,
// or nil.
func routeOf(r *http.Request, inner *http.ServeMux) string {
	if template, ok := adapter.Route(r); ok {
		return template
	}
	pattern := r.Pattern
	if inner != nil {
		// For its own redirect, a ServeMux returns a path instead of a pattern.
		if handler, found := inner.Handler(r); found != "" && reflect.TypeOf(handler) != redirect {
			pattern = found
		}
	}
	// A pattern may begin with a method and a host.
	if _, path, ok := strings.Cut(pattern, "/"); ok {
		return "/" + path
	}
	return ""
}
