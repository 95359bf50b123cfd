//! All quotas, sorted by scope, with their counters.
//!
//! Each step of apply works on a copy of the table. So the table is made of chunks that its copies
//! share, and a change copies one chunk instead of all quotas.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{CountRecords, Counting, Quota, QuotaChange, QuotaDone, QuotaExceeded};
use crate::access::ScopePattern;
use crate::limits::QUOTAS;
use crate::name::Name;

/// A chunk is split when it has twice this many quotas.
const CHUNK: usize = 64;
/// The stored counters are padded with zeros to a multiple of this.
const STORED_COUNTERS: usize = 64;

/// All quotas. A clone is cheap.
#[derive(Debug, Clone, Default)]
pub struct Quotas {
    /// None of them is empty.
    chunks: Arc<Vec<Arc<Chunk>>>,
    /// How many prefixes there are of each length, in bytes.
    lengths: Arc<BTreeMap<usize, usize>>,
    len: usize,
}

#[derive(Debug, Clone, Default)]
struct Chunk {
    /// Shared once more, because the counters change far more often.
    quotas: Arc<Vec<Quota>>,
    used: Vec<u64>,
}

/// Whether the pattern is a prefix, and its text. Sorts like [`ScopePattern`].
type Key<'a> = (bool, &'a str);
/// The number of a chunk, and a position in it.
type Position = (usize, usize);

fn key(scope: &ScopePattern) -> Key<'_> {
    match scope {
        ScopePattern::Exact(scope) => (false, scope),
        ScopePattern::Prefix(prefix) => (true, prefix),
    }
}

/// The keys that a quota of `scope` can have.
fn keys<'a>(lengths: &BTreeMap<usize, usize>, scope: &'a str) -> impl Iterator<Item = Key<'a>> {
    let prefixes = lengths.keys().filter_map(move |length| Some((true, scope.get(..*length)?)));
    std::iter::once((false, scope)).chain(prefixes)
}

impl Quotas {
    /// The quotas that were taken apart by [`Quotas::parts`].
    #[must_use]
    pub fn from_parts(table: Vec<Quota>, used: Vec<u64>) -> Self {
        let mut all = Self::default();
        for (quota, used) in table.into_iter().zip(used.into_iter().chain(std::iter::repeat(0))) {
            let (Ok(at) | Err(at)) = all.find(key(&quota.scope));
            all.insert(at, quota, used);
        }
        all
    }

    /// The stored form: the quotas, which rarely change, and their counters.
    #[must_use]
    pub fn parts(&self) -> (Vec<&Quota>, Vec<u64>) {
        let (table, mut used): (Vec<_>, Vec<_>) = self.iter().unzip();
        used.resize(self.len.next_multiple_of(STORED_COUNTERS), 0);
        (table, used)
    }

    /// How many quotas there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether there are no quotas.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// All quotas with their counters, sorted by scope.
    pub fn iter(&self) -> impl Iterator<Item = (&Quota, u64)> {
        self.chunks.iter().flat_map(|chunk| chunk.quotas.iter().zip(chunk.used.iter().copied()))
    }

    /// The quota of exactly these scopes.
    #[must_use]
    pub fn get(&self, scope: &ScopePattern) -> Option<&Quota> {
        self.entry(key(scope)).map(|(_, quota, _)| quota)
    }

    /// The quotas that include a scope.
    pub fn of(&self, scope: &str) -> impl Iterator<Item = &Quota> {
        keys(&self.lengths, scope).filter_map(move |key| Some(self.entry(key)?.1))
    }

    /// The quota that another record in `scope` would exceed.
    #[must_use]
    pub fn exceeded(&self, scope: &str) -> Option<QuotaExceeded> {
        keys(&self.lengths, scope).find_map(|key| {
            let (_, quota, used) = self.entry(key)?;
            let limit = quota.limits.records?;
            (used >= limit).then(|| QuotaExceeded { scope: quota.scope.clone(), limit, used })
        })
    }

    /// Whether a quota of `scope` has not counted all records yet.
    pub(crate) fn is_counting(&self, scope: &str) -> bool {
        self.of(scope).any(|quota| quota.counting.is_some())
    }

