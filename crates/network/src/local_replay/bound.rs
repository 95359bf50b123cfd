//! The upper bound of every leader's present, as [`super`] derives it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::clock::Clock;

/// In milliseconds. Added to the bound, because under some hypervisors the clock of this node stands
/// still while its virtual machine is moved.
pub(crate) const MARGIN_MS: u64 = 1000;
/// The clock of this node may be slow, and that of a leader fast. So this part of the elapsed time is
/// added to it. It is enough for two clocks that are each wrong by 9 %.
const PART: u32 = 5;

/// What this node knows of every leader's present.
#[derive(Debug)]
pub(crate) struct Bound {
    clock: Arc<dyn Clock>,
    /// See [`Bound::fresh`].
    fresh: Duration,
    tick: Mutex<Option<Tick>>,
    wanted: Notify,
    quorum_is_far: AtomicBool,
}

/// A tick that this node has applied.
#[derive(Debug, Clone, Copy)]
struct Tick {
    /// The time of this node before it asked for the tick.
    asked: Duration,
    /// The cluster clock after the tick, in milliseconds.
    clock_ms: u64,
}

impl Bound {
    /// A tick counts for the time `fresh`.
    pub(crate) fn new(clock: Arc<dyn Clock>, fresh: Duration) -> Self {
        Self {
            clock,
            fresh,
            tick: Mutex::default(),
            wanted: Notify::new(),
            quorum_is_far: AtomicBool::new(false),
        }
    }

    /// How long a tick counts. Zero if this node needs no bound.
    pub(crate) fn fresh(&self) -> Duration {
        self.fresh
    }

    /// Whether this node uses the bound even while it leads.
    pub(crate) fn quorum_is_far(&self) -> bool {
        self.quorum_is_far.load(Ordering::Relaxed)
    }

    pub(crate) fn set_quorum_is_far(&self, is_far: bool) {
        self.quorum_is_far.store(is_far, Ordering::Relaxed);
    }

    /// A request has come that this node could answer if it had a bound.
    pub(crate) fn want(&self) {
        self.wanted.notify_one();
    }

    /// Returns once there was such a request since the last call.
    pub(crate) async fn wanted(&self) {
        self.wanted.notified().await;
    }

    /// The time of this node. Note it before you ask for a tick.
    pub(crate) fn now(&self) -> Duration {
        self.clock.boot()
    }

    /// This node has applied a tick that it asked for after `asked`, and its cluster clock is at
    /// `clock_ms`.
    pub(crate) fn learn(&self, asked: Duration, clock_ms: u64) {
        let mut tick = self.tick.lock();
        if tick.is_none_or(|newest| newest.asked < asked) {
            *tick = Some(Tick { asked, clock_ms });
        }
    }

    /// The bound, with its margin, in milliseconds of cluster time. None if no tick counts.
    pub(crate) fn latest_ms(&self) -> Option<u64> {
        let Tick { asked, clock_ms } = (*self.tick.lock())?;
        let elapsed = self.now().saturating_sub(asked);
        if elapsed >= self.fresh {
            return None;
        }
        let most = elapsed + elapsed / PART;
        let most_ms = u64::try_from(most.as_millis()).unwrap_or(u64::MAX);
        Some(clock_ms.saturating_add(most_ms).saturating_add(1 + MARGIN_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::ManualClock;

    const FRESH: Duration = Duration::from_secs(10);

    fn bound() -> (ManualClock, Bound) {
        let clock = ManualClock::default();
        (clock.clone(), Bound::new(Arc::new(clock), FRESH))
    }

    #[test]
    fn the_bound_counts_from_before_the_question_and_faster_than_the_clock() {
        let (clock, bound) = bound();
        assert_eq!(bound.latest_ms(), None);
        let asked = bound.now();
        clock.advance(Duration::from_millis(100));
        bound.learn(asked, 5000);
        assert_eq!(bound.latest_ms(), Some(5000 + 120 + 1 + MARGIN_MS));
    }

    #[test]
    fn the_bound_goes_on_while_the_machine_is_suspended() {
        let (clock, bound) = bound();
        bound.learn(bound.now(), 5000);
        clock.suspend(Duration::from_secs(2));
        assert_eq!(bound.latest_ms(), Some(5000 + 2400 + 1 + MARGIN_MS));
        clock.suspend(FRESH);
        assert_eq!(bound.latest_ms(), None, "the tick does not count any more");
    }

    #[test]
    fn a_tick_that_was_asked_for_earlier_does_not_replace_a_newer_one() {
        let (clock, bound) = bound();
        let first = bound.now();
        clock.advance(FRESH / 2);
        bound.learn(bound.now(), 9000);
        bound.learn(first, 5000);
        clock.advance(FRESH / 2);
        assert_eq!(bound.latest_ms(), Some(9000 + 6000 + 1 + MARGIN_MS));
    }
}
