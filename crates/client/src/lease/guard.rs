//! The guard of a held record.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::defaults::MARGIN_PART;
use tenure_state_machine::{
    Completion, Extend, LeaseLost, Name, Payload, Token, TookOver, command,
};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::call::client::{CALL_MAX, Client};
use crate::call::error::CallError;
use crate::call::operations::{ExtendOutcome, ReleaseOutcome};
use crate::lease::ending::{Cause, Ending};
use crate::lease::handle::LeaseHandle;
use crate::lease::held::{Grant, Held, Lost, Terms};
use crate::lease::hold::{CompleteError, Hold, PAUSE};
use crate::lease::steps::Blocked;

/// How often [`Client::confirm`] extends a lease before it gives up.
const CONFIRMATIONS: usize = 3;

/// The guard of a held record. It sends heartbeats for the lease.
///
/// End it with [`Lease::complete`] if the action has a result, and else with [`Lease::end`]. A
/// guard that is dropped ends its lease in the background, as after an action that has failed
/// ([`Cause::Failed`]): the record is deleted, unless for example an earlier attempt may have run
/// or the scope is manual. [`Lease::end_on_drop`] changes that. After [`Lease::complete`] was
/// called, a drop does not release the record: the client keeps trying to record the result.
///
/// [`Lease::lost`], [`Lease::is_lost`] and [`Lease::why_lost`] tell whether the record is lost to
/// the guard. The threads and tasks of the action use a [`LeaseHandle`]. It also tells when the
/// guard has ended the lease.
#[derive(Debug)]
pub struct Lease {
    // Dropped before `hold`, which counts the handles that are left.
    handle: LeaseHandle,
    pub(crate) hold: Arc<Hold>,
    /// Dropping this sender starts the recording of the fallback.
    fallback: Option<oneshot::Sender<()>>,
}

