//! Which responses ask for their request again, and how the lease ends after them.

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::response::Parts;
use serde::Deserialize;
use tenure_client::Cause;

use crate::problem::{MEDIA_TYPE, TYPE_PREFIX};

/// Why the lease ends, if this response is not final. If it were stored, it would be the answer to
/// all retries. `body` is empty unless it has been read whole.
pub(crate) fn retry_cause(head: &Parts, body: &[u8]) -> Option<Cause> {
    match head.status.as_u16() {
        // The request belongs elsewhere, needs credentials, or came too early.
        307 | 308 | 401 | 407 | 421 | 425 => Some(Cause::NotBegun),
        408 | 419 | 499 | 504 => Some(Cause::CutOff),
        100..200 | 429 | 500..600 => Some(Cause::Failed),
        400..500 if head.headers.contains_key(RETRY_AFTER) || is_retryable_refusal(head, body) => {
            Some(Cause::CutOff)
        }
        _ => None,
    }
}

/// Whether [`retry_cause`] depends on the body.
pub(crate) fn may_be_refusal(head: &Parts) -> bool {
    let field = head.headers.get(CONTENT_TYPE).and_then(|field| field.to_str().ok());
    let kind = field.and_then(|field| field.split(';').next()).unwrap_or_default();
    head.status.is_client_error() && kind.trim().eq_ignore_ascii_case(MEDIA_TYPE)
}

/// A handler may pass on the refusal of another service that uses Tenure.
fn is_retryable_refusal(head: &Parts, body: &[u8]) -> bool {
    #[derive(Deserialize)]
    struct Problem {
        r#type: String,
        retryable: bool,
    }
    may_be_refusal(head)
        && serde_json::from_slice::<Problem>(body)
            .is_ok_and(|problem| problem.retryable && problem.r#type.starts_with(TYPE_PREFIX))
}
