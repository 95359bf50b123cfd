//! A rolling upgrade. Nodes restart with the newer or the older build, until the operator raises
//! the cluster's version. From then on only the newer build can start.

use rand::RngExt as _;
use tenure_api::frame::Change;
use tenure_state_machine::ClusterVersion;

use crate::clients::Clients;

use super::Nemesis;

/// The state of the upgrade.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Upgrade {
    /// Each node has either build.
    Open,
    /// The operator has asked for the new version. The request is repeated until it succeeds.
    Asked,
    /// All nodes have the new build. Most runs begin like this.
    Done,
}

impl Nemesis {
    /// Picks the build with which a node starts next.
    pub(super) fn draw_build(&mut self, id: u64) {
        let is_new = match self.upgrade {
            Upgrade::Done => return,
            Upgrade::Open => self.rng.random_range(0..4) > 0,
            Upgrade::Asked => true,
        };
        let max_version = if is_new { ClusterVersion::NEWEST } else { self.older };
        let machine = &self.machines[&id];
        if machine.max_version() != max_version {
            machine.set_max_version(max_version);
            self.count(if is_new { "newer build" } else { "older build" });
        }
    }

    /// Asks the operator to raise the cluster's version, at random. Returns whether it did.
    pub(super) fn finalize(&mut self, clients: &Clients) -> bool {
        if self.upgrade == Upgrade::Done || self.rng.random_range(0..3) > 0 {
            return false;
        }
        self.upgrade = Upgrade::Asked;
        clients.order(Change::Finalize);
        true
    }

    pub(super) fn finalized(&mut self) {
        let members = self.membership.members.iter();
        if members.copied().all(|id| self.machines[&id].max_version() == ClusterVersion::NEWEST) {
            self.upgrade = Upgrade::Done;
            self.count("version raised");
        }
    }
}
