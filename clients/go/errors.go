package tenure

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tenure/internal/wire"
)

// The kinds of errors, for [errors.Is].
var (
	// ErrInProgress is the kind of [InProgressError].
	ErrInProgress = errors.New("tenure: the record is in progress")
	// ErrAlreadyComplete is the kind of [AlreadyCompleteError].
	ErrAlreadyComplete = errors.New("tenure: the record is complete")
	// ErrFingerprintMismatch is the kind of [FingerprintMismatchError].
	ErrFingerprintMismatch = errors.New("tenure: the key was used for another request")
	// ErrLeaseLost is the kind of [LeaseLostError].
	ErrLeaseLost = errors.New("tenure: lease lost")
	// ErrTooLarge is the kind of [TooLargeError].
	ErrTooLarge = errors.New("tenure: the payload is too large")
	// ErrUnknown is the kind of [UnknownError].
	ErrUnknown = errors.New("tenure: the outcome is unknown")
	// ErrNotRecorded is the kind of [NotRecordedError].
	ErrNotRecorded = errors.New("tenure: the action ran, its result is not recorded")

	// ErrUnavailable means that no node took the request in time. Nothing has changed.
	ErrUnavailable = errors.New("tenure: no node took the request in time")
	// ErrClosed means that the client is closed, and acquires nothing any more.
	ErrClosed = errors.New("tenure: the client is closed")
	// ErrUnencodable means that the codec cannot store a result. The record is complete without one.
	ErrUnencodable = errors.New("it cannot be serialized")
	// ErrNotKept means that the action ran before, and its result was too large or not encodable.
	ErrNotKept = errors.New("tenure: the action ran before: its result was not kept")
	// ErrUnreadable means that the action ran before, and its result is not of the caller's type.
	ErrUnreadable = errors.New("tenure: the action ran before: the codec cannot decode the stored payload")
	// ErrReceipt means that a [Transaction] cannot write or use its receipt: the table is missing, the
	// result cannot be stored, or the receipt is unfinished.
	ErrReceipt = errors.New("tenure: receipt error")

	// ErrInvalidArgument is the [RefusedError] for a value that is not valid.
	ErrInvalidArgument error = code("invalid_argument")
	// ErrUnauthenticated is the [RefusedError] for a credential that is missing, unknown or expired.
	ErrUnauthenticated error = code("unauthenticated")
	// ErrPermissionDenied is the [RefusedError] for a credential that does not allow the call.
	ErrPermissionDenied error = code("permission_denied")
	// ErrAbsent is the [RefusedError] of [Client.Get] for a record that does not exist.
	ErrAbsent error = code("absent")
)

// A code is the kind of the refusals that have it.
type code string

func (c code) Error() string { return "tenure: " + string(c) }

// A RefusedError is a refusal that has no type of its own. Nothing has changed.
type RefusedError struct {
	// Code is one of the HTTP API, such as "invalid_argument" or "quota_exceeded".
	Code   string
	Detail string
	// Field names the value that is not valid, if there is one.
	Field string
	// Verb is what the credential lacks, after "permission_denied".
	Verb string
	// Position is the index of the record that is concerned, in a command for several.
	Position int
	// RetryAfter is when a rate or a hold ends, if the node has said so.
	RetryAfter time.Duration
}

func (e *RefusedError) Error() string {
	words := strings.FieldsFunc(e.Detail, func(r rune) bool { return r == ' ' || r == ':' })
	if e.Field == "" || slices.Contains(words, e.Field) {
		return fmt.Sprintf("tenure: %s: %s", e.Code, e.Detail)
	}
	return fmt.Sprintf("tenure: %s: %s: %s", e.Code, e.Field, e.Detail)
}

// Is reports whether target is the sentinel error for e.Code, so that [errors.Is] matches
// [ErrInvalidArgument], for example.
func (e *RefusedError) Is(target error) bool { return target == code(e.Code) }

func invalid(field, format string, args ...any) error {
	return &RefusedError{Code: "invalid_argument", Field: field, Detail: fmt.Sprintf(format, args...)}
}

// An InProgressError means that another attempt holds the record. The action did not run here, and
// if that holder dies, only another call runs it.
type InProgressError struct {
	Holder string
	// RetryAfter is what is left of the holder's lease.
	RetryAfter time.Duration
	// Expired means that the lease has ended in a manual scope. No retry helps until an operator acts.
	Expired bool
	// FingerprintDiffers means that the holder has another fingerprint.
	FingerprintDiffers bool
	// Position is the index of the record, in a command for several.
	Position int
}

func (e *InProgressError) Error() string {
	held := "tenure: held by " + cmp.Or(e.Holder, "another attempt")
	if e.Expired {
		return held + ": its lease has expired in a manual scope, so an operator must check whether " +
			"the action had its effect, and then complete or release the record"
	}
	return fmt.Sprintf("%s: its lease expires in %d ms unless it is extended", held, e.RetryAfter.Milliseconds())
}

// Is matches [ErrInProgress].
func (e *InProgressError) Is(target error) bool { return target == ErrInProgress }

// An AlreadyCompleteError means that there is no lease to be had, because the action is done.
type AlreadyCompleteError struct {
	// Token is that of the holder that has completed the record.
	Token uint64
	// Payload is nil if the record has no result.
	Payload            *Payload
	Completed, Expires ClusterTime

	codec Codec
}

func (e *AlreadyCompleteError) Error() string { return ErrAlreadyComplete.Error() }

