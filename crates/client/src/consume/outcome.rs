//! The result and the errors of [`crate::Consume::run`].

use std::time::Duration;

use tenure_state_machine::{Fingerprint, Invalid};

use crate::lease::held::Lost;
use crate::lease::steps::Blocked;
use crate::once::leased::LeaseError;

const DELAY_MIN: Duration = Duration::from_secs(1);
const DELAY_MAX: Duration = Duration::from_secs(5);

/// A message that is done, and that the consumer may acknowledge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Consumed {
    /// True if this call ran the action, and false if the message was a duplicate.
    pub ran: bool,
    /// False if the action has returned, but the cluster has not stored that. The client keeps
    /// trying in the background, unless the lease was lost. A duplicate may then run again.
    pub recorded: bool,
}

impl Consumed {
    pub(crate) const DUPLICATE: Self = Self { ran: false, recorded: true };
}

/// Why a message is not done. Only a mismatch and an invalid key are the message's fault.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumeError<E> {
    /// The action's own error.
    #[error("the action failed, and may run again")]
    Action(E),
    /// The call's wait has passed, or the client was closed.
    #[error(transparent)]
    RetryLater(#[from] RetryLater),
    /// The key was completed for a different message.
    #[error("the key was used for a different message")]
    FingerprintMismatch {
        /// The fingerprint of the earlier message.
        stored: Fingerprint,
        /// The fingerprint of this message.
        received: Fingerprint,
    },
    /// The key or a setting is invalid, or the call is inside an action for the same record.
    #[error("the request is not valid")]
    Invalid(#[from] Invalid),
    /// The action was dropped at the end of [`Consume::max_hold`](crate::Consume::max_hold).
    #[error("the action was stopped: it ran for longer than max_hold")]
    MaxHold,
    /// The action returned, but one of its receipts has not committed. The lease was abandoned.
    #[error("not recorded: a receipt has not committed")]
    Receipt(#[source] Blocked),
}

impl<E> ConsumeError<E> {
    pub(super) fn blocked(blocked: Blocked) -> Self {
        match blocked {
            Blocked::Mismatch { stored, received } => {
                Self::FingerprintMismatch { stored, received }
            }
            other => Self::Receipt(other),
        }
    }
}

/// A request to deliver a message again without counting an attempt. The message is not at fault.
#[derive(Debug, Clone, thiserror::Error)]
#[error("deliver the message again in {delay:?}")]
#[non_exhaustive]
pub struct RetryLater {
    /// When to deliver the message again: in 1 to 5 seconds.
    pub delay: Duration,
    /// The call's last obstacle.
    #[source]
    pub cause: RetryCause,
}

/// What has kept a message from being done.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum RetryCause {
    /// The call got no lease.
    #[error(transparent)]
    Lease(LeaseError),
    /// The action lost its lease.
    #[error(transparent)]
    Lost(Lost),
    /// Another holder's transaction has claimed the action's receipt.
    #[error(transparent)]
    Receipt(Blocked),
}

impl<E> From<RetryCause> for ConsumeError<E> {
    fn from(cause: RetryCause) -> Self {
        let delay = match &cause {
            RetryCause::Lease(LeaseError::InProgress { retry_after_ms: left @ 1.., .. }) => {
                Duration::from_millis(*left).clamp(DELAY_MIN, DELAY_MAX)
            }
            RetryCause::Receipt(_) => DELAY_MIN,
            RetryCause::Lease(_) | RetryCause::Lost(_) => DELAY_MAX,
        };
        Self::RetryLater(RetryLater { delay, cause })
    }
}
