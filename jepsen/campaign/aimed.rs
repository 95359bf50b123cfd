//! Faults that each aim at one possible defect. Random faults would seldom show it.

use std::io;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;

use crate::fleet::Fleet;
use crate::host::Direction;
use crate::installed::{Heal, Installation};
use crate::switch::Disturbance;

/// The wall clock of possible next leaders: 30 s behind, at normal speed.
const BEHIND: &str = "-30 1000";

/// The leader receives nothing, but the others receive everything from it. They store what it
/// proposes, and the next leader commits it. The clients must not have got a refusal.
pub(crate) fn deaf(fleet: &mut Fleet) -> io::Result<Installation> {
    let Some(leader) = fleet.leader() else { return no_leader() };
    let deaf = fleet.member(leader)?.host;
    let others = fleet.members.iter().map(|member| member.host).filter(|host| *host != deaf);
    let directions = others.map(|host| (host, deaf)).collect();
    cut(fleet, format!("node {leader}, which leads"), directions)
}

/// One follower receives nothing from the leader, but the leader receives everything from it. The
/// leader executes what this follower forwards, but the answers are lost.
pub(crate) fn mute(fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
    let Some(leader) = fleet.leader() else { return no_leader() };
    let mute = fleet.member(leader)?.host;
    let others: Vec<usize> =
        fleet.members.iter().map(|member| member.host).filter(|host| *host != mute).collect();
    let Some(to) = others.choose(rng) else { return no_leader() };
    cut(fleet, format!("node {leader}, which leads, to host {to}"), vec![(mute, *to)])
}

fn cut(fleet: &Fleet, what: String, directions: Vec<Direction>) -> io::Result<Installation> {
    if let Some(why) = fleet.links.why_unavailable(Disturbance::Cut) {
        return Ok(Installation::Skipped(why));
    }
    fleet.links.disturb(Disturbance::Cut, 1.0, &directions)?;
    Ok(Installation::Installed(what, Heal::Links(Disturbance::Cut, directions)))
}

/// Kills the leader while the wall clocks of all others are behind.
pub(crate) fn skew(fleet: &mut Fleet) -> io::Result<Installation> {
    let Some(leader) = fleet.leader() else { return no_leader() };
    let others: Vec<u64> =
        fleet.members.iter().map(|member| member.id).filter(|id| *id != leader).collect();
    others.iter().try_for_each(|id| fleet.set_clock(*id, BEHIND))?;
    fleet.kill(leader)?;
    let what = format!("node {leader}, which led, is killed; {others:?} are 30 s behind");
    Ok(Installation::Installed(
        what,
        Heal::All(vec![Heal::Clocks(others), Heal::Launch(vec![leader])]),
    ))
}

fn no_leader() -> io::Result<Installation> {
    Ok(Installation::Incomplete("there is no leader".to_owned()))
}
