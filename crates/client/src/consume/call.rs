//! The steps of one call of `consume`, which the async and the blocking client share.

use std::any::type_name;
use std::error::Error;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::Refusal;
use tenure_state_machine::{Invalid, Name};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::call::error::CallError;
use crate::consume::outcome::{ConsumeError, Consumed, RetryCause};
use crate::events::Event;
use crate::lease::background::{is_in_action_of, note_acquire};
use crate::lease::ending::Cause;
use crate::lease::guard::Lease;
use crate::lease::handle::Ended;
use crate::lease::held::Lost;
use crate::lease::steps::Blocked;
use crate::once::leased::{LeaseError, Leased};
use crate::once::policy::{Choice, ErrorPolicy};
use crate::once::request::LeaseRequest;
use crate::once::run::write;
use crate::value::codec::Codec;

/// The maximum number of runs that lose their lease or find their receipt busy.
const MAX_RUNS: u8 = 3;
/// How long one attempt waits for another holder.
const TRY_WAIT: Duration = Duration::from_secs(5);
/// How long the last attempt may take beyond the call's wait.
const GRACE: Duration = Duration::from_secs(1);
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(2);

/// Each run of a call is an [`Call::acquire`], the action, and a [`Call::conclude`].
pub(crate) struct Call<P> {
    request: LeaseRequest,
    name: Name,
    policy: Choice<P>,
    wait: Duration,
    began: Instant,
    runs: u8,
}

impl<P> Call<P> {
    pub(super) fn new(
        request: LeaseRequest,
        wait: Duration,
        policy: Choice<P>,
    ) -> Result<Self, Invalid> {
        let name = request.name.clone()?;
        if is_in_action_of(&name) {
            let reason = "is inside an action for the same record, and would wait for itself";
            return Err(Invalid::argument("consume", reason));
        }
        Ok(Self { request, name, policy, wait, began: Instant::now(), runs: 0 })
    }

    /// Waits for the lease. Returns `None` for a duplicate.
    pub(crate) async fn acquire<E>(&mut self) -> Result<Option<Lease>, ConsumeError<E>>
    where
        P: ErrorPolicy<E>,
    {
        let (shared, began) = (Arc::clone(&self.request.client.shared), Instant::now());
        // It outlives the acquire, so that a close also waits for the withdrawal.
        let mut ticket = shared.background.call();
        if shared.background.refuses_locks() {
            drop(ticket);
            // A loop over this call must not keep the close from running.
            tokio::task::yield_now().await;
            return Err(RetryCause::Lease(LeaseError::Closed).into());
        }
        let leased = tokio::select! {
            biased;
            _ = ticket.changed() => Err(LeaseError::Closed),
            leased = self.try_until_answered() => leased,
        };
        if !self.wait.is_zero() {
            self.request.client.events.emit(&self.name, Event::Waited(began.elapsed()));
        }
        note_acquire(leased.as_ref().is_err_and(|error| !error.is_permanent()));
        if leased.is_ok() {
            shared.wait_log.note_progress(self.name.scope());
        }
        match leased {
            Ok(Leased::Replay(_)) => Ok(None),
            Ok(Leased::Held(mut lease)) => {
                self.runs += 1;
                self.request.is_rerun = true;
                lease.end_on_drop(self.policy.dropped());
                Ok(Some(lease))
            }
            Err(LeaseError::Invalid(invalid)) => Err(invalid.into()),
            Err(LeaseError::FingerprintMismatch { stored, received }) => {
                Err(ConsumeError::FingerprintMismatch { stored, received })
            }
            Err(obstacle) => Err(RetryCause::Lease(obstacle).into()),
        }
    }

