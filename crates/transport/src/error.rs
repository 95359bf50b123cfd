//! Why a call has no answer.

use crate::wire::Broken;

/// Why a call has no answer, and whether its request may have reached the node.
#[derive(Debug, Clone, thiserror::Error)]
pub enum ConnectionError {
    /// No byte of the request was sent, and none will be.
    #[error("not sent")]
    NotSent(#[source] NotSent),
    /// The request was sent, at least in part. The connection broke before the answer.
    #[error("sent, but no response: the connection broke")]
    Lost(#[source] Broken),
    /// There was no answer within the budget. The request was sent or may still be sent. It was
    /// cancelled on the node.
    #[error("sent, but no response in time")]
    NoAnswer,
}

/// Why a request was not sent.
#[derive(Debug, Clone, thiserror::Error)]
pub enum NotSent {
    /// The connection was broken already.
    #[error("the connection is broken")]
    Broken(#[source] Broken),
    /// The connection was full for the whole budget.
    #[error("too many requests are in flight on the connection")]
    Full,
    /// The request is too large for a frame.
    #[error("the request is larger than a frame may be")]
    TooLarge,
}

impl ConnectionError {
    /// Whether the node may have got the request. Then the outcome of a command is unknown.
    #[must_use]
    pub fn is_sent(&self) -> bool {
        match self {
            Self::NotSent(_) => false,
            Self::Lost(_) | Self::NoAnswer => true,
        }
    }
}
