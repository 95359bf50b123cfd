//! The scopes that a new cluster holds for longer than the others.
//!
//! A holder of the old cluster runs until its lease ends, and it may have acquired a record that the
//! backup lacks. The leases in the backup show which scopes have such long-running holders.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::name::{Name, service_of};
use crate::record::{Record, State};
use crate::time;

/// The longest hold that a lease can cause.
pub const HOLD_CAP_MS: u64 = 15 * 60 * 1000;
/// With more scopes than this, the longest hold applies to the whole cluster.
const SCOPES: usize = 1000;

/// The hold of a new cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hold {
    /// So many milliseconds for all scopes.
    Exactly(u64),
    /// Longer for a scope that has a longer lease, up to [`HOLD_CAP_MS`].
    AtLeast(u64),
}

impl Hold {
    /// The hold of a scope without a long lease.
    #[must_use]
    pub fn ms(self) -> u64 {
        let (Self::Exactly(ms) | Self::AtLeast(ms)) = self;
        ms
    }
}

/// When the hold of each scope ends, in milliseconds of cluster time. The scopes of a service's
/// principals share the service's name. This is a stored form.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ScopeHolds {
    until_ms: BTreeMap<String, u64>,
    last_ms: u64,
}

impl ScopeHolds {
    /// None for a scope that has only the cluster's hold.
    #[must_use]
    pub fn until_ms(&self, scope: &str) -> Option<u64> {
        self.until_ms.get(service_of(scope).unwrap_or(scope)).copied()
    }

    /// When the last hold ends. 0 if there is none.
    #[must_use]
    pub fn last_ms(&self) -> u64 {
        self.last_ms
    }

    /// Each scope or service that is held at `clock_ms`, and the milliseconds that are left.
    pub fn left(&self, clock_ms: u64) -> impl Iterator<Item = (&str, u64)> {
        let all = self.until_ms.iter().map(move |(it, ms)| (&**it, time::left(*ms, clock_ms)));
        all.filter(|(_, left_ms)| *left_ms > 0)
    }
}

/// Collects the holds from the records of the old state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Holds {
    hold: Hold,
    clock_ms: u64,
    scopes: ScopeHolds,
    beyond_cap: Vec<(Name, u64)>,
}

impl Holds {
    pub(super) fn new(hold: Hold, clock_ms: u64) -> Self {
        Self { hold, clock_ms, scopes: ScopeHolds::default(), beyond_cap: Vec::new() }
    }

    /// When the hold of the whole cluster ends.
    #[must_use]
    pub fn until_ms(&self) -> u64 {
        let last_ms = if self.is_full() { self.scopes.last_ms } else { 0 };
        time::after(self.clock_ms, self.hold.ms()).max(last_ms)
    }

    /// The scopes that are held for longer.
    #[must_use]
    pub fn scopes(&self) -> ScopeHolds {
        if self.is_full() { ScopeHolds::default() } else { self.scopes.clone() }
    }

    /// The records whose leases are longer than [`HOLD_CAP_MS`], and those leases in milliseconds.
    #[must_use]
    pub fn beyond_cap(&self) -> &[(Name, u64)] {
        &self.beyond_cap
    }

    fn is_full(&self) -> bool {
        self.scopes.until_ms.len() > SCOPES
    }

    pub(super) fn note(&mut self, name: &Name, record: &Record) {
        let Hold::AtLeast(hold_ms) = self.hold else { return };
        let lease_ms = lease_ms(record, self.clock_ms, hold_ms);
        if lease_ms <= hold_ms {
            return;
        }
        if lease_ms > HOLD_CAP_MS {
            self.beyond_cap.push((name.clone(), lease_ms));
        }
        let until_ms = time::after(self.clock_ms, lease_ms.min(HOLD_CAP_MS));
        self.scopes.last_ms = self.scopes.last_ms.max(until_ms);
        if !self.is_full() {
            let scope = service_of(name.scope()).unwrap_or(name.scope());
            let known = self.scopes.until_ms.entry(scope.to_owned()).or_default();
            *known = until_ms.max(*known);
        }
    }
}

