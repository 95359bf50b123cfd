//! The leader writes the regions of the members into the log, and moves to the preferred one: G2 to
//! G4 of [`super`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::frame::Change;
use tenure_api::{ClusterStatus, MemberRole};
use tenure_state_machine::placement::{Placement, PlacementChange, Preference, Region};
use tokio::time::{Instant, sleep};

use crate::membership::changes::Members;
use crate::regions::probes::Measured;
use crate::request::undecided::Undecided;

/// G4, in milliseconds of cluster time.
const BETWEEN_MOVES_MS: u64 = 60_000;
/// A new leader watches the voters for this many rounds before it moves. A round takes half an
/// election timeout.
const FIRST_ROUNDS: u64 = 4;
/// After a voter has failed or come back, its region is not chosen for this many rounds.
const STEADY_ROUNDS: u64 = 30;
/// With `auto`, another region must have half again as many first attempts as the leader's, and this
/// many more. Each of them saves a round trip, and a move stops all writes for a few.
const MARGIN: u64 = 300;

pub(crate) async fn run(members: Members, measured: Arc<Measured>) {
    let mut health = Health::default();
    loop {
        sleep(members.election_timeout / 2).await;
        if let Err(why) = round(&members, &measured, &mut health).await {
            tracing::debug!(?why, "the placement is not as wanted yet");
        }
    }
}

async fn round(
    members: &Members,
    measured: &Measured,
    health: &mut Health,
) -> Result<(), Undecided> {
    let Some(present) = members.dialler.time.present() else {
        *health = Health::default();
        return Ok(());
    };
    let (status, placement) = (members.status(), members.state.placement());
    let deadline = Instant::now() + members.silent;
    for id in status.members.iter().map(|member| member.id) {
        if let Some(site) = members.dialler.identity.sites.of(id)
            // The last handshake of a silent member may be older than what the log has.
            && (id == status.id || members.is_responsive(id))
            && site.region.as_ref() != placement.regions.get(&id)
        {
            members.place(PlacementChange::Member { id, region: site.region }, deadline).await?;
        }
    }
    let mut ready =
        health.ready(&voters(&status, &placement, members.election_timeout), status.last_index);
    ready.retain(|id| !measured.is_full(*id));
    let first_attempts = |id| measured.first_attempts(id);
    let Some(to) = choose(&placement, status.id, &ready, first_attempts, present.ms) else {
        return Ok(());
    };
    members.place(PlacementChange::Moving, deadline).await?;
    tracing::info!(to, prefer = %placement.prefer, "leadership moves to a preferred region");
    members.change(&Change::Transfer { to }, deadline).await.map(|_| ())
}

/// A voter with a region, as the leader sees it now.
struct Voter<'a> {
    id: u64,
    region: &'a Region,
    answers: bool,
    matched_index: u64,
}

fn voters<'a>(
    status: &ClusterStatus,
    placement: &'a Placement,
    silent: Duration,
) -> Vec<Voter<'a>> {
    let others = status.members.iter().filter(|member| member.role == MemberRole::Voter);
    let voters = others.filter_map(|member| {
        Some(Voter {
            id: member.id,
            region: placement.regions.get(&member.id)?,
            answers: member.silent_ms.is_some_and(|ms| Duration::from_millis(ms) < silent),
            matched_index: member.matched_index.unwrap_or(0),
        })
    });
    voters.collect()
}

/// What a leader has seen of the other voters in earlier rounds.
#[derive(Default)]
struct Health {
    round: u64,
    /// The leader's last log index in the round before.
    last_index: u64,
    answered: BTreeMap<u64, bool>,
    /// The round in which a voter of each region has last failed or come back.
    changed: BTreeMap<Region, u64>,
}

impl Health {
    /// G3: notes a round, and returns the voters that could lead now.
    fn ready(&mut self, voters: &[Voter<'_>], last_index: u64) -> Vec<u64> {
        self.round += 1;
        let needed = std::mem::replace(&mut self.last_index, last_index);
        for voter in voters {
            if self.answered.insert(voter.id, voter.answers).unwrap_or(true) != voter.answers {
                self.changed.insert(voter.region.clone(), self.round);
            }
        }
        self.changed.retain(|_, round| self.round < *round + STEADY_ROUNDS);
        let is_ready = |voter: &&Voter<'_>| {
            let is_steady = self.round > FIRST_ROUNDS && !self.changed.contains_key(voter.region);
            is_steady && voter.answers && voter.matched_index >= needed
        };
        voters.iter().filter(is_ready).map(|voter| voter.id).collect()
    }
}

