//! The health of members: facts in, decisions out. [`crate::autopilot`] gathers the facts and acts.
//!
//! - Safety never rests on a report or a verdict. A wrong one costs time only.
//! - Leadership leaves a sick member only for a better one. For a delay, the better ones must
//!   be a majority: if all are equally slow, it stays. If the leader cannot serve, the voters that
//!   only its successor reaches count as better.
//! - Two automatic moves are a minute apart, unless the leader cannot serve. The leader sends
//!   its [`Verdict`] to all members, so its successor goes on from it.
//! - A member that was sick is on *probation* for a minute, twice as long after each further
//!   move away from it. Meanwhile it gets leadership only from a leader that cannot serve.
//! - A member that is down to its *reserve* of disk space gets no entries, unless the majority
//!   needs it, or catching up frees space. When a needed member has used up its reserve, the leader
//!   refuses what takes space instead, so that releases and purges still commit.
//! - The delay for which a leader resigns can also fail its transfer. So a round later its
//!   followers *dismiss* it: for a few election timeouts they take no appends of it, as if it were dead.
//! - A member whose links drop large packets counts as one with a slow network, unless every voter's
//!   links do ([`probed`]).
//! - No automatic action lowers availability. A successor reaches all members that the leader
//!   reaches, unless the leader cannot serve. An odd number of voters grows by two. [`topology`]
//!   judges these actions, and those of operators.
//!
//! [`Report`], [`Details`] and [`Verdict`] are THE WIRE FORMAT.

pub(crate) mod explain;
pub(crate) mod judge;
pub(crate) mod log_loss;
pub(crate) mod prefer;
pub(crate) mod probed;
pub(crate) mod retention;
pub(crate) mod space;
pub(crate) mod topology;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_api::health::Condition;

/// What a member measures of itself.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The delay of its disk: the time of a sync, or how long a sync, a read or apply has been stuck.
    pub(crate) sync: Duration,
    /// How late its timers fire.
    pub(crate) scheduling: Duration,
    /// By how much even its best link is slower than usual.
    pub(crate) network: Duration,
    pub(crate) free_bytes: u64,
    pub(crate) min_free_bytes: u64,
    pub(crate) is_damaged: bool,
    /// The reporting node's setting `voters`.
    pub(crate) voters: Option<u32>,
}

impl Report {
    pub(crate) fn is_full(&self) -> bool {
        self.free_bytes < self.min_free_bytes
    }
}

/// What a member adds to its [`Report`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Details {
    /// The other members that respond to the reporting member.
    pub(crate) reaches: BTreeSet<u64>,
    /// The size of the member's records. None if the member does not know.
    pub(crate) record_bytes: Option<u64>,
}

/// What the leader knows of a member in one round.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Observed {
    pub(crate) is_voter: bool,
    /// None if there is no recent one.
    pub(crate) report: Option<Report>,
    /// Always false. It holds its place in the wire format.
    pub(crate) reserved: bool,
    pub(crate) is_full: bool,
    /// The time since it has answered Raft.
    pub(crate) silence: Duration,
    /// The age of the oldest committed entry that it lacks.
    pub(crate) lag: Duration,
    pub(crate) lag_bytes: u64,
    /// The records that its clients were granted lately.
    pub(crate) first_attempts: u64,
}

/// The verdict on a member, and what later rounds need to know of earlier ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assessment {
    pub(crate) observed: Observed,
    pub(crate) condition: Condition,
    /// Rises in each round with a delay, and falls more slowly in each without.
    suspicion: u32,
    /// For how long it has been healthy.
    healthy_for: Duration,
    /// What is left of its probation.
    probation: Duration,
    /// How often leadership has had to leave it.
    strikes: u32,
    /// For how much longer its region is not preferred, because it has failed or come back.
    unsteady: Duration,
}

/// How fit a member is to lead, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fitness {
    Healthy,
    Unknown,
    OnProbation,
    Unfit,
}

impl Assessment {
    fn fitness(&self) -> Fitness {
        match self.condition {
            Condition::Healthy | Condition::Unknown if !self.probation.is_zero() => {
                Fitness::OnProbation
            }
            Condition::Healthy => Fitness::Healthy,
            Condition::Unknown => Fitness::Unknown,
            _ => Fitness::Unfit,
        }
    }
}

/// The verdict of a leader on all members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Verdict {
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) members: BTreeMap<u64, Assessment>,
    /// What is left of the time between two moves.
    cooldown: Duration,
    /// The rounds of this term.
    rounds: u32,
}

impl Verdict {
    pub(crate) fn fitness(&self, id: u64) -> Fitness {
        self.members.get(&id).map_or(Fitness::Unknown, Assessment::fitness)
    }

    /// Whether this member should let another one stand for election first.
    pub(crate) fn should_yield(&self, id: u64) -> bool {
        let was_sick = self.members.get(&id).is_some_and(|member| !member.probation.is_zero());
        let mut others = self.voters().filter(|(other, _)| *other != self.leader);
        was_sick && others.any(|(_, other)| other.fitness() < self.fitness(id))
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.is_majority(self.voters().filter(|(_, it)| it.condition != Condition::Silent).count())
    }

    /// The sync time of the slowest disk in the fastest majority. None if no majority has reported.
    pub(crate) fn quorum_sync(&self) -> Option<Duration> {
        let reports = self.voters().filter_map(|(_, voter)| voter.observed.report);
        let mut syncs: Vec<_> = reports.map(|report| report.sync).collect();
        syncs.sort_unstable();
        syncs.get(self.voters().count() / 2).copied()
    }

    fn voters(&self) -> impl Iterator<Item = (u64, &Assessment)> + Clone {
        self.members.iter().filter(|(_, it)| it.observed.is_voter).map(|(id, it)| (*id, it))
    }

    pub(crate) fn voter_ids(&self) -> BTreeSet<u64> {
        self.voters().map(|(id, _)| id).collect()
    }

    fn is_majority(&self, voters: usize) -> bool {
        voters > self.voters().count() / 2
    }

    /// The leader's setting `voters`, while there are fewer.
    fn wanted_voters(&self) -> Option<u32> {
        let wanted = self.members.get(&self.leader)?.observed.report?.voters?;
        (self.voters().count() < wanted as usize).then_some(wanted)
    }
}
