//! Types that detect foreign and outdated disks: the incarnation of a cluster, and the progress of
//! a node's log.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Identifies one cluster from its bootstrap on. Two clusters have different incarnations, even if
/// they have the same id and the same addresses. Written as `1-9f2c04e1`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incarnation {
    /// 1 for a cluster that began empty. Else the time of its restore, in seconds since 1970.
    pub generation: u32,
    /// Random bits from the leader that proposed it, or from the restore that made it.
    pub random: u32,
}

impl Incarnation {
    /// Whether a party that knows this incarnation may deal with a node of incarnation `other`: with
    /// the same one, or with one of a later generation, which has replaced it.
    #[must_use]
    pub fn yields_to(self, other: Self) -> bool {
        self == other || self.generation < other.generation
    }
}

/// An incarnation, and where it is in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Founding {
    /// The incarnation.
    pub incarnation: Incarnation,
    /// The index of its log entry.
    pub index: u64,
}

/// How far a node's log and votes have come. The fields are compared in order. The value only
/// grows, because a term has one leader, which never removes entries. If it is smaller than before,
/// the disk was replaced by an earlier copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct Reached {
    /// The last term in which the node voted or had a leader.
    pub term: u64,
    /// The last index of an entry from that term. 0 if there is none.
    pub index: u64,
}

impl fmt::Display for Incarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", self.generation, self.random)
    }
}