/// Which of the `ready` voters should take over from `leader`, if any.
fn choose(
    placement: &Placement,
    leader: u64,
    ready: &[u64],
    first_attempts: impl Fn(u64) -> u64,
    now_ms: u64,
) -> Option<u64> {
    if placement.moved_ms.is_some_and(|moved| now_ms < moved.saturating_add(BETWEEN_MOVES_MS)) {
        return None;
    }
    let region = |id: u64| placement.regions.get(&id);
    let ready = ready.iter().copied();
    match &placement.prefer {
        Preference::None => None,
        Preference::Regions(wanted) => {
            let rank = |id| {
                wanted.iter().position(|wanted| Some(wanted) == region(id)).unwrap_or(usize::MAX)
            };
            ready.min_by_key(|id| rank(*id)).filter(|best| rank(*best) < rank(leader))
        }
        Preference::Auto => {
            let load = |id| {
                let there = placement.regions.keys().filter(|other| region(**other) == region(id));
                there.map(|other| first_attempts(*other)).fold(0, u64::saturating_add)
            };
            let needed = load(leader).saturating_add(load(leader) / 2 + MARGIN);
            ready.max_by_key(|id| load(*id)).filter(|best| load(*best) >= needed)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn regions<const N: usize>(names: [&str; N]) -> Vec<Region> {
        names.iter().map(|name| name.parse().unwrap()).collect()
    }

    fn placement(prefer: Preference) -> Placement {
        let regions = (1..).zip(regions(["eu", "eu", "us", "us", "ap"])).collect();
        Placement { regions, prefer, moved_ms: None }
    }

    #[test]
    fn the_leader_moves_to_the_best_ready_region_and_then_not_for_a_minute() {
        let mut placement = placement(Preference::Regions(regions(["eu", "us"])));
        let to = |leader, ready: &[u64]| choose(&placement, leader, ready, |_| 0, 0);
        assert_eq!((to(5, &[3, 2]), to(5, &[3]), to(3, &[2, 4])), (Some(2), Some(3), Some(2)));
        assert_eq!((to(1, &[2, 3]), to(3, &[4, 5])), (None, None));
        placement.apply(&PlacementChange::Moving, 1000);
        let at = |now_ms| choose(&placement, 3, &[2], |_| 0, now_ms);
        assert_eq!((at(60_999), at(61_000)), (None, Some(2)));
    }

    #[test]
    fn auto_follows_a_load_that_pays_for_the_move() {
        let to = |load: [u64; 5]| {
            let first_attempts = |id| load[usize::try_from(id).unwrap() - 1];
            choose(&placement(Preference::Auto), 1, &[2, 3, 5], first_attempts, 0)
        };
        assert_eq!(to([500, 500, 900, 900, 1700]), Some(3));
        assert_eq!(to([500, 500, 900, 899, 1700]), None);
        assert_eq!(to([0, 9000, 0, 0, 0]), None);
        assert_eq!(to([0, 0, 0, 0, 299]), None);
    }

    #[test]
    fn a_region_is_not_ready_while_one_of_its_links_flaps() {
        let (mut health, region) = (Health::default(), &regions(["us"])[0]);
        let mut round = |answers, matched_index| {
            let steady = Voter { id: 3, region, answers: true, matched_index };
            health.ready(&[steady, Voter { id: 4, region, answers, matched_index: 9 }], 9)
        };
        assert!((0..FIRST_ROUNDS).all(|_| round(true, 9).is_empty()));
        assert_eq!(round(true, 9), [3, 4]);
        assert_eq!(round(true, 8), [4], "node 3 is behind");
        assert!((0..100).all(|turn| round(turn % 20 != 0, 9).is_empty()));
        assert!((0..STEADY_ROUNDS).all(|_| round(false, 9).is_empty()));
        assert_eq!(round(false, 9), [3], "a voter that stays down does not flap");
    }
}
