//! The guard of a held record.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_api::defaults::MARGIN_PART;
use tenure_state_machine::{
    Complete, Completion, Extend, LeaseLost, Name, Payload, Release, Token, TookOver, command,
};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tracing::debug;

use crate::call::client::{CALL_MAX, Client};
use crate::call::error::CallError;
use crate::call::operations::{CompleteOutcome, ExtendOutcome, ReleaseOutcome};
use crate::events::Event;
use crate::lease::handle::LeaseHandle;
use crate::lease::held::{Grant, Held, Lost, Terms};
use crate::lease::to_its_end::ToItsEnd;

/// How often [`Client::confirm`] extends a lease before it gives up.
const CONFIRMATIONS: usize = 3;
/// The pause of [`Lease::record`] between two tries.
const PAUSE: Duration = Duration::from_millis(500);

/// The guard of a held record. It sends heartbeats for the lease.
///
/// When the guard is dropped, it stops the heartbeats and releases the record in the background.
/// The release waits for a heartbeat in flight, and is retried until the client's time limit for a
/// call. A lost lease is not released: it expires. After [`Lease::complete`] was called, a drop
/// does not release the record either, because the action has run. The record then becomes
/// COMPLETE, or its lease expires. The same is true after [`Lease::expire_on_drop`].
///
/// [`Lease::lost`], [`Lease::is_lost`] and [`Lease::why_lost`] tell whether the record is lost to
/// the guard. The threads and tasks of the action use a [`LeaseHandle`]. It also tells when the
/// guard has ended the lease.
#[derive(Debug)]
pub struct Lease {
    handle: LeaseHandle,
    hold: Arc<Hold>,
}

/// What the guard shares with a complete in flight. Heartbeats go on as long as one of the two
/// exists.
#[derive(Debug)]
struct Hold {
    client: Client,
    /// The lease's id in the keeper.
    id: u64,
    held: Arc<Held>,
    /// Whether a drop releases the record. False once the action has run, or may have run.
    releases: AtomicBool,
    /// Whether this lease was counted as run or lost.
    counted: AtomicBool,
    /// Runs the calls whose futures the caller has dropped.
    runtime: Handle,
}

