//! The condition of each member, and at most one action: one pure function, [`judge`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_api::SILENT_MS;
use tenure_api::health::Condition;
use tenure_state_machine::placement::Placement;

use self::succession::successor;
use super::probed::ProbedLinks;
use super::space::{self, Space};
use super::topology::{Step, Topology};
use super::{Assessment, Details, Fitness, Observed, Report, Verdict, prefer};

mod succession;
#[cfg(test)]
mod tests;

/// Rounds in the longest election timeout.
pub(crate) const ROUNDS: u32 = 4;
/// A delay counts after this many rounds. A new leader waits as long before it moves by preference.
const TOLERATED_ROUNDS: u32 = 2 * ROUNDS;
/// A round with a delay outweighs this many without. So stalls add up if they take over a quarter of
/// the time.
const DELAYED_ROUND: u32 = 3;
/// At this suspicion a delay counts, until the suspicion has fallen to half.
const MAX_SUSPICION: u32 = TOLERATED_ROUNDS * DELAYED_ROUND;
/// A delay is *much worse* than another if it is this many times as long.
const MUCH_WORSE: u32 = 5;
/// A member lags if it is this many election timeouts behind.
const LAGGING: u32 = 3;
/// Election timeouts for which a region is not preferred after a voter in it has failed or come back.
const UNSTEADY: u32 = 15;
/// A round trip is slow if it takes this much longer than usual.
pub(crate) const SLOW_ROUND_TRIP: Duration = Duration::from_millis(100);
/// A sync or a read is slow if it takes this long.
pub(crate) const SLOW_DISK: Duration = Duration::from_millis(50);
/// No load explains a disk that is stuck for this many election timeouts.
pub(crate) const DISK_HANGS: u32 = 8;
/// The minimum time between automatic moves, and the length of a first probation.
const MINUTE: Duration = Duration::from_secs(60);
/// With this many, the probation takes 16 minutes.
const MAX_STRIKES: u32 = 5;
/// Strikes are forgotten after this time in good health.
const FORGIVEN: Duration = Duration::from_secs(60 * 60);

/// A kind of delay that members report.
struct Delay {
    condition: Condition,
    of: fn(&Report) -> Duration,
    /// Anything shorter is ordinary under load.
    floor: Duration,
}

/// A starved process also measures the other two, so it comes first.
const DELAYS: [Delay; 3] = [
    Delay {
        condition: Condition::CpuStarved,
        of: |report| report.scheduling,
        floor: Duration::from_millis(100),
    },
    Delay { condition: Condition::SlowDisk, of: |report| report.sync, floor: SLOW_DISK },
    Delay {
        condition: Condition::SlowNetwork,
        of: |report| report.network,
        floor: SLOW_ROUND_TRIP,
    },
];

fn delay_of(condition: Condition) -> Option<&'static Delay> {
    DELAYS.iter().find(|delay| delay.condition == condition)
}

fn is_sick(condition: Condition) -> bool {
    matches!(condition, Condition::Damaged | Condition::DiskFull) || delay_of(condition).is_some()
}

/// What the leader knows in one round.
#[derive(Debug, Clone)]
pub(crate) struct Facts {
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) members: BTreeMap<u64, Observed>,
    /// Of the members that have sent them lately, and of the leader.
    pub(crate) details: BTreeMap<u64, Details>,
    pub(crate) probed: ProbedLinks,
    /// The disk space that each paused member needs to catch up.
    pub(crate) catch_up_bytes: BTreeMap<u64, u64>,
    /// [`Space::reclaiming`] of the last round.
    pub(crate) reclaiming: BTreeSet<u64>,
    /// Whether the leader's reads or apply are stuck while its log works.
    pub(crate) tables_hang: bool,
    /// Whether the leader's reads have lately waited for its disk.
    pub(crate) has_slow_reads: bool,
    /// The other members whose reads were slow when they last resigned.
    pub(crate) resigned_with_slow_reads: BTreeSet<u64>,
    /// Whether the leader has lately had more proposals than it could send.
    pub(crate) is_overloaded: bool,
    pub(crate) placement: Placement,
    /// Cluster time. None until the leader is anchored.
    pub(crate) now_ms: Option<u64>,
    /// The longest election timeout.
    pub(crate) election: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// The leader is sick, and transfers leadership to this voter.
    Resign(u64),
    /// Leadership moves to this voter, for its region.
    Prefer(u64),
    /// Gives votes to one or two learners, in one change.
    Promote(u64, Option<u64>),
}

#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) verdict: Verdict,
    pub(crate) action: Option<Action>,
    pub(crate) space: Space,
    pub(crate) topology: Topology,
}

