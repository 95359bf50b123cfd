//! What the holder knows about one lease: its deadline, and whether it is lost.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, Weak};
use std::time::Duration;

use tenure_api::defaults::HEARTBEATS;
use tenure_state_machine::{Command, Extend, Fingerprint, LeaseLost, Name, Token, TookOver};
use tokio::sync::watch;

use crate::events::{Event, Events};
use crate::lease::boottime::BootTime;
use crate::lease::pending::InnerResults;
use crate::lease::steps::Steps;

/// Why a holder must stop acting. Another caller may hold the record already, or soon.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Lost {
    /// The cluster has answered that the fencing token is stale.
    #[error("lease lost: stale fencing token")]
    Taken(LeaseLost),
    /// No heartbeat succeeded in time. The token may still hold the record, but outside a manual
    /// scope another caller can soon take over.
    #[error("no heartbeat succeeded before the lease's deadline")]
    Expired,
    /// The runtime that sent the heartbeats has ended. This can happen only if heartbeats do not
    /// have their own thread: with the clock or the dialler of a test (see
    /// [`crate::ClientBuilder::clock`]), or if the thread could not be started.
    #[error("heartbeats stopped with their runtime")]
    Stopped,
    /// The holder has completed, released or abandoned the record, is about to, or has left the
    /// lease to expire. Only a [`crate::LeaseHandle`] reports this.
    #[error("the holder has ended the lease")]
    Ended,
    /// The lease was held for longer than its `max_hold`, so its heartbeats have stopped.
    #[error("the lease was held for longer than max_hold")]
    MaxHold,
}

/// An extend waits for one node for this fraction of its lease (1/5).
pub(crate) const EXTEND_TIMEOUT_PART: u32 = 5;

/// What a holder has asked for.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Terms {
    /// The length of the lease on the cluster.
    pub(crate) lease: Duration,
    /// How much earlier the holder stops.
    pub(crate) margin: Duration,
    /// How long the holder may act at all, whatever its heartbeats do.
    pub(crate) max_hold: Option<Duration>,
    /// Whether the lease is a lock, which need not leave a trace of a side effect.
    pub(crate) is_lock: bool,
    /// Whether the same call has begun the action before, under a record that may be gone.
    pub(crate) is_rerun: bool,
}

impl Terms {
    /// How long the holder may act, counted from the send of the last successful heartbeat.
    pub(crate) fn usable(self) -> Duration {
        self.lease.saturating_sub(self.margin)
    }

    /// The time between two heartbeats: a third of the lease. With a large margin it is shorter, so
    /// that the holder still outlasts an outage of half the lease, or of most of its usable time.
    pub(crate) fn interval(self) -> Duration {
        let spare = self.usable().saturating_sub(self.lease / 2);
        spare.max(self.usable() / 4).min(self.lease / HEARTBEATS)
    }

    /// The timeout of one heartbeat. It is short, so that there is time for several tries before
    /// the deadline.
    pub(crate) fn heartbeat_timeout(self) -> Duration {
        (self.lease / EXTEND_TIMEOUT_PART).min(self.usable() / 3).max(Duration::from_millis(1))
    }
}

/// How a lease was granted.
#[derive(Debug, Clone, Default)]
pub(crate) struct Grant {
    /// The previous holder, if its expired lease was stolen.
    pub(crate) took_over: Option<TookOver>,
    /// Whether the attempt or the token held the record already.
    pub(crate) resumed: bool,
    /// Whether the steal policy of its scope is known to be manual.
    pub(crate) is_manual: bool,
    /// The fingerprint of the acquire.
    pub(crate) fingerprint: Option<Fingerprint>,
    /// The slot of a semaphore. 0 is the plain record.
    pub(crate) slot: u8,
}

impl Grant {
    /// Whether an earlier holder may have had the effect of the action.
    pub(crate) fn may_have_run(&self) -> bool {
        self.resumed || self.took_over.is_some()
    }
}

/// A lease, shared by its guard, its handles and the heartbeats.
#[derive(Debug)]
pub(crate) struct Held {
    pub(crate) name: Name,
    pub(crate) token: Token,
    pub(crate) terms: Terms,
    pub(crate) grant: Grant,
    pub(crate) steps: Steps,
    pub(crate) inner_results: InnerResults,
    /// The lease in whose action this lease's action runs.
    pub(crate) enclosing: OnceLock<Weak<Held>>,
    condition: watch::Sender<Condition>,
    /// Whether the action has said that it may have had its effect.
    is_kept: AtomicBool,
    /// Whether the action has read `may_have_run` or `took_over`.
    pub(crate) has_asked: AtomicBool,
    /// Whether the last acquire inside the action has failed with an error that invites a retry.
    pub(crate) met_obstacle: AtomicBool,
    /// Whether this lease was counted as run or lost.
    is_counted: AtomicBool,
}

