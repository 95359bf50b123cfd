//! The rates of quotas, which the leader keeps.
//!
//! - A rate concerns requests that would add a record. It is checked when a request arrives,
//!   before the log. After a wait it is not checked again. A record is charged once, however many
//!   requests ask for it before it exists.
//! - Rates are not replicated. A new leader begins with all rates unused.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::quota::{Quota, QuotaExceeded};
use tenure_state_machine::{AcquireVerdict, Command, Name, Quotas, Record, judge_acquire, visible};
use tenure_storage::{Applied, StateStore};
use tokio::time::Instant;

use crate::request::undecided::{Outcome, Undecided};

/// How much of a rate can be used at once.
const BURST: Duration = Duration::from_secs(1);

/// The rates of new records.
#[derive(Debug, Default)]
pub(crate) struct Rates(Arc<Mutex<Meters>>);

#[derive(Debug, Default)]
struct Meters {
    meters: BTreeMap<ScopePattern, Meter>,
    /// The records that are charged, and whose acquires are not decided yet.
    charged: HashSet<Name>,
}

/// One rate, by GCRA. Records may come earlier than expected by [`BURST`].
#[derive(Debug, Clone, Copy)]
struct Meter {
    /// When the next record is expected.
    expected: Instant,
    /// The rate by which that was reckoned.
    per_second: u32,
}

impl Meter {
    /// When the next record is expected at this rate. What was used counts in records, so a changed
    /// rate holds at once.
    fn expected(self, now: Instant, per_second: u32) -> Instant {
        let used = self.expected.saturating_duration_since(now);
        if per_second == self.per_second {
            return now + used;
        }
        now + (used * self.per_second / per_second).min(BURST)
    }
}

impl Meters {
    /// Takes each new record from all its quotas, or none from any.
    fn take(&mut self, quotas: &Quotas, names: &[Name]) -> Result<(), QuotaExceeded> {
        let (now, mut next) = (Instant::now(), BTreeMap::new());
        for Quota { scope, limits, .. } in names.iter().flat_map(|name| quotas.of(name.scope())) {
            let Some(per_second) = limits.per_second else { continue };
            let first = self.meters.get(scope).map_or(now, |it| it.expected(now, per_second));
            let (interval, meter) =
                (Duration::from_secs(1) / per_second, Meter { expected: first, per_second });
            // Records that come together need room for one. Else more than a burst would never pass.
            if first + interval > now + BURST {
                self.meters.insert(scope.clone(), meter);
                let limit = u64::from(per_second);
                return Err(QuotaExceeded { scope: scope.clone(), limit, used: limit });
            }
            next.entry(scope.clone()).or_insert(meter).expected += interval;
        }
        self.meters.extend(next);
        // A moment that has passed is as good as none.
        if self.meters.len() > 2 * quotas.len() {
            self.meters.retain(|_, meter| meter.expected > now);
        }
        Ok(())
    }
}

/// Stands for the records that an acquire was charged for. It is kept until that is decided.
#[derive(Debug)]
pub(super) struct Charge {
    meters: Arc<Mutex<Meters>>,
    names: Vec<Name>,
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut meters = self.meters.lock();
        for name in &self.names {
            meters.charged.remove(name);
        }
    }
}

impl Rates {
    /// Refuses an acquire that would add a record, if a rate of its scope is used up.
    pub(super) fn charge(
        &self,
        state: &StateStore,
        command: &Command,
        seen: Option<(&[Option<Arc<Record>>], Applied)>,
    ) -> Outcome<Option<Charge>> {
        let Some((acquire, (records, at))) = command.acquire().zip(seen) else {
            return Ok(None);
        };
        let (quotas, _) = state.quotas_at();
        let has_rate =
            |name: &Name| quotas.of(name.scope()).any(|it| it.limits.per_second.is_some());
        if quotas.is_empty() || !command.names().iter().any(has_rate) {
            return Ok(None);
        }
        // Locked before the read: a record that is no longer charged then is in the state.
        let (mut meters, mut names) = (self.0.lock(), Vec::new());
        for (name, seen) in command.names().iter().zip(records) {
            // A record that is not in memory has not changed lately.
            let (record, applied) = state.read_cached(name).unwrap_or((seen.clone(), at));
            let verdict = judge_acquire(record.as_deref(), applied.clock_ms, acquire);
            if matches!(verdict, AcquireVerdict::Settled(_)) {
                return Ok(None);
            }
            if visible(record, applied.clock_ms).is_none() && !meters.charged.contains(name) {
                names.push(name.clone());
            }
        }
        let refused = |exceeded| Undecided::Refused(Refusal::QuotaExceeded { exceeded, at: None });
        meters.take(&quotas, &names).map_err(refused)?;
        meters.charged.extend(names.iter().cloned());
        Ok(Some(Charge { meters: Arc::clone(&self.0), names }))
    }
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::quota::QuotaLimits;
    use tokio::time::advance;

    use super::*;

    fn quotas(rates: &[(&ScopePattern, u32)]) -> Quotas {
        let quota = |(scope, per_second): &(&ScopePattern, u32)| Quota {
            scope: (*scope).clone(),
            limits: QuotaLimits { records: None, per_second: Some(*per_second) },
            counting: None,
        };
        Quotas::from_parts(rates.iter().map(quota).collect(), Vec::new())
    }

    /// How many records pass at once, and the quota that refuses the next.
    fn burst(meters: &mut Meters, quotas: &Quotas, scope: &str) -> (usize, ScopePattern) {
        let names = [Name::new(scope, "k").unwrap()];
        (0..5000).find_map(|n| Some((n, meters.take(quotas, &names).err()?.scope))).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_allows_a_burst_of_a_second_and_then_one_record_after_the_other() {
        let (exact, prefix) =
            (ScopePattern::Exact("mail".into()), ScopePattern::Prefix("m".into()));
        let (quotas, mut meters) = (quotas(&[(&exact, 10), (&prefix, 12)]), Meters::default());
        assert_eq!(burst(&mut meters, &quotas, "mail"), (10, exact));
        // What was refused has used nothing of the prefix.
        assert_eq!(burst(&mut meters, &quotas, "music"), (2, prefix));
        assert_eq!(meters.take(&quotas, &[Name::new("other", "k").unwrap()]), Ok(()));
        advance(Duration::from_millis(100)).await;
        assert_eq!(burst(&mut meters, &quotas, "mail").0, 1);
        advance(Duration::from_secs(3600)).await;
        assert_eq!(burst(&mut meters, &quotas, "mail").0, 10);
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_rate_holds_at_once() {
        let (scope, mut meters) = (ScopePattern::Exact("mail".into()), Meters::default());
        let mut at = |per_second| burst(&mut meters, &quotas(&[(&scope, per_second)]), "mail").0;
        assert_eq!([at(5), at(1000), at(10)], [5, 995, 0]);
        advance(Duration::from_millis(200)).await;
        assert_eq!(at(10), 2);
    }
}
