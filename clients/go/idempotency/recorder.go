package idempotency

import (
	"bufio"
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
)

// A recorder holds a response back until it is recorded. To the handler it behaves as the writer
// behind it does. A response that cannot be stored is passed on as soon as that is known.
type recorder struct {
	http.ResponseWriter
	limit   int
	outer   http.Header // before the handler ran
	header  http.Header // when the status was written
	status  int
	length  int // Content-Length, or -1
	body    []byte
	flushed int // the length of the body at the first Flush, or -1
	notKept string
	isSent  bool
}

func newRecorder(w http.ResponseWriter, limit int) *recorder {
	return &recorder{ResponseWriter: w, limit: limit, outer: w.Header().Clone(), length: -1, flushed: -1}
}

// Unwrap lets an [http.ResponseController] set deadlines.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func (r *recorder) WriteHeader(status int) {
	switch {
	case r.status != 0:
	case status < 100 || status > 999:
		panic(fmt.Sprintf("invalid WriteHeader code %v", status))
	case status < 200 && status != http.StatusSwitchingProtocols:
		r.ResponseWriter.WriteHeader(status)
	default:
		r.status, r.header = status, r.Header().Clone()
		if length, err := strconv.Atoi(r.header.Get("Content-Length")); err == nil && r.mayHaveBody() {
			r.length = length
		}
	}
}

func (r *recorder) mayHaveBody() bool {
	return r.status >= 200 && r.status != http.StatusNoContent && r.status != http.StatusNotModified
}

func (r *recorder) Write(p []byte) (int, error) {
	r.WriteHeader(http.StatusOK)
	switch size := len(r.body) + len(p); {
	case r.isSent:
		return r.ResponseWriter.Write(p)
	case len(p) > 0 && !r.mayHaveBody():
		return 0, http.ErrBodyNotAllowed
	case r.length >= 0 && size > r.length:
		return 0, http.ErrContentLength
	case size > r.limit:
		r.notKept = bodyTooLarge
		r.send()
		return r.ResponseWriter.Write(p)
	}
	r.body = append(r.body, p...)
	return len(p), nil
}

func (r *recorder) Flush() {
	r.WriteHeader(http.StatusOK)
	if r.isSent {
		http.NewResponseController(r.ResponseWriter).Flush()
	} else if r.flushed < 0 {
		r.flushed = len(r.body)
	}
}

// Hijack gives the connection away. What the handler then writes is not seen, and so not kept.
func (r *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	if r.status != 0 {
		r.notKept = bodyBroken
		r.send()
	}
	conn, buffers, err := http.NewResponseController(r.ResponseWriter).Hijack()
	if err == nil {
		r.WriteHeader(http.StatusOK)
		r.notKept, r.isSent = bodyBroken, true
	}
	return conn, buffers, err
}

// finish is for when the handler has returned.
func (r *recorder) finish() {
	r.WriteHeader(http.StatusOK)
	if len(r.body) < r.length {
		r.notKept = cmp.Or(r.notKept, bodyBroken)
	}
}

// send passes on what is held back.
func (r *recorder) send() {
	if r.isSent {
		return
	}
	r.isSent = true
	// What was set after the status counts only as a trailer.
	late := r.Header().Clone()
	maps.DeleteFunc(late, func(name string, values []string) bool { return slices.Equal(values, r.header[name]) })
	r.setHeader(r.header)
	r.ResponseWriter.WriteHeader(r.status)
	rest := r.body
	if r.flushed >= 0 {
		r.ResponseWriter.Write(rest[:r.flushed])
		r.Flush()
		rest = rest[r.flushed:]
	}
	if len(rest) > 0 {
		r.ResponseWriter.Write(rest)
	}
	maps.Copy(r.Header(), late)
}

// discard forgets all that the handler has written.
func (r *recorder) discard() {
	r.setHeader(r.outer)
}

func (r *recorder) setHeader(header http.Header) {
	clear(r.Header())
	maps.Copy(r.Header(), header)
}

// ownHeader returns the fields that the handler has set or changed, and the type that net/http will
// guess if it has set none.
func (r *recorder) ownHeader() http.Header {
	own := http.Header{}
	for name, values := range r.header {
		for _, value := range values {
			if !slices.Contains(r.outer[name], value) {
				own.Add(name, value)
			}
		}
	}
	first := r.body
	if r.flushed >= 0 {
		first = first[:r.flushed]
	}
	if _, hasType := r.header["Content-Type"]; !hasType && own.Get("Content-Type")+own.Get("Content-Encoding") == "" && len(first) > 0 {
		own.Set("Content-Type", http.DetectContentType(first))
	}
	return own
}
