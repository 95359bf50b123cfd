//! Whether an unhealthy leader resigns, and which voter takes over.

use tenure_api::health::Condition;

use super::{DELAYS, Delay, Facts, MUCH_WORSE, delay_of, is_sick};
use crate::health::topology::{Step, Topology};
use crate::health::{Assessment, Details, Fitness, Report, Verdict, prefer};

/// The voter that takes over from an unhealthy leader, or `None` if the leader stays.
pub(super) fn successor(verdict: &Verdict, topology: &Topology, facts: &Facts) -> Option<u64> {
    let leader = UnhealthyLeader::of(verdict, facts).filter(UnhealthyLeader::may_resign)?;
    let mut topology = topology.clone();
    for (id, _) in leader.better_voters().filter(|(_, voter)| leader.causes_lag_of(voter)) {
        topology.unavailable.remove(&id);
    }
    let candidates = leader
        .better_voters()
        .filter(|(id, voter)| leader.accepts(voter) && leader.transfer_helps(*id))
        .filter(|(id, _)| leader.accepts_links_of(*id));
    let ranked = candidates.filter_map(|(id, voter)| {
        let risk = topology.after(Step::Transfer(id)).ok()?;
        let links = (facts.probed.failures(id), risk);
        let rank = (voter.is_slow(), links, voter.fitness(), prefer::rank(&facts.placement, id));
        (risk.cut_off == 0 || leader.cannot_serve()).then_some((rank, voter.observed.silence, id))
    });
    ranked.min().map(|(.., id)| id)
}

struct UnhealthyLeader<'a> {
    verdict: &'a Verdict,
    facts: &'a Facts,
    condition: Condition,
    report: Report,
}

impl<'a> UnhealthyLeader<'a> {
    fn of(verdict: &'a Verdict, facts: &'a Facts) -> Option<Self> {
        let leader = verdict.members.get(&facts.leader).filter(|it| is_sick(it.condition))?;
        Some(Self { verdict, facts, condition: leader.condition, report: leader.observed.report? })
    }

    /// Whether the leader is full, damaged, or delayed by an election timeout.
    fn cannot_serve(&self) -> bool {
        delay_of(self.condition).is_none_or(|delay| (delay.of)(&self.report) >= self.facts.election)
    }

    /// Whether the fault stops a leader, but not the majority that it is part of as a follower.
    fn can_only_follow(&self) -> bool {
        delay_of(self.condition).is_none() || self.facts.tables_hang
    }

    fn may_resign(&self) -> bool {
        // Overload itself makes timers late, and would follow the leadership.
        let is_overloaded = self.condition == Condition::CpuStarved && self.facts.is_overloaded;
        self.cannot_serve() || (self.verdict.cooldown.is_zero() && !is_overloaded)
    }

    fn better_voters(&self) -> impl Iterator<Item = (u64, &Assessment)> {
        let others = self.verdict.voters().filter(|(id, _)| *id != self.facts.leader);
        others.filter(|(_, voter)| self.facts.answers(&voter.observed) && self.is_worse_than(voter))
    }

    fn is_worse_than(&self, voter: &Assessment) -> bool {
        match (delay_of(self.condition), voter.observed.report) {
            (Some(Delay { of, floor, .. }), Some(theirs)) => {
                of(&self.report) >= of(&theirs).saturating_mul(MUCH_WORSE).max(*floor)
            }
            (None, Some(_)) => true,
            (_, None) => false,
        }
    }

    /// Whether a voter is healthy enough to take over. A leader that is full or damaged, or whose
    /// reads hang, also accepts a slow voter whose delay is below an election timeout.
    fn accepts(&self, voter: &Assessment) -> bool {
        if !self.cannot_serve() {
            return voter.fitness() <= Fitness::Unknown;
        }
        voter.fitness() <= Fitness::OnProbation
            || (self.can_only_follow() && serves_slowly(voter, self.facts))
            || self.causes_lag_of(voter)
    }

    /// A voter cannot catch up with a leader whose large packets do not pass. The transfer then fails,
    /// but the resignation lets the followers elect one of them.
    fn causes_lag_of(&self, voter: &Assessment) -> bool {
        let voters = self.verdict.voter_ids();
        voter.condition == Condition::Lagging
            && self.condition == Condition::SlowNetwork
            && self.facts.probed.cut_off(self.facts.leader, &voters, |_| true)
    }

    /// A leader that resigns for its failed links needs a successor whose probes pass. Any other one only
    /// must not make the links worse.
    fn accepts_links_of(&self, successor: u64) -> bool {
        let (probed, voters) = (&self.facts.probed, self.verdict.voter_ids());
        let is_cut_off = |id| probed.cut_off(id, &voters, |_| true);
        if is_cut_off(self.facts.leader) {
            return self.condition != Condition::SlowNetwork || probed.confirm(successor, &voters);
        }
        !is_cut_off(successor)
    }

    /// A slow log or link delays every majority that it is part of, whoever leads. So the successor
    /// needs a majority without this leader. If the leader cannot serve, the voters that only the successor
    /// reaches count toward that majority.
    fn transfer_helps(&self, successor: u64) -> bool {
        let regained = if self.cannot_serve() { self.regained_by(successor) } else { 0 };
        self.can_only_follow() || self.verdict.is_majority(self.better_voters().count() + regained)
    }

    /// The number of voters that respond to `successor`, but not to the leader.
    fn regained_by(&self, successor: u64) -> usize {
        let Some(Details { reaches, .. }) = self.facts.details.get(&successor) else { return 0 };
        let silent = self.verdict.voters().filter(|(_, it)| it.condition == Condition::Silent);
        silent.filter(|(id, it)| reaches.contains(id) && !self.facts.answers(&it.observed)).count()
    }
}

/// Whether a member is slow, but could still serve as the leader.
fn serves_slowly(member: &Assessment, facts: &Facts) -> bool {
    let can_serve = |report| DELAYS.iter().all(|delay| (delay.of)(&report) < facts.election);
    member.is_slow() && member.observed.report.is_some_and(can_serve)
}