    /// Counts a change of a record. `before` and `after` are its tokens, and none where there is no
    /// record.
    pub(crate) fn changed(&mut self, name: &Name, before: Option<u64>, after: Option<u64>) {
        if self.is_empty() {
            return;
        }
        let lengths = Arc::clone(&self.lengths);
        for key in keys(&lengths, name.scope()) {
            let Some((at, quota, used)) = self.entry(key) else { continue };
            let counts = |token: Option<u64>| token.is_some_and(|token| quota.counts(name, token));
            match (counts(before), counts(after)) {
                (false, true) => self.set_used(at, used + 1),
                (true, false) => self.set_used(at, used.saturating_sub(1)),
                (false, false) | (true, true) => {}
            }
        }
    }

    /// Applies a change at a moment when `last_token` was the last token issued.
    pub(crate) fn change(&mut self, change: &QuotaChange, last_token: u64) -> QuotaDone {
        match (change, self.find(key(change.scope()))) {
            (QuotaChange::Set { limits, .. }, Ok(at)) => {
                if let Some(quota) = self.quota_mut(at) {
                    quota.limits = *limits;
                }
                QuotaDone::Set
            }
            (QuotaChange::Set { .. }, Err(_)) if self.len >= QUOTAS => QuotaDone::Full,
            (QuotaChange::Set { scope, limits }, Err(at)) => {
                let counting = Some(Counting { since: last_token, after: None });
                self.insert(at, Quota { scope: scope.clone(), limits: *limits, counting }, 0);
                QuotaDone::Set
            }
            (QuotaChange::Remove(_), Ok(at)) => {
                self.remove(at);
                QuotaDone::Removed
            }
            (QuotaChange::Remove(_), Err(_)) => QuotaDone::Absent,
        }
    }

    /// Applies a step of counting. `tokens` are those of the named records, and none where there is
    /// no record.
    pub(crate) fn count(&mut self, step: &CountRecords, tokens: &[Option<u64>]) {
        let Some((at, quota, used)) = self.entry(key(&step.scope)) else { return };
        if quota.counting.as_ref() != Some(&step.counting) {
            return;
        }
        let new = |(name, token): &(&Name, &Option<u64>)| {
            quota.scope.has(name.scope()) && token.is_some_and(|token| !quota.counts(name, token))
        };
        let new = step.names.iter().zip(tokens).filter(new).count();
        self.set_used(at, used + u64::try_from(new).unwrap_or(u64::MAX));
        if let Some(quota) = self.quota_mut(at) {
            let since = step.counting.since;
            quota.counting = step.to.clone().map(|to| Counting { since, after: Some(to) });
        }
    }

    /// Where a quota is, or where it would be inserted.
    fn find(&self, wanted: Key<'_>) -> Result<Position, Position> {
        let begins_before =
            |chunk: &Arc<Chunk>| chunk.quotas.first().is_some_and(|it| key(&it.scope) <= wanted);
        let number = self.chunks.partition_point(begins_before).saturating_sub(1);
        let chunk = self.chunks.get(number).ok_or((0, 0))?;
        match chunk.quotas.binary_search_by(|quota| key(&quota.scope).cmp(&wanted)) {
            Ok(slot) => Ok((number, slot)),
            Err(slot) => Err((number, slot)),
        }
    }

    fn entry(&self, wanted: Key<'_>) -> Option<(Position, &Quota, u64)> {
        let (number, slot) = self.find(wanted).ok()?;
        let chunk = self.chunks.get(number)?;
        Some(((number, slot), chunk.quotas.get(slot)?, *chunk.used.get(slot)?))
    }

    fn chunk_mut(&mut self, number: usize) -> Option<&mut Chunk> {
        Arc::make_mut(&mut self.chunks).get_mut(number).map(Arc::make_mut)
    }

    fn quota_mut(&mut self, (number, slot): Position) -> Option<&mut Quota> {
        Arc::make_mut(&mut self.chunk_mut(number)?.quotas).get_mut(slot)
    }

    fn set_used(&mut self, (number, slot): Position, to: u64) {
        if let Some(used) = self.chunk_mut(number).and_then(|chunk| chunk.used.get_mut(slot)) {
            *used = to;
        }
    }

