//! What changes in a state when a new cluster begins with it.
//!
//! A cluster can be lost, and begin again from a backup or from the disk of a survivor. Between the
//! backup and the loss, the old cluster gave tokens that the backup does not know, and its last
//! holders may still be running. The new cluster must not be confused with the old one:
//!
//! - The new cluster has a later generation and larger tokens than every cluster before it,
//!   whichever state it begins with: see [`Epoch`]. So a sink that compares tokens stays right.
//! - No token and no attempt from before holds a record. Each record that was IN_PROGRESS
//!   gets a fresh token, and an attempt that no caller has. So nothing completes, releases or
//!   extends it. Records that shared a token share the fresh one.
//! - Such a record is kept for the rest of its lease, and at least for the *hold*. Then the
//!   next acquire takes it over, and is told so.
//! - The clock goes on from the old one. COMPLETE records do not change.
//!
//! During the hold, a leader also grants no acquires of other records. This is not decided here: no
//! log entry depends on it, so apply need not know it.

mod epoch;
mod holds;

use std::collections::BTreeMap;

use crate::apply::Counters;
use crate::invalid::Invalid;
use crate::limits::TOKEN_MAX;
use crate::name::Name;
use crate::policy::NEVER_MS;
use crate::record::{Record, State, visible};
use crate::text::Attempt;
pub use crate::token::TOKEN_FLOOR_MAX;
use crate::token::Token;
pub use epoch::Epoch;
pub use holds::{HOLD_CAP_MS, Hold, Holds, ScopeHolds};

/// Checks a token with which a cluster is to begin.
///
/// # Errors
/// [`Invalid::Argument`] on `token_floor` if too few tokens would be left.
pub fn check_floor(floor: u64) -> Result<u64, Invalid> {
    if floor <= TOKEN_FLOOR_MAX {
        return Ok(floor);
    }
    let reason = format!("must be at most {TOKEN_FLOOR_MAX}: tokens end at {TOKEN_MAX}");
    Err(Invalid::argument("token_floor", reason))
}

/// Changes the records of an old state for a new cluster, one after the other.
#[derive(Debug)]
pub struct Successor {
    counters: Counters,
    holds: Holds,
    secret: u128,
    /// The fresh token for each old one that held a record.
    tokens: BTreeMap<Token, Token>,
    held: u64,
}

impl Successor {
    /// Begins with the counters of the old state. `last_token` is that of the [`Epoch`].
    /// `secret` must be random: it keeps the new attempts from being guessed.
    #[must_use]
    pub fn new(old: Counters, last_token: u64, hold: Hold, secret: u128) -> Self {
        let holds = Holds::new(hold, old.clock_ms);
        let counters = Counters { last_token, ..old };
        Self { counters, holds, secret, tokens: BTreeMap::new(), held: 0 }
    }

    /// How many of the records so far were IN_PROGRESS.
    #[must_use]
    pub fn held(&self) -> u64 {
        self.held
    }

    /// The holds, by the records so far.
    #[must_use]
    pub fn holds(&self) -> &Holds {
        &self.holds
    }

    /// The record as the new cluster keeps it. A purgeable record stays as it is, because it is
    /// absent anyway.
    #[must_use]
    pub fn record(&mut self, name: &Name, mut record: Record) -> Record {
        if visible(Some(&record), self.counters.clock_ms).is_none() {
            return record;
        }
        self.holds.note(name, &record);
        // The old cluster may have used the hand-over after the backup. An operator decides again.
        let is_manual = record.is_lease_ended() && self.counters.is_manual(name.scope());
        if let State::InProgress { attempt, lease_until_ms, ttl_until_ms, .. } = &mut record.state {
            if is_manual {
                *ttl_until_ms = NEVER_MS;
            }
            let before = record.token.get();
            record.token =
                *self.tokens.entry(record.token).or_insert_with(|| self.counters.next_token());
            self.held += 1;
            let after = record.token.get();
            self.counters.quotas.changed(name, Some(before), Some(after));
            *attempt = unknown_attempt(self.secret, record.token.get());
            *lease_until_ms = (*lease_until_ms).max(self.holds.until_ms());
        }
        record
    }

    /// The counters of the new cluster, after its last record.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }
}

