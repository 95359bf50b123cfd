//! The commands of one connection that wait for the leader's decision. They wait in a table, so
//! they need no task each.
//!
//! - Whichever part removes a request from the table answers it. So each request is answered
//!   once: with its decision, or at its deadline. Then it is *unknown* if it is in a log entry, and
//!   *refused* if not.
//! - A request goes into a log entry only while it is in the table. After it was removed, it
//!   is never proposed.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep_until};

use crate::leader::caller::ProposalState;
use crate::observe::stages::Stopwatch;
use crate::request::budget::Reservations;
use crate::request::origin::Origin;
use crate::request::undecided::Undecided;

/// A request that waits for its answer.
#[derive(Debug)]
pub(crate) struct PendingRequest {
    /// The id that the client gave it.
    pub(crate) id: u64,
    /// The latest moment for its answer.
    pub(crate) deadline: Instant,
    /// Where the request comes from.
    pub(crate) origin: Origin,
    pub(crate) stopwatch: Stopwatch,
    /// The request's name in the metrics.
    pub(crate) operation: &'static str,
    pub(crate) is_complete: bool,
    pub(crate) is_acquire: bool,
    /// Released when its answer is written.
    pub(crate) resources: Resources,
}

/// What a request holds: a permit of its connection, and memory.
#[derive(Debug)]
pub(crate) struct Resources {
    pub(crate) permit: OwnedSemaphorePermit,
    pub(crate) reservations: Reservations,
}

/// What works on a request.
#[derive(Debug)]
enum Handler {
    /// The proposer or the read index of this node.
    Leader(ProposalState),
    /// A task of its own, which also enforces the deadline. It is used if this node did not
    /// propose the request, as after a change of leaders, or if the answer needs more memory than
    /// is free. None until the task is started.
    Task(Option<AbortHandle>),
}

/// The requests that wait, by their numbers in this table.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    table: Mutex<Table>,
    /// Notified when a request has an earlier deadline than all others.
    earlier_deadline: Notify,
}

#[derive(Debug, Default)]
struct Table {
    /// Boxed, because removing the oldest request moves its neighbors.
    waiting: BTreeMap<u64, (Box<PendingRequest>, Handler)>,
    last: u64,
    /// No request has an earlier deadline than this. None if the table is empty.
    earliest: Option<Instant>,
}

impl Pending {
    /// Adds a request, and returns its number.
    pub(crate) fn insert(&self, waiting: PendingRequest) -> u64 {
        let (deadline, waiting) = (waiting.deadline, Box::new(waiting));
        let mut table = self.table.lock();
        table.last += 1;
        let number = table.last;
        table.waiting.insert(number, (waiting, Handler::Leader(ProposalState::default())));
        if table.earliest.is_none_or(|earliest| deadline < earliest) {
            table.earliest = Some(deadline);
            drop(table);
            self.earlier_deadline.notify_one();
        }
        number
    }

    /// Whether the request still waits. After `true` it is part of a log entry.
    pub(crate) fn claim(&self, number: u64) -> bool {
        match self.table.lock().waiting.get(&number) {
            Some((_, Handler::Leader(state))) => state.claim(),
            Some((_, Handler::Task(_))) | None => false,
        }
    }

    /// Marks a request that still waits as handled by a task of its own, and returns its deadline
    /// and its origin. The task must start after this call. Otherwise, if the deadline passed in
    /// between, the request would be reported as not proposed.
    pub(crate) fn move_to_task(&self, number: u64) -> Option<(Instant, Origin, Stopwatch)> {
        let mut table = self.table.lock();
        let (waiting, handler) = table.waiting.get_mut(&number)?;
        *handler = Handler::Task(None);
        Some((waiting.deadline, waiting.origin, waiting.stopwatch.clone()))
    }

    /// Sets the task of a request after [`Pending::move_to_task`]. Aborts the task if the request
    /// no longer waits.
    pub(crate) fn set_task(&self, number: u64, task: AbortHandle) {
        match self.table.lock().waiting.get_mut(&number) {
            Some((_, handler)) => *handler = Handler::Task(Some(task)),
            None => task.abort(),
        }
    }

    /// Whether the request still waits.
    pub(crate) fn is_waiting(&self, number: u64) -> bool {
        self.table.lock().waiting.contains_key(&number)
    }

    /// Removes a request, because its answer is there.
    pub(crate) fn take(&self, number: u64) -> Option<PendingRequest> {
        let mut table = self.table.lock();
        table.waiting.remove(&number).map(|(waiting, _)| *waiting)
    }

    /// Removes the acquire that its client has given this id, unless it is in a log entry already.
    pub(crate) fn cancel_acquire(&self, id: u64) {
        let mut table = self.table.lock();
        let found = table.waiting.iter().find(|(_, (it, _))| it.id == id && it.is_acquire);
        let Some((&number, (_, handler))) = found else { return };
        match handler {
            Handler::Leader(state) => {
                if state.give_up(Undecided::NotProposed) == Undecided::Unknown {
                    return;
                }
            }
            Handler::Task(task) => task.iter().for_each(AbortHandle::abort),
        }
        table.waiting.remove(&number);
    }