/// Judges one round. `before` is the last verdict, of this leader or an earlier one.
pub(crate) fn judge(before: &Verdict, facts: &Facts) -> Decision {
    let assessed = facts.members.iter().map(|(id, now)| (*id, assess(before, facts, *id, *now)));
    let mut verdict = Verdict {
        term: facts.term,
        leader: facts.leader,
        members: assessed.collect(),
        cooldown: before.cooldown.saturating_sub(facts.round()),
        rounds: if before.term == facts.term { before.rounds.saturating_add(1) } else { 1 },
    };
    let mut topology = verdict.topology(&facts.details, facts.election);
    topology.regions.clone_from(&facts.placement.regions);
    let successor = match replaced_in_vain(&mut verdict, facts) {
        // Its probation lasts as long as the load, so the move is neither repeated nor undone.
        Some(predecessor) => {
            predecessor.probation = predecessor.probation.max(MINUTE);
            None
        }
        None => successor(&verdict, &topology, facts),
    };
    let action = (successor.map(Action::Resign))
        .or_else(|| promotion(&verdict, &topology, facts))
        .or_else(|| preferred(&verdict, &topology, facts).map(Action::Prefer));
    if let (Some(Action::Resign(_)), Some(leader)) =
        (action, verdict.members.get_mut(&facts.leader))
    {
        // A transfer that is tried again is no further strike.
        leader.strikes = MAX_STRIKES.min(leader.strikes + u32::from(verdict.cooldown.is_zero()));
        leader.probation = probation(leader.strikes);
        verdict.cooldown = MINUTE;
    }
    let space = space::decide(&verdict, facts);
    Decision { verdict, action, space, topology }
}

impl Assessment {
    pub(super) fn is_slow(&self) -> bool {
        delay_of(self.condition).is_some()
    }
}

impl Verdict {
    /// The condition for which the leader has resigned in its term.
    pub(crate) fn resignation(&self, round: Duration) -> Option<Condition> {
        let condition = self.members.get(&self.leader)?.condition;
        // A cooldown of an earlier term has lost a round in each round of this one.
        let inherited = MINUTE.saturating_sub(round.saturating_mul(self.rounds));
        (is_sick(condition) && self.cooldown > inherited).then_some(condition)
    }

    /// Whether the leader has resigned in its term, for a delay.
    pub(crate) fn has_resigned(&self, round: Duration) -> bool {
        self.resignation(round).and_then(delay_of).is_some()
    }

    /// Whether an earlier leader has resigned in the last minute.
    pub(crate) fn has_moved(&self, round: Duration) -> bool {
        !self.cooldown.is_zero() && !self.has_resigned(round)
    }
}

impl Facts {
    fn round(&self) -> Duration {
        self.election / ROUNDS
    }

    pub(super) fn answers(&self, member: &Observed) -> bool {
        member.silence < self.election
    }

    pub(super) fn keeps_up(&self, member: &Assessment) -> bool {
        self.answers(&member.observed) && member.observed.lag < self.election
    }

    /// The delay by which a member stands out from the median of the others, or is slow by any measure.
    fn symptom(&self, id: u64, report: &Report) -> Option<Condition> {
        let found = DELAYS.iter().find(|delay| {
            let others = self.members.iter().filter(|(other, _)| **other != id);
            let mut others: Vec<_> = others.flat_map(|(_, it)| &it.report).map(delay.of).collect();
            others.sort_unstable();
            let usual = others.get(others.len() / 2).map_or(delay.floor, |it| delay.floor.min(*it));
            (delay.of)(report) >= delay.floor.max(usual * MUCH_WORSE)
        });
        found.map(|delay| delay.condition)
    }
}

fn probation(strikes: u32) -> Duration {
    MINUTE * (1 << (strikes.clamp(1, MAX_STRIKES) - 1))
}

fn assess(verdict: &Verdict, facts: &Facts, id: u64, observed: Observed) -> Assessment {
    let (before, round) = (verdict.members.get(&id).copied().unwrap_or_default(), facts.round());
    let symptom = observed.report.and_then(|report| facts.symptom(id, &report));
    // A starved leader misses rounds. They count, but one long pause is not enough.
    let late = observed.report.filter(|_| id == facts.leader).unwrap_or_default().scheduling;
    let rounds = (1..TOLERATED_ROUNDS / 2).rfind(|rounds| late >= round * (*rounds - 1));
    let suspicion = match symptom {
        Some(_) => {
            MAX_SUSPICION.min(before.suspicion.saturating_add(rounds.unwrap_or(1) * DELAYED_ROUND))
        }
        None => before.suspicion.saturating_sub(1),
    };
    let lasts = suspicion > MAX_SUSPICION / 2 && observed.report.is_some() && before.is_slow();
    let delayed =
        symptom.filter(|_| suspicion == MAX_SUSPICION).or(lasts.then_some(before.condition));
    let condition = match (observed.report, delayed) {
        (Some(Report { is_damaged: true, .. }), _) => Condition::Damaged,
        _ if observed.is_full => Condition::DiskFull,
        (_, Some(delayed)) => delayed,
        _ if observed.silence >= Duration::from_millis(SILENT_MS) => Condition::Silent,
        _ if observed.lag >= facts.election * LAGGING && facts.answers(&observed) => {
            Condition::Lagging
        }
        (Some(_), None) => Condition::Healthy,
        (None, None) => Condition::Unknown,
    };
    let is_well = matches!(condition, Condition::Healthy | Condition::Unknown);
    let healthy_for =
        if is_well { before.healthy_for.saturating_add(round) } else { Duration::ZERO };
    let strikes = if healthy_for < FORGIVEN { before.strikes.min(MAX_STRIKES) } else { 0 };
    let probation = match condition {
        _ if is_sick(condition) => probation(strikes),
        _ if is_well => before.probation.saturating_sub(round),
        _ => before.probation,
    };
    let unsteady = match facts.answers(&before.observed) == facts.answers(&observed) {
        true => before.unsteady.saturating_sub(round),
        false => facts.election * UNSTEADY,
    };
    Assessment { observed, condition, suspicion, healthy_for, probation, strikes, unsteady }
}

