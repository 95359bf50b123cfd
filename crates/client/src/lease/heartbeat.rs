//! Sends the heartbeats of all leases of a client. One task and one timer serve them all, and
//! heartbeats that are due together share a frame. That frame never has other commands, because a
//! node gives priority to batches of extends.
//!
//! Each heartbeat is sent only once, so that the time of its send is known. If it has no answer,
//! the next one follows after a short pause. An answer decides what happens to the lease
//! ([`Beat::settle`]). Without an answer, the lease stays held until its deadline.

use std::collections::{BTreeSet, HashMap};
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tenure_api::frame::{Ask, Decided, Reply};
use tenure_state_machine::limits::BATCH_COMMANDS;
use tenure_state_machine::{Answer, Command, LeaseLost};
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::warn;

use crate::call::cluster_time::ClusterTime;
use crate::call::config::Retry;
use crate::call::home::{Home, Visit};
use crate::call::route::Route;
use crate::call::send::{Failure, send_late};
use crate::call::settle::asked_pause;
use crate::lease::boottime::BootTime;
use crate::lease::held::{Held, Lost};
use crate::lease::thread;
use tenure_transport::places_for;

/// A heartbeat is sent early, in the frame of another one, if it is due within this fraction of its
/// interval (1/8), and within [`ALONG_MAX`]. So leases that once shared a frame keep sharing it.
const ALONG_PART: u32 = 8;
/// See [`ALONG_PART`]. It also limits how much of the agenda is searched.
const ALONG_MAX: Duration = Duration::from_secs(1);

/// Sends the heartbeats of leases, and marks a lease as lost when it is.
#[derive(Debug)]
pub(crate) struct LeaseManager {
    route: Arc<Route>,
    home: Option<Arc<Home>>,
    /// Whether heartbeats run on their own thread.
    has_thread: bool,
    clock: Arc<dyn BootTime>,
    time: Arc<ClusterTime>,
    send_timeout: Duration,
    retry: Retry,
    wake: Arc<Notify>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    leases: HashMap<u64, Kept>,
    /// For each lease, when it next needs work: at its next heartbeat or at its deadline.
    agenda: BTreeSet<(Duration, u64)>,
    last_id: u64,
    /// When the heartbeat task wakes up. `None` if there is no task.
    sleeps_until: Option<Duration>,
    /// The region's node, if it has failed a heartbeat and no other node has answered one since.
    failed_home: Option<Visit>,
}

/// A lease that gets heartbeats.
#[derive(Debug)]
struct Kept {
    held: Arc<Held>,
    /// The time of its entry in the agenda.
    moment: Duration,
    /// When the next heartbeat is due. `None` while one is in flight, or if no more are needed.
    next_beat: Option<Duration>,
    /// Number of heartbeats in a row that had no answer.
    failures: u32,
}

impl State {
    /// Sets the next heartbeat of a lease, and updates its entry in the agenda.
    fn plan(&mut self, id: u64, next_beat: Option<Duration>) {
        let Some(kept) = self.leases.get_mut(&id) else { return };
        self.agenda.remove(&(kept.moment, id));
        kept.next_beat = next_beat;
        let deadline = kept.held.deadline();
        kept.moment = next_beat.map_or(deadline, |beat| beat.min(deadline));
        self.agenda.insert((kept.moment, id));
    }

    fn remove(&mut self, id: u64) {
        if let Some(kept) = self.leases.remove(&id) {
            self.agenda.remove(&(kept.moment, id));
        }
    }

    /// Marks every lease as lost if its deadline has passed. Then returns the leases whose
    /// heartbeats must be sent at `now`. These count as in flight from here on.
    fn take_due(&mut self, now: Duration) -> Vec<u64> {
        let passed: Vec<u64> = self.agenda.range(..=(now, u64::MAX)).map(|(_, id)| *id).collect();
        let mut is_due = false;
        for id in passed {
            let Some(kept) = self.leases.get(&id) else { continue };
            if kept.held.deadline() <= now {
                kept.held.lose(Lost::Expired);
                self.remove(id);
            } else {
                is_due |= kept.next_beat.is_some_and(|beat| beat <= now);
            }
        }
        if !is_due {
            return Vec::new();
        }
        let soon = now.saturating_add(ALONG_MAX);
        let goes_along = |id: &u64| {
            let kept = self.leases.get(id)?;
            let along = (kept.held.terms.interval() / ALONG_PART).min(ALONG_MAX);
            (kept.next_beat? <= now.saturating_add(along)).then_some(*id)
        };
        let range = self.agenda.range(..=(soon, u64::MAX));
        let due: Vec<u64> = range.filter_map(|(_, id)| goes_along(id)).collect();
        due.iter().for_each(|id| self.plan(*id, None));
        due
    }
}

