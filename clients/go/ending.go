package tenure

import (
	"context"
	"errors"
	"fmt"
	"slices"
)

// An Ending is a way in which a lease ends without a result: [Release], [Abandon] or [Keep].
type Ending string

const (
	// Release deletes the record. The next caller runs the action as if it were the first.
	Release Ending = "release"
	// Abandon ends the lease immediately but keeps the record. The next holder sees
	// [Lease.MayHaveRun]. In a manual scope the record waits for an operator.
	Abandon Ending = "abandon"
	// Keep stops the heartbeats and lets the lease expire. Until the record's TTL ends, the next
	// holder sees [Lease.MayHaveRun]. In a manual scope the record waits for an operator.
	Keep Ending = "keep"
)

// An action wraps one of these in its error to say what it knows of its effect.
var (
	// ErrUnsure is for an action to return if its side effect may have happened, or may still
	// happen. The lease is then left to expire instead of being released. See [Unsure].
	ErrUnsure = errors.New("the action may have had its effect")
	// ErrNotBegun is for an action to return if it certainly had no side effect. It allows the
	// lease to be released, even in a manual scope. The record still stays in some cases, for
	// example in [OnceTogether], after [Lease.Keep], or if an earlier attempt may have run: see
	// [Lease.End].
	ErrNotBegun = errors.New("the action has not begun")
)

// Unsure wraps the error of an action whose side effect may have happened, such as a payment
// timeout. The lease is then left to expire instead of being released, as with [Keep]. Unsure(nil)
// is nil.
func Unsure(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrUnsure, err)
}

// spent is an error without its ErrNotBegun, which speaks of one action only. An outer action that
// passes the error on may have had its effect.
type spent struct{ error }

func (e spent) Is(target error) bool { return target != ErrNotBegun && errors.Is(e.error, target) }
func (e spent) As(target any) bool   { return errors.As(e.error, target) }

// errFailed stands for an error that is not known, and errCutOff for one that must leave a trace.
var (
	errFailed = errors.New("the action has failed")
	errCutOff = fmt.Errorf("the action was cut off: %w", context.Canceled)
)

// facts are what a holder knows when its action has stopped.
type facts struct {
	grant         *Grant
	err           error  // of the action
	isCut         bool   // the caller's context has ended
	isKept        bool   // Keep was called, a complete was tried, or the lease counts as lost
	onError       Ending // the caller's own choice
	hasReceipt    bool   // a receipt exists, or may
	isPastMaxHold bool   // the time of WithMaxHold is over
	isLock        bool   // the next holder needs no trace of this one, except in a manual scope
	wasAsked      bool   // the action checks for an earlier effect, and so relies on the record
}

// chooseEnding is the one place that decides how a lease ends without a result.
func chooseEnding(f facts) Ending {
	ending := endingByError(f)
	if ending == Release && f.hasReceipt {
		return Abandon
	}
	return ending
}

func endingByError(f facts) Ending {
	switch {
	case f.isKept || errors.Is(f.err, ErrUnsure):
		return Keep
	case f.isPastMaxHold && f.onError == Keep:
		return Keep
	case f.isPastMaxHold:
		return Abandon
	case f.err == nil:
		return Release
	case errors.Is(f.err, ErrNotBegun):
		if f.grant.MayHaveRun() {
			return Abandon
		}
		return Release
	case f.isLock && !f.grant.Manual:
		return Release
	case f.isCut || isInterruption(f.err):
		return Abandon
	case f.onError != "":
		return f.onError
	case f.wasAsked || f.grant.MayHaveRun() || f.grant.Manual:
		return Abandon
	}
	return Release
}

// isInterruption reports whether an error has a cancellation or a timeout anywhere in its tree.
func isInterruption(err error) bool {
	if timeout, ok := err.(interface{ Timeout() bool }); ok && timeout.Timeout() {
		return true
	}
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) {
		return true
	}
	switch wrapper := err.(type) {
	case interface{ Unwrap() error }:
		return isInterruption(wrapper.Unwrap())
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(wrapper.Unwrap(), isInterruption)
	}
	return false
}
