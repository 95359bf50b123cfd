//! The outcomes of a request for a lease.

use tenure_state_machine::{Fingerprint, Holder, Invalid, LeaseLost, Replay, Token};

use crate::call::error::CallError;
use crate::lease::guard::Lease;
use crate::once::withdrawal::OwnAttempt;

/// The outcome of a request for a lease.
///
/// This enum is closed: every other outcome is a [`LeaseError`].
#[derive(Debug)]
pub enum Leased<L = Lease> {
    /// The caller holds the record, and can run the action and complete the record. Check
    /// [`may_have_run`](crate::LeaseHandle::may_have_run) before you repeat a side effect.
    Held(L),
    /// The action has run before, and must not run again. The payload, if any, is the stored result
    /// or a [`NotKept`](crate::NotKept) marker.
    Replay(Replay),
}

impl Leased {
    /// Takes over the attempt that has led to this outcome. If an earlier send may still arrive,
    /// the guard withdraws the attempt after its lease has ended.
    pub(crate) fn resolve(&self, own: OwnAttempt, has_stray_send: bool) {
        if let (Self::Held(lease), Some(withdrawal), true) = (self, own.deferred(), has_stray_send)
        {
            lease.hold.withdraw_after_ending(withdrawal);
        }
    }
}

/// Why there is neither a lease nor a result. The caller must not run the action.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// An argument, such as the key or a duration, is not valid. Nothing was sent.
    #[error("the request is not valid")]
    Invalid(#[from] Invalid),
    /// Another attempt still holds the record after the wait. See also [`LeaseError::is_expired`].
    /// A SQL receipt that finds another holder's transaction still open also causes this error.
    /// Then the action has already started. An item that [`OnceMany::run`](crate::OnceMany::run)
    /// holds back behind an earlier item has this error too, and its fields describe no holder.
    #[error("{}", in_progress(*.retry_after_ms, *.token))]
    InProgress {
        /// What is left of the holder's lease, in milliseconds, or 1000 if a SQL receipt caused the
        /// error. Zero means that the lease has expired or was abandoned in a manual scope, where
        /// an operator must resolve it.
        retry_after_ms: u64,
        /// The holder's display name. Empty if it has none, or if a SQL receipt caused the error.
        holder: Holder,
        /// The current holder's fencing token, or the caller's own if a SQL receipt caused the
        /// error.
        token: Token,
        /// Whether this request and the holder's both have fingerprints (request hashes), and these
        /// differ. Always false if a SQL receipt caused the error.
        fingerprint_differs: bool,
    },
    /// The key was already used for a request with a different fingerprint (request hash).
    #[error("the key was used for a different request")]
    FingerprintMismatch {
        /// The fingerprint (hash) of the earlier request with this key.
        stored: Fingerprint,
        /// The fingerprint (hash) of this request.
        received: Fingerprint,
    },
    /// The record was acquired, but lost before it could be used or, for a key that a batch
    /// repeats, before its first item's result was stored.
    #[error("the lease was lost right after it was acquired")]
    LeaseLost(LeaseLost),
    /// The acquire was refused, reached no node, or has an unknown outcome. The client tries to
    /// give up a possible grant in the background, unless you set
    /// [`attempt`](crate::LeaseRequest::attempt): then the lease is left to expire.
    #[error("no response to the acquire")]
    Call(#[source] Box<CallError>),
    /// The record was acquired, but the cluster responded too slowly for the lease to be used
    /// safely. The client tries to give up the lease in the background, unless you set
    /// [`attempt`](crate::LeaseRequest::attempt): then the lease is left to expire.
    #[error("the lease was granted too late to use, and will expire")]
    TooSlow,
    /// [`Client::shutdown`](crate::Client::shutdown) was called. Nothing was sent.
    #[error("the client has been shut down")]
    Closed,
}

fn in_progress(retry_after_ms: u64, token: Token) -> String {
    match retry_after_ms {
        0 => format!(
            "in progress, and the lease of token {token} has expired: in this scope an operator \
             must resolve it, with `tenure lease hand-over`, `tenure lease complete` or `tenure \
             lease release`"
        ),
        _ => {
            format!(
                "in progress elsewhere; its lease expires in {retry_after_ms} ms unless it \
                is extended"
            )
        }
    }
}

impl LeaseError {
    /// Whether the record is in progress under a lease that has expired or was abandoned, in a
    /// scope whose takeover policy is manual. Retries fail until the holder finishes or an operator
    /// acts.
    #[must_use]
    pub fn is_expired(&self) -> bool {
        matches!(self, Self::InProgress { retry_after_ms: 0, .. })
    }

    /// Whether the request itself is wrong, so that every retry fails.
    pub(crate) fn is_permanent(&self) -> bool {
        matches!(self, Self::Invalid(_) | Self::FingerprintMismatch { .. })
    }
}

impl From<CallError> for LeaseError {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
}
