//! Additions to frames. An [`Extension`] can follow a request, and a list of [`Detail`]s can follow
//! a response, in the same frame. THE WIRE FORMAT.

use serde::{Deserialize, Serialize};
use tenure_state_machine::limits::{self, SLOTS};
use tenure_state_machine::{Acquire, Attempt, Command, Holder, Name, Token};

use crate::cause::Cause;
use crate::frame::Ask;
use crate::json::refuse;
use crate::not_kept::Oversized;
use crate::refusal::Refusal;

/// How the reason ends with which a node refuses an extension. Nodes of other releases compare it.
const UNSUPPORTED: &str = "cannot extend this request";

/// Changes the meaning of the request that it follows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Extension {
    /// Follows an acquire, which then takes any free slot of a semaphore. A grant has
    /// [`Detail::Slot`].
    Slot {
        /// The number of slots, 1 to [`SLOTS`].
        limit: u16,
    },
    /// Follows [`withdrawal`]. Removes the attempt from its queue, and ends its lease if it has one.
    /// The answer is `Released`, `Abandoned`, or `Noted` if the attempt held nothing.
    Withdraw {
        /// The number of slots that the attempt has asked for. 1 for a plain acquire.
        limit: u16,
    },
    /// Follows an [`Ask::Wait`], which then waits until the token of the valid lease differs from
    /// `known`. The response is a [`Reply::Record`](crate::frame::Reply::Record), without a view if
    /// nobody has a valid lease.
    Holder {
        /// The token that the caller knows. None if it knows of no holder.
        known: Option<Token>,
    },
    /// Follows an operator's complete, release or hand-over, which then takes effect only if the lease
    /// has expired and no heartbeat renews it first. Otherwise the answer is `InProgress`. A node of
    /// 0.11.0 refuses it after any request but a complete: see [`is_unsupported`].
    ///
    /// After a listing, it leaves out all records but those whose lease has expired.
    IfExpired,
}

/// An addition to a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Detail {
    /// The slot that was granted. [`Name::slot`] gives the name of its record.
    Slot(u8),
    /// The cause of a [`Refusal::NoLeader`]. A [`Refusal::OutcomeUnknown`] has one only if the node's
    /// own request timeout has ended the request.
    Cause(Cause),
    /// The record is complete, but the leader has stored a mark in place of the result.
    NotKept {
        /// The position of the complete in its batch. 0 for a single command.
        position: usize,
        /// The size of the result, and its limit.
        oversized: Oversized,
    },
}

impl Extension {
    /// The name of the extended request in metrics and traces. None if it keeps its own name.
    #[must_use]
    pub fn operation(&self) -> Option<&'static str> {
        match self {
            Self::Slot { .. } => Some("acquire_slot"),
            Self::Withdraw { .. } => Some("withdraw"),
            Self::Holder { .. } => Some("holder"),
            Self::IfExpired => None,
        }
    }

    /// Checks the extension, and that it can follow this request.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`].
    pub fn check(&self, ask: &Ask) -> Result<(), Refusal> {
        match (self, ask) {
            (
                Self::Slot { limit } | Self::Withdraw { limit },
                Ask::Command { command: Command::Acquire(acquire), .. },
            ) => {
                if acquire.fingerprint.is_some() {
                    return Err(refuse(Some("fingerprint".to_owned()), "must not be given"));
                }
                check_limit(u64::from(*limit)).map(drop)
            }
            (Self::Holder { .. }, Ask::Wait { .. })
            | (Self::IfExpired, Ask::List(_) | Ask::Records(_)) => Ok(()),
            (Self::IfExpired, Ask::Command { command, .. }) if settled(command).is_some() => Ok(()),
            _ => Err(refuse(
                None,
                format!("{} {UNSUPPORTED}", self.operation().unwrap_or("if_expired")),
            )),
        }
    }
}

/// The record and the token of a command that [`Extension::IfExpired`] can follow.
#[must_use]
pub fn settled(command: &Command) -> Option<(&Name, Token)> {
    match command {
        Command::Complete(complete) => Some((&complete.name, complete.token)),
        Command::Release(lease) | Command::HandOver(lease) => Some((&lease.name, lease.token)),
        _ => None,
    }
}

/// Whether a node has refused a request because it does not take the extension after it.
#[must_use]
pub fn is_unsupported(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::InvalidArgument { reason, .. } if reason.ends_with(UNSUPPORTED))
}

/// The slot in the details of a response.
#[must_use]
pub fn slot_of(details: &[Detail]) -> Option<u8> {
    details
        .iter()
        .find_map(|detail| if let Detail::Slot(slot) = detail { Some(*slot) } else { None })
}

/// The cause in the details of a refusal.
#[must_use]
pub fn cause_of(details: &[Detail]) -> Option<Cause> {
    details
        .iter()
        .find_map(|detail| if let Detail::Cause(cause) = detail { Some(*cause) } else { None })
}

/// Why the result of the command at `position` was not kept, if the details say so.
#[must_use]
pub fn not_kept_of(details: &[Detail], position: usize) -> Option<Oversized> {
    details.iter().find_map(|detail| match detail {
        Detail::NotKept { position: at, oversized } if *at == position => Some(*oversized),
        _ => None,
    })
}

/// Renumbers the details of a part of a batch. `is_in_part` has an item for each command of the whole
/// batch.
#[must_use]
pub fn in_whole_batch(
    mut details: Vec<Detail>,
    is_in_part: impl Iterator<Item = bool> + Clone,
) -> Vec<Detail> {
    for detail in &mut details {
        if let Detail::NotKept { position, .. } = detail {
            let mut part = is_in_part.clone().enumerate().filter(|(_, is_in)| *is_in);
            *position = part.nth(*position).map_or(usize::MAX, |(whole, _)| whole);
        }
    }
    details
}

/// The request that [`Extension::Withdraw`] follows. Without the extension it would be too late, so
/// it can never acquire.
#[must_use]
pub fn withdrawal(name: Name, attempt: Attempt) -> Ask {
    let command = Command::Acquire(Acquire {
        name,
        attempt,
        holder: Holder::default(),
        lease_ms: limits::LEASE_DEFAULT_MS,
        ttl_ms: limits::TTL_DEFAULT_MS,
        fingerprint: None,
        not_after_ms: Some(0),
    });
    Ask::Command { command, wait_ms: 0 }
}

/// Checks the number of slots of a semaphore.
///
/// # Errors
/// [`Refusal::InvalidArgument`] on `limit`.
pub fn check_limit(limit: u64) -> Result<u16, Refusal> {
    let valid = u16::try_from(limit).ok().filter(|limit| (1..=SLOTS).contains(limit));
    let reason = || format!("must be 1 to {SLOTS}, not {limit}");
    valid.ok_or_else(|| refuse(Some("limit".to_owned()), reason()))
}