/// Why [`Client::adopt`] has failed.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum AdoptError {
    /// The lease is too short or too long. Nothing was sent.
    #[error("the lease is out of bounds")]
    Invalid(#[from] tenure_state_machine::Invalid),
    /// The token holds nothing.
    #[error("the token holds nothing")]
    LeaseLost(LeaseLost),
    /// The extend had no answer, or an answer that came too late to be useful.
    #[error("the heartbeat that takes it up was not answered in time")]
    Call(#[source] Option<Box<CallError>>),
}

/// Why a result was not recorded, although the action has run.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum CompleteError {
    /// The token holds nothing any more. Another caller may run the action, or has run it.
    #[error("the token holds nothing any more")]
    LeaseLost(LeaseLost),
    /// There was no answer before the call's deadline. After `Unknown`, the result may be recorded.
    #[error("no answer says that it is recorded")]
    Call(#[source] Box<CallError>),
}

impl Client {
    /// Makes a guard for a token that was acquired earlier, by [`Client::acquire`] or by a process
    /// that has stored the token. Extends the lease, and keeps it with heartbeats. The holder must
    /// stop a tenth of the lease before its end.
    ///
    /// # Errors
    /// [`AdoptError`]. The lease may have been extended, but nothing else has changed.
    ///
    /// # Dropping
    /// The lease may have been extended. The record is not released.
    pub async fn adopt(
        &self,
        name: Name,
        token: Token,
        lease: Duration,
    ) -> Result<Lease, AdoptError> {
        let lease_ms = u64::try_from(lease.as_millis()).unwrap_or(u64::MAX);
        let lease = Duration::from_millis(command::lease_ms(Some(lease_ms))?);
        let terms = Terms { lease, margin: lease / MARGIN_PART };
        let grant = Grant { took_over: None, resumed: true, is_manual: false };
        self.confirm(name, token, terms, grant).await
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
            let extend = Extend { name: name.clone(), token, lease_ms, not_after_ms: None };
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
        let held = Arc::new(held);
        let runtime = Handle::current();
        let id = client.shared.keeper.keep(Arc::clone(&held), &runtime);
        let clock = Arc::clone(&client.shared.clock);
        let handle = LeaseHandle { held: Arc::clone(&held), clock };
        let (releases, counted) = (AtomicBool::new(true), AtomicBool::new(false));
        Self { handle, hold: Arc::new(Hold { client, id, held, releases, counted, runtime }) }
    }

    /// A handle for the threads and tasks of the action.
    #[must_use]
    pub fn handle(&self) -> LeaseHandle {
        self.handle.clone()
    }

    /// The record's name.
    #[must_use]
    pub fn name(&self) -> &Name {
        self.handle.name()
    }

    /// The fencing token. A sink should refuse a token that is smaller than one it has seen.
    #[must_use]
    pub fn token(&self) -> Token {
        self.handle.token()
    }

    /// See [`LeaseHandle::took_over`].
    #[must_use]
    pub fn took_over(&self) -> Option<&TookOver> {
        self.handle.took_over()
    }

    /// See [`LeaseHandle::may_have_run`].
    #[must_use]
    pub fn may_have_run(&self) -> bool {
        self.handle.may_have_run()
    }

    /// How long the holder keeps the record if no further heartbeat succeeds. Zero if it is lost.
    #[must_use]
    pub fn left(&self) -> Duration {
        match self.hold.held.lost() {
            Some(_) => Duration::ZERO,
            None => self.hold.held.left(self.handle.clock.now()),
        }
    }

    /// Whether the record is lost to the holder. This reads the clock, so it is correct even if
    /// heartbeats are blocked.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.why_lost().is_some()
    }

    /// Why the record is lost to the holder, if it is.
    #[must_use]
    pub fn why_lost(&self) -> Option<Lost> {
        self.hold.held.look(self.handle.clock.now());
        self.hold.held.lost()
    }

    /// Whether the record was acquired under the steal policy `manual`. False after
    /// [`Client::adopt`], which does not learn it.
    #[must_use]
    pub fn is_manual(&self) -> bool {
        self.hold.held.grant.is_manual
    }

    /// Releases the record after an action that had no effect. If this fails, the lease expires. A
    /// lost lease is not released: the action may have stopped halfway, and the next holder must
    /// learn that.
    ///
    /// # Dropping
    /// The release goes on in the background.
    pub async fn give_up(self) {
        if self.is_lost() {
            return;
        }
        let (name, token) = (self.name().clone(), self.token());
        if let Err(error) = self.release().await {
            debug!(record = %name, %token, %error, "not released; it expires");
        }
    }

    /// Waits until the record is lost to the holder. If the clocks are right, this returns before
    /// another caller can steal the record. It also returns as soon as the cluster answers that the
    /// record is lost. A complete in flight is not a loss.
    ///
    /// # Dropping
    /// It may be called again.
    pub async fn lost(&self) -> Lost {
        self.hold.held.until_lost(&*self.handle.clock).await
    }

    /// From now on, a drop does not release the record, and its lease expires instead. Use this if
    /// the action has run, or may have run, and must not run again at once.
    pub fn expire_on_drop(&mut self) {
        self.hold.releases.store(false, Ordering::Relaxed);
    }

    /// Records the result, with retries until the client's time limit for a call. From this call
    /// on, the action must be over: handles report [`Lost::Ended`], and only [`Lease::release`] can
    /// still release the record. Heartbeats go on until the result is recorded. After
    /// [`CompleteError::Call`], this may be called again, with the same payload or another one.
    ///
    /// # Errors
    /// [`CompleteError`].
    ///
    /// # Dropping
    /// The result is sent again in the background, with the same time limit. Heartbeats go on
    /// meanwhile.
    pub fn complete(
        &self,
        payload: Option<Arc<Payload>>,
    ) -> impl Future<Output = Result<Completion, CompleteError>> + Send + use<> {
        self.complete_within(payload, self.hold.client.timeout())
    }

    /// As [`Lease::complete`], with its own time limit.
    pub fn complete_within(
        &self,
        payload: Option<Arc<Payload>>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Completion, CompleteError>> + Send + use<> {
        let hold = Arc::clone(&self.hold);
        hold.releases.store(false, Ordering::Relaxed);
        hold.held.end();
        let (later, again) = (Arc::clone(&hold), payload.clone());
        let work = async move { hold.complete(hold.client.clone(), payload, timeout).await };
        ToItsEnd::new(work, move || {
            let runtime = later.background();
            runtime.spawn(async move {
                if let Err(error) = later.complete(later.client.beside(), again, timeout).await {
                    debug!(%error, "a result whose caller has gone is not recorded");
                }
            });
        })
    }

    /// As [`Lease::complete`], but goes on for up to `limit` (24 h at most), also after refusals
    /// that may pass, like that of a full disk. Use this if the action must not run again.
    /// `delayed` is called if the first try fails and others follow. The first try ends with the
    /// client's time limit for a call.
    ///
    /// # Errors
    /// [`CompleteError`] of the last try.
    ///
    /// # Dropping
    /// As [`Lease::complete`]. Between two tries, nothing is sent any more.
    pub async fn record(
        &self,
        payload: Option<Arc<Payload>>,
        limit: Duration,
        delayed: impl FnOnce(&CompleteError),
    ) -> Result<Completion, CompleteError> {
        let until = Instant::now() + limit.min(CALL_MAX);
        let first = limit.min(self.hold.client.timeout());
        let mut recorded = self.complete_within(payload.clone(), first).await;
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
            recorded = self.complete_within(payload.clone(), left).await;
        }
        recorded
    }

    /// Stops the heartbeats and releases the record without a result. Another caller may run the
    /// action at once. Handles report [`Lost::Ended`] before anything is sent.
    ///
    /// # Errors
    /// [`CallError`]. The record may stay held until its lease expires.
    ///
    /// # Dropping
    /// The release goes on in the background.
    pub fn release(self) -> impl Future<Output = Result<ReleaseOutcome, CallError>> + Send + use<> {
        let hold = &self.hold;
        hold.releases.store(false, Ordering::Relaxed);
        let later = Arc::clone(hold);
        ToItsEnd::new(hold.release(hold.client.clone()), move || later.release_in_background())
    }
}

