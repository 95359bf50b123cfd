//! Tests of the cap, here 3 seconds.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tenure_storage::Applied;

use super::{Heard, LeaderTime};
use crate::clock::ManualClock;

struct Node {
    clock: ManualClock,
    time: LeaderTime,
}

impl Node {
    fn new() -> Self {
        let clock = ManualClock::default();
        let time = LeaderTime::new(Arc::new(clock.clone())).with_cap(Some(Duration::from_secs(3)));
        Self { clock, time }
    }

    /// A leader whose last stamp is 1000.
    fn leader() -> Self {
        let node = Self::new();
        node.elect(1_000);
        node
    }

    /// A follower whose last stamp is 1000.
    fn follower() -> Self {
        let node = Self::new();
        node.time.applied(1_000);
        node.hear(1_100);
        node
    }

    fn pass(&self, ms: u64) {
        self.clock.advance(Duration::from_millis(ms));
    }

    fn hear(&self, ms: u64) {
        self.time.observe(1, Heard::Reading(ms), self.time.monotonic());
    }

    fn elect(&self, clock_ms: u64) {
        self.time.anchor(Applied { index: 9, term: 2, earlier_term: 1, clock_ms });
    }

    fn present_ms(&self) -> u64 {
        self.time.present().unwrap().ms
    }
}

#[test]
fn time_stands_still_at_the_cap_and_continues_without_a_jump() {
    let node = Node::leader();
    node.pass(60_000);
    assert_eq!((node.present_ms(), node.time.estimate_ms()), (4_000, Some(61_000)));
    node.time.applied(3_000);
    node.pass(10);
    assert_eq!((node.present_ms(), node.time.estimate_ms()), (4_010, Some(4_010)));
    assert_eq!(node.time.led_for(), Some(Duration::from_millis(60_010)));
}

#[test]
fn entries_cost_no_time_while_they_are_applied_before_the_cap() {
    let node = Node::leader();
    for _ in 0..10_000 {
        node.clock.advance(Duration::from_micros(700));
        node.time.applied(node.present_ms());
    }
    assert_eq!(node.present_ms(), 8_000);
}

#[test]
fn entries_that_commit_after_an_outage_do_not_double_the_cap() {
    let node = Node::follower();
    node.pass(60_000);
    assert_eq!(node.time.estimate_ms(), Some(61_100));
    node.time.applied(4_000);
    node.elect(4_000);
    assert_eq!(node.present_ms(), 4_000);
}

#[test]
fn a_leader_that_is_elected_again_continues_where_it_stood_still() {
    let node = Node::leader();
    node.pass(60_000);
    node.time.step_down();
    node.time.anchor(Applied { index: 9, term: 3, earlier_term: 2, clock_ms: 3_000 });
    assert_eq!(node.present_ms(), 4_000);
}

#[test]
fn the_cap_takes_back_neither_a_reading_nor_the_bootstrap() {
    let node = Node::follower();
    node.hear(90_000);
    node.elect(1_000);
    assert_eq!(node.present_ms(), 90_000);

    let node = Node::new();
    node.time.bootstrap(50_000);
    node.pass(9_000);
    node.elect(0);
    assert_eq!(node.present_ms(), 59_000);
}

#[test]
fn deadlines_count_as_missed_during_an_outage_and_for_a_second_after_it() {
    let node = Node::leader();
    node.pass(3_000);
    assert!(node.time.missed_deadlines().is_empty());
    node.pass(57_000);
    assert_eq!(node.time.missed_deadlines(), 4_000..61_000);
    node.time.applied(3_000);
    node.pass(999);
    assert_eq!(node.time.missed_deadlines(), 4_999..61_999);
    node.pass(1);
    assert!(node.time.missed_deadlines().is_empty());
}

#[test]
fn a_new_leader_knows_the_missed_deadlines_although_it_has_read_old_messages() {
    let node = Node::follower();
    node.pass(60_000);
    node.hear(1_200);
    node.hear(4_000);
    node.pass(1_500);
    node.elect(1_000);
    assert_eq!(node.time.missed_deadlines(), 4_000..62_600);
}

#[test]
fn missed_deadlines_do_not_add_up_while_commits_are_slow() {
    let node = Node::leader();
    node.pass(3_000);
    for stamp_ms in (1_100..).step_by(100).take(100) {
        node.pass(600);
        node.time.applied(stamp_ms);
        assert!(node.time.missed_deadlines().count() <= 1_100);
    }
}

#[test]
fn a_sleeper_wakes_when_cluster_time_has_come() {
    let node = Node::leader();
    let mut sleeper = pin!(node.time.sleep_until_ms(4_001));
    let mut has_woken = || sleeper.as_mut().now_or_never().is_some();
    assert!(!has_woken());
    node.pass(60_000);
    assert!(!has_woken());
    node.time.applied(3_000);
    assert!(!has_woken());
    node.pass(1);
    assert!(has_woken());
}

#[test]
fn credentials_age_although_the_leader_sends_capped_readings() {
    let node = Node::follower();
    node.pass(60_000);
    node.hear(4_000);
    assert_eq!((node.time.credential_ms(), node.time.estimate_ms()), (61_000, Some(4_000)));
    node.time.applied(4_001);
    assert_eq!(node.time.credential_ms(), 4_001, "the outage is over");
}
