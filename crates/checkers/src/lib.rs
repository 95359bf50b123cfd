//! Checks whether the answers that clients got from a cluster are linearizable.
//!
//! **This crate is internal to Tenure.** Its interface promises nothing, and can change in any release.
//! Applications use `tenure-client`, `tenure-idempotency` or `tenure-testing`.
//!
//! The input is a [`history`]: all requests, their answers, and when they started and ended. The
//! result is a [`Judgement`]. Nothing here starts a cluster or talks to one. The requests of a
//! random load are drawn by [`load`], and the faults of a run by [`schedule`].
//!
//! Two checkers judge the answers of leaders. They share only the history, so that a defect of one
//! shows in the other:
//!
//! - [`replay`] trusts the log index and slot in `at`. It runs the real state machine over the
//!   requests in log order, and requires exactly the same answers. The log order must also agree
//!   with real time. There is no search.
//! - [`search`] trusts no log index. For each key it searches for an order of the requests that
//!   gives the same answers, where each request takes effect between its start and its end. It has
//!   its own model of a record (`model`). From `at` it uses only the cluster time, because that
//!   decides what has expired.
//!
//! [`local_replay`] judges the results that other nodes hand out by themselves, [`hang_ups`] the
//! grants to waiters that have gone, [`effects`] what a sink has accepted, and [`service`] the
//! availability during a gray fault.
//!
//! # Rules
//!
//! 1. A refused request had no effect. An *unknown request* is one with an unknown outcome. It took
//!    effect once, at any moment after its start, or never. The checkers try both.
//! 2. A checker that gives up reports this. Such a run is not valid.
//! 3. The [`Kind`] of a violation is for people. It is determined after the verdict, and never
//!    changes it.
//! 4. A counterexample of the search is minimal. It ends with the first impossible answer, and
//!    contains only the requests that are needed to show that.
//!
//! # Caveats
//!
//! - Requests have no fingerprint and no `not_after_ms`. Golden files of the state machine cover
//!   these.
//! - A listing is stale by design. Only the replay checks it, and only against its own log index.
//! - A purge changes no answer, so histories do not contain it.
//! - Each request must be one command. A client that retries by itself cannot be checked.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::print_stderr,
    reason = "a harness says by a panic that it failed"
)]

pub mod effects;
pub mod floors;

#[cfg(test)]
mod golden;
pub mod hang_ups;
pub mod history;
mod kind;
pub mod load;
pub mod local_replay;
pub mod log;
mod model;
mod padding;
#[cfg(test)]
mod random;
pub mod replay;
pub mod schedule;
pub mod search;
pub mod service;
pub mod timeline;

use std::collections::BTreeMap;

use crate::history::Event;

pub use kind::Kind;

/// Answers that a correct cluster cannot give.
#[derive(Debug, Clone, PartialEq)]
pub struct Violation {
    /// The checker that found it.
    pub checker: &'static str,
    /// The violation's kind, for people.
    pub kind: Kind,
    /// The key, or `None` if the violation concerns the whole log.
    pub key: Option<String>,
    /// What was found, for people.
    pub text: String,
    /// Requests whose outcomes contradict each other, the impossible one last. Empty if the
    /// violation concerns the whole log.
    pub witnesses: Vec<Event>,
}

/// The result of checking a history.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Judgement {
    /// All violations that were found.
    pub violations: Vec<Violation>,
    /// Keys that a checker gave up on, with the reason.
    pub undecided: Vec<String>,
}

impl Judgement {
    /// Adds the result of another checker.
    pub fn and(&mut self, other: Self) {
        self.violations.extend(other.violations);
        self.undecided.extend(other.undecided);
    }
}

/// Runs all checks on a history.
#[must_use]
pub fn judge(events: &[Event]) -> Judgement {
    let of_leaders = events.iter().filter(|event| !local_replay::is_local(event));
    let of_leaders: Vec<Event> = of_leaders.cloned().collect();
    let mut judgement = check_log(&of_leaders);
    let mut of_keys = check_keys(&of_leaders);
    // Each unknown request multiplies the orders to try. So these are added only where they may be
    // needed.
    let unexplained = of_keys.violations.iter().filter_map(|found| found.key.as_deref());
    let forwarded = local_replay::forwarded(events, &unexplained.collect());
    if !forwarded.is_empty() {
        let mut all = [of_leaders, forwarded].concat();
        all.sort_by_key(|event| event.started);
        of_keys = check_keys(&all);
    }
    judgement.and(of_keys);
    judgement.and(local_replay::check(events));
    judgement
}

/// The checks that look at each key alone.
fn check_keys(events: &[Event]) -> Judgement {
    let mut judgement = replay::replay(events);
    judgement.and(search::search(events));
    judgement
}

/// The checks that concern all keys together.
fn check_log(events: &[Event]) -> Judgement {
    type Check = (Kind, fn(&[Event]) -> log::Violations);
    let checks: [Check; 4] = [
        (Kind::WrongAnswer, log::answers_have_at),
        (Kind::TornLog, log::log_is_consistent),
        (Kind::TokenReuse, log::tokens_grow),
        (Kind::RefusedCommitted, log::refused_requests_have_no_effect),
    ];
    let found = checks.into_iter().flat_map(|(kind, check)| {
        check(events).into_iter().map(move |text| Violation {
            checker: "log",
            kind,
            key: None,
            text,
            witnesses: Vec::new(),
        })
    });
    Judgement { violations: found.collect(), undecided: Vec::new() }
}

/// The requests of each key.
fn by_key(events: &[Event]) -> BTreeMap<&str, Vec<&Event>> {
    let mut keys: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in events {
        keys.entry(&event.key).or_default().push(event);
    }
    keys
}
