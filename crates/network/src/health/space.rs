//! What happens to members whose disks are about to overflow.

use std::collections::BTreeSet;

use super::judge::Facts;
use super::{Assessment, Report, Verdict};

/// Free space that a member keeps to flush the memtables of its log and its state.
const RESERVE_BYTES: u64 = 128 * 1024 * 1024;
/// One part in this many of the reserve is never used, because a write that fails stops the node.
const FLOOR_SHARE: u64 = 8;
/// A member's records must exceed the leader's by one part in this many to count as deleted. Nodes
/// measure them at different moments.
const MARGIN_SHARE: u64 = 16;

#[derive(Debug, Default)]
pub(crate) struct Space {
    /// The members that get no entries.
    pub(crate) paused: BTreeSet<u64>,
    /// The members that use their reserve to receive deletions.
    pub(crate) reclaiming: BTreeSet<u64>,
    /// Whether the majority needs a member that has no space left.
    pub(crate) is_exhausted: bool,
    /// Whether a paused member has room for a new snapshot, but not for the log that it lacks.
    pub(crate) wants_snapshot: bool,
}

impl Report {
    fn reserve(&self) -> u64 {
        RESERVE_BYTES.min(self.min_free_bytes / 2)
    }

    fn floor(&self) -> u64 {
        self.reserve() / FLOOR_SHARE
    }
}

pub(super) fn decide(verdict: &Verdict, facts: &Facts) -> Space {
    let has = |id: u64, member: &Assessment, level: fn(&Report) -> u64| {
        id == facts.leader || member.observed.report.is_none_or(|it| it.free_bytes >= level(&it))
    };
    let suffice = |counts: &dyn Fn(u64, &Assessment) -> bool| {
        verdict.is_majority(verdict.voters().filter(|(id, voter)| counts(*id, voter)).count())
    };
    // A pause must not make the majority wait for a slow member.
    let is_quick = |id, it: &Assessment| id == facts.leader || facts.keeps_up(it) && !it.is_slow();
    let needs_reserves = !suffice(&|id, it| has(id, it, Report::reserve) && is_quick(id, it));
    let needs_all = !suffice(&|id, it| has(id, it, Report::floor) && facts.answers(&it.observed));
    let mut space = Space::default();
    for (&id, member) in &verdict.members {
        let Some(report) = member.observed.report.filter(|_| !has(id, member, Report::reserve))
        else {
            continue;
        };
        let (is_voter, room) =
            (member.observed.is_voter, report.free_bytes.checked_sub(report.floor()));
        match (room, records_after_catching_up(facts, id)) {
            (None, _) if is_voter && needs_all => space.is_exhausted = true,
            (Some(_), _) if is_voter && needs_reserves => {}
            // Its free space shrinks while it catches up, so the cost is checked only at the start.
            (Some(room), Some(_))
                if facts.reclaiming.contains(&id)
                    || facts.catch_up_bytes.get(&id).is_some_and(|bytes| *bytes <= room) =>
            {
                space.reclaiming.insert(id);
            }
            (room, records) => {
                space.wants_snapshot |= room.zip(records).is_some_and(|(room, it)| it <= room);
                space.paused.insert(id);
            }
        }
    }
    space
}

/// The size of the leader's records, if catching up would make those of the member smaller.
fn records_after_catching_up(facts: &Facts, id: u64) -> Option<u64> {
    let of = |id| facts.details.get(&id)?.record_bytes;
    let (leaders, own) = (of(facts.leader)?, of(id)?);
    (leaders < own - own / MARGIN_SHARE).then_some(leaders)
}
