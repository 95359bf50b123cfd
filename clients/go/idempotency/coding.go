package idempotency

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"io"
	"slices"
	"strconv"
	"strings"
)

// decodedBytes is the most that a stored body is decoded to.
const decodedBytes = 32 << 20

// recode decodes a stored response for a retry that does not accept its compression.
func recode(r *Response, acceptEncoding []string) *Problem {
	coding := codingName(strings.Join(r.Header["Content-Encoding"], ","))
	isCompression := slices.Contains([]string{"gzip", "deflate", "br", "zstd"}, coding)
	if !isCompression || len(r.Body) == 0 || accepts(acceptEncoding, coding) {
		return nil
	}
	body, ok := decompress(r.Body, coding)
	if !ok {
		return problem("coding_not_accepted").with("the request is not run again: retry with Accept-Encoding: " + coding)
	}
	r.Body = body
	for _, name := range []string{"Content-Encoding", "Content-Digest", "Repr-Digest", "Digest", "Content-MD5"} {
		r.Header.Del(name)
	}
	return nil
}

func codingName(text string) string {
	if name := strings.ToLower(strings.TrimSpace(text)); name != "x-gzip" {
		return name
	}
	return "gzip"
}

func accepts(acceptEncoding []string, coding string) bool {
	acceptsAny := false
	for _, offer := range listed(acceptEncoding) {
		name, parameter, _ := strings.Cut(offer, ";")
		weight := 1.0
		if q, ok := strings.CutPrefix(strings.ToLower(strings.TrimSpace(parameter)), "q="); ok {
			weight, _ = strconv.ParseFloat(q, 64)
		}
		switch codingName(name) {
		case coding:
			return weight > 0
		case "*":
			acceptsAny = weight > 0
		}
	}
	return acceptsAny
}

func decompress(body []byte, coding string) ([]byte, bool) {
	var reader io.Reader
	var err error
	switch coding {
	case "gzip":
		reader, err = gzip.NewReader(bytes.NewReader(body))
	case "deflate":
		reader, err = zlib.NewReader(bytes.NewReader(body))
	default:
		return nil, false // the standard library has no decoder for br and zstd
	}
	if err != nil {
		return nil, false
	}
	decoded, err := io.ReadAll(io.LimitReader(reader, decodedBytes+1))
	return decoded, err == nil && len(decoded) <= decodedBytes
}
