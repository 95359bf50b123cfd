package idempotency

import (
	"cmp"
	"net/http"
	"regexp"
	"strings"
)

// The stored fields that say where a request ran. Only the proxy stores a path.
const hostField, pathField = "tenure-host", "tenure-path"

// hostCharacters keeps the line of a host name within the room beside [fieldsBytes].
const hostCharacters = 200

var hostForm = regexp.MustCompile(`^([a-z0-9._-]*?)\.?(?::\d*)?$`)

// hostOf returns the name under which a request was sent, or "" for an IP address or localhost.
func hostOf(r *http.Request) string {
	forwarded, _, _ := strings.Cut(r.Header.Get("X-Forwarded-Host"), ",")
	match := hostForm.FindStringSubmatch(strings.ToLower(cmp.Or(strings.TrimSpace(forwarded), r.Host)))
	if match == nil || match[1] == "localhost" || strings.Trim(match[1], "0123456789.") == "" {
		return ""
	}
	return match[1][:min(len(match[1]), hostCharacters)]
}
