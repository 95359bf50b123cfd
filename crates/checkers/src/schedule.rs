//! When faults come and go, drawn from a seed. All kinds have their turn before one is repeated, and
//! after each fault there is a pause.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// A schedule of faults of the kinds `K`.
#[derive(Debug)]
pub struct Schedule<K> {
    /// Draws the schedule and the details of each fault, so that the seed decides everything.
    pub rng: StdRng,
    kinds: Vec<K>,
    /// The kinds that have not had their turn in this round.
    deck: Vec<K>,
    hold_ms: Range<u64>,
    quiet_ms: Range<u64>,
}

impl<K: Copy> Schedule<K> {
    /// A fault lasts for `hold_ms`, and the pause before the next one for `quiet_ms`.
    #[must_use]
    pub fn new(seed: u64, kinds: &[K], hold_ms: Range<u64>, quiet_ms: Range<u64>) -> Self {
        let rng = StdRng::seed_from_u64(seed);
        Self { rng, kinds: kinds.to_vec(), deck: Vec::new(), hold_ms, quiet_ms }
    }

    /// The next fault. None if there are no kinds.
    pub fn draw(&mut self) -> Option<K> {
        if self.deck.is_empty() {
            self.deck.clone_from(&self.kinds);
            self.deck.shuffle(&mut self.rng);
        }
        self.deck.pop()
    }

    /// A second fault for the same time: three times in ten, if the next one of this round `fits`.
    pub fn draw_overlap(&mut self, fits: impl FnOnce(K) -> bool) -> Option<K> {
        self.deck.pop_if(|next| fits(*next) && self.rng.random_range(0..10) < 3)
    }

    /// How long a fault lasts.
    pub fn hold(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(self.hold_ms.clone()))
    }

    /// How long the pause before a fault lasts.
    pub fn quiet(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(self.quiet_ms.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_turn_before_one_is_repeated() {
        let mut schedule = Schedule::new(7, &[1, 2, 3, 4], 1..2, 1..2);
        let (mut drawn, mut overlaps) = (Vec::new(), Vec::new());
        while drawn.len() < 400 {
            drawn.extend(schedule.draw());
            let overlap = schedule.draw_overlap(|kind| kind == 3);
            drawn.extend(overlap);
            overlaps.extend(overlap);
        }
        for round in drawn.as_chunks_mut::<4>().0 {
            round.sort_unstable();
            assert_eq!(*round, [1, 2, 3, 4]);
        }
        overlaps.dedup();
        assert_eq!(overlaps, [3]);
    }
}
