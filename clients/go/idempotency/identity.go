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
	// withOtherSlash returns both hashes for the path with its trailing slash added or removed. It is nil
	// with [Options.Fingerprint].
	withOtherSlash func() []string
}

func identify(r *http.Request, body []byte, own func(*http.Request, []byte) []byte) identity {
	target, boundary := targetOf(r), boundaryOf(r.Header.Get("Content-Type"))
	hash := func(target string, parts ...[]byte) string {
		return fmt.Sprintf("%x", sha256.Sum256(frame(append([][]byte{[]byte(r.Method), []byte(target)}, parts...))))
	}
	ofMeaning := func(target string) string {
		if boundary == "" {
			return hash(target, body)
		}
		return hash(target, frame(bytes.Split(body, []byte("--"+boundary))), []byte("multipart"))
	}
	id := identity{isMultipart: boundary != "", ofBytes: func() string { return hash(target, body) }}
	if own != nil {
		id.fingerprint = fmt.Sprintf("%x", sha256.Sum256(own(r, body)))
		return id
	}
	id.fingerprint = ofMeaning(target)
	id.withOtherSlash = func() []string {
		other := toggleSlash(target)
		return []string{ofMeaning(other), hash(other, body)}
	}
	return id
}

// targetOf returns path and query as the client sent them, also behind http.StripPrefix.
func targetOf(r *http.Request) string {
	if strings.HasPrefix(r.RequestURI, "/") {
		return r.RequestURI
	}
	return r.URL.RequestURI()
}

func toggleSlash(target string) string {
	path, _, _ := strings.Cut(target, "?")
	if bare, hasSlash := strings.CutSuffix(path, "/"); hasSlash {
		return bare + target[len(path):]
	}
	return path + "/" + target[len(path):]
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
