//! The caller's place in a distributed trace, as in W3C Trace Context.

use std::fmt;
use std::num::{NonZeroU64, NonZeroU128};

use serde::{Deserialize, Serialize};

/// The span from which a request comes. Its text is the value of the header `traceparent`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceParent {
    /// The id of the trace.
    pub trace_id: NonZeroU128,
    /// The id of the span.
    pub span_id: NonZeroU64,
    /// Whether the caller records this trace. A node does as its caller does.
    pub sampled: bool,
}

impl TraceParent {
    /// The name of the HTTP header.
    pub const HEADER: &str = "traceparent";

    /// Reads the value of the header. None if it is malformed: the standard says to ignore it then.
    #[must_use]
    pub fn read(value: &[u8]) -> Option<Self> {
        let mut parts = str::from_utf8(value).ok()?.split('-');
        let mut hex = |digits| {
            let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let part =
                parts.next().filter(|part| part.len() == digits && part.bytes().all(is_digit));
            u128::from_str_radix(part?, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (hex(2)?, hex(32)?, hex(16)?, hex(2)?);
        // Only later versions may have more parts.
        if version == 0xff || (version == 0 && parts.next().is_some()) {
            return None;
        }
        Self::new(trace_id, span_id.try_into().ok()?, flags & 1 == 1)
    }

    /// None if an id is zero, which means that there is no span.
    #[must_use]
    pub fn new(trace_id: u128, span_id: u64, sampled: bool) -> Option<Self> {
        Some(Self {
            trace_id: trace_id.try_into().ok()?,
            span_id: span_id.try_into().ok()?,
            sampled,
        })
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, u8::from(self.sampled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_well_formed_header_is_read() {
        let read = |text: &str| TraceParent::read(text.as_bytes());
        let good = "00-0000000000000000000000000000000a-000000000000000b-01";
        assert_eq!(read(good), TraceParent::new(10, 11, true));
        assert_eq!(read(good).unwrap().to_string(), good);
        assert_eq!(read(&good.replace("-01", "-02")), TraceParent::new(10, 11, false));
        assert_eq!(read(&format!("{}-more", good.replacen("00", "01", 1))), read(good));
        let mistakes = [
            ("a", "0"),
            ("b", "0"),
            ("a", "A"),
            ("00", "ff"),
            ("-0", "-+"),
            ("-01", ""),
            ("-01", "-01-"),
        ];
        for (right, wrong) in mistakes {
            assert_eq!(read(&good.replacen(right, wrong, 1)), None, "{right} as {wrong}");
        }
    }
}