impl LeaseManager {
    pub(crate) fn new(
        (route, home): (Arc<Route>, Option<Arc<Home>>),
        has_thread: bool,
        clock: Arc<dyn BootTime>,
        time: Arc<ClusterTime>,
        send_timeout: Duration,
        retry: Retry,
    ) -> Arc<Self> {
        let (wake, state) = (Arc::default(), Mutex::default());
        Arc::new(Self { route, home, has_thread, clock, time, send_timeout, retry, wake, state })
    }

    /// The runtime for heartbeats, and for what goes on behind calls. It is that of the
    /// heartbeat thread if there is one, else `callers`.
    pub(crate) fn runtime(&self, callers: &Handle) -> Handle {
        if !self.has_thread {
            return callers.clone();
        }
        thread::runtime().unwrap_or_else(|error| {
            warn!(%error, "heartbeats have no thread of their own, so a blocked runtime stops them");
            callers.clone()
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Starts the heartbeats of a lease that was acquired in the runtime `callers`. Returns an id
    /// for [`LeaseManager::leave`].
    pub(crate) fn keep(self: &Arc<Self>, held: Arc<Held>, callers: &Handle) -> u64 {
        let mut state = self.lock();
        state.last_id = state.last_id.wrapping_add(1);
        let id = state.last_id;
        let beat = self.clock.now().saturating_add(held.terms.interval());
        let first = held.deadline().saturating_sub(held.terms.usable() / 2).min(beat);
        state.leases.insert(id, Kept { held, moment: first, next_beat: None, failures: 0 });
        state.plan(id, Some(first));
        let runs = state.sleeps_until;
        if runs.is_none() {
            state.sleeps_until = Some(Duration::ZERO);
        }
        drop(state);
        match runs {
            None => drop(self.runtime(callers).spawn(run(self.running()))),
            // The task must wake up earlier than planned. This is rare, so most leases, which end
            // before their first heartbeat, never wake it.
            Some(until) if first < until => self.wake.notify_one(),
            Some(_) => {}
        }
        id
    }

    /// Stops the heartbeats of a lease. One may still be in flight.
    pub(crate) fn leave(&self, id: u64) {
        self.lock().remove(id);
    }

    fn running(self: &Arc<Self>) -> Running {
        Running {
            manager: Arc::downgrade(self),
            clock: Arc::clone(&self.clock),
            wake: Arc::clone(&self.wake),
            has_ended: false,
        }
    }

    /// Sends the heartbeats that are due, and returns when to call this again. `None` means that
    /// there are no leases and no heartbeats in flight. Then the task must end.
    fn step(self: &Arc<Self>, beats: &mut JoinSet<()>) -> Option<Duration> {
        let mut state = self.lock();
        let due = state.take_due(self.clock.now());
        let next = match state.agenda.first() {
            Some((moment, _)) => Some(*moment),
            None if beats.is_empty() => None,
            None => Some(Duration::MAX),
        };
        state.sleeps_until = next;
        drop(state);
        for ids in due.chunks(BATCH_COMMANDS) {
            beats.spawn(Arc::clone(self).beat(ids.to_vec()));
        }
        next
    }

    /// Sends one heartbeat for each of these leases, all in one frame.
    async fn beat(self: Arc<Self>, ids: Vec<u64>) {
        let (mut timeout, mut bytes) = (self.send_timeout, 0);
        // A new connection needs two more round trips than an open one, so it gets more time.
        let (now, mut connect) = (self.clock.now(), self.send_timeout);
        for held in ids.iter().filter_map(|id| self.held(*id)) {
            timeout = timeout.min(held.terms.heartbeat_timeout());
            connect = connect.min(held.left(now) / 2);
            bytes += held.extend().size();
        }
        let (connect, until) = (connect.max(timeout), Instant::now() + timeout);
        let (mut home, places) = (self.home(until).await, places_for(bytes));
        loop {
            let mut beat = Beat { manager: &self, ids: &ids, sent: Vec::new(), sent_at: now };
            let first = home.as_ref().map(|it| Arc::clone(&it.connection));
            let sent_at = Instant::now();
            // Home's search and retry count, so that the leader has the rest of the lease.
            let limit =
                first.as_ref().map_or(timeout, |_| until.saturating_duration_since(sent_at));
            let reply = tokio::select! {
                biased;
                reply = send_late(&self.route, first, places, || beat.make(), connect, limit) => reply,
                () = self.home_recovers(), if home.is_none() => Ok(None),
            };
            if let (Some(region), Some(visit), Err(failure)) = (&self.home, &mut home, &reply)
                && region.takes_retry(visit, failure)
            {
                continue;
            }
            self.judge_home(home, sent_at, &reply);
            return beat.settle(reply);
        }
    }

    /// The region's node, unless it has just failed.
    async fn home(&self, deadline: Instant) -> Option<Visit> {
        let home = self.home.as_ref().filter(|_| self.lock().failed_home.is_none())?;
        home.visit(deadline).await
    }

    /// Ends a heartbeat abroad, where it may be waiting for the leader that has made home fail.
    async fn home_recovers(&self) {
        let failed = self.lock().failed_home.clone();
        let Some((home, failed)) = self.home.as_ref().zip(failed) else { return pending().await };
        home.until_new_leader(&failed).await;
        self.lock().failed_home = None;
    }

    /// After a failure of the region's node, heartbeats go to the leader. Calls follow once it has
    /// answered: until then the whole region may be cut off, whose node still answers duplicates.
    fn judge_home(
        &self,
        used: Option<Visit>,
        sent_at: Instant,
        reply: &Result<Option<Reply>, Failure>,
    ) {
        let Some(home) = &self.home else { return };
        let is_answered = match reply {
            Ok(None) => return,
            Ok(Some(Reply::Batch(answers))) => answers.iter().any(Result::is_ok),
            Ok(Some(_)) | Err(_) => false,
        };
        match used {
            Some(mut failed) if !is_answered => {
                failed.cost = sent_at.elapsed();
                self.route.avoid(failed.connection.address());
                self.lock().failed_home = Some(failed);
            }
            None if is_answered => {
                let failed = self.lock().failed_home.take();
                failed.iter().for_each(|failed| home.leave(failed));
            }
            None | Some(_) => {}
        }
    }

    fn held(&self, id: u64) -> Option<Arc<Held>> {
        self.lock().leases.get(&id).map(|kept| Arc::clone(&kept.held))
    }

    /// The pause before the next try, after a heartbeat without an answer and `failures` earlier
    /// ones. It is at most a twentieth of the lease, because the lease runs out meanwhile.
    fn pause(&self, failures: u32, held: &Held) -> Duration {
        let doubled = self.retry.pause_min.saturating_mul(1 << failures.min(16));
        let longest = self.retry.pause_max.min(held.terms.lease / 20);
        let pause = doubled.min(longest).max(Duration::from_millis(1));
        pause.mul_f64(rand::random_range(0.5..1.0))
    }
}

impl Drop for LeaseManager {
    fn drop(&mut self) {
        // Wakes the task. It finds that the lease manager is gone, and ends.
        self.wake.notify_one();
    }
}

/// What the task holds while it sleeps. Its reference to the lease manager is weak, so that a dropped
/// client is freed.
#[derive(Debug)]
struct Running {
    manager: Weak<LeaseManager>,
    clock: Arc<dyn BootTime>,
    wake: Arc<Notify>,
    /// The task had nothing left to do and has ended. A new task may run already.
    has_ended: bool,
}

async fn run(mut running: Running) {
    let mut beats = JoinSet::new();
    loop {
        let Some(manager) = running.manager.upgrade() else { return };
        let next = manager.step(&mut beats);
        drop(manager);
        let Some(next) = next else {
            running.has_ended = true;
            return;
        };
        tokio::select! {
            () = running.clock.sleep_until(next) => {}
            () = running.wake.notified() => {}
            Some(_) = beats.join_next() => {}
        }
    }
}

impl Drop for Running {
    /// If the task did not end by itself, its runtime was shut down. Then no more heartbeats are
    /// sent, and all leases are lost.
    fn drop(&mut self) {
        let Some(manager) = self.manager.upgrade().filter(|_| !self.has_ended) else { return };
        let mut state = manager.lock();
        state.sleeps_until = None;
        state.leases.drain().for_each(|(_, kept)| kept.held.lose(Lost::Stopped));
        state.agenda.clear();
    }
}

/// One frame of heartbeats.
struct Beat<'a> {
    manager: &'a Arc<LeaseManager>,
    ids: &'a [u64],
    /// The leases in the frame. Empty until the frame is built.
    sent: Vec<(u64, Arc<Held>)>,
    /// When the frame was built, just before it was sent.
    sent_at: Duration,
}

impl Beat<'_> {
    /// Builds the frame from the leases that are still held. The connection calls this right before
    /// it sends the frame.
    fn make(&mut self) -> Option<Ask> {
        let state = self.manager.lock();
        self.sent_at = self.manager.clock.now();
        for id in self.ids {
            let Some(kept) = state.leases.get(id) else { continue };
            kept.held.look(self.sent_at);
            if kept.held.lost().is_none() {
                kept.held.set_beating(true);
                self.sent.push((*id, Arc::clone(&kept.held)));
            }
        }
        drop(state);
        let commands: Vec<Command> = self.sent.iter().map(|(_, held)| held.extend()).collect();
        (!commands.is_empty()).then_some(Ask::Batch(commands))
    }

    fn settle(mut self, reply: Result<Option<Reply>, Failure>) {
        let (mut answers, mut pause) = (Vec::new(), Duration::ZERO);
        match reply {
            Ok(Some(Reply::Batch(batch))) => answers = batch,
            Ok(_) => {}
            Err(failure) => pause = failure.pause,
        }
        if self.sent.is_empty() {
            self.ids.iter().for_each(|id| self.plan(*id, Next::Again, pause));
        }
        let mut answers = answers.into_iter();
        for (id, held) in std::mem::take(&mut self.sent) {
            let (next, pause) = match answers.next() {
                Some(Ok(Decided { answer, at })) => {
                    self.manager.time.heard(at, self.sent_at);
                    (self.settle_one(&held, answer), pause)
                }
                Some(Err(refusal)) => (Next::Again, asked_pause(&refusal)),
                None => (Next::Again, pause),
            };
            held.set_beating(false);
            self.plan(id, next, pause);
        }
    }

    fn settle_one(&self, held: &Held, answer: Answer) -> Next {
        match answer {
            Answer::Extended { lease_until_ms, .. } => {
                held.extended(self.sent_at, self.manager.clock.now(), lease_until_ms);
                Next::AfterInterval
            }
            // The holder itself has completed the record, but its complete has no answer yet.
            Answer::LeaseLost(LeaseLost::Completed { current_token })
                if current_token == held.token =>
            {
                Next::Never
            }
            Answer::LeaseLost(lost) => {
                held.lose(Lost::Taken(lost));
                Next::Never
            }
            // The lease has expired on the cluster clock, in spite of the margin.
            Answer::TooLate => {
                held.lose(Lost::Expired);
                Next::Never
            }
            Answer::Acquired { .. }
            | Answer::Replay(_)
            | Answer::InProgress { .. }
            | Answer::FingerprintMismatch { .. }
            | Answer::Completed(_)
            | Answer::AlreadyComplete(_)
            | Answer::Released
            | Answer::Purged { .. }
            | Answer::Erased { .. }
            | Answer::Noted
            | Answer::AcquiredAll { .. }
            | Answer::Blocked { .. }
            | Answer::AcquiredAllManual { .. }
            | Answer::Abandoned
            | Answer::HandedOver
            | Answer::Policy { .. }
            | Answer::Access(_)
            | Answer::QuotaExceeded(_)
            | Answer::Quota(_) => Next::Again,
        }
    }

    fn plan(&self, id: u64, next: Next, asked: Duration) {
        let mut state = self.manager.lock();
        let Some(kept) = state.leases.get_mut(&id) else { return };
        if kept.held.lost().is_some() {
            state.remove(id);
            return;
        }
        let next_beat = match next {
            Next::AfterInterval => {
                kept.failures = 0;
                Some(self.sent_at.saturating_add(kept.held.terms.interval()))
            }
            Next::Again => {
                let pause = self.manager.pause(kept.failures, &kept.held).max(asked);
                kept.failures = kept.failures.saturating_add(1);
                Some(self.manager.clock.now().saturating_add(pause))
            }
            Next::Never => None,
        };
        state.plan(id, next_beat);
    }
}

impl Drop for Beat<'_> {
    /// For a frame that was handed back, or whose task was aborted. Otherwise `sent` is empty.
    fn drop(&mut self) {
        self.sent.iter().for_each(|(_, held)| held.set_beating(false));
    }
}

/// When the next heartbeat of a lease is sent.
enum Next {
    /// After the normal interval, because this heartbeat succeeded.
    AfterInterval,
    /// After a short pause, because this heartbeat decided nothing.
    Again,
    /// Never, because the lease is lost or the record is COMPLETE.
    Never,
}
