//! The leader lets a new quota count the records that were there before it.
//!
//! - Existing records are counted with small entries and pauses. Another leader goes on where
//!   the last one has ended, because that stands in the state.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::limits::ENTRY_NAMES;
use tenure_state_machine::quota::{CountRecords, Counting, Quota};
use tenure_state_machine::{Command, Name};
use tenure_storage::{Page, StateStore};
use tokio::time::{Instant, sleep, timeout};

use crate::leader::LeaderService;
use crate::leader::gate::Gate;
use crate::leader::propose::Proposer;

/// Pause between two looks for a quota that an earlier leader has not finished.
const EVERY: Duration = Duration::from_millis(200);
/// Pause between two entries, so that other commands come in between.
const PAUSE: Duration = Duration::from_millis(5);
/// Longest time for one entry to be applied.
const LIMIT: Duration = Duration::from_secs(10);
/// Most records that one look at the state reads.
const LOOKED_AT: usize = 10_000;
/// Most quotas that share an entry. So one with few records does not wait for one with many.
const TOGETHER: usize = 64;

/// Lets new quotas count the records that there are, while this node leads.
pub(crate) async fn count(leader: Arc<LeaderService>, gate: Arc<Gate>, proposer: Proposer) {
    loop {
        let _ = timeout(EVERY, leader.quota_changed()).await;
        while let Some(due) = next_to_count(&gate) {
            let limit = ENTRY_NAMES / due.len();
            let found = gate.state.blocking(move |state| {
                let step = |(scope, counting): (ScopePattern, Counting)| {
                    let (names, to) = find(state, &scope, &counting, limit)?;
                    Ok(Command::CountRecords(CountRecords { scope, counting, names, to }))
                };
                due.into_iter().map(step).collect::<io::Result<Vec<_>>>()
            });
            let Ok(steps) = found.await.inspect_err(|error| {
                tracing::error!(%error, "the records of a quota could not be read");
            }) else {
                break;
            };
            if proposer.propose(steps, Instant::now() + LIMIT).await.is_err() {
                break;
            }
            sleep(PAUSE).await;
        }
    }
}

/// Some quotas that have not counted all records. None if there is none, or this node does not lead.
fn next_to_count(gate: &Gate) -> Option<Vec<(ScopePattern, Counting)>> {
    gate.time.present()?;
    let (quotas, _) = gate.state.quotas_at();
    let counts = |(quota, _): (&Quota, u64)| {
        quota.counting.clone().map(|counting| (quota.scope.clone(), counting))
    };
    let due: Vec<_> = quotas.iter().filter_map(counts).take(TOGETHER).collect();
    (!due.is_empty()).then_some(due)
}

/// The next records that a quota has to count, at most `limit`, and the last name that it has seen
/// then. No name means that there are no more.
///
/// Names are sorted by the length of their scope first. So those of a prefix lie in one range for
/// each length, and what lies between the ranges is not read.
fn find(
    state: &StateStore,
    scope: &ScopePattern,
    Counting { since, after }: &Counting,
    limit: usize,
) -> io::Result<(Vec<Name>, Option<Name>)> {
    let (ScopePattern::Exact(text) | ScopePattern::Prefix(text)) = scope;
    let mut length = after.as_ref().map_or(0, |name| name.scope().len()).max(text.len());
    let (after, mut names) = (after.as_ref().map(Name::as_stored), Vec::new());
    loop {
        let prefix = Name::stored_prefix(length, text);
        let page =
            Page { prefix: &prefix, after, limit: limit - names.len(), looked_at: LOOKED_AT };
        let (records, next, _) = state.list(page, |record, _| record.token.get() <= *since)?;
        names.extend(records.into_iter().map(|(name, _)| name));
        if next.is_some() || matches!(scope, ScopePattern::Exact(_)) {
            return Ok((names, next));
        }
        if names.len() == limit {
            let last = names.last().cloned();
            return Ok((names, last));
        }
        let longer = Name::stored_prefix(length + 1, text);
        let page = Page { prefix: &[], after: Some(&longer), limit: 1, looked_at: 1 };
        let (first, ..) = state.list(page, |_, _| true)?;
        let Some((name, _)) = first.first() else { return Ok((names, None)) };
        length = name.scope().len();
    }
}
