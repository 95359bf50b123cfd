//! A request's place among the scheduler's waiters. A request that is dropped leaves at once, and is
//! granted nothing.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_scheduler::{AcquirerId, Watcher, WatcherId};
use tenure_state_machine::{Acquire, Name};
use tenure_storage::{Changes, Observer};
use tokio::sync::Notify;

use super::schedule::{Schedule, Signal};
use crate::request::budget::overloaded;
use crate::request::shares::{Owner, Share, Shares};
use crate::request::undecided::{Outcome, Undecided};
use crate::time::cluster_time::LeaderTime;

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

    pub(super) fn join(
        &self,
        acquire: &Acquire,
        limit: u16,
        arrived_ms: u64,
        owner: Owner,
    ) -> Outcome<QueuePosition<'_>> {
        let schedule = &*self.schedule;
        schedule.with(|it| {
            let signal = signal(match it.waiters.handle_of(acquire) {
                Some(superseded) => superseded.share.lock().take(),
                None => self.admit(owner)?,
            });
            let id =
                it.waiters.join(acquire, limit, Arc::clone(&signal), arrived_ms, schedule.now());
            Ok(QueuePosition { schedule, id, signal, may_return: true })
        })
    }

    pub(crate) fn watch(&self, name: &Name, kind: Watcher, owner: Owner) -> Outcome<Watch> {
        self.schedule.with(|it| {
            let signal = signal(self.admit(owner)?);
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

fn signal(share: Option<Share>) -> Arc<Signal> {
    Arc::new(Signal { wake: Notify::new(), share: Mutex::new(share) })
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
    pub(super) id: AcquirerId,
    signal: Arc<Signal>,
    /// Whether the attempt may wait again, and so keeps its position.
    pub(super) may_return: bool,
}

impl QueuePosition<'_> {
    /// Returns when a slot or its turn may have changed.
    pub(super) async fn woken(&self) {
        self.signal.wake.notified().await;
    }
}

impl Drop for QueuePosition<'_> {
    fn drop(&mut self) {
        self.schedule.with(|it| it.waiters.leave(&self.id, self.may_return, self.schedule.now()));
    }
}
