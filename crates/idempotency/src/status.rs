//! What the status of a response says about its request.

use http::StatusCode;
use tenure_client::Cause;

/// Whether a status is final for its request. Any other status, if it were stored, would be the
/// answer to all retries.
pub(crate) fn is_final(status: StatusCode) -> bool {
    let has_failed = matches!(status.as_u16(), 100..200 | 408 | 429 | 500..600);
    !has_failed && !is_turned_away(status)
}

/// Why the lease ends after a response that is not stored.
pub(crate) fn cause(status: StatusCode) -> Cause {
    if is_turned_away(status) { Cause::NotBegun } else { Cause::Failed }
}

/// Whether nothing was done: the request belongs elsewhere, needs credentials, or came too early.
fn is_turned_away(status: StatusCode) -> bool {
    matches!(status.as_u16(), 307 | 308 | 401 | 407 | 421 | 425)
}