    /// Ends a run. Returns `None` if the call tries again.
    pub(crate) async fn conclude<E>(
        &mut self,
        lease: Lease,
        ended: Ended<Result<(), E>>,
    ) -> Result<Option<Consumed>, ConsumeError<E>>
    where
        P: ErrorPolicy<E>,
    {
        let cause = match ended {
            Ended::Returned(Ok(())) => return record(lease).await.map(Some),
            Ended::Returned(Err(error)) => {
                let (lost, blocked) = (lease.why_lost(), lease.blocked());
                let cause = self.policy.failed(&lease, Some(&error));
                lease.end_or_expire(cause).await;
                // The error's type is opaque, so the lease's state tells what has caused it.
                let cause = match (lost, blocked) {
                    (Some(Lost::MaxHold), _) => return Err(ConsumeError::Action(error)),
                    (_, Some(mismatch @ Blocked::Mismatch { .. })) => {
                        return Err(ConsumeError::blocked(mismatch));
                    }
                    (Some(lost), _) => RetryCause::Lost(lost),
                    (None, Some(busy @ Blocked::InProgress)) => RetryCause::Receipt(busy),
                    (None, _) => return Err(ConsumeError::Action(error)),
                };
                let (scope, error_type) = (self.name.scope(), type_name::<E>());
                warn!(scope, error_type, %cause, "an action failed, and its message will be retried");
                cause
            }
            Ended::Panicked(panic) => {
                let cause = self.policy.failed(&lease, None);
                lease.end_or_expire(cause).await;
                resume_unwind(panic);
            }
            Ended::Lost(lost) => {
                lease.end_lost().await;
                if lost == Lost::MaxHold {
                    return Err(ConsumeError::MaxHold);
                }
                RetryCause::Lost(lost)
            }
        };
        if self.runs >= MAX_RUNS || self.left().is_zero() { Err(cause.into()) } else { Ok(None) }
    }

    fn left(&self) -> Duration {
        self.wait.saturating_sub(self.began.elapsed())
    }

    /// Each attempt has its own ID, and is withdrawn if its outcome is unknown.
    async fn try_until_answered(&mut self) -> Result<Leased, LeaseError> {
        let mut backoff = BACKOFF_MIN;
        loop {
            let obstacle = match Box::pin(self.attempt().acquire_unmeasured()).await {
                Ok(leased) => return Ok(leased),
                Err(error) => passing(error)?,
            };
            self.log_wait(&obstacle);
            let is_held = matches!(obstacle, LeaseError::InProgress { retry_after_ms: 1.., .. });
            backoff = if is_held { BACKOFF_MIN } else { BACKOFF_MAX.min(4 * backoff) };
            sleep(backoff.mul_f64(rand::random_range(0.5..1.0)).min(self.left())).await;
            if self.left().is_zero() {
                return Err(obstacle);
            }
        }
    }

    fn log_wait(&self, cause: &LeaseError) {
        let (client, scope) = (&self.request.client, self.name.scope());
        let log = &client.shared.wait_log;
        let may_be_misconfigured = log.is_first_failure() && !client.has_reached_node();
        if log.note(scope, !ends_by_itself(cause), self.began.elapsed()) || may_be_misconfigured {
            let causes = std::iter::successors(Some(cause as &dyn Error), |it| (*it).source());
            let cause = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
            warn!(scope, %cause, "a message is waiting");
        }
    }

    fn attempt(&self) -> LeaseRequest {
        let (mut request, left) = (self.request.clone(), self.left());
        if !self.wait.is_zero() {
            request.wait = left.min(TRY_WAIT);
            let timeout = left.saturating_sub(request.wait).saturating_add(GRACE);
            request.client = request.client.with_timeout(timeout.min(request.client.timeout()));
        }
        request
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

/// `Ok` for an obstacle that may pass, and `Err` for one that ends the call.
fn passing(error: LeaseError) -> Result<LeaseError, LeaseError> {
    match &error {
        LeaseError::Invalid(_) | LeaseError::FingerprintMismatch { .. } | LeaseError::Closed => {
            Err(error)
        }
        LeaseError::Call(call) => match &**call {
            CallError::Refused(Refusal::InvalidArgument { field, reason }) => {
                let field = field.clone().unwrap_or_else(|| "request".to_owned()).into();
                Err(Invalid::Argument { field, reason: reason.clone() }.into())
            }
            _ => Ok(error),
        },
        _ => Ok(error),
    }
}

/// Completes the record of an action that has returned. Only a receipt can fail this.
async fn record<E>(lease: Lease) -> Result<Consumed, ConsumeError<E>> {
    lease.hold.held.lift_max_hold();
    if let Some(blocked) = lease.blocked() {
        lease.end_or_expire(Cause::CutOff).await;
        return Err(ConsumeError::blocked(blocked));
    }
    let (payload, _) = write(&Codec::Json, &(), false, &lease);
    let completed = Box::pin(lease.record(payload, lease.hold.held.terms.lease, |_| {})).await;
    if let Err(error) = &completed {
        warn!(record = %lease.name(), %error, "a message is done, but that is not recorded");
    }
    Ok(Consumed { ran: true, recorded: completed.is_ok() })
}