// Is matches [ErrAlreadyComplete].
func (e *AlreadyCompleteError) Is(target error) bool { return target == ErrAlreadyComplete }

// Decode stores the result in the value to which v points. Without a result it leaves that alone.
// Its error matches [ErrNotKept] or [ErrUnreadable].
func (e *AlreadyCompleteError) Decode(v any) error {
	return decode(e.codec, e.Payload, v)
}

// A FingerprintMismatchError means that the key was used before for another request.
type FingerprintMismatchError struct {
	Stored, Received string
	// Position is the index of the record, in a command for several.
	Position int
}

func (e *FingerprintMismatchError) Error() string {
	return fmt.Sprintf("tenure: the record's fingerprint is %s, the request's is %s", e.Stored, e.Received)
}

// Is matches [ErrFingerprintMismatch].
func (e *FingerprintMismatchError) Is(target error) bool { return target == ErrFingerprintMismatch }

// A LeaseLostError means that a token holds nothing, or cannot be counted on to.
type LeaseLostError struct {
	// Reason is "absent", "stolen" or "completed" if a node has said so. A [Lease] also uses
	// "expired" if no heartbeat was answered in time, "max_hold" after [WithMaxHold], and
	// "completed", "released", "abandoned" and "kept" after its own end.
	Reason string
	// CurrentToken is the token that has stolen or completed the record, or 0.
	CurrentToken uint64
	// Position is the index of the record, in a command for several.
	Position int
}

func (e *LeaseLostError) Error() string {
	if e.Reason == reasonMaxHold {
		return ErrLeaseLost.Error() + ": it was held for longer than WithMaxHold allows"
	}
	return fmt.Sprintf("%v: the record is %s", ErrLeaseLost, e.Reason)
}

// Is matches [ErrLeaseLost].
func (e *LeaseLostError) Is(target error) bool { return target == ErrLeaseLost }

// A TooLargeError means that a payload is over its limit. The lease stays: complete with less.
type TooLargeError struct {
	// Limit is 0 if it is that of a gateway, which does not name it.
	Size, Limit int
}

func (e *TooLargeError) Error() string {
	if e.Limit == 0 {
		return fmt.Sprintf("tenure: the payload has %d bytes, and a gateway refused it with 413", e.Size)
	}
	return fmt.Sprintf("tenure: the payload has %d bytes, the limit is %d", e.Size, e.Limit)
}

// Is matches [ErrTooLarge].
func (e *TooLargeError) Is(target error) bool { return target == ErrTooLarge }

// An UnknownError means that a command may have committed, or still may. It is always safe to send
// the command again with the same token, or with [WithAttempt].
type UnknownError struct {
	// Attempt is that of an acquire. It is empty if the client withdraws it: see [WithoutResume].
	Attempt string
	// Err is the last that was seen: an obstacle, the end of the context, or the refusal of a later
	// send, which does not tell what became of the earlier one.
	Err error
}

func (e *UnknownError) Error() string { return ErrUnknown.Error() + ": " + unprefixed(e.Err) }

// Is matches [ErrUnknown].
func (e *UnknownError) Is(target error) bool { return target == ErrUnknown }

func (e *UnknownError) Unwrap() error { return e.Err }

// A NotRecordedError means that the action has returned, and its result is not recorded, or not yet.
// [Once] returns the value beside it. What follows depends on Err:
//
//   - [ErrLeaseLost]: nothing. Another holder may run the action again.
//   - [ErrUnencodable]: the record is complete, and duplicates get [ErrNotKept].
//   - [ErrTooLarge]: the same, unless Lease.Complete stores less before the lease is closed. Once
//     closes it after one more lease, or when the client is closed.
//   - Any other: heartbeats and retries go on for [Config.RecordWithin].
type NotRecordedError struct {
	Lease *Lease
	Err   error
}

func (e *NotRecordedError) Error() string { return ErrNotRecorded.Error() + ": " + unprefixed(e.Err) }

// Is matches [ErrNotRecorded].
func (e *NotRecordedError) Is(target error) bool { return target == ErrNotRecorded }

func (e *NotRecordedError) Unwrap() error { return e.Err }

func unprefixed(err error) string {
	return strings.TrimPrefix(fmt.Sprint(err), "tenure: ")
}

// interruption is the error of a context that has ended. It matches both its Err and its cause.
func interruption(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if errors.Is(cause, err) {
		return cause
	}
	return fmt.Errorf("%w: %w", err, cause)
}

// refusal is the error for a node's problem.
func refusal(a *wire.Answer) error {
	retryAfter := time.Duration(a.RetryAfterMs) * time.Millisecond
	switch {
	case a.Code == "in_progress":
		return &InProgressError{a.Holder, retryAfter, a.Expired, a.FingerprintDiffers, a.Position}
	case a.Code == "fingerprint_mismatch":
		return &FingerprintMismatchError{a.Stored, a.Received, a.Position}
	case a.Code == "lease_lost":
		return &LeaseLostError{a.Reason, a.CurrentToken, a.Position}
	case a.Code == "payload_too_large" && (a.Limit > 0 || a.Size > 0):
		return &TooLargeError{a.Size, a.Limit}
	}
	return &RefusedError{cmp.Or(a.Code, "without a code"), a.Detail, a.Field, a.Verb, a.Position, retryAfter}
}

// as is [errors.As] for a type.
func as[E error](err error) (found E, ok bool) {
	ok = errors.As(err, &found)
	return found, ok
}
