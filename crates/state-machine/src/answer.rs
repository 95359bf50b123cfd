//! The answers to commands. Refusals are answers too, and are the same on every node.

use std::fmt;
use std::sync::Arc;

use serde::ser::SerializeStruct as _;
use serde::{Deserialize, Serialize, Serializer};

use crate::access::{AccessDone, AccessRefused};
use crate::payload::Payload;
use crate::quota::{QuotaDone, QuotaExceeded};
use crate::text::{Fingerprint, Holder};
use crate::token::Token;

/// Where and when an answer was decided, so that tests can check a history exactly.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct At {
    /// The log index. A read saw everything up to and including it.
    pub index: u64,
    /// The command's position in that entry. None for a read.
    pub slot: Option<u32>,
    /// The term of that entry, which names its leader.
    pub term: u64,
    /// The cluster clock, in milliseconds.
    pub now_ms: u64,
    /// Which node knew the answer. Set only where an answer is shown to a client, and written only as
    /// JSON.
    #[serde(skip)]
    pub via: Option<Via>,
}

/// Which node knew an answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Via {
    /// The leader, and the client has asked it.
    Leader,
    /// The leader. The client has asked another node, which has forwarded the request.
    Forwarded,
    /// The node that the client has asked. It does not lead.
    Local,
}

impl Via {
    /// The variant's name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Forwarded => "forwarded",
            Self::Local => "local",
        }
    }
}

impl fmt::Debug for At {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, slot, term, now_ms, via } = self;
        let mut shown = f.debug_struct("At");
        shown.field("index", index).field("slot", slot).field("term", term);
        shown.field("now_ms", now_ms);
        if let Some(via) = via {
            shown.field("via", via);
        }
        shown.finish()
    }
}

impl Serialize for At {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let via = self.via.filter(|_| serializer.is_human_readable());
        let mut fields = serializer.serialize_struct("At", 4 + usize::from(via.is_some()))?;
        fields.serialize_field("index", &self.index)?;
        fields.serialize_field("slot", &self.slot)?;
        fields.serialize_field("term", &self.term)?;
        fields.serialize_field("now_ms", &self.now_ms)?;
        if let Some(via) = via {
            fields.serialize_field("via", via.name())?;
        }
        fields.end()
    }
}

/// The answer to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// The caller now holds the record, and runs the action.
    Acquired {
        /// The fencing token.
        token: Token,
        /// The lease's deadline, in milliseconds of cluster time.
        lease_until_ms: u64,
        /// The ttl's deadline, in milliseconds of cluster time.
        ttl_until_ms: u64,
        /// Whether this attempt already held the record.
        resumed: bool,
        /// The previous holder, if its expired lease was stolen.
        took_over: Option<TookOver>,
    },
    /// The action has finished. This is its result.
    Replay(Replay),
    /// Refused: another attempt holds the record.
    InProgress {
        /// The rest of the holder's lease, in milliseconds. 0 if it has expired, and only an operator
        /// can end it.
        retry_after_ms: u64,
        /// The current holder.
        holder: Holder,
        /// The holder's token.
        token: Token,
        /// Whether both requests have fingerprints, and they differ.
        fingerprint_differs: bool,
    },
    /// Refused: the record was acquired with another fingerprint.
    FingerprintMismatch {
        /// The record's fingerprint.
        stored: Fingerprint,
        /// The fingerprint of the request.
        received: Fingerprint,
    },
    /// The record is COMPLETE now.
    Completed(Completion),
    /// The command's token has completed the record before. The first payload and times stay.
    AlreadyComplete(Completion),
    /// The record was released and is now absent.
    Released,
    /// The lease was extended, or already lasted longer.
    Extended {
        /// The fencing token.
        token: Token,
        /// The lease's deadline, in milliseconds of cluster time.
        lease_until_ms: u64,
    },
    /// Refused: the token does not hold the record.
    LeaseLost(LeaseLost),
    /// The result of a purge.
    Purged {
        /// How many records it deleted.
        deleted: u32,
        /// Whether more are purgeable.
        more: bool,
    },
    /// Refused: the request's own deadline has passed.
    TooLate,
    /// The result of an erase.
    Erased {
        /// How many records it deleted.
        deleted: u32,
        /// How many records it left because they are IN_PROGRESS.
        kept: u32,
    },
    /// A command of the leader was applied. It concerns no record.
    Noted,
    /// The effect of a change of a credential, or why it was refused.
    Access(Result<AccessDone, AccessRefused>),
    /// Refused: the record would exceed a quota.
    QuotaExceeded(QuotaExceeded),
    /// The effect of a change of a quota, or why it was refused.
    Quota(QuotaDone),
    /// The caller now holds all the records, with one token.
    AcquiredAll {
        /// The fencing token.
        token: Token,
        /// The first deadline of their leases, in milliseconds of cluster time.
        lease_until_ms: u64,
        /// Whether this attempt already held them.
        resumed: bool,
        /// For each name, the previous holder if its expired lease was stolen.
        took_over: Vec<Option<TookOver>>,
    },
    /// Refused: one of several records does not allow the command, and so none has changed.
    Blocked {
        /// The record's position in the names, from 0.
        position: u32,
        /// The record's state.
        by: Blocker,
    },
    /// The next acquire takes the record over.
    HandedOver,
    /// The answer to a change of a steal policy.
    Policy {
        /// False if it was refused: too many scopes have a policy.
        is_set: bool,
    },
    /// The lease has ended, now or before, and the record stays.
    Abandoned,
    /// As [`Answer::AcquiredAll`], and some of the records are manual. It is not a field of that
    /// answer, which earlier builds could not read then.
    AcquiredAllManual {
        /// The fencing token.
        token: Token,
        /// The first deadline of their leases, in milliseconds of cluster time.
        lease_until_ms: u64,
        /// Whether this attempt already held them.
        resumed: bool,
        /// For each name, the previous holder if its expired lease was stolen.
        took_over: Vec<Option<TookOver>>,
    },
}

