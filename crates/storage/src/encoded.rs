//! The stored and transmitted forms of openraft's types.
//!
//! A new release of openraft must not change what is on disk. So the workspace builds openraft
//! without serde, and each stored or transmitted type has its own form here. A changed byte is a
//! new format: the golden files of this crate and of the network crate detect it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::alias::LeaderIdOf;
use openraft::vote::RaftLeaderIdExt as _;
use serde::{Deserialize, Serialize};

use crate::types::{self, LogEntry, Member, TypeConfig};

/// The id of a log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogId {
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The index of the entry.
    pub index: u64,
}

/// A vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    /// The term of the vote.
    pub term: u64,
    /// The node that gets the vote. Always present; the form is older than that rule.
    node_id: Option<u64>,
    /// Whether a majority has granted it.
    pub committed: bool,
}

/// A log entry.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    log_id: LogId,
    payload: Payload,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Payload {
    Blank,
    Normal(Arc<tenure_state_machine::Entry>),
    Membership(Membership),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Membership {
    configs: Vec<BTreeSet<u64>>,
    nodes: BTreeMap<u64, Member>,
}

/// A membership, and the id of the entry that set it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredMembership {
    log_id: Option<LogId>,
    membership: Membership,
}

/// The last log id and the membership of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotMeta {
    last_log_id: Option<LogId>,
    last_membership: StoredMembership,
}

impl Entry {
    /// Whether the entry has the leader's time. Blank entries and memberships have none.
    #[must_use]
    pub fn has_stamp(&self) -> bool {
        matches!(self.payload, Payload::Normal(_))
    }
}

impl From<types::LogId> for LogId {
    fn from(id: types::LogId) -> Self {
        Self { term: id.committed_leader_id().term, index: id.index }
    }
}

impl From<LogId> for types::LogId {
    fn from(id: LogId) -> Self {
        // A committed leader id contains only the term, so the node id has no effect.
        Self::new(LeaderIdOf::<TypeConfig>::new_committed(id.term, 0), id.index)
    }
}

impl From<types::Vote> for Vote {
    fn from(vote: types::Vote) -> Self {
        let types::Vote { leader_id, committed } = vote;
        Self { term: leader_id.term, node_id: Some(leader_id.voted_for), committed }
    }
}

impl TryFrom<Vote> for types::Vote {
    type Error = io::Error;

    fn try_from(vote: Vote) -> io::Result<Self> {
        let node_id = vote.node_id.ok_or_else(|| malformed("a vote for no node"))?;
        let new = if vote.committed { Self::new_committed } else { Self::new };
        Ok(new(vote.term, node_id))
    }
}

impl From<&LogEntry> for Entry {
    fn from(entry: &LogEntry) -> Self {
        let payload = match &entry.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(entry) => Payload::Normal(Arc::clone(entry)),
            EntryPayload::Membership(membership) => Payload::Membership(membership.into()),
        };
        Self { log_id: entry.log_id.into(), payload }
    }
}

impl Entry {
    /// Converts the entry to openraft's type.
    ///
    /// # Errors
    /// If it is a membership that openraft refuses as invalid.
    pub fn into_log_entry(self) -> io::Result<LogEntry> {
        let payload = match self.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Normal(entry) => EntryPayload::Normal(entry),
            Payload::Membership(membership) => EntryPayload::Membership(membership.try_into()?),
        };
        Ok(LogEntry { log_id: self.log_id.into(), payload })
    }
}

impl From<&types::Membership> for Membership {
    fn from(membership: &types::Membership) -> Self {
        let nodes = membership.nodes().map(|(id, member)| (*id, member.clone()));
        Self { configs: membership.get_joint_config().clone(), nodes: nodes.collect() }
    }
}

impl TryFrom<Membership> for types::Membership {
    type Error = io::Error;

    fn try_from(membership: Membership) -> io::Result<Self> {
        Self::new(membership.configs, membership.nodes).map_err(malformed)
    }
}

impl From<&types::StoredMembership> for StoredMembership {
    fn from(stored: &types::StoredMembership) -> Self {
        Self { log_id: stored.log_id().map(Into::into), membership: stored.membership().into() }
    }
}

impl TryFrom<StoredMembership> for types::StoredMembership {
    type Error = io::Error;

    fn try_from(stored: StoredMembership) -> io::Result<Self> {
        Ok(Self::new(stored.log_id.map(Into::into), stored.membership.try_into()?))
    }
}

impl From<&types::SnapshotMeta> for SnapshotMeta {
    fn from(meta: &types::SnapshotMeta) -> Self {
        let last_membership = (&meta.last_membership).into();
        Self { last_log_id: meta.last_log_id.map(Into::into), last_membership }
    }
}

impl TryFrom<SnapshotMeta> for types::SnapshotMeta {
    type Error = io::Error;

    fn try_from(meta: SnapshotMeta) -> io::Result<Self> {
        let last_membership = meta.last_membership.try_into()?;
        Ok(Self { last_log_id: meta.last_log_id.map(Into::into), last_membership })
    }
}

fn malformed(why: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
