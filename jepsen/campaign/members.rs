//! Membership changes through the API, as an operator makes them.

use std::io;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::Value;
use tenure_jepsen::http;

use crate::fleet::{Fleet, until};
use crate::installed::{Heal, Installation};
use crate::victims::{ids, no_node};

/// Time limit for one step of a change. Other faults may be active meanwhile.
const CHANGE_WITHIN: Duration = Duration::from_secs(10);

/// Why a change has failed.
#[derive(Debug)]
pub(crate) enum ChangeError {
    /// An error of this machine.
    Machine(io::Error),
    /// The cluster did not complete a step. Other faults may explain this.
    Incomplete(&'static str),
}

impl From<io::Error> for ChangeError {
    fn from(error: io::Error) -> Self {
        Self::Machine(error)
    }
}

/// The ids and roles of the members, as one node knows them.
fn roles(http: &str) -> Option<Vec<(u64, String)>> {
    let status = http::get(http, "/v1/cluster").ok()?.json()?;
    let members = status["members"].as_array()?.iter();
    let role = |one: &Value| Some((one["id"].as_u64()?, one["role"].as_str()?.to_owned()));
    members.map(role).collect()
}

fn leader_http(fleet: &mut Fleet) -> Result<String, ChangeError> {
    let leader = fleet.leader().ok_or(ChangeError::Incomplete("there is no leader"))?;
    let host = fleet.member(leader)?.host;
    Ok(fleet.http(host))
}

/// Adds a voter: a new node, or a learner that an earlier change has left.
fn add_voter(fleet: &mut Fleet, http: &str, learner: Option<u64>) -> Result<u64, ChangeError> {
    let new = match learner {
        Some(id) => id,
        None => fleet.join(http)?.ok_or(ChangeError::Incomplete("no host is free"))?,
    };
    let is_listed = || roles(http)?.iter().any(|(id, _)| *id == new).then_some(());
    until(CHANGE_WITHIN, is_listed)
        .ok_or(ChangeError::Incomplete("the new node did not become a learner in time"))?;
    fleet.update_endpoints();
    let path = format!("/v1/cluster/members/{new}/promote");
    let promoted = until(CHANGE_WITHIN, || {
        let _ = http::ask(http, "POST", &path, b"{}");
        roles(http)?.iter().any(|(id, role)| *id == new && role != "learner").then_some(())
    });
    promoted.ok_or(ChangeError::Incomplete("the new node did not become a voter in time"))?;
    Ok(new)
}

/// Removes a member, then kills its node.
fn remove_member(fleet: &mut Fleet, victim: u64) -> Result<(), ChangeError> {
    let removed = until(CHANGE_WITHIN, || {
        let path = format!("/v1/cluster/members/{victim}");
        // The member may have been the leader. Any other node knows the new one.
        let http = fleet
            .status()
            .into_iter()
            .find(|one| one["id"].as_u64() != Some(victim) && !one["leader"].is_null())?;
        let host = fleet.members.iter().find(|member| Some(member.id) == http["id"].as_u64())?.host;
        let http = fleet.http(host);
        let _ = http::ask(&http, "DELETE", &path, b"");
        roles(&http)?.iter().all(|(id, _)| *id != victim).then_some(())
    });
    removed.ok_or(ChangeError::Incomplete("the old node is still a member"))?;
    fleet.discard(victim);
    Ok(())
}

/// Adds a voter, then removes another member, as when a machine is replaced.
fn change(fleet: &mut Fleet, rng: &mut StdRng) -> Result<(u64, u64), ChangeError> {
    let http = leader_http(fleet)?;
    let members = roles(&http).ok_or(ChangeError::Incomplete("the leader is gone"))?;
    // An earlier change may have failed half way. First finish it.
    let known = |id: u64| members.iter().any(|(one, _)| *one == id);
    let gone: Vec<u64> = ids(fleet, false).into_iter().filter(|id| !known(*id)).collect();
    gone.into_iter().for_each(|id| fleet.discard(id));
    let there = ids(fleet, false);
    let (learner, lost): (Vec<u64>, Vec<u64>) = members
        .iter()
        .filter(|(_, role)| role == "learner")
        .map(|(id, _)| *id)
        .partition(|id| there.contains(id));
    for id in lost {
        let _ = http::ask(&http, "DELETE", &format!("/v1/cluster/members/{id}"), b"");
    }
    let new = add_voter(fleet, &http, learner.first().copied())?;
    let others: Vec<u64> = ids(fleet, false).into_iter().filter(|id| *id != new).collect();
    let victim = *others.choose(rng).ok_or_else(no_node)?;
    remove_member(fleet, victim)?;
    Ok((new, victim))
}

/// The fault `membership`.
pub(crate) fn churn(fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
    match change(fleet, rng) {
        Ok((new, old)) => {
            Ok(Installation::Installed(format!("{new} came, {old} left"), Heal::Nothing))
        }
        Err(ChangeError::Incomplete(why)) => Ok(Installation::Incomplete(why.to_owned())),
        Err(ChangeError::Machine(error)) => Err(error),
    }
}

/// Replaces a node that has lost its data, as the manual requires. The node is removed, and a new
/// one joins with an empty disk and a new id.
pub(crate) fn replace(fleet: &mut Fleet, victim: u64) -> io::Result<u64> {
    let replaced = remove_member(fleet, victim).and_then(|()| {
        let leader = until(CHANGE_WITHIN, || leader_http(fleet).ok());
        let http = leader.ok_or(ChangeError::Incomplete("there is no leader"))?;
        add_voter(fleet, &http, None)
    });
    replaced.map_err(|error| match error {
        ChangeError::Machine(error) => error,
        ChangeError::Incomplete(why) => {
            io::Error::other(format!("node {victim} was not removed: {why}"))
        }
    })
}
