//! A host is known by its number. Its address and its links follow from that.

/// One direction of a link: from one host to another.
pub(crate) type Direction = (usize, usize);

pub(crate) fn address(host: usize) -> String {
    format!("10.99.0.{host}")
}
