//! The metrics of quotas: usage, limits and rejections.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tenure_api::Refusal;
use tenure_state_machine::Quotas;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::limits::QUOTAS;
use tenure_state_machine::quota::Quota;
use tokio::time::Instant;

/// Maximum quotas in a scrape. Each has up to five series, and a cluster can have [`QUOTAS`].
const EXPORTED: usize = 200;
/// A quota is exported first for this long after a rejection. That is longer than an alert looks back.
const RECENT: Duration = Duration::from_secs(15 * 60);

/// The requests of this node's clients that each quota has rejected.
#[derive(Debug, Default)]
pub(crate) struct Rejections(Mutex<BTreeMap<ScopePattern, Rejected>>);

#[derive(Debug, Clone, Copy, Default)]
struct Rejected {
    records: u64,
    rate: u64,
    last: Option<Instant>,
}

impl Rejections {
    /// Counts a refusal, if it is that of a quota.
    pub(crate) fn count(&self, refusal: &Refusal) {
        let Refusal::QuotaExceeded { exceeded, at } = refusal else { return };
        let mut all = self.0.lock();
        // Only scrapes forget the quotas that were removed.
        if all.len() >= 2 * QUOTAS {
            all.clear();
        }
        let rejected = all.entry(exceeded.scope.clone()).or_default();
        // A rate is checked before the log, so its refusal has no position there.
        *(if at.is_some() { &mut rejected.records } else { &mut rejected.rate }) += 1;
        rejected.last = Some(Instant::now());
    }

    /// The quotas to export: those that have rejected requests recently, and then the fullest.
    fn exported<'q>(&self, quotas: &'q Quotas) -> Vec<(&'q Quota, u64, Rejected)> {
        let mut rows: Vec<_> = {
            let mut all = self.0.lock();
            all.retain(|scope, _| quotas.get(scope).is_some());
            let rejected = |quota: &Quota| all.get(&quota.scope).copied().unwrap_or_default();
            quotas.iter().map(|(quota, used)| (quota, used, rejected(quota))).collect()
        };
        rows.sort_by_cached_key(|(quota, used, rejected)| {
            let percent = quota.limits.records.map(|limit| used.saturating_mul(100) / limit.max(1));
            Reverse((rejected.last.is_some_and(|last| last.elapsed() < RECENT), percent))
        });
        rows.truncate(EXPORTED);
        rows
    }

    pub(super) fn register(&self, quotas: &Quotas, r: &mut Registry) {
        let [records, records_limit, rate_limit] =
            [(); 3].map(|()| Family::<_, Gauge<u64, AtomicU64>>::default());
        let rejections = Family::<_, Counter>::default();
        for (Quota { scope, limits, .. }, used, rejected) in self.exported(quotas) {
            let quota = ("quota", scope.to_string());
            let label = [quota.clone()];
            let gauges = [
                (&records, Some(used)),
                (&records_limit, limits.records),
                (&rate_limit, limits.per_second.map(u64::from)),
            ];
            for (family, value) in gauges {
                if let Some(value) = value {
                    family.get_or_create(&label).set(value);
                }
            }
            for (limit, count) in [("records", rejected.records), ("rate", rejected.rate)] {
                rejections
                    .get_or_create(&[quota.clone(), ("limit", limit.to_owned())])
                    .inc_by(count);
            }
        }
        let help = format!(
            "Quotas that are set. Only {EXPORTED} are exported: those that rejected recently, then the fullest"
        );
        r.register("quotas", help, ConstGauge::new(quotas.len() as u64));
        r.register("quota_records", "Records that count against a quota", records);
        r.register("quota_records_limit", "Maximum records of a quota", records_limit);
        r.register("quota_rate_limit", "Maximum new records per second of a quota", rate_limit);
        r.register(
            "quota_rejections",
            "Acquires that a quota has rejected; `limit` is `records` or `rate`",
            rejections,
        );
    }
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::quota::{QuotaExceeded, QuotaLimits};

    use super::*;

    #[test]
    fn of_many_quotas_the_rejecting_and_the_fullest_are_exported() {
        let scope = |number: u64| ScopePattern::Exact(format!("{number:03}"));
        let limits = QuotaLimits { records: Some(300), per_second: Some(1) };
        let table = (0..300).map(|number| Quota { scope: scope(number), limits, counting: None });
        let quotas = Quotas::from_parts(table.collect(), (0..300).collect());
        let rejections = Rejections::default();
        for number in [7, 999] {
            let exceeded = QuotaExceeded { scope: scope(number), limit: 1, used: 1 };
            rejections.count(&Refusal::QuotaExceeded { exceeded, at: None });
        }
        let used =
            Vec::from_iter(rejections.exported(&quotas).into_iter().map(|(_, used, _)| used));
        assert_eq!((used.len(), used[0]), (EXPORTED, 7));
        assert!(used[1..].iter().all(|used| *used >= 99), "{used:?}");
        assert_eq!(rejections.0.lock().len(), 1, "a quota that does not exist is forgotten");
    }
}
