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

/// When a client last warned of each scope.
#[derive(Debug, Default)]
pub(crate) struct WaitLog(Mutex<HashMap<String, Instant>>);

impl WaitLog {
    /// Warns at most once per minute and scope. Returns whether it has.
    pub(super) fn note(&self, scope: &str, cause: &LeaseError, waited: Duration) -> bool {
        if ends_by_itself(cause) && waited < INTERVAL {
            return false;
        }
        let mut recent = self.0.lock();
        recent.retain(|_, at| at.elapsed() < INTERVAL);
        if recent.contains_key(scope) {
            return false;
        }
        recent.insert(scope.to_owned(), Instant::now());
        drop(recent);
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
}