    fn insert(&mut self, (number, slot): Position, quota: Quota, used: u64) {
        if let ScopePattern::Prefix(prefix) = &quota.scope {
            *Arc::make_mut(&mut self.lengths).entry(prefix.len()).or_default() += 1;
        }
        if self.is_empty() {
            self.chunks = Arc::new(vec![Arc::default()]);
        }
        self.len += 1;
        let Some(chunk) = self.chunk_mut(number) else { unreachable!("`find` gave the position") };
        let quotas = Arc::make_mut(&mut chunk.quotas);
        quotas.insert(slot, quota);
        chunk.used.insert(slot, used);
        if quotas.len() == 2 * CHUNK {
            let (quotas, used) = (Arc::new(quotas.split_off(CHUNK)), chunk.used.split_off(CHUNK));
            Arc::make_mut(&mut self.chunks).insert(number + 1, Arc::new(Chunk { quotas, used }));
        }
    }

    fn remove(&mut self, (number, slot): Position) {
        let Some(chunk) = self.chunk_mut(number) else { unreachable!("`find` gave the position") };
        let removed = Arc::make_mut(&mut chunk.quotas).remove(slot);
        chunk.used.remove(slot);
        if chunk.used.is_empty() {
            Arc::make_mut(&mut self.chunks).remove(number);
        }
        self.len -= 1;
        if let ScopePattern::Prefix(prefix) = removed.scope {
            Arc::make_mut(&mut self.lengths).retain(|length, count| {
                *count -= usize::from(*length == prefix.len());
                *count > 0
            });
        }
    }
}

/// Where the chunks end depends on the order of the changes, and does not count.
impl PartialEq for Quotas {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.chunks, &other.chunks) || self.iter().eq(other.iter())
    }
}

impl Eq for Quotas {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::quota::QuotaLimits;

    fn set(scope: ScopePattern) -> QuotaChange {
        QuotaChange::Set { scope, limits: QuotaLimits { records: Some(2), per_second: None } }
    }

    #[test]
    fn counters_stay_with_their_quotas_while_chunks_split_and_go() {
        let (mut quotas, mut expected) = (Quotas::default(), BTreeMap::new());
        let scope = |n: usize| match n * 37 % 600 {
            n @ ..300 => ScopePattern::Exact(n.to_string()),
            n => ScopePattern::Prefix((n - 300).to_string()),
        };
        for n in 0..1200 {
            let scope = scope(n);
            let name = Name::new(key(&scope).1, "k").unwrap();
            if expected.remove(&scope).is_some() {
                assert_eq!(quotas.change(&QuotaChange::Remove(scope), 0), QuotaDone::Removed);
            } else {
                assert_eq!(quotas.change(&set(scope.clone()), 0), QuotaDone::Set);
                expected.insert(scope, 0);
            }
            quotas.changed(&name, None, Some(1));
            expected.iter_mut().for_each(|(it, used)| *used += u64::from(it.has(name.scope())));
            let found = quotas.iter().map(|(quota, used)| (&quota.scope, used));
            assert!(found.eq(expected.iter().map(|(scope, used)| (scope, *used))), "step {n}");
            if n % 100 == 0 {
                let (table, used) = quotas.parts();
                assert_eq!(Quotas::from_parts(table.into_iter().cloned().collect(), used), quotas);
            }
        }
        assert!(quotas.is_empty() && quotas.chunks.is_empty() && quotas.lengths.is_empty());
    }

    #[test]
    fn a_change_copies_few_of_the_other_quotas() {
        let mut quotas = Quotas::default();
        for n in 1..QUOTAS {
            quotas.change(&set(ScopePattern::Exact(n.to_string())), 0);
        }
        let (before, scope) = (quotas.clone(), ScopePattern::Exact("5x".to_owned()));
        quotas.change(&set(scope.clone()), 0);
        let counting = Counting { since: 0, after: None };
        quotas.count(&CountRecords { scope, counting, names: Vec::new(), to: None }, &[]);
        let is_shared = |old: &Quota| std::ptr::eq(old, quotas.get(&old.scope).unwrap());
        assert!(before.iter().filter(|(old, _)| !is_shared(old)).count() < 2 * CHUNK);
        assert_eq!(quotas.change(&set(ScopePattern::Prefix(String::new())), 0), QuotaDone::Full);
    }
}
