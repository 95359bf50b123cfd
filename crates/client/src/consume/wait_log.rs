//! Warns of waiting messages, which would otherwise look like an idle consumer.

use std::collections::HashMap;
use std::error::Error;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tokio::time::Instant;
use tracing::warn;

use crate::once::leased::LeaseError;

const INTERVAL: Duration = Duration::from_secs(60);

/// The scopes in which a client's calls have waited lately.
#[derive(Debug, Default)]
pub(crate) struct WaitLog(Mutex<HashMap<String, Stall>>);

/// Consumers loop over a short wait, so no single call waits for a minute.
#[derive(Debug)]
struct Stall {
    /// The first wait since the scope's last lease or duplicate.
    since: Option<Instant>,
    latest: Instant,
    logged: Option<Instant>,
}

impl WaitLog {
    pub(super) fn note_progress(&self, scope: &str) {
        if let Some(stall) = self.0.lock().get_mut(scope) {
            stall.since = None;
        }
    }

    /// Warns at most once per minute and scope. Returns whether it has.
    pub(super) fn note(&self, scope: &str, cause: &LeaseError, waited: Duration) -> bool {
        let (mut stalls, now) = (self.0.lock(), Instant::now());
        stalls.retain(|_, stall| now - stall.latest < INTERVAL);
        let new = Stall { since: None, latest: now, logged: None };
        let stall = stalls.entry(scope.to_owned()).or_insert(new);
        stall.latest = now;
        let stalled = waited.max(now - *stall.since.get_or_insert(now));
        let is_recent = stall.logged.is_some_and(|logged| now - logged < INTERVAL);
        if is_recent || (ends_by_itself(cause) && stalled < INTERVAL) {
            return false;
        }
        stall.logged = Some(now);
        drop(stalls);
        let causes = std::iter::successors(Some(cause as &dyn Error), |cause| (*cause).source());
        let cause = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        warn!(scope, %cause, "a message is waiting");
        true
    }
}

/// A held lease and a failover need nobody's attention.
fn ends_by_itself(cause: &LeaseError) -> bool {
    let LeaseError::Call(call) = cause else { return !cause.is_expired() };
    matches!(
        call.refusal(),
        None | Some(
            Refusal::NoLeader
                | Refusal::NotLeader { .. }
                | Refusal::ShuttingDown
                | Refusal::OutcomeUnknown
        )
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::call::error::CallError;

    #[tokio::test(start_paused = true)]
    async fn a_refusal_is_logged_at_once_and_an_outage_after_a_minute() {
        let [full, outage] =
            [Refusal::StorageFull, Refusal::NoLeader].map(|it| CallError::Refused(it).into());
        let log = WaitLog::default();
        assert!(!log.note("a", &outage, Duration::ZERO));
        assert!(log.note("a", &full, Duration::ZERO));
        assert!(!log.note("a", &full, Duration::ZERO));
        assert!(log.note("b", &outage, INTERVAL));
        tokio::time::advance(INTERVAL).await;
        assert!(log.note("a", &full, Duration::ZERO));
    }

    #[tokio::test(start_paused = true)]
    async fn short_waits_add_up_until_the_scope_makes_progress() {
        let (log, outage) = (WaitLog::default(), CallError::Refused(Refusal::NoLeader).into());
        for (round, is_logged) in [false, false, true, false, false].into_iter().enumerate() {
            if round == 4 {
                log.note_progress("a");
            }
            assert_eq!(log.note("a", &outage, Duration::ZERO), is_logged, "{round}");
            tokio::time::advance(Duration::from_secs(40)).await;
        }
    }
}
