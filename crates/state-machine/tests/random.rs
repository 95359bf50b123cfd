//! Random walks: a seed determines commands, clock jumps in both directions, snapshots and purges.
//! After every step, the state machine is compared with a simple oracle, and all invariants are
//! checked.
//!
//! A failure prints its seed and a shortened script. After the bug is fixed, keep the script as
//! `golden/regression_…`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test says by a panic that it failed"
)]

mod script;
mod walk;

use walk::cells::{self, Cells};
use walk::shrink;

/// The number of the first walk. `TENURE_SEED` selects other walks than usual.
fn first_walk() -> u64 {
    #[expect(clippy::disallowed_methods, reason = "which walks is the caller's to say")]
    let given = std::env::var("TENURE_SEED");
    WALKS * given.map_or(0, |seed| seed.parse::<u64>().expect("TENURE_SEED is a number"))
}

/// Number of walks, and of steps in each.
const WALKS: u64 = 800;
const STEPS: usize = 300;

#[test]
fn every_walk_agrees_with_the_oracle_and_together_they_fill_every_cell() {
    let (mut commands, mut found) = (0, Cells::new());
    for seed in first_walk()..first_walk() + WALKS {
        let (walk, _) = walk::walk(seed, STEPS).unwrap_or_else(|report| panic!("{report}"));
        commands += walk.commands;
        for (cell, count) in walk.cells {
            *found.entry(cell).or_default() += count;
        }
    }
    assert!(commands >= 300_000, "{commands} commands are too few");
    let expected = cells::expected();
    let empty: Vec<_> = expected.iter().filter(|cell| !found.contains_key(*cell)).collect();
    let strange: Vec<_> = found.keys().filter(|cell| !expected.contains(cell)).collect();
    assert!(empty.is_empty(), "never met: {empty:#?}");
    assert!(strange.is_empty(), "met, but not in the rules: {strange:#?}");
}

#[test]
fn commands_on_several_records_and_steal_policies_agree_with_the_oracle() {
    let walk =
        |seed| walk::several::walk(seed, STEPS).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    let met: std::collections::BTreeSet<_> = (first_walk()..).take(200).flat_map(walk).collect();
    assert_eq!(
        Vec::from_iter(met).join(" "),
        "Abandoned AcquiredAll AcquiredAllManual AlreadyComplete Blocked Completed Extended \
         QuotaExceeded Released Replay TooLate"
    );
}

/// This hash changes with the rules, with a stored format, and with the generator of walks. A
/// commit that changes it must say which.
#[test]
fn a_pinned_walk_ends_in_a_pinned_state() {
    let (walk, _) = walk::walk(8, 2000).unwrap_or_else(|report| panic!("{report}"));
    assert_eq!(walk.hash(), "bc2a7095c5b581839d01525bc1ab6383c2ed51e09b4969fb343534e38db837f0");
}

#[test]
fn the_script_of_a_walk_does_what_the_walk_did() {
    for seed in 0..16 {
        let (walk, steps) = walk::walk(seed, STEPS).unwrap_or_else(|report| panic!("{report}"));
        let script = shrink::script(&steps).replace("state\n---", "hash\n---");
        let output = goldenscript::generate(&mut script::Machine::default(), &script).unwrap();
        assert_eq!(output.lines().last(), Some(&*walk.hash()), "seed {seed}");
    }
}

#[test]
fn shrinking_leaves_only_what_the_failure_needs() {
    let items: Vec<u32> = (0..500).collect();
    let shrunk = shrink::list(&items, |items| items.contains(&17) && items.contains(&400));
    assert_eq!(shrunk, [17, 400]);
}