#[derive(Debug)]
struct Condition {
    /// When the holder must stop acting, on the boot clock.
    deadline: Duration,
    /// When `max_hold` is over, on the boot clock.
    hold_until: Duration,
    /// The deadline on the cluster, in milliseconds of cluster time, from the latest answer.
    lease_until_ms: u64,
    /// Whether a heartbeat is in flight.
    beating: bool,
    /// Why the record is lost to its holder, if it is.
    lost: Option<Lost>,
    /// Whether the holder ended the lease before it was lost. Then the action must stop in every
    /// thread, even if the token still holds the record.
    ended: bool,
    /// The cluster has stored the result, so nothing can be lost any more.
    is_recorded: bool,
}

impl Condition {
    fn stops_at(&self) -> Duration {
        self.deadline.min(self.hold_until)
    }

    /// Why the action must stop, if it must. The first reason is kept.
    fn over(&self) -> Option<Lost> {
        if self.ended { Some(Lost::Ended) } else { self.lost.clone() }
    }
}

impl Held {
    /// A lease that was granted to a request sent at `sent_at`.
    pub(crate) fn new(
        name: Name,
        token: Token,
        terms: Terms,
        grant: Grant,
        sent_at: Duration,
        lease_until_ms: u64,
    ) -> Self {
        let deadline = sent_at.saturating_add(terms.usable());
        let condition = Condition {
            deadline,
            hold_until: Duration::MAX,
            lease_until_ms,
            beating: false,
            lost: None,
            ended: false,
            is_recorded: false,
        };
        let (condition, is_kept) = (watch::Sender::new(condition), AtomicBool::new(false));
        Self {
            name,
            token,
            terms,
            grant,
            steps: Steps::default(),
            inner_results: InnerResults::default(),
            enclosing: OnceLock::new(),
            condition,
            is_kept,
            has_asked: AtomicBool::new(false),
            met_obstacle: AtomicBool::new(false),
            is_counted: AtomicBool::new(false),
        }
    }

    /// The name that commands carry: that of the slot.
    pub(crate) fn record(&self) -> Name {
        self.name.slot(self.grant.slot)
    }

    pub(crate) fn start_max_hold(&self, now: Duration) {
        if let Some(limit) = self.terms.max_hold {
            self.condition
                .send_modify(|condition| condition.hold_until = now.saturating_add(limit));
        }
    }

    /// The action has returned, so it cannot hang any more.
    pub(crate) fn lift_max_hold(&self) {
        if self.terms.max_hold.is_some() {
            self.condition.send_modify(|condition| condition.hold_until = Duration::MAX);
        }
    }

    /// Reports how the lease has ended, once.
    pub(crate) fn count(&self, events: &Events, event: Event) {
        if !self.is_counted.swap(true, Ordering::SeqCst) {
            events.emit(&self.name, event);
        }
    }

    pub(crate) fn keep(&self) {
        self.is_kept.store(true, Ordering::SeqCst);
    }

    pub(crate) fn is_kept(&self) -> bool {
        self.is_kept.load(Ordering::SeqCst)
    }

    pub(crate) fn deadline(&self) -> Duration {
        self.condition.borrow().deadline
    }

    /// How long the holder may still act after `now`, if no further heartbeat succeeds.
    pub(crate) fn left(&self, now: Duration) -> Duration {
        self.condition.borrow().stops_at().saturating_sub(now)
    }

    /// Why the record is lost to its holder, if it is.
    pub(crate) fn lost(&self) -> Option<Lost> {
        self.condition.borrow().lost.clone()
    }

    /// Why the action must stop, if it must.
    pub(crate) fn over(&self) -> Option<Lost> {
        self.condition.borrow().over()
    }

    /// Waits until the record is lost to its holder.
    pub(crate) async fn until_lost(&self, clock: &dyn BootTime) -> Lost {
        self.until(clock, |condition| condition.lost.clone()).await
    }

    /// Waits until the action must stop.
    pub(crate) async fn until_over(&self, clock: &dyn BootTime) -> Lost {
        self.until(clock, Condition::over).await
    }

    /// Checks the deadline itself, because the heartbeat task may be blocked.
    async fn until(&self, clock: &dyn BootTime, why: impl Fn(&Condition) -> Option<Lost>) -> Lost {
        let mut changes = self.condition.subscribe();
        loop {
            self.look(clock.now());
            let deadline = {
                let condition = changes.borrow_and_update();
                if let Some(lost) = why(&condition) {
                    return lost;
                }
                (!condition.is_recorded).then(|| condition.stops_at())
            };
            tokio::select! {
                // `self` owns the sender, so this never fails.
                _ = changes.changed() => {}
                () = clock.sleep_about_until(deadline.unwrap_or_default()), if deadline.is_some() => {}
            }
        }
    }

    /// Waits until no heartbeat is in flight.
    pub(crate) async fn until_idle(&self) {
        let _ = self.condition.subscribe().wait_for(|condition| !condition.beating).await;
    }