impl Hold {
    async fn complete(
        &self,
        client: Client,
        payload: Option<Arc<Payload>>,
        timeout: Duration,
    ) -> Result<Completion, CompleteError> {
        let Held { name, token, .. } = &*self.held;
        let (name, token) = (name.clone(), *token);
        let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
        let completed = client.with_timeout(timeout).complete(complete).await;
        let (outcome, _) = completed.map_err(|error| CompleteError::Call(error.into()))?;
        match outcome {
            CompleteOutcome::Completed(done) | CompleteOutcome::AlreadyComplete(done) => {
                self.count(Event::Ran);
                self.leave();
                Ok(done)
            }
            CompleteOutcome::LeaseLost(lost) => {
                self.held.lose(Lost::Taken(lost.clone()));
                self.count(Event::Lost);
                self.leave();
                Err(CompleteError::LeaseLost(lost))
            }
            // The command has no `not_after_ms`, so this cannot be its answer.
            CompleteOutcome::TooLate => Err(CompleteError::Call(CallError::foreign().into())),
        }
    }

    /// Ends the lease at once. The release is sent when no heartbeat is in flight any more, so that
    /// none reaches the cluster after it.
    fn release(
        &self,
        client: Client,
    ) -> impl Future<Output = Result<ReleaseOutcome, CallError>> + Send + use<> {
        self.held.end();
        self.leave();
        let held = Arc::clone(&self.held);
        async move {
            held.until_idle().await;
            let (name, token) = (held.name.clone(), held.token);
            let (outcome, _) = client.release(Release { name, token, not_after_ms: None }).await?;
            Ok(outcome)
        }
    }

    /// The runtime for background work. The guard's own runtime may be blocked, or about to end.
    fn background(&self) -> Handle {
        self.client.shared.keeper.runtime(&self.runtime)
    }

    fn release_in_background(&self) {
        let released = self.release(self.client.beside());
        self.background().spawn(async move {
            if let Err(error) = released.await {
                debug!(%error, "a lease that was dropped is not released; it expires");
            }
        });
    }

    /// Reports how the lease has ended, once.
    fn count(&self, event: Event) {
        if !self.counted.swap(true, Ordering::Relaxed) {
            self.client.shared.events.emit(&self.held.name, event);
        }
    }

    /// Stops the heartbeats.
    fn leave(&self) {
        self.client.shared.keeper.leave(self.id);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.held.look(self.client.shared.clock.now());
        if !matches!(self.held.over(), None | Some(Lost::Ended)) {
            self.count(Event::Lost);
        }
        // A lost lease is not released. Its action may still be in the middle of a step, and no
        // other caller gets the record before the lease ends.
        if self.releases.load(Ordering::Relaxed) && self.held.lost().is_none() {
            self.release_in_background();
        } else {
            self.held.end();
            self.leave();
        }
    }
}