/// Why [`Client::adopt`] could not resume a lease from its fencing token.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// The lease is shorter than 2 ms or longer than 24 h. Nothing was sent.
    #[error("the lease is out of bounds")]
    Invalid(#[from] tenure_state_machine::Invalid),
    /// The lease is lost: the fencing token is stale.
    #[error("lease lost: stale fencing token")]
    LeaseLost(LeaseLost),
    /// The request to extend the lease was refused or got no response (`Some`), or the response
    /// came too late to use the lease (`None`).
    #[error("the first heartbeat timed out")]
    Call(#[source] Option<Box<CallError>>),
}

impl Client {
    /// Makes a guard for a token that was acquired earlier, by [`Client::acquire`] or by a process
    /// that has stored the token. Extends the lease, and keeps it with heartbeats. If heartbeats
    /// fail, the lease counts as lost a tenth of its length before it expires. For a semaphore,
    /// pass the name of the held slot, from [`Name::slot`] and [`LeaseHandle::slot`].
    ///
    /// # Errors
    /// [`AdoptError`]. The lease may have been extended, but nothing else has changed.
    ///
    /// # Dropping the future
    /// The lease may have been extended. The record is not released.
    pub async fn adopt(
        &self,
        name: Name,
        token: Token,
        lease: Duration,
    ) -> Result<Lease, AdoptError> {
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let lease = Duration::from_millis(command::lease_ms(Some(lease_ms))?);
        let terms = Terms { lease, margin: lease / MARGIN_PART, ..Terms::default() };
        let grant = Grant { resumed: true, slot: name.slot_number(), ..Grant::default() };
        self.confirm(name.slot(0), token, terms, grant).await
    }

    /// Extends a lease to get the time of a send, from which its deadline is counted. Then makes a
    /// guard for it.
    pub(crate) async fn confirm(
        &self,
        name: Name,
        token: Token,
        terms: Terms,
        grant: Grant,
    ) -> Result<Lease, AdoptError> {
        let lease_ms = u64::try_from(terms.lease.as_millis()).unwrap_or(u64::MAX);
        let hasty = self.with_timeout(self.timeout().min(terms.usable()));
        for _ in 0..CONFIRMATIONS {
            let extend =
                Extend { name: name.slot(grant.slot), token, lease_ms, not_after_ms: None };
            let sent_at = self.shared.clock.now();
            let extended = hasty.extend(extend).await;
            let (extension, _) = extended.map_err(|error| AdoptError::Call(Some(error.into())))?;
            match extension {
                ExtendOutcome::Extended { lease_until_ms, .. } => {
                    // After several retries, most of the lease may be over, because it is counted
                    // from the first send.
                    if self.shared.clock.now().saturating_sub(sent_at) <= terms.usable() / 2 {
                        let held = Held::new(name, token, terms, grant, sent_at, lease_until_ms);
                        return Ok(Lease::new(self.clone(), held));
                    }
                }
                ExtendOutcome::LeaseLost(lost) => return Err(AdoptError::LeaseLost(lost)),
                ExtendOutcome::TooLate => break,
            }
        }
        Err(AdoptError::Call(None))
    }
}

impl Lease {
    /// Must be called in a tokio runtime.
    pub(crate) fn new(client: Client, held: Held) -> Self {
        let (held, alive) = (Arc::new(held), Arc::new(()));
        let clock = Arc::clone(&client.shared.clock);
        held.start_max_hold(clock.now());
        let hold = Hold::new(client, Arc::clone(&held), Arc::downgrade(&alive));
        Self { handle: LeaseHandle { held, clock, _alive: alive }, hold, fallback: None }
    }

    /// Records `fallback` when this guard is dropped or its client is closed, unless the holder has
    /// completed or released the record before.
    pub(crate) fn fall_back_on(&mut self, fallback: Option<Arc<Payload>>) {
        let (guard, dropped) = oneshot::channel();
        self.hold.held.keep();
        self.hold.fall_back_on(fallback, async { drop(dropped.await) });
        self.fallback = Some(guard);
    }

    /// Returns a cloneable handle that gives the action's threads and tasks the fencing token, and
    /// reports whether the lease is lost.
    #[must_use]
    pub fn handle(&self) -> LeaseHandle {
        self.handle.clone()
    }

    /// The scope and key of the leased record.
    #[must_use]
    pub fn name(&self) -> &Name {
        self.handle.name()
    }

    /// An idempotency key for another service. See [`LeaseHandle::idempotency_key`].
    #[must_use]
    pub fn idempotency_key(&self, step: &str) -> String {
        self.handle.idempotency_key(step)
    }

    /// The fencing token, which increases with each new holder. Pass it to the system that you
    /// write to, so that the system can reject a token smaller than one it has seen.
    #[must_use]
    pub fn token(&self) -> Token {
        self.handle.token()
    }

    /// The previous holder, if this lease took over after that holder's lease expired or was
    /// abandoned. Always `None` for a resumed lease, so use [`Lease::may_have_run`] to check for an
    /// earlier run.
    #[must_use]
    pub fn took_over(&self) -> Option<&TookOver> {
        self.handle.took_over()
    }

    /// Whether an earlier attempt may have run the action. If true, check for its side effect
    /// before you repeat it. See [`LeaseHandle::may_have_run`].
    #[must_use]
    pub fn may_have_run(&self) -> bool {
        self.handle.may_have_run()
    }

    /// The time until the lease counts as lost, if no further heartbeat succeeds. Zero if the lease
    /// is lost.
    #[must_use]
    pub fn left(&self) -> Duration {
        match self.hold.held.lost() {
            Some(_) => Duration::ZERO,
            None => self.hold.held.left(self.handle.clock.now()),
        }
    }

    /// Whether the lease is lost, so that the action must stop. This reads the clock, so it is
    /// correct even if heartbeats are blocked.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.why_lost().is_some()
    }

    /// Why the lease is lost, or `None` if it is not lost. A lease whose result is stored cannot be
    /// lost any more.
    #[must_use]
    pub fn why_lost(&self) -> Option<Lost> {
        self.hold.held.look(self.handle.clock.now());
        self.hold.held.lost()
    }

    /// Whether the record's scope was manual at the grant: an operator must resolve an expired
    /// lease before another caller can acquire it. Always false after [`Client::adopt`].
    #[must_use]
    pub fn is_manual(&self) -> bool {
        self.hold.held.grant.is_manual
    }

    /// Returns the receipt problem, such as a transaction that is still open, that would make
    /// [`Lease::complete`] fail with [`CompleteError::Receipt`] now. `None` if there is no problem.
    #[must_use]
    pub fn blocked(&self) -> Option<Blocked> {
        self.hold.held.steps.blocked()
    }

    /// Waits until the lease is lost. Another caller may already have taken over, for example after
    /// this process was paused. Unlike with [`LeaseHandle::lost`], calling `complete` does not
    /// itself end the wait.
    ///
    /// # Dropping the future
    /// Nothing changes, and the method can be called again.
    pub async fn lost(&self) -> Lost {
        self.hold.held.until_lost(&*self.handle.clock).await
    }

    /// Records the result, with retries until the client's time limit for a call. From this call
    /// on, the action must be over: handles report [`Lost::Ended`], and only [`Lease::release`] can
    /// still release the record.
    ///
    /// After [`CompleteError::Call`], retries continue in the background, with or without this
    /// guard, for as long as [`ClientBuilder::record_for`](crate::ClientBuilder::record_for) says.
    /// [`Client::close`] waits for them. Unless the lease is lost, heartbeats continue meanwhile
    /// and, if the retries time out, until this guard is dropped. This method may also be called
    /// again, with the same payload or another one. The first payload that commits is stored.
    ///
    /// # Errors
    /// [`CompleteError`].
    ///
    /// # Dropping the future
    /// The client keeps trying to store the result in the background.
    pub fn complete(
        &self,
        payload: Option<Arc<Payload>>,
    ) -> impl Future<Output = Result<Completion, CompleteError>> + Send + use<> {
        self.complete_within(payload, self.hold.client.timeout())
    }

    /// Records the result, with retries for up to `timeout`. See [`Lease::complete`] for the errors
    /// and the retries in the background.
    pub fn complete_within(
        &self,
        payload: Option<Arc<Payload>>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Completion, CompleteError>> + Send + use<> {
        let (hold, timeout) = (Arc::clone(&self.hold), timeout.min(CALL_MAX));
        let unrecorded = hold.returned(payload.clone(), timeout);
        Box::pin(async move {
            let _unrecorded = unrecorded;
            hold.complete(&hold.client, payload, timeout).await
        })
    }

    /// As [`Lease::complete_within`], with the rules of [`Once::return_early`](crate::Once::return_early).
    /// The default time limit is the client's. This is public only for `tenure-idempotency`.
    #[doc(hidden)]
    pub fn complete_early(
        &self,
        payload: Option<Arc<Payload>>,
        timeout: Option<Duration>,
    ) -> impl Future<Output = Result<(), CompleteError>> + Send + use<> {
        let hold = Arc::clone(&self.hold);
        let timeout = timeout.unwrap_or(hold.client.timeout()).min(CALL_MAX);
        let unrecorded = hold.returned(payload.clone(), timeout);
        Box::pin(async move {
            let left = hold.held.inner_results.finished_within(timeout).await;
            let timeout = left.map_err(|error| CompleteError::Call(error.into()))?;
            if hold.try_return_early(payload.as_deref().map_or(0, Payload::size)) {
                unrecorded.disarm();
                return Ok(());
            }
            hold.complete(&hold.client, payload, timeout).await.map(drop)
        })
    }

    /// As [`Lease::complete`], for [`Client::spawn`]: it needs nothing of the caller's runtime.
    pub(crate) fn complete_behind(
        &self,
        payload: Option<Arc<Payload>>,
    ) -> impl Future<Output = Result<Completion, CompleteError>> + Send + use<> {
        let (hold, client) = (Arc::clone(&self.hold), self.hold.client.behind());
        let unrecorded = hold.returned(payload.clone(), client.timeout());
        Box::pin(async move {
            let _unrecorded = unrecorded;
            hold.complete(&client, payload, client.timeout()).await
        })
    }

    /// Records the result, with retries for up to `limit` (24 h at most). Unlike
    /// [`Lease::complete`], it keeps waiting after a refusal, such as a full disk. `delayed` is
    /// called if the first try fails with [`CompleteError::Call`]. The first try ends with the
    /// client's time limit for a call.
    ///
    /// # Errors
    /// [`CompleteError`] of the last try.
    ///
    /// # Dropping the future
    /// Once the future has been polled, the client keeps trying to store the result in the
    /// background. A future that was never polled stores nothing.
    pub async fn record(
        &self,
        payload: Option<Arc<Payload>>,
        limit: Duration,
        delayed: impl FnOnce(&CompleteError),
    ) -> Result<Completion, CompleteError> {
        let (hold, limit) = (&self.hold, limit.min(CALL_MAX));
        let until = Instant::now() + limit;
        let _unrecorded = hold.returned(payload.clone(), limit);
        let complete = |limit| Box::pin(hold.complete(&hold.client, payload.clone(), limit));
        let mut recorded = complete(limit.min(hold.client.timeout())).await;
        if let Err(error @ CompleteError::Call(_)) = &recorded {
            delayed(error);
        }
        while let Err(CompleteError::Call(_)) = recorded {
            sleep(PAUSE.min(until.saturating_duration_since(Instant::now()))).await;
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            // A large result may need all the time that is left, on a slow line.
            recorded = complete(left).await;
        }
        recorded
    }

    /// Returns what [`Lease::end`] would do now for `cause`: release the lease, abandon it or let
    /// it expire. Changes nothing. [`Cause`] lists the rules.
    #[must_use]
    pub fn ending(&self, cause: Cause) -> Ending {
        self.hold.ending(cause)
    }

    /// Ends the lease without a result: releases it, abandons it or lets it expire. The choice
    /// depends on `cause`, and on whether an earlier attempt may have run: see [`Cause`]. Returns
    /// that choice, even if the token was stale and the record did not change.
    /// Handles report [`Lost::Ended`] before anything is sent.
    ///
    /// # Errors
    /// [`CallError`]. Without an answer, it is retried in the background for the time of one lease.
    ///
    /// # Dropping the future
    /// The lease is still ended, in the background.
    pub fn end(
        self,
        cause: Cause,
    ) -> impl Future<Output = Result<Ending, CallError>> + Send + use<> {
        Box::pin(self.hold.end(self.ending(cause)))
    }

    /// As [`Lease::end`], for a caller that can do nothing about an error: the lease then expires.
    pub(crate) async fn end_or_expire(self, cause: Cause) {
        let (name, token) = (self.name().clone(), self.token());
        if let Err(error) = self.end(cause).await {
            debug!(record = %name, %token, %error, "could not end a lease; it will expire");
        }
    }

    /// Ends the lease of an action that has stopped after a loss, as a drop would.
    pub(crate) async fn end_lost(self) {
        let cause = self.hold.cause_of_drop(1);
        self.end_or_expire(cause).await;
    }

    /// Sets the cause that decides whether dropping this guard releases the lease, abandons it or
    /// lets it expire. The default is [`Cause::Failed`]. With [`Cause::CutOff`], the lease is left
    /// to expire if one of its handles is still alive, because that part of the action may still be
    /// running.
    pub fn end_on_drop(&mut self, cause: Cause) {
        self.hold.end_on_drop(cause);
    }

    /// Makes a drop of this guard let the lease expire instead of releasing it ([`Cause::Unsure`]).
    /// Use this if the action has run, or may have run, and must not run again immediately.
    pub fn expire_on_drop(&mut self) {
        self.end_on_drop(Cause::Unsure);
    }

    /// Ends the lease of an action that had no side effect ([`Cause::NotBegun`]). The record is
    /// deleted, unless an earlier attempt may have run or another exception of [`Cause`] applies,
    /// such as `keep`. A failed request is not reported: at worst, the lease expires.
    ///
    /// # Dropping the future
    /// The lease is still ended, in the background. If the future was never polled, the cause is
    /// that of a dropped guard: see [`Lease::end_on_drop`].
    pub async fn give_up(self) {
        self.end_or_expire(Cause::NotBegun).await;
    }

    /// Ends the lease immediately but keeps the record, so that the next holder sees `may_have_run`
    /// ([`Cause::CutOff`]). Use this if the action has stopped and may have had its side effect.
    /// [`Cause`] lists the exceptions, such as `keep` or a lock. See [`Lease::end`].
    pub fn abandon(self) -> impl Future<Output = Result<Ending, CallError>> + Send + use<> {
        self.end(Cause::CutOff)
    }

    /// Deletes the record, and with it any trace of an earlier run ([`Cause::Released`]), unless
    /// the record is complete or was taken over. Another caller may then run the action at once.
    /// Handles report [`Lost::Ended`] before anything is sent.
    ///
    /// # Errors
    /// [`CallError`]. Without an answer, it is retried in the background for the time of one lease.
    ///
    /// # Dropping the future
    /// The release continues in the background.
    pub fn release(self) -> impl Future<Output = Result<ReleaseOutcome, CallError>> + Send + use<> {
        Box::pin(self.hold.release())
    }
}
