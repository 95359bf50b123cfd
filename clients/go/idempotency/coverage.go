package idempotency

import (
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// Covers reports whether the middleware handles a request: its method is in [Options.Methods], and
// its path is not in [Options.Exclude]. A request without a key is covered too, and gets 400. With
// [Options.Optional], such a request is not covered. Uncovered requests go straight to the handler.
// Covers does not look up the principal (the authenticated user), so it ignores
// [Options.AllowAnonymous].
func (m *Middleware) Covers(r *http.Request) bool {
	return slices.ContainsFunc(m.options.Methods, func(method string) bool { return strings.ToUpper(method) == r.Method }) &&
		(!m.options.Optional || len(r.Header.Values(m.options.Header)) > 0) && !m.excludes(r)
}

func (m *Middleware) excludes(r *http.Request) bool {
	path, _, _ := strings.Cut(targetOf(r), "?")
	return slices.ContainsFunc(m.excluded, func(pattern *regexp.Regexp) bool { return pattern.MatchString(path) })
}

// compilePaths returns false if a pattern could match no path.
func compilePaths(patterns []string) (compiled []*regexp.Regexp, ok bool) {
	for _, pattern := range patterns {
		one, err := regexp.Compile(`(?s)^` + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, ".*") + `$`)
		if err != nil || strings.IndexAny(pattern, "/*") != 0 {
			return nil, false
		}
		compiled = append(compiled, one)
	}
	return compiled, true
}