/// An attempt that no caller has.
fn unknown_attempt(secret: u128, token: u64) -> Attempt {
    // 32 digits, a dash and at most 16 digits are within all limits of an attempt.
    Attempt::new(format!("{secret:032x}-{token}")).unwrap_or_else(|_| unreachable!())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::*;

    const HOLD_MS: u64 = 60_000;

    fn name(key: &str) -> Name {
        Name::new("mail", key).unwrap()
    }

    fn acquire(key: &str, attempt: &str, lease_ms: u64) -> Command {
        Command::Acquire(Acquire {
            name: name(key),
            attempt: Attempt::new(attempt).unwrap(),
            holder: Holder::new("old").unwrap(),
            lease_ms,
            ttl_ms: 3_600_000,
            fingerprint: None,
            not_after_ms: None,
        })
    }

    fn complete(key: &str, token: u64) -> Command {
        let token = Token::new(token).unwrap();
        Command::Complete(Complete {
            name: name(key),
            token,
            ttl_ms: None,
            payload: None,
            not_after_ms: None,
        })
    }

    fn at(state: &mut (Counters, MemoryStore), stamp_ms: u64, command: Command) -> Answer {
        let entry = Entry { stamp_ms, commands: vec![command] };
        let Ok(mut done) = apply(&mut state.0, &mut state.1, &entry);
        done.answers.remove(0)
    }

    /// One record that is complete, and two that run: for 30 s more, and for an hour more.
    fn old() -> (Counters, MemoryStore) {
        let mut state = (Counters::default(), MemoryStore::default());
        at(&mut state, 1000, acquire("done", "a", 30_000));
        at(&mut state, 1000, complete("done", 1));
        at(&mut state, 1000, acquire("short", "b", 30_000));
        at(&mut state, 1000, acquire("long", "c", 3_600_000));
        state
    }

    fn succeeded((counters, store): &(Counters, MemoryStore)) -> (Counters, MemoryStore) {
        let last = Epoch::after(counters, 1, 0, 0).unwrap().last_token;
        let mut successor = Successor::new(counters.clone(), last, Hold::Exactly(HOLD_MS), 7);
        let mut new = MemoryStore::default();
        for (name, record) in store.records() {
            let Ok(()) = new.replace(name, None, Some(successor.record(name, record.clone())));
        }
        (successor.counters().clone(), new)
    }

    #[test]
    fn a_hand_over_in_a_manual_scope_needs_an_operator_again() {
        let mut state = old();
        let manual = policy::SetPolicy { scope: "ma".to_owned(), steal: policy::Steal::Manual };
        at(&mut state, 1000, Command::PrefixPolicy(manual));
        at(&mut state, 1000, Command::SetVersion(ClusterVersion::NEWEST));
        let seen =
            Release { name: name("short"), token: Token::new(2).unwrap(), not_after_ms: None };
        assert_eq!(at(&mut state, 1000, Command::HandOver(seen)), Answer::HandedOver);
        let answer = at(&mut succeeded(&state), 2 * HOLD_MS, acquire("short", "d", 9000));
        assert!(matches!(answer, Answer::InProgress { retry_after_ms: 0, .. }), "{answer:?}");
    }

    #[test]
    fn an_abandoned_record_is_taken_over_after_the_hold() {
        let mut state = old();
        let held =
            Release { name: name("long"), token: Token::new(3).unwrap(), not_after_ms: None };
        assert_eq!(at(&mut state, 1000, Command::Abandon(held)), Answer::Abandoned);
        let mut new = succeeded(&state);
        let early = at(&mut new, 1001, acquire("long", "d", 9000));
        assert!(matches!(early, Answer::InProgress { retry_after_ms: 59_999, .. }), "{early:?}");
        let taken = at(&mut new, 80_000_000, acquire("long", "d", 9000));
        assert!(matches!(taken, Answer::Acquired { took_over: Some(_), .. }), "{taken:?}");
    }

    #[test]
    fn no_token_of_the_old_cluster_holds_a_record_of_the_new_one() {
        let mut new = succeeded(&old());
        for (key, token) in [("short", 2), ("long", 3)] {
            let token = Token::new(token).unwrap();
            let extend = Extend { name: name(key), token, lease_ms: 9000, not_after_ms: None };
            let release = Release { name: name(key), token, not_after_ms: None };
            for late in
                [complete(key, token.get()), Command::Extend(extend), Command::Release(release)]
            {
                let answer = at(&mut new, 1001, late);
                assert!(
                    matches!(answer, Answer::LeaseLost(LeaseLost::Stolen { .. })),
                    "{answer:?}"
                );
            }
        }
        // Its attempt holds nothing, either.
        let again = at(&mut new, 1001, acquire("short", "b", 30_000));
        assert!(matches!(again, Answer::InProgress { retry_after_ms: 59_999, .. }), "{again:?}");
    }

    #[test]
    fn a_record_that_ran_is_taken_over_after_the_hold_and_the_rest_of_its_lease() {
        let mut new = succeeded(&old());
        let taken = at(&mut new, 1000 + HOLD_MS, acquire("short", "d", 30_000));
        let Answer::Acquired { token, took_over: Some(before), .. } = taken else {
            panic!("{taken:?}")
        };
        assert!(before.holder.as_str() == "old" && token.get() > 1 << 32, "{before:?}");
        let long = at(&mut new, 1000 + HOLD_MS, acquire("long", "d", 30_000));
        assert!(matches!(long, Answer::InProgress { retry_after_ms: 3_540_000, .. }), "{long:?}");
    }

    #[test]
    fn a_complete_record_is_replayed_as_before() {
        let (mut old, mut new) = (old(), succeeded(&old()));
        let replay = at(&mut new, 2000, acquire("done", "d", 30_000));
        assert!(matches!(replay, Answer::Replay(_)), "{replay:?}");
        assert_eq!(replay, at(&mut old, 2000, acquire("done", "d", 30_000)));
    }

    #[test]
    fn an_expired_record_stays_absent() {
        let mut old = old();
        at(&mut old, 4_000_000, acquire("other", "d", 30_000));
        let mut new = succeeded(&old);
        let acquired = at(&mut new, 4_000_000, acquire("short", "d", 30_000));
        assert!(matches!(acquired, Answer::Acquired { took_over: None, .. }), "{acquired:?}");
    }

    #[test]
    fn records_that_were_acquired_together_can_be_completed_together() {
        let mut old = old();
        // Another record lies between the two.
        let names = vec![name("a"), name("z")];
        let all = |first| Command::All(Box::new(All { names: names.clone(), first }));
        let Command::Acquire(first) = acquire("a", "d", 30_000) else { unreachable!() };
        at(&mut old, 1000, all(Transition::Acquire(first)));
        let mut new = succeeded(&old);
        let token = |key| new.1.records().find(|(it, _)| it.key() == key).unwrap().1.token;
        let [a, long, short, z] = ["a", "long", "short", "z"].map(token);
        assert!(a == z && a != long && long != short, "{a} {long} {short} {z}");
        let Command::Complete(first) = complete("a", a.get()) else { unreachable!() };
        let answer = at(&mut new, 1001, all(Transition::Complete(first)));
        assert!(matches!(answer, Answer::Completed(_)), "{answer:?}");
    }
}
