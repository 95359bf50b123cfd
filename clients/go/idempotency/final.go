package idempotency

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"tenure"
)

// statusPageExpired is what some frameworks answer to an expired CSRF token.
const statusPageExpired = 419

// statusClientClosed is what nginx and gRPC gateways answer to a cancelled request.
const statusClientClosed = 499

// notBegun are the statuses which say that the request was not carried out, and ask for it again.
var notBegun = []int{307, 308, 401, 407, 421, 425}

// For [tenure.Lease.End]: an error of the handler's own, and one that abandons the lease.
var (
	errFailed     = errors.New("the handler has failed")
	errUnfinished = fmt.Errorf("the handler has given no final response: %w", context.Canceled)
	// errDisconnected is the cause of a handler's context after [Options.DisconnectTimeout].
	errDisconnected = fmt.Errorf("the client has disconnected: %w", context.Canceled)
)

// IsFinal reports whether a response with this status is stored and replayed by default. It is
// false for 1xx, and for the statuses that ask the client to retry: 307, 308, 401, 407, 408, 419,
// 421, 425, 429, 499 and 5xx.
func IsFinal(status int) bool {
	return status >= 200 && status < statusClientClosed && status != 408 && status != statusPageExpired && status != 429 &&
		!slices.Contains(notBegun, status)
}

// IsFinal reports whether the response is stored and replayed by default. It is false if the
// response asks the client to retry: by its status (see [IsFinal]), as a 4xx with Retry-After, or
// as one of Tenure's own retryable errors.
func (r *Response) IsFinal() bool {
	return IsFinal(r.Status) && !r.asksForRetry()
}

func (r *Response) asksForRetry() bool {
	if r.Status/100 != 4 {
		return false
	}
	if r.Status == statusPageExpired || r.Status == statusClientClosed || len(r.Header.Values("Retry-After")) > 0 {
		return true
	}
	var p Problem
	mediaType, _, _ := strings.Cut(r.Header.Get("Content-Type"), ";")
	return strings.EqualFold(strings.TrimSpace(mediaType), problemType) &&
		json.Unmarshal(r.Body, &p) == nil && p.Retryable && strings.HasPrefix(p.Type, problemPrefix)
}

// ending returns the error that ends the lease of a response which is not stored. failure is the
// handler's own error, if that is known.
func (r *Response) ending(failure error) error {
	switch {
	case slices.Contains(notBegun, r.Status):
		return errors.Join(failure, tenure.ErrNotBegun)
	case r.Status == http.StatusRequestTimeout, r.Status == http.StatusGatewayTimeout,
		r.Status != http.StatusTooManyRequests && r.asksForRetry(),
		// It has begun another answer, and so may have had its effect.
		failure != nil && IsFinal(r.Status):
		return errors.Join(failure, errUnfinished)
	}
	return cmp.Or(failure, errFailed)
}
