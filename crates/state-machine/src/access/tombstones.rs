//! The secrets that were revoked or replaced, or have expired. PART OF THE STATE'S FORMAT.

use serde::{Deserialize, Serialize};

use super::{Credential, Principal};
use crate::ClusterVersion;
use crate::limits::TOMBSTONES;

/// The hashes of secrets that were revoked or replaced, or have expired, oldest first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Tombstones(Vec<(Principal, Cause)>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Cause {
    Revoked,
    /// A rotation without an overlap, which is the response to a leak.
    RotatedAtOnce,
    Rotated,
    /// From [`Tombstones::EXPIRED_SINCE`].
    Expired,
}

impl Tombstones {
    /// The first cluster version with tombstones.
    pub const SINCE: ClusterVersion = ClusterVersion(9);
    /// The first cluster version in which an expired credential leaves tombstones.
    pub const EXPIRED_SINCE: ClusterVersion = ClusterVersion(11);

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn cause(&self, principal: &Principal) -> Option<Cause> {
        self.0.iter().find(|(one, _)| one == principal).map(|(_, cause)| *cause)
    }

    /// Records the change of one credential from `old` to `new`.
    pub(super) fn record(
        &mut self,
        old: Option<&Credential>,
        new: Option<&Credential>,
        cause: Cause,
    ) {
        let newest = |credential: Option<&Credential>| credential?.principals().next_back();
        let current = newest(new);
        if current == newest(old) {
            return;
        }
        for ended in old.into_iter().flat_map(Credential::principals) {
            self.0.retain(|(one, _)| *one != ended);
            self.0.push((ended, cause));
        }
        self.0.retain(|(one, _)| Some(*one) != current);
        while self.0.len() > TOMBSTONES {
            // Many short-lived credentials must not push out a leaked secret.
            let is_ordinary = |cause| matches!(cause, Cause::Rotated | Cause::Expired);
            let ordinary = self.0.iter().position(|(_, cause)| is_ordinary(*cause));
            self.0.remove(ordinary.unwrap_or(0));
        }
    }
}

impl Credential {
    fn principals(&self) -> impl DoubleEndedIterator<Item = Principal> {
        self.secrets.iter().map(|secret| Principal { id: self.id, hash: secret.hash })
    }
}
