//! Keeps one credential from taking all of a limited resource, such as waiters or memory.
//!
//! - Any credential may use the whole capacity while no other needs it.
//! - When the capacity is used up, a reserve on top of it serves the credentials that hold
//!   little: no more than is left of the reserve. So the credential that has filled the capacity gets
//!   none of the reserve, and a second one that floods the node gets half.
//!
//! Connections cannot have a reserve, because each needs a file descriptor. They are taken back
//! instead (see [`crate::listeners::connection_limits`]).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_state_machine::access::CredentialId;

/// The reserve is one part in this many of the capacity.
const RESERVE_PART: usize = 4;

/// The credential that a resource is charged to. None if the caller has no valid credential: ids are
/// public, so an outsider could otherwise use up the share of another caller.
pub(crate) type Owner = Option<CredentialId>;

/// How much of one resource each credential holds.
#[derive(Debug)]
pub(crate) struct Shares(Arc<Mutex<Ledger>>);

#[derive(Debug)]
struct Ledger {
    held: BTreeMap<CredentialId, usize>,
    /// What is left of the reserve.
    reserve: usize,
    full_reserve: usize,
}

/// A part of the resource that a credential holds. Dropping it returns the part.
#[derive(Debug)]
pub(crate) struct Share {
    ledger: Arc<Mutex<Ledger>>,
    credential: CredentialId,
    units: usize,
    /// How many of the units are from the reserve.
    borrowed: usize,
}

impl Shares {
    pub(crate) fn new(capacity: usize) -> Self {
        let reserve = capacity.div_ceil(RESERVE_PART);
        Self(Arc::new(Mutex::new(Ledger { held: BTreeMap::new(), reserve, full_reserve: reserve })))
    }

    /// Charges an owner for units that it has got from the capacity.
    pub(crate) fn charge(&self, owner: Owner, units: usize) -> Option<Share> {
        let credential = owner?;
        *self.0.lock().held.entry(credential).or_default() += units;
        Some(Share { ledger: Arc::clone(&self.0), credential, units, borrowed: 0 })
    }

    /// Takes units from the reserve. None if the owner holds too much for that.
    pub(crate) fn borrow(&self, owner: Owner, units: usize) -> Option<Share> {
        let (credential, mut ledger) = (owner?, self.0.lock());
        let held = ledger.held.get(&credential).copied().unwrap_or(0) + units;
        if held > ledger.reserve {
            return None;
        }
        ledger.reserve -= units;
        ledger.held.insert(credential, held);
        Some(Share { ledger: Arc::clone(&self.0), credential, units, borrowed: units })
    }
}

impl Share {
    /// The units that are from the reserve.
    pub(crate) fn borrowed(&self) -> usize {
        self.borrowed
    }

    /// Adds another share of the same owner and resource.
    pub(crate) fn merge(&mut self, mut other: Self) {
        self.units += std::mem::take(&mut other.units);
        self.borrowed += std::mem::take(&mut other.borrowed);
    }

    /// Returns some units, those of the reserve first.
    pub(crate) fn give_back(&mut self, units: usize) {
        let (units, borrowed) = (units.min(self.units), units.min(self.borrowed));
        (self.units, self.borrowed) = (self.units - units, self.borrowed - borrowed);
        let mut ledger = self.ledger.lock();
        ledger.reserve += borrowed;
        if let Entry::Occupied(mut held) = ledger.held.entry(self.credential) {
            *held.get_mut() -= units;
            if *held.get() == 0 {
                held.remove();
            }
        }
        debug_assert!(
            !ledger.held.is_empty() || ledger.reserve == ledger.full_reserve,
            "the reserve is full when no credential holds anything"
        );
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.give_back(self.units);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_further_flood_gets_half_of_what_is_left_of_the_reserve() {
        let shares = Shares::new(64);
        let flood = |id| {
            let owner = CredentialId::new(id).ok();
            Vec::from_iter(std::iter::from_fn(|| shares.borrow(owner, 1)))
        };
        let all = shares.charge(CredentialId::new("a").ok(), 64);
        let floods = ["a", "b", "c", "d"].map(flood);
        assert_eq!(floods.each_ref().map(Vec::len), [0, 8, 4, 2]);
        assert!(shares.borrow(None, 1).is_none());
        drop((all, floods));
        let ledger = shares.0.lock();
        assert_eq!((ledger.held.len(), ledger.reserve), (0, 16));
    }
}
