package wire

import (
	"errors"
	"net/http"
	"slices"
)

// A Denial is a refusal of this caller that a call retries until its timeout, as it does an outage.
// If the nodes differ, the greatest value counts.
type Denial int

const (
	NotDenied Denial = iota
	// DeniedByGateway means that a gateway's authentication or rate limit has refused the call.
	DeniedByGateway
	// RateLimited means that the credential has exceeded its request rate.
	RateLimited
)

func (r *result) denial() Denial {
	statuses := []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusTooManyRequests}
	switch {
	case r.answer.Code == "overloaded" && r.answer.Cause == "rate_limit":
		return RateLimited
	case r.answer.Code == "" && r.answer.Outcome == "" && slices.Contains(statuses, r.status):
		return DeniedByGateway
	}
	return NotDenied
}

type deniedError struct {
	error
	denial Denial
}

func (e *deniedError) Unwrap() error { return errors.Unwrap(e.error) }

// Mark returns an error with the text and the cause of err, in which [DenialOf] finds d.
func (d Denial) Mark(err error) error {
	if d == NotDenied {
		return err
	}
	return &deniedError{err, d}
}

// DenialOf returns the denial that has caused err.
func DenialOf(err error) Denial {
	if denied, ok := errors.AsType[*deniedError](err); ok {
		return denied.denial
	}
	return NotDenied
}