    /// The command of the next heartbeat. Its `not_after_ms` keeps it from reviving an expired
    /// lease, whose holder has stopped.
    pub(crate) fn extend(&self) -> Command {
        let lease_ms = u64::try_from(self.terms.lease.as_millis()).unwrap_or(u64::MAX);
        Command::Extend(Extend {
            name: self.record(),
            token: self.token,
            lease_ms,
            not_after_ms: Some(self.condition.borrow().lease_until_ms),
        })
    }

    pub(crate) fn set_beating(&self, beating: bool) {
        self.condition.send_if_modified(|condition| {
            let ended = condition.beating && !beating;
            condition.beating = beating;
            ended
        });
    }

    /// Extends the deadline after a heartbeat that was sent at `sent_at` and answered by `now`. An
    /// answer after the deadline is too late, because the holder may have stopped already.
    pub(crate) fn extended(&self, sent_at: Duration, now: Duration, lease_until_ms: u64) {
        self.condition.send_if_modified(|condition| {
            if condition.lost.is_some() || condition.is_recorded {
                return false;
            }
            if condition.deadline <= now {
                condition.lost = Some(Lost::Expired);
                return true;
            }
            let deadline = sent_at.saturating_add(self.terms.usable());
            condition.deadline = condition.deadline.max(deadline);
            condition.lease_until_ms = condition.lease_until_ms.max(lease_until_ms);
            false
        });
    }

    /// Marks the lease as lost if its deadline or its `max_hold` has passed at `now`.
    pub(crate) fn look(&self, now: Duration) {
        let Condition { deadline, hold_until, .. } = *self.condition.borrow();
        if deadline.min(hold_until) <= now {
            self.lose(if hold_until < deadline { Lost::MaxHold } else { Lost::Expired });
        }
    }

    /// Ends the lease for its holder. Every thread of the action sees this before the cluster gets
    /// the complete or release.
    pub(crate) fn end(&self) {
        self.steps.close();
        self.lift_max_hold();
        self.condition.send_if_modified(|condition| {
            let first = condition.over().is_none();
            condition.ended |= first;
            first
        });
    }

    /// Marks the lease as lost. The first reason is kept.
    pub(crate) fn lose(&self, lost: Lost) {
        self.condition.send_if_modified(|condition| {
            let first = condition.lost.is_none() && !condition.is_recorded;
            if first {
                condition.lost = Some(lost);
            }
            first
        });
    }

    /// Notes that the cluster has stored the result.
    pub(crate) fn recorded(&self) {
        self.condition.send_modify(|condition| condition.is_recorded = true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn held() -> Held {
        let terms = Terms { lease: 30 * SECOND, margin: 3 * SECOND, ..Terms::default() };
        let name = Name::new("mail", "order-1").unwrap();
        Held::new(name, Token::new(1).unwrap(), terms, Grant::default(), 100 * SECOND, 31_000)
    }

    #[test]
    fn a_heartbeat_counts_from_its_send_and_never_shortens() {
        let held = held();
        assert_eq!(held.deadline(), 127 * SECOND);
        held.extended(110 * SECOND, 120 * SECOND, 41_000);
        assert_eq!(held.deadline(), 137 * SECOND);
        held.extended(105 * SECOND, 121 * SECOND, 36_000);
        assert_eq!(held.deadline(), 137 * SECOND, "an answer that was overtaken");
        let Command::Extend(extend) = held.extend() else { panic!("a heartbeat extends") };
        assert_eq!(extend.not_after_ms, Some(41_000));
    }

    /// The holder may have seen the deadline pass, and stopped.
    #[test]
    fn a_heartbeat_that_is_heard_of_at_the_deadline_is_too_late() {
        let held = held();
        held.extended(110 * SECOND, 127 * SECOND, 41_000);
        assert_eq!(held.lost(), Some(Lost::Expired));
        held.lose(Lost::Stopped);
        assert_eq!(held.lost(), Some(Lost::Expired), "the first reason stays");
    }

    #[test]
    fn several_heartbeats_fit_into_a_lease_whatever_its_margin() {
        for (lease, margin) in [(2, 0), (2, 1), (30_000, 3_000), (30_000, 15_000), (86_400_000, 1)]
        {
            let (lease, margin) = (Duration::from_millis(lease), Duration::from_millis(margin));
            let terms = Terms { lease, margin, ..Terms::default() };
            assert!(terms.interval() * 2 <= terms.usable(), "{terms:?}");
            assert!(terms.interval() <= lease / 3, "{terms:?}");
            let outlasts = terms.usable() - terms.interval();
            assert!(outlasts >= (lease / 2).min(terms.usable() * 3 / 4), "{terms:?}");
            assert!(terms.heartbeat_timeout() <= terms.usable(), "{terms:?}");
        }
    }
}
