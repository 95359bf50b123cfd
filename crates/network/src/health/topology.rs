//! One question before every stop, transfer, promotion and removal: could the cluster still elect a
//! leader and commit afterwards? [`Topology::after`] answers it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_state_machine::placement::Region;

use super::judge::ROUNDS;
use super::{Assessment, Details, Verdict};

#[cfg(test)]
mod tests;

/// The members of a cluster, as far as they decide its availability.
#[derive(Debug, Clone, Default)]
pub(crate) struct Topology {
    pub(crate) leader: u64,
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) regions: BTreeMap<u64, Region>,
    /// The members that do not respond to the leader or lag behind it, each with the reason.
    pub(crate) unavailable: BTreeMap<u64, String>,
    /// The members that have a finding. They can be part of a majority, but nobody should plan on it.
    unhealthy: BTreeMap<u64, String>,
    /// Pairs of followers that both respond to the leader, of which the first cannot reach the second.
    cuts: BTreeSet<(u64, u64)>,
}

/// What an operator or the autopilot wants to do.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Step<'a> {
    Stop(u64),
    Remove(u64),
    Transfer(u64),
    Promote(&'a [u64]),
}

/// The weaknesses of a cluster that still serves. Of several steps, the least risky one is best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Risk {
    /// The members that are cut off from the leader.
    pub(crate) cut_off: usize,
    /// The links between voters that are down.
    broken_links: usize,
    /// The maximum number of voters that fail with one region.
    largest_region: usize,
}

impl Verdict {
    /// `election` is the longest election timeout. A member without [`Details`] counts as reaching all
    /// others, because nothing is known of its links.
    pub(crate) fn topology(
        &self,
        details: &BTreeMap<u64, Details>,
        election: Duration,
    ) -> Topology {
        let responds = |member: &Assessment| member.observed.silence < election;
        let voters = self.voter_ids();
        let mut topology = Topology { leader: self.leader, voters, ..Topology::default() };
        for (&id, member) in &self.members {
            topology.unhealthy.extend(member.finding(id).map(|finding| (id, finding.reason)));
            if !responds(member) {
                topology.set_silent(id);
            } else if id != self.leader && member.observed.lag >= election {
                topology.unavailable.insert(id, format!("node {id} is catching up"));
            }
        }
        let followers = self.members.iter().filter(|(id, it)| **id != self.leader && responds(it));
        for (from, _) in followers.clone() {
            let Some(Details { reaches, .. }) = details.get(from) else { continue };
            let unreached =
                followers.clone().filter(|(to, _)| *to != from && !reaches.contains(to));
            topology.cuts.extend(unreached.map(|(to, _)| (*from, *to)));
        }
        topology
    }

    /// Whether a member can be stopped without an outage. The error is the reason, for people.
    pub(crate) fn check_stop(
        &self,
        id: u64,
        details: &BTreeMap<u64, Details>,
        election: Duration,
    ) -> Result<(), String> {
        // A leader measures lags from the start of its term.
        if self.rounds <= ROUNDS + 1 {
            return Err("the leader has just changed".to_owned());
        }
        let topology = self.topology(details, election);
        if topology.voters.contains(&id) {
            topology.after(Step::Stop(id)).map(drop)
        } else {
            Ok(())
        }
    }
}

impl Topology {
    pub(crate) fn set_silent(&mut self, id: u64) {
        self.unavailable.insert(id, format!("node {id} does not respond"));
    }

    /// The risk after a step. If the cluster might not serve then, the error says why, for people.
    pub(crate) fn after(&self, step: Step<'_>) -> Result<Risk, String> {
        let (mut voters, mut obstacles) = (self.voters.clone(), self.unavailable.clone());
        let (mut leader, mut stopped) = (self.leader, None);
        match step {
            Step::Stop(id) => {
                stopped = Some(id);
                obstacles.extend(self.unhealthy.clone());
            }
            Step::Remove(id) => voters.retain(|voter| *voter != id),
            Step::Transfer(to) => match obstacles.remove(&to) {
                Some(reason) => return Err(reason),
                None => leader = to,
            },
            Step::Promote(ids) => voters.extend(ids),
        }
        let (all, majority) = (voters.len(), voters.len() / 2 + 1);
        voters.retain(|id| Some(*id) != stopped);
        obstacles.retain(|id, _| voters.contains(id));
        voters.retain(|id| !obstacles.contains_key(id));

        let mut links = self.broken_links();
        links.retain(|(one, other)| voters.contains(one) && voters.contains(other));
        let serves = match voters.contains(&leader) {
            true => self.reached_by(leader, &voters) >= majority,
            false => self.can_elect(voters.clone(), majority),
        };
        if serves {
            return Ok(Risk {
                cut_off: self.cuts.iter().filter(|(from, _)| *from == leader).count(),
                broken_links: links.len(),
                largest_region: self.largest_region(&voters),
            });
        }
        let summary = match (voters.len(), stopped) {
            (left, _) if left >= majority => "no connected majority would remain".to_owned(),
            (left, Some(id)) => {
                format!("only {left} of {all} voters would be available without node {id}")
            }
            (left, None) => format!("only {left} of the resulting {all} voters are available"),
        };
        let reasons = obstacles.into_values().chain(links.into_iter().map(describe_link));
        Err(Vec::from_iter([summary].into_iter().chain(reasons)).join("; "))
    }

    /// The links between available members that are down in either direction, the lower id first.
    pub(crate) fn broken_links(&self) -> BTreeSet<(u64, u64)> {
        let is_available = |id| !self.unavailable.contains_key(id);
        let cuts = self.cuts.iter().filter(|(from, to)| is_available(from) && is_available(to));
        cuts.map(|&(from, to)| (from.min(to), from.max(to))).collect()
    }

    /// How many of these voters `id` reaches, including itself.
    fn reached_by(&self, id: u64, voters: &BTreeSet<u64>) -> usize {
        voters.iter().filter(|other| !self.cuts.contains(&(id, **other))).count()
    }

    /// Whether an election succeeds whichever logs are the longest. A voter that cannot win may have
    /// the longest log, and then votes for nobody else either.
    fn can_elect(&self, mut voters: BTreeSet<u64>, majority: usize) -> bool {
        while let Some(&loser) = voters.iter().find(|id| self.reached_by(**id, &voters) < majority)
        {
            voters.remove(&loser);
        }
        !voters.is_empty()
    }

    fn largest_region(&self, voters: &BTreeSet<u64>) -> usize {
        let regions = voters.iter().filter_map(|id| self.regions.get(id));
        let size = |region| regions.clone().filter(|other| *other == region).count();
        regions.clone().map(size).max().unwrap_or(1)
    }
}

pub(crate) fn describe_link((one, other): (u64, u64)) -> String {
    format!("the link between nodes {one} and {other} is down")
}
