//! The regions of the members, and the region in which the leader should be.
//!
//! The placement changes through the log, but it is no part of the records. A node keeps it beside
//! the membership. So a backup does not have it: a restored cluster has other members.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::invalid::Invalid;
use crate::version::ClusterVersion;

/// Most characters in the name of a region, as in a DNS label.
pub const REGION_CHARS: usize = 63;
/// Most regions in a preference.
pub const PREFERRED_MAX: usize = 16;

/// The name of a region: 1 to [`REGION_CHARS`] characters of `a-z`, `0-9` and `-`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct Region(String);

impl Region {
    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The names for people, with commas between them.
    pub fn list<'a>(regions: impl IntoIterator<Item = &'a Self>) -> String {
        regions.into_iter().map(Self::as_str).collect::<Vec<_>>().join(", ")
    }
}

impl TryFrom<String> for Region {
    type Error = Invalid;

    fn try_from(name: String) -> Result<Self, Invalid> {
        let is_legal = |byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
        if (1..=REGION_CHARS).contains(&name.len()) && name.bytes().all(is_legal) {
            return Ok(Self(name));
        }
        let reason = format!("must be 1 to {REGION_CHARS} characters of a-z, 0-9 and -");
        Err(Invalid::argument("region", reason))
    }
}

impl FromStr for Region {
    type Err = Invalid;

    fn from_str(name: &str) -> Result<Self, Invalid> {
        name.to_owned().try_into()
    }
}

impl fmt::Display for Region {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Where the leader should be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Preference {
    /// Where the last election has put it.
    #[default]
    None,
    /// In the first of these regions that has a healthy voter.
    Regions(Vec<Region>),
    /// In the region from which most first attempts come.
    Auto,
}

impl Preference {
    /// Checks that a list has 1 to [`PREFERRED_MAX`] different regions.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on `regions`.
    pub fn check(&self) -> Result<(), Invalid> {
        let Self::Regions(regions) = self else { return Ok(()) };
        let fits = (1..=PREFERRED_MAX).contains(&regions.len());
        if fits && BTreeSet::from_iter(regions).len() == regions.len() {
            return Ok(());
        }
        Err(Invalid::argument("regions", format!("must be 1 to {PREFERRED_MAX} different regions")))
    }
}

impl fmt::Display for Preference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Auto => f.write_str("auto"),
            // It may not have been checked yet.
            Self::Regions(regions) => {
                f.write_str(&Region::list(regions.iter().take(PREFERRED_MAX)))
            }
        }
    }
}

/// A change of the [`Placement`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlacementChange {
    /// A member has advertised a region to the leader that differs from the one in the log.
    Member {
        /// The member's id.
        id: u64,
        /// The member's region. None if it has none any more.
        region: Option<Region>,
    },
    /// An operator says where the leader should be.
    Prefer(Preference),
    /// The leader is about to transfer leadership because of the preference.
    Moving,
}

impl PlacementChange {
    /// The first cluster version with a placement.
    pub const SINCE: ClusterVersion = ClusterVersion(3);
}

/// Where the members are, and where the leader should be.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The region of each member that has one.
    pub regions: BTreeMap<u64, Region>,
    /// Where the leader should be.
    pub prefer: Preference,
    /// When a leader last moved because of that, in milliseconds of the cluster clock.
    pub moved_ms: Option<u64>,
}

impl Placement {
    /// Applies a change from an entry with this stamp.
    pub fn apply(&mut self, change: &PlacementChange, stamp_ms: u64) {
        match change {
            PlacementChange::Member { id, region } => {
                self.regions.remove(id);
                self.regions.extend(region.clone().map(|region| (*id, region)));
            }
            PlacementChange::Prefer(prefer) => self.prefer = prefer.clone(),
            PlacementChange::Moving => self.moved_ms = Some(stamp_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn a_region_is_named_like_a_dns_label() {
        for good in ["eu", "us-east-1", &"a".repeat(63)] {
            assert_eq!(good.parse::<Region>().unwrap().as_str(), good);
        }
        for bad in ["", "EU", "eu west", "eu_1", "é", &"a".repeat(64)] {
            assert!(bad.parse::<Region>().is_err(), "{bad}");
            assert!(codec::decode::<Region>(&codec::encode(&bad).unwrap()).is_err(), "{bad}");
        }
    }

    /// Other bytes need a new cluster version.
    #[test]
    fn changes_and_the_placement_keep_their_bytes() {
        let hex =
            |bytes: Vec<u8>| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        let eu: Region = "eu".parse().unwrap();
        let mut placement = Placement::default();
        for (change, bytes) in [
            (
                PlacementChange::Member { id: 7, region: Some(eu.clone()) },
                "0000000007000000000000000102000000000000006575",
            ),
            (
                PlacementChange::Prefer(Preference::Regions(vec![eu])),
                "0100000001000000010000000000000002000000000000006575",
            ),
            (PlacementChange::Prefer(Preference::Auto), "0100000002000000"),
            (PlacementChange::Moving, "02000000"),
        ] {
            assert_eq!(hex(codec::encode(&change).unwrap()), bytes);
            placement.apply(&change, 9);
        }
        assert_eq!(
            hex(codec::encode(&placement).unwrap()),
            "010000000000000007000000000000000200000000000000657502000000010900000000000000"
        );
    }
}
