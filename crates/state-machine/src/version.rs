//! The versions of the rules that apply follows.
//!
//! Nodes with different builds may run together, and must have the same state. So the *cluster
//! version* is part of this state. apply follows the rules of that version, whatever the node's own
//! build is. When the builds of all members know the next version, an operator raises it with
//! `tenure cluster finalize`. It is never lowered.
//!
//! | version | new |
//! |---|---|
//! | 1 | everything before there were versions |
//! | 2 | [`Command::Erase`](crate::Command::Erase) |
//! | 3 | [`Command::Access`](crate::Command::Access), [`Command::SkipTokens`](crate::Command::SkipTokens), [`Command::NameKey`](crate::Command::NameKey), [`Command::EraseMany`](crate::Command::EraseMany), [`Command::Quota`](crate::Command::Quota), [`Command::CountRecords`](crate::Command::CountRecords), [`Command::Place`](crate::Command::Place) |
//! | 4 | [`Command::All`](crate::Command::All), [`Command::HandOver`](crate::Command::HandOver), [`Command::Policy`](crate::Command::Policy) |
//! | 5 | [`Command::Abandon`](crate::Command::Abandon), also of several records, [`Command::PrefixPolicy`](crate::Command::PrefixPolicy) |
//! | 6 | a hand-over in a manual scope is never purged; the page token of an erase has its time |
//! | 7 | on disk: an index of the records in progress, and results in compressed blocks |
//! | 8 | the names of [slots](crate::Name::slot); on disk: compressed log entries |
//! | 9 | [tombstones](crate::access::Tombstones) of revoked and replaced secrets |
//! | 10 | on disk: zeros ahead of the end of the log |
//! | 11 | a manual [policy](crate::policy) on a name covers that service's scopes; tombstones of expired secrets |
//! | 12 | the renewal of a lease restarts the record's ttl |
//!
//! A new command, or a change of apply, needs a new version. Add a row to this table, and raise
//! [`ClusterVersion::NEWEST`]. Then add a branch on the version to apply, or the new command to
//! [`Command::needs`](crate::Command::needs).

use std::fmt;

use serde::{Deserialize, Serialize};

/// The version of the rules that a cluster follows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterVersion(pub u16);

impl ClusterVersion {
    /// The version of a cluster that was never raised.
    pub const FIRST: Self = Self(1);
    /// The newest version that this build knows. New clusters begin with it.
    pub const NEWEST: Self = Self(12);
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A range of versions that a build supports, of clusters or of protocols.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The oldest version.
    pub min: u16,
    /// The newest version.
    pub max: u16,
}

impl Versions {
    /// The cluster versions that this build knows.
    pub const CLUSTER: Self = Self { min: ClusterVersion::FIRST.0, max: ClusterVersion::NEWEST.0 };

    /// Whether the range contains this version.
    #[must_use]
    pub fn include(self, version: u16) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// The newest version that both ranges contain.
    #[must_use]
    pub fn newest_common(self, others: Self) -> Option<u16> {
        Some(self.max.min(others.max)).filter(|max| *max >= self.min.max(others.min))
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.min, self.max) {
            (min, max) if min == max => write!(f, "{max}"),
            (min, max) => write!(f, "{min} to {max}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_builds_speak_the_newest_version_that_both_know() {
        let versions = |min, max| Versions { min, max };
        assert_eq!(versions(1, 3).newest_common(versions(2, 5)), Some(3));
        assert_eq!(versions(2, 5).newest_common(versions(1, 3)), Some(3));
        assert_eq!(versions(1, 2).newest_common(versions(3, 4)), None);
        assert_eq!(versions(1, 2).to_string(), "1 to 2");
    }
}
