//! What a holder sends to end its lease: its result, a release or an abandon. All of it goes on in
//! the background if its caller leaves.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_state_machine::{Complete, Completion, LeaseLost, Payload, Release};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use crate::call::client::Client;
use crate::call::error::CallError;
use crate::call::operations::{AbandonOutcome, CompleteOutcome, ReleaseOutcome};
use crate::events::Event;
use crate::lease::background::{OnDrop, enclosing_lease};
use crate::lease::ending::{Cause, Ending, Facts};
use crate::lease::held::{Held, Lost};
use crate::lease::pending::Permit;
use crate::lease::steps::Blocked;
use crate::once::withdrawal::Withdrawal;

/// Why a result is not known to be recorded, although the action has run.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum CompleteError {
    /// The lease is lost. Another caller may run the action, or has run it.
    #[error("lease lost: stale fencing token")]
    LeaseLost(LeaseLost),
    /// The request to store the result was refused, or got no response before the call's deadline.
    /// After `Unknown`, the result may already be stored. The client keeps trying to store it in
    /// the background until `record_for` has passed.
    #[error("the completion was not acknowledged")]
    Call(#[source] Box<CallError>),
    /// A SQL transaction under this lease has an unknown outcome, or another problem with its
    /// receipt (the row with its result): see [`Blocked`]. The lease was ended without a result,
    /// and the next holder sees `may_have_run`.
    #[error("a receipt has not committed")]
    Receipt(#[source] Blocked),
}

/// The pause between two tries to record a result.
pub(crate) const PAUSE: Duration = Duration::from_millis(500);
/// A call returns early only if this much of its lease is left, and at least half of it.
const EARLY_MARGIN: Duration = Duration::from_secs(1);

/// What a guard shares with the recording of its result. Heartbeats go on as long as one of the two
/// exists.
#[derive(Debug)]
pub(crate) struct Hold {
    pub(crate) client: Client,
    pub(crate) held: Arc<Held>,
    /// The lease's id in the lease manager.
    id: u64,
    /// Alive as long as a handle of the lease is.
    handles: Weak<()>,
    /// The runtime in which the lease was acquired.
    runtime: Handle,
    /// How many closes of the client had ended at the grant.
    closes_ended: usize,
    state: Mutex<State>,
    /// Stops the recording in the background.
    settled: Notify,
}

#[derive(Debug)]
struct State {
    on_drop: Cause,
    /// The latest result that the holder has tried to record.
    result: Option<Unrecorded>,
    /// Whether a task records it in the background.
    has_recorder: bool,
    /// Whether there is nothing left to record: the cluster has answered a complete, or a release
    /// or an abandon is on its way.
    is_settled: bool,
    is_recorded: bool,
    /// Set if the call has returned early.
    pending: Option<Permit>,
    /// What follows the end of the lease.
    withdrawal: Option<Box<Withdrawal>>,
}

#[derive(Debug, Clone)]
struct Unrecorded {
    payload: Option<Arc<Payload>>,
    /// When the next try is due.
    next: Instant,
    /// When the tries end.
    until: Instant,
}

impl Hold {
    /// Starts the heartbeats. Must be called in a tokio runtime.
    pub(crate) fn new(client: Client, held: Arc<Held>, handles: Weak<()>) -> Arc<Self> {
        let runtime = Handle::current();
        let id = client.shared.lease_manager.keep(Arc::clone(&held), &runtime);
        let state = Mutex::new(State {
            on_drop: Cause::Failed,
            result: None,
            has_recorder: false,
            is_settled: false,
            is_recorded: false,
            pending: None,
            withdrawal: None,
        });
        let (closes_ended, settled) = (client.shared.background.closes_ended(), Notify::new());
        Arc::new(Self { client, held, id, handles, runtime, closes_ended, state, settled })
    }

    pub(crate) fn end_on_drop(&self, cause: Cause) {
        self.state.lock().on_drop = cause;
    }

    /// A late copy of the acquire could take the record again once the lease has ended.
    pub(crate) fn withdraw_after_ending(&self, withdrawal: Withdrawal) {
        self.state.lock().withdrawal = Some(Box::new(withdrawal));
    }

    /// The cause of a drop. `own_handles` of the handles that are left do not belong to the action.
    pub(crate) fn cause_of_drop(&self, own_handles: usize) -> Cause {
        self.held.look(self.client.shared.clock.now());
        let cause = self.state.lock().on_drop;
        let is_past_max_hold = cause != Cause::Released && self.held.lost() == Some(Lost::MaxHold);
        // A task or a thread of the action has outlived it.
        if (cause == Cause::CutOff || is_past_max_hold) && self.handles.strong_count() > own_handles
        {
            return Cause::Unsure;
        }
        cause
    }

    pub(crate) fn ending(&self, cause: Cause) -> Ending {
        self.held.look(self.client.shared.clock.now());
        let steps = &self.held.steps;
        let is_recording = self.state.lock().result.is_some() && steps.blocked().is_none();
        let facts = Facts {
            grant: &self.held.grant,
            lost: self.held.lost(),
            is_kept: is_recording || self.held.is_kept(),
            is_lock: self.held.terms.is_lock,
            has_receipt: steps.any(),
            has_asked: self.held.has_asked.load(Ordering::SeqCst),
        };
        Ending::choose(cause, &facts)
    }

    /// Ends the lease for the action at once. The future tells the cluster.
    pub(crate) fn end(
        &self,
        ending: Ending,
    ) -> impl Future<Output = Result<Ending, CallError>> + Send + use<> {
        let (sender, unsent) = self.ending_sender(ending);
        async move {
            let _ticket = sender.client.shared.background.call();
            let ended = sender.send(ending).await;
            unsent.disarm();
            ended.inspect_err(|error| sender.retry(ending, error))
        }
    }

    /// As [`Hold::end`], with the answer to the release.
    pub(crate) fn release(
        &self,
    ) -> impl Future<Output = Result<ReleaseOutcome, CallError>> + Send + use<> {
        let (sender, unsent) = self.ending_sender(self.ending(Cause::Released));
        async move {
            let _ticket = sender.client.shared.background.call();
            let released = sender.release().await;
            unsent.disarm();
            released.inspect_err(|error| sender.retry(Ending::Release, error))
        }
    }

    /// What sends an ending, and a guard that sends it in the background.
    fn ending_sender(
        &self,
        ending: Ending,
    ) -> (EndingSender, OnDrop<impl FnOnce() + Send + use<>>) {
        self.end_on_drop(Cause::Unsure);
        self.held.end();
        // A result that is being recorded keeps its heartbeats.
        if ending != Ending::Keep {
            self.settle();
        }
        let sender = EndingSender::of(self);
        let (later, runtime) = (sender.clone(), self.runtime.clone());
        (sender, OnDrop::new(move || later.send_behind(ending, &runtime)))
    }

    /// Notes that the action has returned this result. When the guard is dropped, the result is
    /// recorded in the background, if it is not by then.
    pub(crate) fn returned(
        self: &Arc<Self>,
        payload: Option<Arc<Payload>>,
        timeout: Duration,
    ) -> OnDrop<impl FnOnce() + Send + use<>> {
        self.end_on_drop(Cause::Unsure);
        self.held.end();
        let now = Instant::now();
        let until = now + timeout.max(self.client.shared.record_for);
        self.state.lock().result = Some(Unrecorded { payload, next: now, until });
        let hold = Arc::clone(self);
        OnDrop::new(move || hold.record_behind())
    }

    /// Starts to record the returned result in the background, if its call may return early.
    pub(crate) fn try_return_early(self: &Arc<Self>, bytes: usize) -> bool {
        let (held, shared) = (&self.held, &self.client.shared);
        // A close that begins after the check must wait for the recording.
        let _ticket = shared.background.call();
        let now = shared.clock.now();
        if held.grant.is_manual
            || held.steps.blocked().is_some()
            || held.lost().is_some()
            || held.left(now) < EARLY_MARGIN.max(held.terms.lease / 2)
            || shared.background.was_closing_since(self.closes_ended)
        {
            return false;
        }
        let Some(permit) = shared.pending.admit(&held.name, bytes, now) else { return false };
        if let Some(enclosing) = enclosing_lease() {
            enclosing.inner_results.add(&permit);
        }
        self.state.lock().pending = Some(permit);
        Arc::clone(self).record_behind();
        true
    }

    pub(crate) fn is_recorded(&self) -> bool {
        self.state.lock().is_recorded
    }

    /// The wait does not count against the time to record this lease's own result.
    async fn wait_for_inner_results(&self) {
        if !self.held.inner_results.are_pending() {
            return;
        }
        let began = Instant::now();
        self.held.inner_results.finished().await;
        if let Some(result) = &mut self.state.lock().result {
            result.until += began.elapsed();
        }
    }

    /// Records `fallback` once `given_up` returns or the client is closed, unless the holder has
    /// a result of its own by then.
    pub(crate) fn fall_back_on(
        self: &Arc<Self>,
        fallback: Option<Arc<Payload>>,
        given_up: impl Future<Output = ()> + Send + 'static,
    ) {
        let (hold, closing) = (Arc::clone(self), self.client.shared.background.closing());
        self.client.spawn(&self.runtime, async move {
            tokio::select! {
                () = given_up => {}
                () = closing => {}
            }
            if hold.state.lock().result.is_none() {
                drop(hold.returned(fallback, hold.client.timeout()));
            }
        });
    }

    /// One try to record a result, with the retries of one call.
    pub(crate) async fn complete(
        &self,
        client: &Client,
        payload: Option<Arc<Payload>>,
        timeout: Duration,
    ) -> Result<Completion, CompleteError> {
        if let Some(blocked) = self.held.steps.blocked() {
            let ended = Box::pin(self.end(self.ending(Cause::CutOff)));
            self.settle();
            // An abandon without an answer is retried in the background.
            drop(ended.await);
            return Err(CompleteError::Receipt(blocked));
        }
        let left = self.held.inner_results.finished_within(timeout).await;
        let timeout = left.map_err(|error| CompleteError::Call(error.into()))?;
        let (name, token) = (self.held.record(), self.held.token);
        let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
        let sent_at = Instant::now();
        let completed = client.with_timeout(timeout).complete(complete).await;
        self.client.shared.pending.note_complete(matches!(
            completed,
            Ok((CompleteOutcome::Completed(_) | CompleteOutcome::AlreadyComplete(_), _))
        ));
        let error = match completed {
            Ok((CompleteOutcome::Completed(done) | CompleteOutcome::AlreadyComplete(done), at)) => {
                let withdrawal = {
                    let mut state = self.state.lock();
                    state.is_recorded = true;
                    state.withdrawal.take()
                };
                // The result protects the record until it expires, and a withdrawal costs a commit.
                let ttl = Duration::from_millis(done.expires_ms.saturating_sub(at.now_ms));
                if let Some(withdrawal) = withdrawal.filter(|it| it.outlasts(sent_at, ttl)) {
                    withdrawal.start(&self.runtime);
                }
                self.held.recorded();
                self.count(Event::Ran);
                self.settle();
                return Ok(done);
            }
            Ok((CompleteOutcome::LeaseLost(lost), _)) => {
                self.held.lose(Lost::Taken(lost.clone()));
                self.count(Event::Lost);
                self.settle();
                return Err(CompleteError::LeaseLost(lost));
            }
            // The command has no `not_after_ms`, so this cannot be its answer.
            Ok((CompleteOutcome::TooLate, _)) => CallError::foreign(),
            Err(error) => error,
        };
        if let Some(result) = &mut self.state.lock().result {
            result.next = Instant::now() + PAUSE;
        }
        Err(CompleteError::Call(error.into()))
    }

    fn record_behind(self: Arc<Self>) {
        let mut state = self.state.lock();
        if state.is_settled || std::mem::replace(&mut state.has_recorder, true) {
            return;
        }
        drop(state);
        let hold = Arc::clone(&self);
        self.client.spawn(&self.runtime, async move {
            tokio::select! {
                biased;
                () = hold.settled.notified() => {}
                () = hold.record_until_settled() => {}
            }
            hold.finish_pending();
        });
    }

    /// Reports a failure that no caller will see, and then wakes the calls that wait for the result.
    fn finish_pending(&self) {
        let permit = self.state.lock().pending.take();
        if permit.is_some() && !self.is_recorded() {
            self.client.events.emit(&self.held.name, Event::NotRecorded);
        }
    }

    async fn record_until_settled(&self) {
        self.wait_for_inner_results().await;
        let client = self.client.behind();
        while let Some(Unrecorded { payload, next, until }) = self.unrecorded() {
            let now = Instant::now();
            if now < next {
                sleep(next - now).await;
                continue;
            }
            // A large result may need all the time that is left, on a slow line.
            match self.complete(&client, payload, until.saturating_duration_since(now)).await {
                Ok(_) => return,
                Err(error) => {
                    debug!(record = %self.held.name, %error, "the result is not recorded yet")
                }
            }
        }
    }

    /// The result to record. `None` ends the task that records it.
    fn unrecorded(&self) -> Option<Unrecorded> {
        let mut state = self.state.lock();
        let result = state.result.clone().filter(|_| !state.is_settled);
        let result = result.filter(|result| result.next.max(Instant::now()) < result.until);
        state.has_recorder = result.is_some();
        if result.is_none() && !state.is_settled && state.pending.is_none() {
            let Held { name, token, .. } = &*self.held;
            warn!(record = %name, %token, "the action ran, but was never recorded: it may run again");
        }
        result
    }

    /// Stops the heartbeats and the recording.
    fn settle(&self) {
        self.state.lock().is_settled = true;
        self.settled.notify_one();
        self.stop_heartbeats();
    }

    /// The lease must not expire while its ending waits for inner results.
    fn stop_heartbeats(&self) {
        let (manager, id) = (&self.client.shared.lease_manager, self.id);
        if !self.held.inner_results.are_pending() {
            return manager.leave(id);
        }
        let (manager, held) = (Arc::clone(manager), Arc::clone(&self.held));
        self.client.spawn(&self.runtime, async move {
            held.inner_results.finished().await;
            manager.leave(id);
        });
    }

    fn count(&self, event: Event) {
        self.held.count(&self.client.events, event);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let ending = self.ending(self.cause_of_drop(0));
        if !matches!(self.held.over(), None | Some(Lost::Ended)) {
            self.count(Event::Lost);
        }
        self.held.end();
        self.stop_heartbeats();
        let sender = EndingSender::of(self);
        sender.send_behind(ending, &self.runtime);
    }
}

/// Sends the release or the abandon of a lease that gets no more heartbeats.
#[derive(Clone)]
struct EndingSender {
    client: Client,
    held: Arc<Held>,
    /// The lease's id in the lease manager.
    id: u64,
    withdrawal: Option<Box<Withdrawal>>,
}

impl EndingSender {
    fn of(hold: &Hold) -> Self {
        let withdrawal = hold.state.lock().withdrawal.clone();
        Self { client: hold.client.clone(), held: Arc::clone(&hold.held), id: hold.id, withdrawal }
    }

    /// Waits for inner results, and then until no heartbeat is in flight, so that none reaches the
    /// cluster after the command.
    async fn command(&self) -> Result<Release, CallError> {
        self.held.inner_results.finished_within(self.client.timeout()).await?;
        self.client.shared.lease_manager.leave(self.id);
        self.held.until_idle().await;
        Ok(Release { name: self.held.record(), token: self.held.token, not_after_ms: None })
    }

    async fn release(&self) -> Result<ReleaseOutcome, CallError> {
        let (outcome, _) = self.client.release(self.command().await?).await?;
        if let ReleaseOutcome::LeaseLost(lost) = &outcome {
            self.refused(lost);
        }
        if outcome == ReleaseOutcome::Released || self.held.terms.is_lock {
            self.withdraw();
        }
        Ok(outcome)
    }

    /// Only for a lease that has ended: the withdrawal of a held lease would erase its record.
    fn withdraw(&self) {
        if let Some(withdrawal) = self.withdrawal.clone() {
            withdrawal.start(&Handle::current());
        }
    }

    /// The holder may learn only from its ending that another has taken over.
    fn refused(&self, lost: &LeaseLost) {
        if !matches!(lost, LeaseLost::Completed { current_token } if *current_token == self.held.token)
        {
            self.held.count(&self.client.events, Event::Lost);
        }
    }

    async fn send(&self, ending: Ending) -> Result<Ending, CallError> {
        match ending {
            Ending::Release => self.release().await.map(|_| ending),
            Ending::Abandon => match self.client.abandon(self.command().await?).await {
                Ok((AbandonOutcome::LeaseLost(lost), _)) => {
                    self.refused(&lost);
                    Ok(ending)
                }
                Ok((AbandonOutcome::Abandoned, _)) => {
                    self.withdraw();
                    Ok(ending)
                }
                abandoned => abandoned.map(|_| ending),
            },
            Ending::Keep => {
                drop(self.held.inner_results.finished_within(self.client.timeout()).await);
                Ok(ending)
            }
        }
    }

    fn send_behind(self, ending: Ending, callers: &Handle) {
        if ending == Ending::Keep {
            return;
        }
        let sender = Self { client: self.client.behind(), ..self };
        self.client.spawn(callers, async move {
            if let Err(error) = sender.send(ending).await {
                sender.retry(ending, &error);
            }
        });
    }

    /// Goes on after a call without an answer, whatever its time limit was. [`Client::close`] does not
    /// wait for this: at worst the lease runs out.
    fn retry(&self, ending: Ending, error: &CallError) {
        if let CallError::Refused(refusal) = error {
            warn!(record = %self.held.name, %refusal, "the lease was not ended, and will expire");
            return;
        }
        debug!(record = %self.held.name, %error, "the lease is not ended yet");
        let client = self.client.behind().with_timeout(self.held.terms.lease);
        let runtime = client.shared.lease_manager.runtime(&Handle::current());
        let sender = Self { client, ..self.clone() };
        runtime.spawn(async move {
            sender.held.inner_results.finished().await;
            drop(sender.send(ending).await);
        });
    }
}
