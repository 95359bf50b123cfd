//! Which links carry large packets. An MTU black hole passes heartbeats, votes and acquires, and drops
//! results.

use std::collections::{BTreeMap, BTreeSet};

use tenure_api::health::Finding;

const ADVICE: &str = "the likely cause is an MTU mismatch, for example on a VPN or an overlay \
    network: lower the MTU of the nodes, or allow ICMP \"fragmentation needed\"";

/// Whether probes pass, by the two ends of a link, the lower id first. A link is missing until its
/// probes have shown one or the other.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProbedLinks(pub(crate) BTreeMap<(u64, u64), bool>);

impl ProbedLinks {
    fn passes(&self, one: u64, other: u64) -> bool {
        one == other || self.0.get(&(one.min(other), one.max(other))) == Some(&true)
    }

    fn fails(&self, one: u64, other: u64) -> bool {
        self.0.get(&(one.min(other), one.max(other))) == Some(&false)
    }

    fn failed(&self) -> impl Iterator<Item = (u64, u64)> {
        self.0.iter().filter(|(_, passes)| !**passes).map(|(link, _)| *link)
    }

    /// The number of a member's links that have failed.
    pub(super) fn failures(&self, id: u64) -> usize {
        self.failed().filter(|(one, other)| [*one, *other].contains(&id)).count()
    }

    /// Whether a member's probes pass with a majority of the voters.
    pub(super) fn confirm(&self, id: u64, voters: &BTreeSet<u64>) -> bool {
        let passing = voters.iter().filter(|voter| self.passes(id, **voter));
        passing.count() > voters.len() / 2
    }

    /// Whether failed links leave a member no majority among the voters that it `reaches`.
    pub(super) fn cut_off(
        &self,
        id: u64,
        voters: &BTreeSet<u64>,
        reaches: impl Fn(u64) -> bool,
    ) -> bool {
        let is_left = |voter| voter == id || reaches(voter) && !self.fails(id, voter);
        self.failures(id) > 0
            && voters.iter().filter(|it| is_left(**it)).count() <= voters.len() / 2
    }

    /// Whether the fault is this member's: it is cut off, and a voter is not. If all links fail, no
    /// member is worse than another.
    pub(crate) fn single_out(
        &self,
        id: u64,
        voters: &BTreeSet<u64>,
        reaches: impl Fn(u64) -> bool,
    ) -> bool {
        self.cut_off(id, voters, reaches) && voters.iter().any(|it| self.confirm(*it, voters))
    }

    pub(crate) fn findings(&self) -> impl Iterator<Item = Finding> {
        self.failed().map(link_finding)
    }

    /// Explains the slow network of a member that has a failed link.
    pub(crate) fn finding_of(&self, id: u64) -> Option<Finding> {
        let reason = format!("the network of node {id} drops large packets");
        (self.failures(id) > 0).then(|| Finding::new(Some(id), reason, ADVICE.to_owned()))
    }
}

pub(crate) fn link_finding((one, other): (u64, u64)) -> Finding {
    let reason = format!("the link between nodes {one} and {other} drops large packets");
    Finding::new(None, reason, ADVICE.to_owned())
}
