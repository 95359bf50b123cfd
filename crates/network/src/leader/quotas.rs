//! The leader's part of quotas: rates, and the counting of records that were there before a quota.
//!
//! - **U1** A rate concerns requests that would add a record. It is checked when a request arrives,
//!   before the log. After a wait it is not checked again.
//! - **U2** Rates are not replicated. A new leader begins with all rates unused.
//! - **U3** Existing records are counted with small entries and pauses. Another leader goes on where
//!   the last one has ended, because that stands in the state.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::limits::ENTRY_NAMES;
use tenure_state_machine::quota::{CountRecords, Counting, Quota, QuotaExceeded};
use tenure_state_machine::{Command, Name, Quotas, visible};
use tenure_storage::{Page, StateStore};
use tokio::time::{Instant, sleep};

use crate::leader::{LeaderService, Outcome};
use crate::request::undecided::Undecided;

/// Pause between two looks for a quota that has not counted all records.
const EVERY: Duration = Duration::from_millis(200);
/// Pause between two entries, so that other commands come in between.
const PAUSE: Duration = Duration::from_millis(5);
/// Longest time for one entry to be applied.
const LIMIT: Duration = Duration::from_secs(10);
/// Most records that one look at the state reads.
const LOOKED_AT: usize = 10_000;
/// How much of a rate can be used at once.
const BURST: Duration = Duration::from_secs(1);

/// The rates of new records, by GCRA: each quota has a moment at which its next record is expected.
/// Records may come earlier than that by [`BURST`].
#[derive(Debug, Default)]
pub(crate) struct Rates(Mutex<BTreeMap<ScopePattern, Instant>>);

impl Rates {
    /// Takes one new record for each of `scopes` from all their quotas, or from none.
    fn take(&self, quotas: &Quotas, scopes: &[&str]) -> Result<(), QuotaExceeded> {
        let limited = |quota: &Quota| Some((quota.scope.clone(), quota.limits.per_second?));
        let limited: Vec<_> =
            scopes.iter().flat_map(|scope| quotas.of(scope)).filter_map(limited).collect();
        if limited.is_empty() {
            return Ok(());
        }
        let (now, mut expected, mut next) = (Instant::now(), self.0.lock(), BTreeMap::new());
        for (scope, per_second) in limited {
            let first = expected.get(&scope).copied().unwrap_or(now).max(now);
            let interval = Duration::from_secs(1) / per_second;
            // Records that come together need room for one. Else more than a burst would never pass.
            if first + interval > now + BURST {
                let limit = u64::from(per_second);
                return Err(QuotaExceeded { scope, limit, used: limit });
            }
            *next.entry(scope).or_insert(first) += interval;
        }
        expected.extend(next);
        // A moment that has passed is as good as none.
        if expected.len() > 2 * quotas.iter().count() {
            expected.retain(|_, next| *next > now);
        }
        Ok(())
    }
}

impl LeaderService {
    /// U1: refuses an acquire that would add a record, if a rate of its scope is used up.
    pub(super) fn check_rates(&self, command: &Command) -> Outcome<()> {
        if command.acquire().is_none() {
            return Ok(());
        }
        let (quotas, _) = self.state.quotas_at();
        if quotas.is_empty() {
            return Ok(());
        }
        let mut scopes = Vec::new();
        for name in command.names() {
            let (record, applied) = self.state.read(name)?;
            scopes.extend(visible(record, applied.clock_ms).is_none().then(|| name.scope()));
        }
        self.rates
            .take(&quotas, &scopes)
            .map_err(|exceeded| Undecided::Refused(Refusal::QuotaExceeded { exceeded, at: None }))
    }
}

/// Lets new quotas count the records that there are, while this node leads (U3).
pub(crate) async fn count(leader: Arc<LeaderService>) {
    loop {
        sleep(EVERY).await;
        while let Some((scope, counting)) = next_to_count(&leader) {
            let found = find(&leader.state, &scope, &counting).await;
            let Ok((names, to)) = found.inspect_err(|error| {
                tracing::error!(%error, "the records of a quota could not be read");
            }) else {
                break;
            };
            let step = Command::CountRecords(CountRecords { scope, counting, names, to });
            if leader.proposer.propose(vec![step], Instant::now() + LIMIT).await.is_err() {
                break;
            }
            sleep(PAUSE).await;
        }
    }
}

/// A quota that has not counted all records. None if this node does not lead.
fn next_to_count(leader: &LeaderService) -> Option<(ScopePattern, Counting)> {
    leader.time.present()?;
    let (quotas, _) = leader.state.quotas_at();
    quotas.iter().find_map(|(quota, _)| Some((quota.scope.clone(), quota.counting.clone()?)))
}

/// The next records that a quota has to count, and the last name that it has seen then. No name means
/// that there are no more.
async fn find(
    state: &StateStore,
    scope: &ScopePattern,
    counting: &Counting,
) -> io::Result<(Vec<Name>, Option<Name>)> {
    // The names of one scope lie together, those of a prefix do not.
    let prefix = match scope {
        ScopePattern::Exact(scope) => Name::scope_prefix(scope),
        ScopePattern::Prefix(_) => Vec::new(),
    };
    let Counting { since, after } = counting.clone();
    let found = state.blocking(move |state| {
        let after = after.as_ref().map(Name::as_stored);
        let page = Page { prefix: &prefix, after, limit: ENTRY_NAMES, looked_at: LOOKED_AT };
        let (records, next, _) = state.list(page, |record, _| record.token.get() <= since)?;
        Ok((records.into_iter().map(|(name, _)| name).collect::<Vec<_>>(), next))
    });
    let (mut names, next) = found.await?;
    names.retain(|name| scope.has(name.scope()));
    Ok((names, next))
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::quota::{QuotaChange, QuotaLimits};
    use tenure_state_machine::{Counters, Entry, MemoryStore, apply};
    use tokio::time::advance;

    use super::*;

    fn quotas(rates: &[(ScopePattern, u32)]) -> Quotas {
        let mut counters = Counters::default();
        let set = |(scope, per_second): &(ScopePattern, u32)| {
            let limits = QuotaLimits { records: None, per_second: Some(*per_second) };
            Command::Quota(QuotaChange::Set { scope: scope.clone(), limits })
        };
        let entry = Entry { stamp_ms: 1, commands: rates.iter().map(set).collect() };
        let Ok(_) = apply(&mut counters, &mut MemoryStore::default(), &entry);
        counters.quotas
    }

    #[tokio::test(start_paused = true)]
    async fn a_rate_allows_a_burst_of_a_second_and_then_one_record_after_the_other() {
        let (exact, prefix) =
            (ScopePattern::Exact("mail".into()), ScopePattern::Prefix("m".into()));
        let quotas = quotas(&[(exact.clone(), 10), (prefix.clone(), 12)]);
        let rates = Rates::default();
        let take = |scope| rates.take(&quotas, &[scope]).map_err(|exceeded| exceeded.scope);
        let burst = |scope| (0..100).take_while(|_| take(scope).is_ok()).count();
        assert_eq!((burst("mail"), take("mail")), (10, Err(exact)));
        // What was refused has used nothing of the prefix.
        assert_eq!((burst("music"), take("music")), (2, Err(prefix)));
        assert_eq!(take("other"), Ok(()));
        advance(Duration::from_millis(100)).await;
        assert_eq!((burst("mail"), burst("mail")), (1, 0));
        advance(Duration::from_secs(3600)).await;
        assert_eq!(burst("mail"), 10);
    }
}
