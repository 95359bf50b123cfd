//! Random sequences of backups and restores: each new cluster comes after all earlier ones.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by a panic")]

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt as _, SeedableRng as _};
use tenure_state_machine::Counters;
use tenure_state_machine::restore::{Epoch, TOKEN_FLOOR_MAX};

const NOW_MS: u64 = 1_797_000_000_000;

/// A cluster, or a backup of it.
#[derive(Clone)]
struct Saved {
    counters: Counters,
    generation: u32,
    /// How many floors it comes after.
    floors: usize,
}

fn state(last_token: u64) -> Counters {
    Counters { last_token, clock_ms: NOW_MS, ..Counters::default() }
}

/// From a millisecond to twelve days, of every magnitude.
fn span_ms(rng: &mut Xoshiro256PlusPlus) -> u64 {
    let most = 1_u64 << rng.random_range(0..=30);
    rng.random_range(1..=most)
}

#[test]
fn any_sequence_of_restores_gives_later_generations_and_larger_tokens() {
    for seed in 0..2000 {
        let (mut rng, mut now_ms) = (Xoshiro256PlusPlus::seed_from_u64(seed), NOW_MS);
        // A bootstrap without a floor, with one from a restored cluster, and with one far ahead.
        let first = [0, NOW_MS << 11, 6 << 50][rng.random_range(0..3)];
        let mut live = Saved { counters: state(first), generation: 1, floors: 0 };
        let (mut backups, mut floors) = (vec![live.clone()], 0);
        for step in 0..30 {
            for _ in 0..2 {
                let ms = span_ms(&mut rng);
                now_ms += ms;
                live.counters.clock_ms += ms;
                live.counters.last_token += ms * rng.random_range(0..100);
                backups.push(live.clone());
            }
            now_ms += 1000 + span_ms(&mut rng);
            let (old, largest) =
                (&backups[rng.random_range(0..backups.len())], live.counters.last_token);
            let raises = floors < 2 && rng.random_range(0..10) == 0;
            let floor = match raises {
                true => largest + (1 << rng.random_range(0..47)),
                // A backup from before a floor needs one again.
                false if old.floors < floors => largest,
                false => 0,
            };
            if floor > TOKEN_FLOOR_MAX {
                break;
            }
            floors += usize::from(floor > 0);
            let epoch = Epoch::after(&old.counters, old.generation, now_ms, floor).unwrap();
            assert!(epoch.generation > live.generation, "seed {seed}, step {step}");
            assert!(epoch.last_token > largest.max(floor), "seed {seed}, step {step}");
            let counters = Counters { last_token: epoch.last_token, ..old.counters.clone() };
            live = Saved { counters, generation: epoch.generation, floors };
        }
    }
}
