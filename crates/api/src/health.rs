//! The leader's verdict on the members of its cluster.

use serde::{Deserialize, Serialize};
use tenure_state_machine::Incarnation;

/// The member `health` of `GET /v1/cluster`. The cluster is *degraded* while it has findings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// All members, sorted by id.
    pub members: Vec<MemberHealth>,
    /// What an operator should look into.
    pub findings: Vec<Finding>,
}

/// The health of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MemberHealth {
    /// The member's id.
    pub id: u64,
    /// The member's condition.
    pub condition: Condition,
    /// The age of the oldest committed entry that it lacks, in milliseconds.
    pub lag_ms: u64,
    /// The size of the log that it lacks, to within a few MiB.
    pub lag_bytes: u64,
}

/// Something that an operator should look into.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Finding {
    /// The member that it concerns. None for the cluster as a whole.
    pub member: Option<u64>,
    /// What is wrong, for people.
    pub reason: String,
    /// The next step, for people.
    pub advice: String,
}

impl Finding {
    /// From the fields of the same names.
    #[must_use]
    pub fn new(member: Option<u64>, reason: String, advice: String) -> Self {
        Self { member, reason, advice }
    }

    /// A second cluster with the same ID responds at `address`, where `member` should be.
    #[must_use]
    pub fn split(member: Option<u64>, address: &str, own: Incarnation, other: Incarnation) -> Self {
        let instead = member.map_or_else(String::new, |id| format!(" instead of node {id}"));
        let reason = format!(
            "split cluster: a second cluster with the same ID responds at {address}{instead} \
             (incarnation {other}, not {own})"
        );
        let advice = "a key can run in both: stop one of them, and keep its data. This warning ends \
            30 s later. See \"Undo a split\" in the manual";
        Self::new(member, reason, advice.to_owned())
    }
}

/// The worst that is known of a member.
// Also sent between nodes, by its position: a new variant needs a new protocol version.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Condition {
    /// Nothing is wrong.
    Healthy,
    /// The member has found corrupt data on its disk.
    Damaged,
    /// The member has less free space than its `min_free_disk_mb`.
    DiskFull,
    /// The member's log takes long to sync.
    SlowDisk,
    /// The member's timers fire late.
    CpuStarved,
    /// The member's round trips to all other members take much longer than they did.
    SlowNetwork,
    /// The member does not answer the leader.
    Silent,
    /// The member answers, but is seconds behind the leader.
    Lagging,
    /// The member follows the leader, but has sent no recent report.
    #[default]
    #[serde(other)]
    Unknown,
}

impl Condition {
    /// The condition's name in JSON and in metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Damaged => "damaged",
            Self::DiskFull => "disk_full",
            Self::SlowDisk => "slow_disk",
            Self::CpuStarved => "cpu_starved",
            Self::SlowNetwork => "slow_network",
            Self::Silent => "silent",
            Self::Lagging => "lagging",
            Self::Unknown => "unknown",
        }
    }
}
