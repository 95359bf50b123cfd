//! Chooses the nodes that a fault hits.

use std::io;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::fleet::Fleet;

/// Chooses the nodes of a fault: the leader, one node, a majority, or all if `all` is set.
pub(crate) fn victims(fleet: &Fleet, rng: &mut StdRng, all: bool) -> (&'static str, Vec<u64>) {
    let mut up = ids(fleet, true);
    up.shuffle(rng);
    let majority = fleet.members.len() / 2 + 1;
    match rng.random_range(0..10) {
        0..4 => (
            "the leader",
            fleet.leader().map_or_else(|| up[..1.min(up.len())].to_vec(), |id| vec![id]),
        ),
        4..6 => ("one", up.into_iter().take(1).collect()),
        6..8 => ("a majority", up.into_iter().take(majority).collect()),
        _ if all => ("all", up),
        _ => ("one", up.into_iter().take(1).collect()),
    }
}

pub(crate) fn ids(fleet: &Fleet, up: bool) -> Vec<u64> {
    let members = fleet.members.iter().filter(|member| !up || member.is_up());
    members.map(|member| member.id).collect()
}

/// The nodes of `ids` that are still members.
pub(crate) fn still_members(fleet: &Fleet, ids: &[u64]) -> Vec<u64> {
    let is_there = |id: &u64| fleet.members.iter().any(|member| member.id == *id);
    ids.iter().copied().filter(is_there).collect()
}

pub(crate) fn no_node() -> io::Error {
    io::Error::other("no node is available for this fault")
}
