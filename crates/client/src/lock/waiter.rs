//! The wait for a lock, which outlasts outages and grants that expire before they can be used.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::Refusal;
use tenure_state_machine::Acquire;
use tokio::time::{Instant, sleep};

use crate::call::client::{CALL_MAX, Client};
use crate::call::error::CallError;
use crate::call::outage::{Outage, Warn};
use crate::lease::held::Terms;
use crate::lease::hold::PAUSE;
use crate::once::acquire::{Answered, Unclaimed, Work, ask};
use crate::once::leased::{LeaseError, Leased};
use crate::once::withdrawal::OwnAttempt;

/// After a failure, the attempt is still needed: for the next try, or for its withdrawal.
type Tried = Result<Leased, (LeaseError, OwnAttempt)>;

#[derive(Clone)]
pub(crate) struct Waiter {
    pub(crate) client: Client,
    pub(crate) acquire: Acquire,
    pub(crate) terms: Terms,
    pub(crate) limit: u16,
}

impl Waiter {
    /// All tries have the same attempt, so that the waiter never queues behind its own unused grant.
    pub(crate) async fn wait(self, wait: Duration, warn: Warn) -> Result<Leased, LeaseError> {
        let Self { client, acquire, limit, .. } = &self;
        let (mut own, has_left) = (OwnAttempt::new(client, acquire, *limit, wait), Arc::default());
        let outage = Arc::new(Outage::new(acquire.name.clone(), client.timeout(), warn));
        let mut asking = client.until(&has_left).tracked(&own.in_doubt);
        asking.outage = Some(Arc::clone(&outage));
        let (began, mut left) = (Instant::now(), wait);
        loop {
            let (asked, waiter) =
                (ask(asking.clone(), acquire.clone(), *limit, left), self.clone());
            let work: Work<Tried> = if left.is_zero() {
                Box::pin(async move { waiter.take(asked.await, own).await })
            } else {
                Box::pin(waiter.take(asked.await, own))
            };
            let error;
            (error, own) = match Unclaimed::new(client.clone(), Arc::clone(&has_left), work).await {
                Ok(leased) => return Ok(leased),
                Err(failed) => failed,
            };
            left = wait.saturating_sub(began.elapsed() + PAUSE);
            if left.is_zero() || !may_pass(&error, wait >= CALL_MAX) {
                return Err(error);
            }
            outage.failed(&error);
            sleep(PAUSE).await;
        }
    }

    #[expect(
        clippy::result_large_err,
        reason = "the error hands the attempt back for the next try"
    )]
    async fn take(self, answered: Result<Answered, CallError>, own: OwnAttempt) -> Tried {
        let Self { client, acquire: Acquire { name, fingerprint, .. }, terms, .. } = self;
        let has_stray_send = answered.as_ref().is_ok_and(|answered| answered.has_stray_send);
        let leased = async { client.leased(name, fingerprint, terms, answered?).await };
        let leased = match leased.await {
            Ok(leased) => leased,
            Err(error) => return Err((error, own)),
        };
        leased.resolve(own, has_stray_send);
        Ok(leased)
    }
}

/// Whether a later try can succeed without a change of the program or its settings.
fn may_pass(error: &LeaseError, is_unlimited: bool) -> bool {
    let LeaseError::Call(error) = error else {
        return matches!(error, LeaseError::LeaseLost(_) | LeaseError::TooSlow);
    };
    match error.refusal() {
        Some(Refusal::Restoring { .. } | Refusal::StorageFull) => is_unlimited,
        Some(
            Refusal::NoLeader
            | Refusal::NotLeader { .. }
            | Refusal::Overloaded { .. }
            | Refusal::ShuttingDown
            | Refusal::OutcomeUnknown,
        ) => true,
        Some(_) => false,
        None => !matches!(&**error, CallError::Unavailable { last } if last.is_lasting()),
    }
}
