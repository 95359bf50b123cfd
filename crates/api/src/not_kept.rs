//! The mark that completes a record in place of a result that is not kept. The leader and the clients
//! of all languages write and read the same mark.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_state_machine::Payload;

/// The media type of the mark.
pub const KIND: &str = "application/vnd.tenure.no-result";
/// The attribute with the name of the cause.
pub const ERROR: &str = "error";
/// The attribute with the reason.
pub const UNWRITTEN: &str = "tenure-unwritten";
/// Maximum characters in the name of the cause.
pub const ERROR_CHARS: usize = 64;
/// Maximum characters in the reason.
pub const REASON_CHARS: usize = 512;
/// Every mark is smaller than this many bytes, so no limit on results may be lower.
pub const MARK_BYTES: usize = 4096;

/// Makes a mark. `error` names the cause, and `reason` explains it. Both are cut at their limits.
#[must_use]
pub fn mark(error: &str, reason: &str) -> Arc<Payload> {
    let attributes = [(ERROR, error, ERROR_CHARS), (UNWRITTEN, reason, REASON_CHARS)]
        .map(|(name, text, chars)| (name.to_owned(), text.chars().take(chars).collect()));
    let mark = Payload::new(Some(KIND.to_owned()), Vec::new(), BTreeMap::from(attributes));
    let Ok(mark) = mark else { unreachable!("a mark is within the limits of a payload") };
    Arc::new(mark)
}

/// A result that exceeds the maximum result size of its scope.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Oversized {
    /// Bytes of its body, type and attributes.
    pub size: u64,
    /// The maximum, in bytes.
    pub limit: u64,
}

impl Oversized {
    /// None if the result is within the limit.
    #[must_use]
    pub fn of(result: &Payload, limit: u64) -> Option<Self> {
        let size = u64::try_from(result.size()).unwrap_or(u64::MAX);
        (size > limit).then_some(Self { size, limit })
    }

    /// The mark that is stored in place of the result.
    #[must_use]
    pub fn mark(self) -> Arc<Payload> {
        mark("too_large", &self.to_string())
    }
}

impl fmt::Display for Oversized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "it has {} bytes, and the limit of its scope is {}", self.size, self.limit)
    }
}
