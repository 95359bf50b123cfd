package idempotency

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net/http"
	"strings"
)

// An identity is what makes two requests the same. Records hold these hashes, and the middleware of
// every language makes them alike, so they must never change.
type identity struct {
	fingerprint string
	isMultipart bool
	// ofBytes hashes method, target and body as they came, which a record may hold instead.
	ofBytes func() string
}

func identify(r *http.Request, body []byte, own func(*http.Request, []byte) []byte) identity {
	// RequestURI is the target as it came, also behind http.StripPrefix.
	target := r.RequestURI
	if !strings.HasPrefix(target, "/") {
		target = r.URL.RequestURI()
	}
	hash := func(parts ...[]byte) string {
		return fmt.Sprintf("%x", sha256.Sum256(frame(append([][]byte{[]byte(r.Method), []byte(target)}, parts...))))
	}
	boundary := boundaryOf(r.Header.Get("Content-Type"))
	id := identity{isMultipart: boundary != "", ofBytes: func() string { return hash(body) }}
	switch {
	case own != nil:
		id.fingerprint = fmt.Sprintf("%x", sha256.Sum256(own(r, body)))
	case id.isMultipart:
		id.fingerprint = hash(frame(bytes.Split(body, []byte("--"+boundary))), []byte("multipart"))
	default:
		id.fingerprint = id.ofBytes()
	}
	return id
}

// frame puts each part behind its length, so that different requests never give the same bytes.
func frame(parts [][]byte) (framed []byte) {
	for _, part := range parts {
		framed = append(binary.BigEndian.AppendUint64(framed, uint64(len(part))), part...)
	}
	return framed
}

// boundaryOf does not use package mime, which refuses and unescapes what other languages do not.
func boundaryOf(contentType string) string {
	parameters := strings.Split(contentType, ";")
	if !strings.HasPrefix(strings.ToLower(strings.TrimSpace(parameters[0])), "multipart/") {
		return ""
	}
	for _, parameter := range parameters[1:] {
		if name, value, ok := strings.Cut(strings.TrimSpace(parameter), "="); ok && strings.EqualFold(name, "boundary") {
			if len(value) >= 2 && value[0] == '"' && value[len(value)-1] == '"' {
				return value[1 : len(value)-1]
			}
			return value
		}
	}
	return ""
}
