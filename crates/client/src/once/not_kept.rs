//! The mark of a record whose action has run, and whose result is not kept.

use std::sync::Arc;

use tenure_api::not_kept::{self, ERROR, ERROR_CHARS, KIND, REASON_CHARS};
use tenure_state_machine::Payload;

/// The name of the payload attribute in which a [`NotKept`] marker says why a result was not
/// stored, for example because it was too large.
pub const UNWRITTEN: &str = not_kept::UNWRITTEN;

/// A marker that is stored instead of a result, for example because the result was too large. It
/// tells duplicates that the action ran. The clients of all languages use the same format.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("its result was not kept: {reason}")]
pub struct NotKept {
    error: String,
    reason: String,
}

impl NotKept {
    /// Creates a marker that says why a result was not stored. `error` is a short code, such as
    /// `too_large`, truncated to 64 characters. `reason` is a readable message, truncated to 512
    /// characters, and must not quote the result.
    #[must_use]
    pub fn new(error: &str, reason: &str) -> Self {
        let error = error.chars().take(ERROR_CHARS).collect();
        Self { error, reason: reason.chars().take(REASON_CHARS).collect() }
    }

    pub(crate) fn too_large(size: usize, limit: usize) -> Self {
        Self::new("too_large", &format!("it has {size} bytes, and the limit is {limit}"))
    }

    /// The message of a serializer may quote the value, so it is not part of the reason.
    pub(crate) fn unencodable() -> Self {
        Self::new("unencodable", "it cannot be encoded")
    }

    pub(crate) fn lossy() -> Self {
        Self::new("unencodable", "it would replay as different data")
    }

    pub(crate) fn no_payload() -> Self {
        Self::new("no_payload", "the record was completed without one")
    }

    /// Parses the marker that was stored instead of a result. Returns `None` if `payload` is an
    /// ordinary result.
    #[must_use]
    pub fn of(payload: &Payload) -> Option<Self> {
        let attribute = |name| payload.attributes().get(name).map(String::as_str);
        let (error, reason) = (attribute(ERROR), attribute(UNWRITTEN));
        let is_mark = reason.is_some() || payload.kind() == Some(KIND);
        let error = error.unwrap_or("unencodable");
        is_mark.then(|| Self::new(error, reason.unwrap_or(error)))
    }

    /// Encodes this marker as a payload. Pass it to [`Lease::complete`](crate::Lease::complete) to
    /// record that the action ran but its result was not stored.
    #[must_use]
    pub fn mark(&self) -> Arc<Payload> {
        not_kept::mark(&self.error, &self.reason)
    }

    /// A short code for why the result was not stored, such as `too_large` or `unencodable`.
    #[must_use]
    pub fn error(&self) -> &str {
        &self.error
    }

    /// A readable message that says why the result was not stored.
    #[must_use]
    pub fn reason(&self) -> &str {
        &self.reason
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn any_text_makes_a_mark_that_reads_back() {
        for text in [String::new(), "\0\n".to_owned(), "\u{10ffff}".repeat(5000)] {
            let not_kept = NotKept::new(&text, &text);
            assert!(not_kept.mark().size() < not_kept::MARK_BYTES);
            assert_eq!(NotKept::of(&not_kept.mark()), Some(not_kept));
        }
    }

    #[test]
    fn either_the_type_or_the_attribute_is_a_mark() {
        let is_mark = |kind: Option<&str>, attribute: &str| {
            let attributes = BTreeMap::from([(attribute.to_owned(), "why".to_owned())]);
            let payload = Payload::new(kind.map(str::to_owned), Vec::new(), attributes).unwrap();
            NotKept::of(&payload).is_some()
        };
        assert!(is_mark(Some(KIND), ERROR) && is_mark(None, UNWRITTEN));
        assert!(!is_mark(Some("application/json"), ERROR));
    }
}