    /// Waits for requests whose deadline has passed, removes them, and returns them.
    pub(crate) async fn overdue(&self) -> Vec<(PendingRequest, Undecided)> {
        loop {
            let earliest = self.table.lock().earliest;
            let due = async {
                match earliest {
                    Some(earliest) => sleep_until(earliest).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = due => {}
                () = self.earlier_deadline.notified() => continue,
            }
            let overdue = self.table.lock().take_overdue(Instant::now());
            if !overdue.is_empty() {
                return overdue;
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.table.lock().waiting.is_empty()
    }

    /// Removes all requests but completes, because the connection has ended.
    pub(crate) fn close(&self) {
        let mut table = self.table.lock();
        for (_, (_, handler)) in table.waiting.extract_if(.., |_, (it, _)| !it.is_complete) {
            if let Handler::Task(Some(task)) = handler {
                task.abort();
            }
        }
    }
}

impl Table {
    fn take_overdue(&mut self, now: Instant) -> Vec<(PendingRequest, Undecided)> {
        let is_over = |(waiting, handler): &(Box<PendingRequest>, Handler)| {
            waiting.deadline <= now && matches!(handler, Handler::Leader(_))
        };
        let over = self.waiting.extract_if(.., |_, entry| is_over(entry));
        let over = over.filter_map(|(_, (waiting, handler))| {
            let Handler::Leader(state) = handler else { return None };
            Some((*waiting, state.give_up(Undecided::timed_out())))
        });
        let over = over.collect();
        let left =
            self.waiting.values().filter(|(_, handler)| matches!(handler, Handler::Leader(_)));
        self.earliest = left.map(|(waiting, _)| waiting.deadline).min();
        over
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use tokio::sync::Semaphore;
    use tokio::task::{JoinError, JoinHandle};
    use tokio::time::advance;

    use super::*;
    use crate::request::origin::{Authority, Reach};

    fn waiting(id: u64, ms: u64) -> PendingRequest {
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        PendingRequest {
            id,
            deadline: Instant::now() + Duration::from_millis(ms),
            origin: Origin {
                reach: Reach::Cluster,
                authority: Authority::Full,
                from: None,
                span: None,
            },
            stopwatch: Stopwatch::since(Instant::now()),
            operation: "acquire",
            is_complete: false,
            is_acquire: true,
            resources: Resources { permit, reservations: Reservations::default() },
        }
    }

    /// The ids and outcomes of the requests whose deadline passes within `ms`.
    async fn overdue(pending: &Pending, ms: u64) -> Vec<(u64, Undecided)> {
        let over = tokio::time::timeout(Duration::from_millis(ms), pending.overdue()).await;
        let over = over.unwrap_or_default().into_iter();
        over.map(|(waiting, why)| (waiting.id, why)).collect()
    }

    /// The result of a task that must end within a second.
    async fn ended(task: JoinHandle<()>) -> Result<(), JoinError> {
        tokio::time::timeout(Duration::from_secs(1), task).await.expect("the task did not end")
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_past_its_deadline_is_never_proposed() {
        let pending = Pending::default();
        let (first, second) = (pending.insert(waiting(7, 100)), pending.insert(waiting(8, 100)));
        assert!(pending.claim(second));
        assert_eq!(overdue(&pending, 99).await, []);
        assert_eq!(
            overdue(&pending, 2).await,
            [(7, Undecided::timed_out()), (8, Undecided::Unknown)]
        );
        assert!(!pending.claim(first) && pending.take(second).is_none());
        assert_eq!(overdue(&pending, 1000).await, []);
    }

    #[tokio::test(start_paused = true)]
    async fn an_earlier_deadline_that_is_added_later_is_kept() {
        let pending = Arc::new(Pending::default());
        pending.insert(waiting(1, 5000));
        let waits = Arc::clone(&pending);
        let waits = tokio::spawn(async move { overdue(&waits, 1000).await });
        tokio::task::yield_now().await;
        pending.insert(waiting(2, 100));
        assert_eq!(waits.await.unwrap(), [(2, Undecided::timed_out())]);
        assert_eq!(overdue(&pending, 4800).await, []);
        assert_eq!(overdue(&pending, 101).await, [(1, Undecided::timed_out())]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_with_its_own_task_is_not_timed_out_here() {
        let pending = Pending::default();
        let number = pending.insert(waiting(1, 100));
        assert!(pending.move_to_task(number).is_some());
        advance(Duration::from_millis(200)).await;
        assert_eq!(overdue(&pending, 1000).await, [], "its task may have proposed it");
        let task = tokio::spawn(std::future::pending::<()>());
        pending.set_task(number, task.abort_handle());
        assert_eq!(overdue(&pending, 1000).await, []);
        pending.close();
        assert!(ended(task).await.unwrap_err().is_cancelled());
        assert!(pending.take(number).is_none() && !pending.claim(number));
        let late = tokio::spawn(std::future::pending::<()>());
        pending.set_task(number, late.abort_handle());
        assert!(
            ended(late).await.unwrap_err().is_cancelled(),
            "the request was removed before its task was set"
        );
    }
}