/// The member that has lately resigned with slow reads, if this leader's disk is now slow under reads,
/// too. Only a leader serves those reads, so they would slow down every successor.
fn replaced_in_vain<'a>(verdict: &'a mut Verdict, facts: &Facts) -> Option<&'a mut Assessment> {
    let leader = verdict.members.get(&facts.leader)?;
    let hangs = leader.observed.report?.sync >= facts.election * DISK_HANGS;
    if leader.condition != Condition::SlowDisk || !facts.has_slow_reads || hangs {
        return None;
    }
    let had_slow_reads =
        |id: &u64| *id != facts.leader && facts.resigned_with_slow_reads.contains(id);
    let others = verdict.members.iter_mut().filter(|(id, _)| had_slow_reads(id));
    let mut resigned = others.map(|(_, other)| other).filter(|other| other.strikes > 0);
    resigned.find(|it| it.condition == Condition::SlowDisk || it.fitness() == Fitness::OnProbation)
}

/// Promotes learners that ask for a vote, while there are too few voters.
fn promotion(verdict: &Verdict, topology: &Topology, facts: &Facts) -> Option<Action> {
    let (wanted, voters) = (verdict.wanted_voters()? as usize, verdict.voters().count());
    let learners = verdict.members.iter().filter_map(|(id, member)| {
        let asks = member.observed.report.is_some_and(|report| report.voters.is_some());
        let is_fit = facts.keeps_up(member) && member.fitness() == Fitness::Healthy;
        // Not yet as long as it takes to be found lagging.
        let is_new = member.healthy_for <= facts.election * LAGGING;
        (!member.observed.is_voter && asks && is_fit).then_some((*id, is_new))
    });
    let rank = |first, second: Option<u64>, is_new: bool| {
        let ids = Vec::from_iter([first].into_iter().chain(second));
        Some((topology.after(Step::Promote(&ids)).ok()?, is_new, first, second))
    };
    // An even number of voters needs a larger majority, and survives no more failures.
    let needs_two = voters % 2 == 1 && voters + 1 < wanted;
    let best_with = |(first, is_new): (u64, bool)| {
        if !needs_two {
            return rank(first, None, is_new);
        }
        let partners = learners.clone().filter(|(second, _)| *second > first);
        partners.filter_map(|(second, too)| rank(first, Some(second), is_new || too)).min()
    };
    // A promotion is not undone, so a better choice is worth the wait.
    let (_, is_new, first, second) = learners.clone().filter_map(best_with).min()?;
    (!is_new).then_some(Action::Promote(first, second))
}

/// A voter in a better region.
fn preferred(verdict: &Verdict, topology: &Topology, facts: &Facts) -> Option<u64> {
    if verdict.rounds <= TOLERATED_ROUNDS || !verdict.cooldown.is_zero() {
        return None;
    }
    let region = |id| facts.placement.regions.get(&id);
    let is_steady = |id| {
        verdict.voters().all(|(other, it)| region(other) != region(id) || it.unsteady.is_zero())
    };
    let ready = verdict.voters().filter(|(id, voter)| {
        let is_fit = voter.fitness() == Fitness::Healthy && voter.suspicion == 0;
        let reaches_all = topology.after(Step::Transfer(*id)).is_ok_and(|risk| risk.cut_off == 0)
            && facts.probed.failures(*id) == 0;
        *id != facts.leader && region(*id).is_some() && is_fit && is_steady(*id) && reaches_all
    });
    let ready: Vec<u64> = ready.map(|(id, _)| id).collect();
    let first_attempts = |id| facts.members.get(&id).map_or(0, |member| member.first_attempts);
    prefer::choose(&facts.placement, facts.leader, &ready, first_attempts, facts.now_ms?)
}
