//! openraft's types with this crate's type parameters, so that other crates need no generics.

use std::fmt;
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::impls::leader_id_std;
use serde::{Deserialize, Serialize};
use tenure_state_machine::{Answers, ClusterVersion, Command, Entry, Founding};

openraft::declare_raft_types!(
    /// The type parameters of openraft. Entries are shared, because a cached entry goes to two
    /// followers and to apply. A term has only one leader, so the term alone identifies it.
    pub TypeConfig:
        D = Arc<Entry>,
        R = Answers,
        Node = Member,
        LeaderId = leader_id_std::LeaderId<u64, u64>,
);

/// The id of a log entry: term and index.
pub type LogId = openraft::alias::LogIdOf<TypeConfig>;
/// A log entry: a blank, a membership or an [`Entry`].
pub type LogEntry = openraft::alias::EntryOf<TypeConfig>;
/// A vote: a term, the node that gets the vote, and whether a majority has granted it.
pub type Vote = openraft::alias::VoteOf<TypeConfig>;
/// The members of a cluster, and which of them are voters.
pub(crate) type Membership = openraft::Membership<u64, Member>;
/// A membership, and the id of the entry that set it.
pub type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
/// The last log id and the membership of a snapshot.
pub type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;

/// The id of an applied entry, and the answers to its commands.
pub type AppliedAnswers = (LogId, Arc<Answers>);

/// The addresses of a member of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The HTTP address, as host:port.
    pub http: String,
    /// The RPC address, as host:port.
    pub rpc: String,
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.http, self.rpc)
    }
}

/// The position up to which a state is applied, and its clock. Every answer is judged at such a
/// position.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Applied {
    /// The log index of the last applied entry, or 0.
    pub index: u64,
    /// The term of that entry, or 0.
    pub term: u64,
    /// The last term before `term` that has an entry; 0 if this process has not applied that entry.
    pub earlier_term: u64,
    /// The cluster clock, in milliseconds.
    pub clock_ms: u64,
}

/// The incarnation that an entry sets, if it sets one.
pub(crate) fn founding(entry: &LogEntry) -> Option<Founding> {
    let EntryPayload::Normal(normal) = &entry.payload else { return None };
    let Some(Command::Incarnation(incarnation)) = normal.commands.first() else { return None };
    Some(Founding { incarnation: *incarnation, index: entry.log_id.index })
}

/// The version that an entry raises the cluster to, if it raises it.
pub(crate) fn raised(entry: &LogEntry) -> Option<ClusterVersion> {
    let EntryPayload::Normal(normal) = &entry.payload else { return None };
    let raises = normal.commands.iter().filter_map(|command| {
        if let Command::SetVersion(version) = command { Some(*version) } else { None }
    });
    raises.max()
}

/// Approximate size of an entry's commands, in bytes.
pub(crate) fn command_bytes(entry: &LogEntry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(entry) => entry.commands.iter().map(|command| command.size()).sum(),
        EntryPayload::Blank | EntryPayload::Membership(_) => 0,
    }
}
