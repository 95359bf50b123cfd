//! Decides when to warn of waiting messages, which would otherwise look like an idle consumer.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(60);

/// The scopes in which a client's calls have waited lately.
#[derive(Debug, Default)]
pub(crate) struct WaitLog {
    stalls: Mutex<HashMap<String, Stall>>,
    has_failed: AtomicBool,
}

/// Consumers loop over a short wait, so no single call waits for a minute.
#[derive(Debug)]
struct Stall {
    /// The first wait since the scope's last lease or duplicate.
    since: Option<Instant>,
    latest: Instant,
    logged: Option<Instant>,
}

impl WaitLog {
    /// Returns true once per client.
    pub(crate) fn is_first_failure(&self) -> bool {
        !self.has_failed.swap(true, Ordering::Relaxed)
    }

    pub(crate) fn note_progress(&self, scope: &str) {
        if let Some(stall) = self.stalls.lock().get_mut(scope) {
            stall.since = None;
        }
    }

    /// Notes a wait, and returns whether to warn: at most once per minute and scope.
    pub(crate) fn note(&self, scope: &str, is_urgent: bool, waited: Duration) -> bool {
        let (mut stalls, now) = (self.stalls.lock(), Instant::now());
        stalls.retain(|_, stall| now - stall.latest < INTERVAL);
        let new = Stall { since: None, latest: now, logged: None };
        let stall = stalls.entry(scope.to_owned()).or_insert(new);
        stall.latest = now;
        let stalled = waited.max(now - *stall.since.get_or_insert(now));
        let is_recent = stall.logged.is_some_and(|logged| now - logged < INTERVAL);
        if is_recent || (!is_urgent && stalled < INTERVAL) {
            return false;
        }
        stall.logged = Some(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_logged_at_once_and_an_outage_after_a_minute() {
        let (full, outage) = (true, false);
        let log = WaitLog::default();
        assert!(!log.note("a", outage, Duration::ZERO));
        assert!(log.note("a", full, Duration::ZERO));
        assert!(!log.note("a", full, Duration::ZERO));
        assert!(log.note("b", outage, INTERVAL));
        tokio::time::advance(INTERVAL).await;
        assert!(log.note("a", full, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn short_waits_add_up_until_the_scope_makes_progress() {
        let (log, outage) = (WaitLog::default(), false);
        for (round, is_logged) in [false, false, true, false, false].into_iter().enumerate() {
            if round == 4 {
                log.note_progress("a");
            }
            assert_eq!(log.note("a", outage, Duration::ZERO), is_logged, "{round}");
            tokio::time::advance(Duration::from_secs(40)).await;
        }
    }
}
