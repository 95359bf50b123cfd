package idempotency

import (
	"errors"

	"tenure"
)

// answerUncommitted is for a handler whose receipt has not committed. It returns the problem that
// replaces the response, or sends the response if that reports a failure.
func (m *Middleware) answerUncommitted(rec *recorder, blocker, failure error) (refusal *Problem) {
	reportsFailure := rec.status >= 400 || rec.status == 0 && failure != nil
	switch {
	case rec.isSent:
		return nil
	case errors.Is(blocker, tenure.ErrFingerprintMismatch):
		refusal = problem("key_reused")
	case errors.Is(blocker, tenure.ErrInProgress):
		refusal = problem("in_progress")
	case reportsFailure && !rec.isCut:
		rec.send()
		return nil
	default:
		m.log().Error("tenure: a handler responded without its receipt", "service", m.service, "error", blocker)
		refusal = problem("response_broken")
	}
	rec.discard()
	return refusal
}
