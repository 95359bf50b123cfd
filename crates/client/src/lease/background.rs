//! Work that goes on behind the calls of a client, and the wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tenure_state_machine::Name;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::warn;

use crate::lease::held::Held;

/// How long a close still refuses locks after the last block, so that a loop around it is refused.
const LINGER: Duration = Duration::from_millis(100);

tokio::task_local! {
    static IN_ACTION: Arc<Held>;
}

/// Runs part of an action or of a lock's block. It may take further locks while its client closes.
pub(crate) fn as_action<R>(lease: &Arc<Held>, part: impl FnOnce() -> R) -> R {
    lease.enclosing.get_or_init(|| IN_ACTION.try_with(Arc::downgrade).unwrap_or_default());
    IN_ACTION.sync_scope(Arc::clone(lease), part)
}

/// The lease of the innermost action or block that is running in this task or thread.
pub(crate) fn enclosing_lease() -> Option<Arc<Held>> {
    IN_ACTION.try_with(Arc::clone).ok()
}

/// Tells the enclosing action whether an acquire inside it has failed in a way that invites a retry.
pub(crate) fn note_acquire(is_obstacle: bool) {
    let _ = IN_ACTION.try_with(|held| held.met_obstacle.store(is_obstacle, Ordering::SeqCst));
}

/// Whether the caller runs in an action, at any depth, that still holds this record.
pub(crate) fn is_in_action_of(name: &Name) -> bool {
    std::iter::successors(enclosing_lease(), |held| held.enclosing.get()?.upgrade())
        .any(|held| held.name == *name && held.over().is_none())
}

fn is_in_action() -> bool {
    IN_ACTION.try_with(|_| ()).is_ok()
}

/// A close waits until this is dropped.
pub(crate) type Ticket = watch::Receiver<()>;

/// What a close waits for. Only the wait for `tasks` has no time limit.
#[derive(Debug, Default)]
pub(crate) struct Background {
    tasks: watch::Sender<()>,
    calls: watch::Sender<()>,
    blocks: watch::Sender<()>,
    withdrawals: watch::Sender<()>,
    /// How many closes are waiting for lock blocks.
    closes: AtomicUsize,
    closes_begun: AtomicUsize,
    closes_ended: AtomicUsize,
    is_shut_down: AtomicBool,
}

impl Background {
    pub(crate) fn spawn(&self, runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
        let ticket = self.tasks.subscribe();
        runtime.spawn(async move {
            work.await;
            drop(ticket);
        });
    }

    /// Returns at the next [`Background::close`].
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut closes = self.tasks.subscribe();
        async move { drop(closes.changed().await) }
    }

    /// A ticket for a call in its caller's task. It changes at a close.
    pub(crate) fn call(&self) -> Ticket {
        self.calls.subscribe()
    }

    /// A ticket for the block of a lock, and its release.
    pub(crate) fn block(&self) -> Ticket {
        self.blocks.subscribe()
    }

    /// A ticket for the cleanup of an acquire that was given up. It changes at a close.
    pub(crate) fn withdrawal(&self) -> Ticket {
        self.withdrawals.subscribe()
    }

    pub(crate) fn shut_down(&self) {
        self.is_shut_down.store(true, Ordering::SeqCst);
    }

    pub(crate) fn closes_ended(&self) -> usize {
        self.closes_ended.load(Ordering::SeqCst)
    }

    /// Whether the client has been closing at any time since [`Background::closes_ended`] had this value.
    pub(crate) fn was_closing_since(&self, closes_ended: usize) -> bool {
        self.is_shut_down.load(Ordering::SeqCst)
            || self.closes_begun.load(Ordering::SeqCst) != closes_ended
    }

    pub(crate) fn refuses_leases(&self) -> bool {
        self.is_shut_down.load(Ordering::SeqCst) && !is_in_action()
    }

    pub(crate) fn refuses_locks(&self) -> bool {
        self.refuses_leases() || (self.closes.load(Ordering::SeqCst) > 0 && !is_in_action())
    }

    /// Waits for all tasks, and up to `limit` for the tickets.
    pub(crate) async fn close(&self, limit: Duration) {
        self.closes_begun.fetch_add(1, Ordering::SeqCst);
        let _ended = OnDrop::new(|| _ = self.closes_ended.fetch_add(1, Ordering::SeqCst));
        let deadline = Instant::now() + limit;
        self.end_calls(deadline).await;
        self.withdrawals.send_replace(());
        // The cleanup of an acquire can start an ending, and an ending can start a withdrawal.
        for _ in 0..2 {
            self.tasks.send_replace(());
            self.tasks.closed().await;
            drop(timeout_at(deadline, self.withdrawals.closed()).await);
        }
        let (locks, withdrawals) =
            (self.blocks.receiver_count(), self.withdrawals.receiver_count());
        if locks + withdrawals > 0 {
            warn!(locks, withdrawals, "closed with unfinished work: its leases may have to expire");
        }
    }

    async fn end_calls(&self, deadline: Instant) {
        self.closes.fetch_add(1, Ordering::SeqCst);
        let _reopen = OnDrop::new(|| _ = self.closes.fetch_sub(1, Ordering::SeqCst));
        let had_blocks = !self.blocks.is_closed();
        self.calls.send_replace(());
        let ended = async {
            self.calls.closed().await;
            // A block that closes its client would wait for itself.
            if (had_blocks || !self.blocks.is_closed()) && !is_in_action() {
                self.blocks.closed().await;
                sleep(LINGER).await;
            }
        };
        drop(timeout_at(deadline, ended).await);
    }
}

/// Calls a function when it is dropped, unless it was disarmed.
pub(crate) struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> OnDrop<F> {
    pub(crate) fn new(call: F) -> Self {
        Self(Some(call))
    }

    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call();
        }
    }
}
