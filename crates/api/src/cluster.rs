//! The status of a cluster, as a node reports it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use tenure_state_machine::ClusterVersion;
use tenure_state_machine::placement::{Placement, Preference, Region};

use crate::handshake::Build;
use crate::health::{Finding, Health};
use crate::refusal::NodeAddress;

/// A member is reported after this silence, in milliseconds. It is a few election timeouts.
pub const SILENT_MS: u64 = 3000;

/// The body of `GET /v1/cluster`. It has more than the status, whose fields are fixed because it also
/// stands in frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterReport {
    /// The status, with the region of each member.
    #[serde(flatten)]
    pub status: ClusterStatus<PlacedMember>,
    /// Where the leader should be, if an operator has set that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefer: Option<Preference>,
    /// Whether the node is open to every caller that reaches it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub insecure: bool,
}

/// What a node adds to a [`ClusterReport`] from its own measurements.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Measurements {
    /// The round trip to each member that answers, by its id, in milliseconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub round_trips_ms: BTreeMap<u64, u32>,
    /// The members that are known to have too little free disk space.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub storage_full: Vec<u64>,
    /// The leader's verdict. None without a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// While there is no `health`: the findings that the node makes without a leader, such as a split.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub findings: Vec<Finding>,
    /// Problems of this node that do not make the cluster degraded.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Finding>,
    /// The node's setting `max_result_size`: bytes by scope. None if it is not set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_result_size: Option<BTreeMap<String, u64>>,
}

impl Measurements {
    /// From the fields of the same names.
    #[must_use]
    pub fn new(round_trips_ms: BTreeMap<u64, u32>, storage_full: Vec<u64>) -> Self {
        Self { round_trips_ms, storage_full, ..Self::default() }
    }
}

/// A member and its region.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacedMember {
    /// The member.
    #[serde(flatten)]
    pub member: Member,
    /// The member's region, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<Region>,
}

impl std::ops::Deref for PlacedMember {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.member
    }
}

impl ClusterReport {
    /// Adds the placement to a status.
    #[must_use]
    pub fn new(status: ClusterStatus, placement: &Placement, insecure: bool) -> Self {
        let placed = |member: Member| PlacedMember {
            region: placement.regions.get(&member.id).cloned(),
            member,
        };
        let status = ClusterStatus {
            members: status.members.into_iter().map(placed).collect(),
            cluster_id: status.cluster_id,
            incarnation: status.incarnation,
            id: status.id,
            role: status.role,
            leader: status.leader,
            term: status.term,
            last_index: status.last_index,
            committed_index: status.committed_index,
            applied_index: status.applied_index,
            snapshot_index: status.snapshot_index,
            clock_ms: status.clock_ms,
            cluster_version: status.cluster_version,
            version: status.version,
        };
        let prefer = Some(placement.prefer.clone()).filter(|prefer| *prefer != Preference::None);
        Self { status, prefer, insecure }
    }
}

/// The state of the cluster as one node knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterStatus<M = Member> {
    /// The cluster's id.
    pub cluster_id: String,
    /// Tells this cluster from others with the same id, for example `1-9f2c04e1`. None until the
    /// node knows it.
    pub incarnation: Option<String>,
    /// The id of the node that answered.
    pub id: u64,
    /// The role of that node.
    pub role: NodeRole,
    /// The leader. None if the node does not know one, or has not heard of it for an election timeout.
    pub leader: Option<NodeAddress>,
    /// The node's term.
    pub term: u64,
    /// All members, sorted by id.
    pub members: Vec<M>,
    /// The last log index of the node. 0 if its log is empty.
    pub last_index: u64,
    /// The last log index that the node knows to be committed. 0 if there is none.
    pub committed_index: u64,
    /// The last log index that the node has applied. 0 if there is none.
    pub applied_index: u64,
    /// The last log index in the node's newest snapshot.
    pub snapshot_index: Option<u64>,
    /// The cluster clock of the node, in milliseconds.
    pub clock_ms: u64,
    /// The version of the rules that the cluster follows.
    pub cluster_version: ClusterVersion,
    /// The node's build, and the cluster versions that it knows.
    pub version: Build,
}

/// The current role of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeRole {
    /// The leader.
    Leader,
    /// A voter that follows the leader.
    Follower,
    /// A voter that stands for election.
    Candidate,
    /// A node without a vote that follows the leader.
    Learner,
}

/// One member of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The member's id.
    pub id: u64,
    /// The member's HTTP address, host:port.
    pub http: String,
    /// The member's RPC address, host:port.
    pub rpc: String,
    /// The member's role.
    pub role: MemberRole,
    /// The last log index that is replicated to it. Only the leader knows this.
    pub matched_index: Option<u64>,
    /// For how long the answering node has heard nothing of it, in milliseconds. 0 for itself, and
    /// none where the node cannot know.
    pub silent_ms: Option<u64>,
    /// The member's build. None if the answering node has not connected to it.
    pub version: Option<Build>,
}

/// The role of a member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberRole {
    /// The leader, which is also a voter.
    Leader,
    /// A member with a vote.
    Voter,
    /// A member without a vote.
    Learner,
}

/// The body of `POST /v1/cluster/scrub`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scrubbed {
    /// The node that was asked.
    pub id: u64,
    /// Whether the records erased through the index are gone from the node's files. If not, the scrub
    /// continues.
    pub done: bool,
    /// The directories that recoveries have left beside the node's own. A scrub does not change them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<String>,
}

/// The body of `POST /v1/cluster/snapshot`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotTaken {
    /// The last log index in the snapshot.
    pub index: u64,
    /// The term of this log entry.
    pub term: u64,
    /// The size of the snapshot, in bytes.
    pub bytes: u64,
    /// The hash of the state, in hex. Nodes with equal hashes have equal states.
    pub hash: String,
}