impl Answer {
    /// The answer for a caller that does not know [`Answer::AcquiredAllManual`].
    #[must_use]
    pub fn without_policy(self) -> Self {
        let Self::AcquiredAllManual { token, lease_until_ms, resumed, took_over } = self else {
            return self;
        };
        Self::AcquiredAll { token, lease_until_ms, resumed, took_over }
    }
}

/// Why one record refuses a command on several. It does not contain an [`Answer`], because a decoder
/// would follow such a type to any depth.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blocker {
    /// As [`Answer::InProgress`].
    InProgress {
        /// The rest of the holder's lease, in milliseconds.
        retry_after_ms: u64,
        /// The current holder.
        holder: Holder,
        /// The holder's token.
        token: Token,
        /// Whether the fingerprints differ.
        fingerprint_differs: bool,
    },
    /// The record has the first fingerprint, and the request has the second.
    FingerprintMismatch(Fingerprint, Fingerprint),
    /// The record is COMPLETE, and some other record does not have the same result.
    Complete,
    /// The token does not hold it.
    LeaseLost(LeaseLost),
}

/// The holder whose expired lease was stolen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TookOver {
    /// The previous holder's token, which is no longer valid.
    pub token: Token,
    /// The holder.
    pub holder: Holder,
    /// When the previous holder acquired the record, in milliseconds of cluster time.
    pub acquired_ms: u64,
}

/// The result of a finished action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replay {
    /// The token that completed it.
    pub token: Token,
    /// The result, if there is one.
    pub payload: Option<Arc<Payload>>,
    /// When the record was completed, in milliseconds of cluster time.
    pub completed_ms: u64,
    /// The deadline until which it is kept, in milliseconds of cluster time.
    pub expires_ms: u64,
}

/// When a record was completed, and until when it is kept.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Completion {
    /// The fencing token that the request passed, never another holder's token.
    pub token: Token,
    /// When the record was completed, in milliseconds of cluster time.
    pub completed_ms: u64,
    /// The deadline until which it is kept, in milliseconds of cluster time.
    pub expires_ms: u64,
}

/// Why a token does not hold a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaseLost {
    /// There is no record: it was released, purged, has expired, or never existed.
    Absent,
    /// The record is IN_PROGRESS with another token.
    Stolen {
        /// The token that holds it.
        current_token: Token,
    },
    /// The record is COMPLETE.
    Completed {
        /// The token that completed it.
        current_token: Token,
    },
}

/// The answers to the commands of one entry, in their order.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Answers {
    /// The cluster clock at which all commands were decided, in milliseconds.
    pub now_ms: u64,
    /// One answer for each command, in the same order.
    pub answers: Vec<Answer>,
}

impl fmt::Display for Answers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} answers at {} ms", self.answers.len(), self.now_ms)
    }
}
