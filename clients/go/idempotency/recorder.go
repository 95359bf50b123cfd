package idempotency

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"

	"tenure"
	"tenure/internal/telemetry"
)

// A recorder holds a response back until it is recorded. To the handler it behaves as the writer
// behind it does. A response that cannot be stored is passed on as soon as that is known.
// After send, it passes everything on: a framework may keep it, and render an error through it.
type recorder struct {
	http.ResponseWriter
	request context.Context // as the server and outer middleware have it
	lease   *tenure.Lease
	watch   telemetry.Watch // nil unless the client is instrumented
	limit   int
	host    string
	outer   http.Header // before the handler ran
	header  http.Header // when the status was written
	status  int
	length  int // Content-Length, or -1
	body    []byte
	flushed int // the length of the body at the first Flush, or -1
	notKept string
	isSent  bool
	isHead  bool

	streamed       int // the bytes that were written after send
	hasWriteFailed bool

	isImplicit     bool // the handler has written nothing, which means 200
	isStillRunning bool // the response is that of a timeout, and the handler goes on
	isCut          bool // a write was refused, because it would have been sent before the receipt has committed
	hidesError     bool // the status is a success, but the handler has failed
	isWatched      bool // see silent.go
}

func newRecorder(request *http.Request, w http.ResponseWriter, limit int, lease *tenure.Lease) *recorder {
	return &recorder{ResponseWriter: w, request: request.Context(), isHead: request.Method == http.MethodHead, lease: lease, host: hostOf(request), limit: limit, outer: w.Header().Clone(), length: -1, flushed: -1}
}

// Unwrap lets an [http.ResponseController] set deadlines.
func (r *recorder) Unwrap() http.ResponseWriter { return r.ResponseWriter }

func (r *recorder) WriteHeader(status int) {
	switch {
	case r.status != 0:
		r.noteLateError(status >= 400)
	case r.isSent:
		r.ResponseWriter.WriteHeader(status)
	case status < 100 || status > 999:
		panic(fmt.Sprintf("invalid WriteHeader code %v", status))
	case status < 200 && status != http.StatusSwitchingProtocols:
		r.ResponseWriter.WriteHeader(status)
	default:
		r.status, r.header = status, r.Header().Clone()
		// Inner middleware may render a panic as a success.
		r.hidesError = status/100 == 2 && isPanicking()
		if length, err := strconv.Atoi(r.header.Get("Content-Length")); err == nil && r.mayHaveBody() {
			r.length = length
		}
	}
}

// noteLateError is for an error that is written after the status. It ends a body that may be partial.
func (r *recorder) noteLateError(isError bool) {
	r.hidesError = r.hidesError || isError && r.status/100 == 2 && !r.isWholeSuccess()
}

// hasHeaderOfError reports whether [http.Error] was called after the status. Writers around this one,
// such as echo's, drop its second status.
func (r *recorder) hasHeaderOfError() bool {
	isOfError := func(header http.Header) bool {
		return header.Get("X-Content-Type-Options") == "nosniff" && header.Get("Content-Type") == "text/plain; charset=utf-8"
	}
	return isOfError(r.Header()) && !isOfError(r.header)
}

func (r *recorder) mayHaveBody() bool {
	return r.status >= 200 && r.status != http.StatusNoContent && r.status != http.StatusNotModified
}

func (r *recorder) Write(p []byte) (int, error) {
	r.noteLateError(r.hasHeaderOfError())
	if r.isSent {
		n, err := r.ResponseWriter.Write(p)
		r.streamed, r.hasWriteFailed = r.streamed+n, r.hasWriteFailed || err != nil
		return n, err
	}
	r.WriteHeader(http.StatusOK)
	if r.status == http.StatusServiceUnavailable && isTimeoutMessage() {
		r.isStillRunning = true
	}
	switch size := len(r.body) + len(p); {
	case len(p) > 0 && !r.mayHaveBody():
		return 0, http.ErrBodyNotAllowed
	case r.length >= 0 && size > r.length:
		return 0, http.ErrContentLength
	case size > r.limit:
		if err := r.lease.ReceiptErr(); err != nil || r.isCut {
			r.isCut = true
			return 0, cmp.Or(err, io.ErrShortWrite)
		}
		r.notKept = bodyTooLarge
		r.send()
		return r.Write(p)
	}
	r.body = append(r.body, p...)
	return len(p), nil
}

func (r *recorder) Flush() {
	if r.isSent {
		http.NewResponseController(r.ResponseWriter).Flush()
	} else if r.WriteHeader(http.StatusOK); r.flushed < 0 {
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
	if err == nil && !r.isSent {
		r.WriteHeader(http.StatusOK)
		r.notKept, r.isSent = bodyBroken, true
	}
	return conn, buffers, err
}

// mayHaveGivenUp reports whether the handler has done what one does on a cancelled context: it has
// written an error, or nothing, which is then not the 200 that it looks like.
func (r *recorder) mayHaveGivenUp() bool {
	return r.status == 0 || r.status >= 400
}

// sendfileHeaders ask the web server in front to supply the body.
var sendfileHeaders = []string{"X-Sendfile", "X-Accel-Redirect", "X-Lighttpd-Send-File"}

// isTruncated reports whether the body is shorter than announced. That does not count if its client has
// left while it was sent, or if the connection was hijacked.
func (r *recorder) isTruncated() bool {
	header, length, size := r.header, r.length, len(r.body)+r.streamed
	if r.status == 0 {
		header = r.Header()
		length, _ = strconv.Atoi(header.Get("Content-Length"))
	}
	if size >= length || r.isHead || r.hasWriteFailed || r.notKept == bodyBroken {
		return false
	}
	return size > 0 || !slices.ContainsFunc(sendfileHeaders, func(name string) bool { return header.Get(name) != "" })
}

// isWholeSuccess reports whether the response is a success to which nothing could be added.
func (r *recorder) isWholeSuccess() bool {
	return r.status/100 == 2 && (len(r.body) == r.length || !r.mayHaveBody())
}

// finish is for when the handler has given its whole response.
func (r *recorder) finish() {
	r.isImplicit = r.status == 0
	r.WriteHeader(http.StatusOK)
}

// response returns a copy of what the handler has written.
func (r *recorder) response() *Response {
	response := &Response{Status: r.status, Header: r.ownHeader()}
	if r.notKept == "" {
		response.Body = append([]byte{}, r.body...)
	}
	return response
}

// send passes on what is held back.
func (r *recorder) send() {
	if r.isSent {
		return
	}
	r.isSent = true
	if r.isImplicit {
		r.setHeader(r.header)
		r.status = 0
	}
	if r.status == 0 {
		return
	}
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

// note gives the request's outcome to the instrumentation, if there is any.
func (r *recorder) note(outcome string) {
	if r.watch != nil {
		r.watch.Note(outcome)
	}
}
