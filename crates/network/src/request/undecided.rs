//! What is known about a request that was not decided.
//!
//! Users rely on this: a *refused* command never commits, and an *unknown* one may. Three modules
//! can tell the difference, and return this type: the proposer for log entries
//! ([`crate::leader::propose`]), the forwarder for requests to the leader
//! ([`crate::router::forward`]), and the membership for changes by openraft
//! ([`crate::membership::changes`]). Only [`Undecided::refusal`] turns it into an answer to the
//! client.

// An outcome that is added must not count as refused by default.
#![warn(clippy::wildcard_enum_match_arm)]

use std::io;
use std::time::Duration;

use tenure_api::Refusal;
use tenure_state_machine::ClusterVersion;

/// Pause before a request that was not proposed is tried again, if no change of the leader ends it
/// earlier.
pub(crate) const PAUSE: Duration = Duration::from_millis(25);

pub(crate) type Outcome<T> = Result<T, Undecided>;

/// Why a request was not decided.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Undecided {
    /// Nothing was proposed, and nothing will be. The request may be sent to another node.
    NotProposed,
    /// Nothing was proposed, and nothing will be. Another node would refuse it too.
    Refused(Refusal),
    /// The request may have committed, or may still commit.
    Unknown,
}

impl Undecided {
    /// The deadline passed before anything was proposed.
    pub(crate) fn timed_out() -> Self {
        Self::Refused(Refusal::NoLeader)
    }

    /// The answer to the client if no other node is tried.
    pub(crate) fn refusal(self) -> Refusal {
        match self {
            Self::NotProposed => Refusal::NoLeader,
            Self::Refused(refusal) => refusal,
            Self::Unknown => Refusal::OutcomeUnknown,
        }
    }
}

/// Translates the refusal of another node.
impl From<Refusal> for Undecided {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NotLeader { .. } | Refusal::NoLeader | Refusal::ShuttingDown => {
                Self::NotProposed
            }
            Refusal::OutcomeUnknown => Self::Unknown,
            Refusal::InvalidArgument { .. }
            | Refusal::PayloadTooLarge { .. }
            | Refusal::Overloaded { .. }
            | Refusal::StorageFull
            | Refusal::VersionNotFinalized { .. }
            | Refusal::Unauthenticated
            | Refusal::PermissionDenied { .. }
            | Refusal::Restoring { .. }
            | Refusal::QuotaExceeded { .. }
            | Refusal::Internal { .. } => Self::Refused(refusal),
        }
    }
}

impl From<io::Error> for Undecided {
    fn from(error: io::Error) -> Self {
        Self::Refused(internal(&error))
    }
}

/// Refuses a request that is newer than the cluster version.
pub(crate) fn check_version(
    needed: ClusterVersion,
    cluster_version: ClusterVersion,
) -> Result<(), Undecided> {
    if needed > cluster_version {
        return Err(Undecided::Refused(Refusal::VersionNotFinalized { needed, cluster_version }));
    }
    Ok(())
}

/// Reports a state that could not be read. The error is logged; the client gets an id to find it
/// by.
pub(crate) fn internal(error: &io::Error) -> Refusal {
    let request_id = uuid::Uuid::now_v7().to_string();
    tracing::error!(%error, request_id, "the state could not be read");
    Refusal::Internal { request_id }
}
