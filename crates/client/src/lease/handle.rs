//! The handle with which an action checks its lease.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tenure_state_machine::{Name, Token, TookOver};
use tracing::{Span, info_span};

use crate::lease::background::as_action;
use crate::lease::boottime::BootTime;
use crate::lease::held::{Held, Lost};
use crate::lease::idempotency_key;

/// Gives an action its fencing token, and reports whether its lease is lost. A handle is cheap to
/// clone for each thread or task of the action. A handle does not keep the lease alive: when the
/// guard ([`crate::Lease`]) ends the lease, its handles report the lease as lost.
#[derive(Debug, Clone)]
pub struct LeaseHandle {
    pub(crate) held: Arc<Held>,
    pub(crate) clock: Arc<dyn BootTime>,
    /// The reference count tells the guard whether any part of the action is left.
    pub(crate) _alive: Arc<()>,
}

/// How an action under a lease has ended.
///
/// This enum is closed: a caller must handle each way.
#[derive(Debug)]
pub enum Ended<T> {
    /// The action returned this value. [`LeaseHandle::run`] does not store the value.
    Returned(T),
    /// The action panicked. This is the panic's payload.
    Panicked(Box<dyn Any + Send>),
    /// The lease was lost, so the action was dropped.
    Lost(Lost),
}

impl LeaseHandle {
    /// Runs an action until it ends, or until its lease is lost. If the lease is lost, the action
    /// is not polled again, even if its result is ready. After a suspension of the machine, another
    /// caller may already hold the record.
    ///
    /// # Dropping the future
    /// The action is dropped.
    pub async fn run<R: Future>(&self, action: R) -> Ended<R::Output> {
        let mut action = pin!(action);
        // After a panic the action is never used again, so it is safe to catch the panic.
        let caught = std::future::poll_fn(|context| {
            if let Some(lost) = self.why_lost() {
                return Poll::Ready(Ended::Lost(lost));
            }
            let poll = || as_action(&self.held, || action.as_mut().poll(context));
            match catch_unwind(AssertUnwindSafe(poll)) {
                Ok(Poll::Ready(returned)) => Poll::Ready(Ended::Returned(returned)),
                Ok(Poll::Pending) => Poll::Pending,
                Err(panic) => Poll::Ready(Ended::Panicked(panic)),
            }
        });
        tokio::select! {
            biased;
            ended = caught => ended,
            lost = self.lost() => Ended::Lost(lost),
        }
    }

    /// The span in which the action runs, so that its log lines name the scope.
    pub(crate) fn span(&self) -> Span {
        info_span!("once", scope = self.name().scope(), token = self.token().get())
    }

    /// The scope and key of the leased record.
    #[must_use]
    pub fn name(&self) -> &Name {
        &self.held.name
    }

    /// An idempotency key for another service, such as a payment provider: a UUID that is derived
    /// from the scope, the key and `step`. Every holder of the record gets the same UUID, in every
    /// language. Pass `""` for an action's only call, and give each further call its own `step`.
    #[must_use]
    pub fn idempotency_key(&self, step: &str) -> String {
        idempotency_key::derive(self.name(), step)
    }

    /// The fencing token, which increases with each new holder. Pass it to the system that you
    /// write to, so that the system can reject a token smaller than one it has seen.
    #[must_use]
    pub fn token(&self) -> Token {
        self.held.token
    }

    /// Which of the `limit` slots (permits) of a semaphore this holder has, from 0. A token fences
    /// only its own slot. Without a limit it is 0.
    #[must_use]
    pub fn slot(&self) -> u8 {
        self.held.grant.slot
    }

    /// The previous holder, if this lease took over after that holder's lease had expired or was
    /// abandoned. The previous holder may have run the action, in part or to its end, without
    /// recording a result. Always `None` for a resumed lease, as after a lost response, so use
    /// [`LeaseHandle::may_have_run`] to check for an earlier run.
    #[must_use]
    pub fn took_over(&self) -> Option<&TookOver> {
        self.held.has_asked.store(true, Ordering::SeqCst);
        self.held.grant.took_over.as_ref()
    }

    /// Whether an earlier attempt may have run the action. If true, check for its side effect
    /// before you repeat it. This is true after a takeover ([`LeaseHandle::took_over`]) or
    /// `Client::adopt`, and when the same attempt ID resumed its lease after a crash or a lost
    /// response. It is false if the earlier attempt's record was released or has expired.
    ///
    /// Once the action has called this or `took_over`, an error abandons the lease by default
    /// instead of releasing it, so that the next caller checks for the side effect, too.
    #[must_use]
    pub fn may_have_run(&self) -> bool {
        self.held.has_asked.store(true, Ordering::SeqCst);
        self.peek_may_have_run()
    }

    /// As `may_have_run`, but does not change how the lease ends. It is public only for Tenure's own
    /// wrappers.
    #[doc(hidden)]
    #[must_use]
    pub fn peek_may_have_run(&self) -> bool {
        self.held.grant.may_have_run()
    }

    /// Whether the last `once`, `consume`, lease or lock inside the action has failed with an error
    /// that invites a retry. It is public only for the middleware.
    #[doc(hidden)]
    #[must_use]
    pub fn met_obstacle(&self) -> bool {
        self.held.met_obstacle.load(Ordering::SeqCst)
    }

    /// Marks the action's side effect as possible. Call it before a request whose response could be
    /// lost. If the action then ends without a result, its lease is left to expire instead of being
    /// released, and the next holder within the TTL sees [`LeaseHandle::may_have_run`]. A result is
    /// still stored as usual, and an explicit `release` still deletes the record.
    pub fn keep(&self) {
        self.held.keep();
    }

    /// The time until the lease counts as lost, if no further heartbeat succeeds. Zero if the lease
    /// is lost or has ended.
    #[must_use]
    pub fn left(&self) -> Duration {
        if self.held.over().is_some() {
            return Duration::ZERO;
        }
        self.held.left(self.clock.now())
    }

    /// Whether the lease is lost or has ended, so that the action must stop. This reads the clock,
    /// so it is correct even if heartbeats are blocked.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.why_lost().is_some()
    }

    /// Why the lease is lost or has ended, or `None` while it is held. A lease that was not already
    /// lost reports [`Lost::Ended`] before a complete or a release is sent to the cluster.
    #[must_use]
    pub fn why_lost(&self) -> Option<Lost> {
        self.held.look(self.clock.now());
        self.held.over()
    }

    /// Waits until the lease is lost, or its holder ends it. The action must then stop. Another
    /// caller may already have taken over, for example after this process was paused.
    ///
    /// # Dropping the future
    /// Nothing changes, and the method can be called again.
    pub async fn lost(&self) -> Lost {
        self.held.until_over(&*self.clock).await
    }
}
