//! Faults of runs with distant regions. They aim at the time in which a follower knows of a commit,
//! and its leader does not.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;

use crate::invariants::EarlyCommit;
use crate::wan::region;

use super::{Fault, Loss, Nemesis};

/// Longest wait for an early commit. After it, other faults are drawn again.
const AMBUSH: Duration = Duration::from_millis(500);

/// A fault that comes before the next one is drawn.
#[derive(Debug)]
pub(super) enum Plan {
    /// With the next early commit.
    Ambush,
    /// When the next fault is due.
    Then(Fault),
}

impl Nemesis {
    /// Draws a fault for distant regions, or plans one, or both.
    pub(super) fn draw_for_regions(&mut self, now: Duration) -> Option<Fault> {
        let any = self.pick_node()?;
        let id = self.machines.keys().copied().find(|id| self.leads(*id)).unwrap_or(any);
        Some(match self.rng.random_range(0..8) {
            // The leader takes commands that only its own region gets. Then it hands over or is cut
            // off, so a later leader commits or overwrites them.
            0..3 => {
                let has_neighbour =
                    self.others(id).iter().any(|other| region(*other) == region(id));
                let hands_over = has_neighbour && self.rng.random_ratio(2, 3);
                let then = if hands_over { Fault::Stopped(id) } else { self.cut_off(id) };
                self.plan = Some(Plan::Then(then));
                self.next = now + Duration::from_millis(self.rng.random_range(100..300));
                Fault::Stalled { id, share: 1.0, ms: self.rng.random_range(600..1500) }
            }
            // It may confirm reads while it learns of no commit.
            3..5 => Fault::Stalled { id, share: 0.4, ms: self.rng.random_range(100..600) },
            5 => Fault::SlowDisk(id),
            _ => {
                self.plan = Some(Plan::Ambush);
                self.next = now + AMBUSH;
                return None;
            }
        })
    }

    /// The planned fault, if its moment has come.
    pub(super) fn planned(&mut self, now: Duration, early: Option<EarlyCommit>) -> Option<Fault> {
        let is_due = now >= self.next;
        let plan =
            self.plan.take_if(|plan| is_due || matches!(plan, Plan::Ambush) && early.is_some())?;
        match plan {
            Plan::Ambush => early.map(|early| self.strike(early)),
            Plan::Then(fault) => {
                // The cluster gets the time to show what comes of it.
                self.next = now + Duration::from_millis(self.rng.random_range(500..2000));
                Some(fault)
            }
        }
    }

    /// Takes away one of the two nodes that know of an entry, or both, or all nodes.
    fn strike(&mut self, EarlyCommit { leader, follower }: EarlyCommit) -> Fault {
        self.count("faults after an early commit");
        if self.rng.random_ratio(1, 4) {
            return self.cut_off(leader);
        }
        let all = self.machines.keys().copied().collect();
        let victims = [vec![leader], vec![follower], vec![leader, follower], all];
        Fault::Down { ids: victims.choose(&mut self.rng).expect("four").clone(), loss: Loss::All }
    }

    fn cut_off(&self, id: u64) -> Fault {
        Fault::Cut { side: vec![id], others: self.others(id), clients: false }
    }

    fn others(&self, id: u64) -> Vec<u64> {
        self.machines.keys().copied().filter(|other| *other != id).collect()
    }
}
