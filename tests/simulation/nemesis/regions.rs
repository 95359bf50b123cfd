//! Faults of runs with distant regions. They aim at the time in which a follower knows of a commit,
//! and its leader does not.

use std::collections::VecDeque;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use turmoil::Sim;

use crate::invariants::{Checker, EarlyCommit};
use crate::wan::region;

use super::{Fault, Loss, Nemesis};

/// Longest wait for an early commit. After it, other faults are drawn again.
const AMBUSH: Duration = Duration::from_millis(1000);
/// How long a leader is stranded: as long as a forwarding node waits for an early answer.
const STRANDED_MS: u64 = 2000;
/// Time for a leader to begin a transfer. It is too short for the election.
const TRANSFER: Duration = Duration::from_millis(40);

/// Faults that come before the next one is drawn.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Whether one comes with the next early commit.
    is_ambush: bool,
    /// Each with its moment, in order. They end when the next fault is drawn.
    script: VecDeque<(Duration, Fault)>,
}

impl Nemesis {
    /// Draws a fault for distant regions, or plans some, or both.
    pub(super) fn draw_for_regions(&mut self, now: Duration) -> Option<Fault> {
        let any = self.pick_node()?;
        let id = self.machines.keys().copied().find(|id| self.leads(*id)).unwrap_or(any);
        Some(match self.rng.random_range(0..8) {
            0..2 => self.strand(id, now),
            // It may confirm reads while it learns of no commit.
            2..4 => Fault::Stalled { id, share: 0.4, ms: self.rng.random_range(100..600) },
            4 => Fault::SlowDisk(id),
            _ => {
                self.plan.is_ambush = true;
                self.next = now + AMBUSH;
                return None;
            }
        })
    }

    /// The leader offers entries that only its own region gets, and is then cut off. A later leader
    /// overwrites them. Or the leader has handed over to its neighbour, which commits them in its term.
    fn strand(&mut self, id: u64, now: Duration) -> Fault {
        let mut at = now + Duration::from_millis(self.rng.random_range(100..300));
        let has_neighbour = self.others(id).iter().any(|other| region(*other) == region(id));
        if has_neighbour && self.rng.random_ratio(3, 4) {
            self.plan.script.push_back((at, Fault::Stopped(id)));
            at += TRANSFER;
        }
        let cut = self.cut_off(id);
        self.plan.script.push_back((at, cut));
        self.next = now + Duration::from_millis(STRANDED_MS);
        Fault::Stalled { id, share: 1.0, ms: STRANDED_MS }
    }

    /// Injects the planned faults whose moment has come.
    pub(super) fn follow_plan(&mut self, sim: &mut Sim<'_>, checker: &mut Checker) {
        let now = sim.elapsed();
        if let Some((_, fault)) = self.plan.script.pop_front_if(|(at, _)| *at <= now) {
            self.install(sim, checker, &fault);
            self.active.push((self.next, fault));
        }
        self.plan.is_ambush &= now < self.next;
        if let Some(early) = checker.early.filter(|_| self.plan.is_ambush) {
            self.plan.is_ambush = false;
            let fault = self.strike(early);
            self.begin(sim, checker, fault);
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
