//! The errors of [`crate::Once::run`].

use std::sync::Arc;

use tenure_state_machine::{Holder, Payload};

use crate::lease::guard::Lease;
use crate::lease::held::Lost;
use crate::lease::hold::CompleteError;
use crate::lease::steps::Blocked;
use crate::once::leased::LeaseError;
use crate::once::not_kept::NotKept;
use crate::value::codec::CodecError;

/// When to retry after another holder's open transaction, whose end is not known.
const RECEIPT_RETRY_MS: u64 = 1000;

/// Why [`crate::Once::run`] has no result. With the first group of errors, the action did not run
/// here. With the second, it ran in part. With the third, it ran to its end.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OnceError<T, E> {
    /// Not run: the caller got neither a lease nor a result.
    #[error("not run: no lease and no result")]
    Lease(#[source] LeaseError),
    /// Not run here: the action ran before, but the record has no result of this type. If it has no
    /// result at all, [`OnceError::not_kept`] says why.
    #[error("run before, and {}", unreadable(.payload.as_deref(), .source.as_ref()))]
    Unreadable {
        /// The recorded payload.
        payload: Option<Arc<Payload>>,
        /// Why the result cannot be decoded. `None` if the record has no result.
        #[source]
        source: Option<CodecError>,
    },

    /// Run in part: the action returned this error. Its lease has ended as [`crate::Cause`] says.
    #[error("the action failed, and may run again")]
    Action(E),
    /// Run in part: the lease was lost, and the action was dropped.
    #[error("the action was stopped: its lease was lost")]
    LeaseLost(#[source] Lost),

    /// Run, but not recorded: the result is over the limit. The lease is still held, with
    /// heartbeats. Record a smaller result with [`Lease::complete`]. If the lease is dropped or
    /// the client is closed before, the record is completed with a mark ([`NotKept`]), so the action
    /// does not run again.
    #[error("run, not recorded: the result has {size} bytes, the limit is {limit}")]
    TooLarge {
        /// The value that the action returned.
        value: T,
        /// The lease, which is still held. Use it to record a smaller result.
        lease: Lease,
        /// The limit, in bytes.
        limit: usize,
        /// The size of the result as it would be stored, in bytes.
        size: usize,
    },
    /// The action ran, but its result is not recorded, or the outcome is unknown. Unless `source`
    /// says that the lease was lost, the lease is still held, and the recording continues in the
    /// background, even if this error is dropped: see [`Lease::complete`].
    #[error("run, not recorded")]
    NotRecorded {
        /// The value that the action returned.
        value: T,
        /// The lease under which the action ran.
        lease: Lease,
        /// Why the result was not recorded.
        #[source]
        source: CompleteError,
    },
    /// Run, but the result could not be encoded or, with [`crate::Once::strict`], read back. The record
    /// is COMPLETE with a mark, so the action does not run again. Duplicates get [`OnceError::not_kept`].
    #[error("run, and recorded without its result, which cannot be written")]
    Unwritten {
        /// The value that the action returned.
        value: T,
        /// Why the result could not be encoded or read back.
        #[source]
        source: CodecError,
    },
    /// Run, but not recorded: the action returned although one of its receipts has not committed. The
    /// lease is abandoned. A mismatch and an open transaction are [`OnceError::Lease`] instead.
    #[error("not recorded: a receipt has not committed")]
    Receipt(#[source] Blocked),
}

fn not_kept(payload: Option<&Payload>) -> NotKept {
    payload.and_then(NotKept::of).unwrap_or_else(NotKept::no_payload)
}

fn unreadable(payload: Option<&Payload>, source: Option<&CodecError>) -> String {
    source.map_or_else(|| not_kept(payload).to_string(), |_| "its result cannot be read".to_owned())
}

impl<T, E> OnceError<T, E> {
    /// The error of an action that has returned a value in spite of a blocked receipt.
    pub(crate) fn blocked(lease: &Lease, blocked: Blocked) -> Self {
        match blocked {
            Blocked::Mismatch { stored, received } => {
                Self::Lease(LeaseError::FingerprintMismatch { stored, received })
            }
            Blocked::InProgress => Self::Lease(LeaseError::InProgress {
                retry_after_ms: RECEIPT_RETRY_MS,
                holder: Holder::default(),
                token: lease.token(),
                fingerprint_differs: false,
            }),
            Blocked::Unfinished | Blocked::Unknown => Self::Receipt(blocked),
        }
    }

    /// The error of an action that has failed. A receipt's refusal looks like the cluster's, whatever
    /// the action has made of it.
    pub(crate) fn failed(lease: &Lease, error: E) -> Self {
        match lease.blocked().map(|blocked| Self::blocked(lease, blocked)) {
            Some(refusal @ Self::Lease(_)) => refusal,
            _ => Self::Action(error),
        }
    }

    /// Why there is no result, if the action ran before and its record has none.
    #[must_use]
    pub fn not_kept(&self) -> Option<NotKept> {
        let Self::Unreadable { payload, source: None } = self else { return None };
        Some(not_kept(payload.as_deref()))
    }

    /// Whether the record's lease has expired in a manual scope, so that no retry gets the record
    /// until an operator acts. See [`LeaseError::is_expired`].
    #[must_use]
    pub fn is_expired(&self) -> bool {
        matches!(self, Self::Lease(error) if error.is_expired())
    }

    /// The result, if the action has run to its end.
    pub fn into_value(self) -> Option<T> {
        match self {
            Self::TooLarge { value, .. }
            | Self::NotRecorded { value, .. }
            | Self::Unwritten { value, .. } => Some(value),
            Self::Lease(_)
            | Self::Unreadable { .. }
            | Self::Action(_)
            | Self::LeaseLost(_)
            | Self::Receipt(_) => None,
        }
    }
}
