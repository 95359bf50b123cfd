//! Deletes purgeable records through the log, in small batches. Under load it deletes about as many
//! records a second as a loaded cluster stores, so a backlog does not grow for ever.

use std::sync::Arc;
use std::time::Duration;

use tenure_state_machine::{Answer, Command, Purge};
use tenure_storage::StateStore;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use crate::leader::propose::Proposer;
use crate::time::cluster_time::LeaderTime;

/// Records that one entry deletes. Few enough that the next command hardly waits.
const BATCH: u32 = 500;
/// Pause between two batches, so that other commands come in between.
const PAUSE: Duration = Duration::from_millis(5);
/// Longest time for one batch to be applied.
const LIMIT: Duration = Duration::from_secs(10);

/// Purges while this node leads. If nothing is due, it writes no entry.
pub(crate) async fn run(
    state: StateStore,
    time: Arc<LeaderTime>,
    proposer: Proposer,
    every: Duration,
) {
    if every.is_zero() {
        return;
    }
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if !is_due(&state, &time).await {
            continue;
        }
        loop {
            let purge = Command::Purge(Purge { limit: BATCH, not_after_ms: None });
            let purged = proposer.propose(vec![purge], Instant::now() + LIMIT).await;
            match purged.as_ref().map(|decided| decided.first().map(|first| &first.answer)) {
                Ok(Some(Answer::Purged { deleted, more: true })) => {
                    tracing::debug!(deleted, "purged; more records are due");
                    sleep(PAUSE).await;
                }
                Ok(_) | Err(_) => break,
            }
        }
    }
}

async fn is_due(state: &StateStore, time: &LeaderTime) -> bool {
    let Some(present) = time.present() else { return false };
    match state.blocking(StateStore::first_deadline_ms).await {
        Ok(first) => first.is_some_and(|first| first <= present.ms),
        Err(error) => {
            tracing::error!(%error, "the deadline index could not be read");
            false
        }
    }
}