/// An estimate of the lease that a record's holder asks for, which is not stored.
///
/// The time from the acquire to the deadline is the lease if there was no heartbeat, but grows with
/// each one. A client sends a heartbeat before a third of the lease has passed. So a short lease that
/// has been held for days is recognized by the little that is left of it.
fn lease_ms(record: &Record, clock_ms: u64, hold_ms: u64) -> u64 {
    let State::InProgress { lease_until_ms, .. } = record.state else { return 0 };
    let (whole_ms, left_ms) =
        (time::left(lease_until_ms, record.acquired_ms), time::left(lease_until_ms, clock_ms));
    if left_ms > hold_ms && whole_ms <= HOLD_CAP_MS {
        return whole_ms;
    }
    whole_ms.min(left_ms.saturating_add(left_ms / 2))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Attempt, HASH_CHARS, Holder, Token};

    const MINUTE: u64 = 60_000;
    const NOW: u64 = 100_000 * MINUTE;

    /// The holds for leases that are given by their scope, their age, and what is left of them.
    fn holds(hold: Hold, leases: &[(&str, u64, u64)]) -> Holds {
        let mut holds = Holds::new(hold, NOW);
        for (scope, age_ms, left_ms) in leases {
            let state = State::InProgress {
                attempt: Attempt::new("a").unwrap(),
                ttl_ms: 1,
                lease_until_ms: NOW + left_ms,
                ttl_until_ms: NOW,
            };
            let (token, holder) = (Token::new(1).unwrap(), Holder::new("h").unwrap());
            let record =
                Record { token, holder, fingerprint: None, acquired_ms: NOW - age_ms, state };
            holds.note(&Name::new(scope, "k").unwrap(), &record);
        }
        holds
    }

    #[test]
    fn a_scope_is_held_for_its_lease_however_long_the_lease_has_been_held() {
        let leases = [
            ("default", 1000, MINUTE - 1000),
            ("election", 10_000 * MINUTE, 25_000),
            ("expired", 60 * MINUTE, 0),
            ("fresh", 0, 10 * MINUTE),
            ("hour", 0, 60 * MINUTE),
            ("late", 8 * MINUTE, 2 * MINUTE),
            ("renewed", 600 * MINUTE, 4 * MINUTE),
            ("short", 10 * MINUTE, 25_000),
        ];
        let found = holds(Hold::AtLeast(MINUTE), &leases);
        let scopes = found.scopes();
        let minutes = Vec::from_iter(scopes.left(NOW).map(|(scope, ms)| (scope, ms / MINUTE)));
        assert_eq!(minutes, [("fresh", 10), ("hour", 15), ("late", 10), ("renewed", 6)]);
        assert_eq!(found.beyond_cap(), [(Name::new("hour", "k").unwrap(), 60 * MINUTE)]);
        assert_eq!(found.until_ms(), NOW + MINUTE);
        assert_eq!(holds(Hold::Exactly(MINUTE), &leases).scopes(), ScopeHolds::default());
    }

    #[test]
    fn one_principal_holds_its_whole_service() {
        let [ada, bob] = ["a", "b"].map(|digit| format!("shop.{}", digit.repeat(HASH_CHARS)));
        let scopes = holds(Hold::AtLeast(MINUTE), &[(&ada, 0, 2 * MINUTE)]).scopes();
        assert_eq!(scopes.until_ms(&bob), Some(NOW + 2 * MINUTE));
        assert_eq!(scopes.until_ms("shop.eu"), None);
    }

    #[test]
    fn too_many_scopes_hold_the_whole_cluster() {
        let names = Vec::from_iter((0..SCOPES + 9).map(|it| it.to_string()));
        let mut leases = Vec::from_iter(names.iter().map(|it| (&**it, 0, 2 * MINUTE)));
        leases.push(("last", 0, 3 * MINUTE));
        let found = holds(Hold::AtLeast(MINUTE), &leases);
        assert_eq!((found.until_ms(), found.scopes()), (NOW + 3 * MINUTE, ScopeHolds::default()));
    }
}
