//! A request's place among the scheduler's waiters. A request that is dropped leaves at once, and is
//! granted nothing.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_api::frame::Decided;
use tenure_scheduler::{After, Ending, Look, Moment, SlotsView, Step, Waiter, Watcher, WatcherId};
use tenure_state_machine::{Acquire, Name, Record};
use tenure_storage::{Changes, Observer};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::schedule::{Schedule, Signal};
use crate::request::budget::overloaded;
use crate::request::origin::Authority;
use crate::request::shares::{Owner, Share, Shares};
use crate::request::undecided::{Outcome, Undecided};
use crate::time::cluster_time::{LeaderTime, Present};

/// All waiters of one node.
#[derive(Debug)]
pub(crate) struct Waiters {
    schedule: Arc<Schedule>,
    max: usize,
    shares: Shares,
    time: Arc<LeaderTime>,
}

impl Waiters {
    pub(crate) fn new(max: usize, schedule: Arc<Schedule>, time: Arc<LeaderTime>) -> Arc<Self> {
        Arc::new(Self { schedule, max, shares: Shares::new(max), time })
    }

    pub(crate) fn count(&self) -> usize {
        self.schedule.waiters()
    }

    pub(super) fn has_acquirers(&self, name: &Name) -> bool {
        self.count() > 0 && self.schedule.with(|it| it.waiters.has_acquirers(name))
    }

    /// For `is_confirmed`, see [`Waiter::new`].
    pub(super) fn join(
        &self,
        acquire: &Acquire,
        limit: u16,
        Present { term, ms }: Present,
        authority: Authority,
        is_confirmed: bool,
    ) -> Outcome<QueuePosition<'_>> {
        let schedule = &*self.schedule;
        schedule.with(|it| {
            let share = match it.waiters.handle_of(acquire) {
                Some(superseded) => superseded.share.lock().take(),
                None => self.admit(authority.credential())?,
            };
            let signal = signal(share, Some(authority));
            let id = it.waiters.join(acquire, limit, Arc::clone(&signal), ms, schedule.now());
            let waiter = Waiter::new(id, acquire.clone(), Moment { term, ms }, is_confirmed);
            Ok(QueuePosition { schedule, waiter, signal })
        })
    }

    pub(crate) fn watch(&self, name: &Name, kind: Watcher, owner: Owner) -> Outcome<Watch> {
        self.schedule.with(|it| {
            let signal = signal(self.admit(owner)?, None);
            let id = it.waiters.watch(name, kind, Arc::clone(&signal));
            Ok(Watch { schedule: Arc::clone(&self.schedule), id, signal })
        })
    }

    /// Charges one more waiter. The caller holds the scheduler's lock.
    fn admit(&self, owner: Owner) -> Outcome<Option<Share>> {
        if self.count() < self.max {
            return Ok(self.shares.charge(owner, 1));
        }
        let too_many = || Undecided::Refused(overloaded("too many requests wait for records"));
        self.shares.borrow(owner, 1).map(Some).ok_or_else(too_many)
    }

    /// This node no longer leads, or any record or credential may have changed.
    pub(crate) fn wake_all(&self) {
        self.schedule.with(|it| it.waiters.wake_all());
        self.schedule.changed.notify_one();
    }
}

fn signal(share: Option<Share>, authority: Option<Authority>) -> Arc<Signal> {
    let share = Mutex::new(share);
    Arc::new(Signal { wake: Notify::new(), share, authority, handover: Mutex::default() })
}

impl Observer for Waiters {
    fn changed(&self, changes: &Changes<'_>) {
        self.time.applied(changes.applied.clock_ms);
        match changes.names {
            _ if self.count() == 0 => {}
            Some(names) => self.schedule.with(|it| it.waiters.applied(names)),
            None => self.wake_all(),
        }
    }
}

/// The registration of a watcher.
#[derive(Debug)]
pub(crate) struct Watch {
    schedule: Arc<Schedule>,
    id: WatcherId,
    signal: Arc<Signal>,
}

impl Watch {
    /// Returns when the record may have changed.
    pub(crate) async fn woken(&self) {
        self.signal.wake.notified().await;
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.schedule.with(|it| it.waiters.unwatch(&self.id));
    }
}

/// The registration of an acquirer.
#[derive(Debug)]
pub(super) struct QueuePosition<'a> {
    schedule: &'a Schedule,
    waiter: Waiter,
    signal: Arc<Signal>,
}

impl QueuePosition<'_> {
    /// Returns when a slot or its turn may have changed.
    pub(super) async fn woken(&self) {
        self.signal.wake.notified().await;
    }

    pub(super) fn look(&mut self, is_wait_over: bool) -> Look {
        self.schedule.with(|it| it.waiters.look(&mut self.waiter, is_wait_over))
    }

    pub(super) fn step(&mut self, slots: &SlotsView<'_, Arc<Record>>) -> Step {
        self.schedule.with(|it| it.waiters.step(&mut self.waiter, slots))
    }

    pub(super) fn after(&mut self, ending: Ending) -> After {
        self.waiter.after(ending)
    }

    /// Waits for the outcome of the acquire after [`Look::HandedOver`].
    pub(super) async fn handover(&self, deadline: Instant) -> Outcome<Decided> {
        loop {
            if let Some(outcome) = self.signal.handover.lock().take() {
                return outcome;
            }
            timeout_at(deadline, self.woken()).await.map_err(|_| Undecided::Unknown)?;
        }
    }
}

impl Drop for QueuePosition<'_> {
    fn drop(&mut self) {
        self.schedule.with(|it| it.waiters.end(&self.waiter, self.schedule.now()));
    }
}
