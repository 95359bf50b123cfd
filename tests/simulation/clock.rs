//! The clocks of a run. A node's clocks may run too fast or too slow, and stand still for a while.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tenure_client::{BootTime, Sleep};
use tenure_network::clock::Clock;
use tokio::time::{Instant, sleep, sleep_until};

/// Longest blackout. The margin of a node's bound covers it.
pub(crate) const BLACKOUT: Duration = Duration::from_millis(900);

/// A node's wall clock when the run begins, in Unix milliseconds. Those of two nodes are hours
/// apart.
pub(crate) fn birth_ms(id: u64) -> u64 {
    1_700_000_000_000 + 3_600_000 * id
}

/// What stops the clocks of a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The machine is suspended. Its boot clock goes on.
    Suspension,
    /// A virtual machine is moved to another host. Both clocks stand still.
    Blackout,
}

/// How long the clocks of a machine have stood still. Clones share their state, which outlives the
/// node's process.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stops(Arc<Mutex<Stopped>>);

#[derive(Debug, Default)]
struct Stopped {
    suspended: Duration,
    blackout: Duration,
    /// What stops them now, and since which moment of the run.
    now: Option<(Stop, Duration)>,
}

impl Stops {
    /// Stops the clocks at the moment `at` of the run.
    pub(crate) fn begin(&self, stop: Stop, at: Duration) {
        self.0.lock().now = Some((stop, at));
    }

    /// Lets the clocks go on.
    pub(crate) fn end(&self, at: Duration) {
        let mut stopped = self.0.lock();
        (stopped.suspended, stopped.blackout) = stopped.until(at);
        stopped.now = None;
    }

    /// Whether the machine stands still as a whole.
    pub(crate) fn is_blackout(&self) -> bool {
        matches!(self.0.lock().now, Some((Stop::Blackout, _)))
    }

    /// Whether it ever did.
    pub(crate) fn had_blackout(&self) -> bool {
        self.is_blackout() || !self.0.lock().blackout.is_zero()
    }

    /// For how long the machine was suspended, and for how long it stood still, until now.
    fn so_far(&self) -> (Duration, Duration) {
        // A clock that is read outside of its host shows nothing that counts.
        self.0.lock().until(turmoil::sim_elapsed().unwrap_or_default())
    }
}

impl Stopped {
    fn until(&self, at: Duration) -> (Duration, Duration) {
        let (mut suspended, mut blackout) = (self.suspended, self.blackout);
        if let Some((stop, since)) = self.now {
            let stopped = match stop {
                Stop::Suspension => &mut suspended,
                Stop::Blackout => &mut blackout,
            };
            *stopped += at.saturating_sub(since);
        }
        (suspended, blackout)
    }
}

/// Starts when its node starts.
#[derive(Debug, Clone)]
pub(crate) struct DriftingClock {
    origin: Instant,
    /// Seconds that the clock counts in one real second.
    speed: f64,
    birth_ms: u64,
    stops: Stops,
    /// What `stops` returned at the start.
    before: (Duration, Duration),
}

impl DriftingClock {
    pub(crate) fn new(id: u64, speed: f64, stops: &Stops) -> Self {
        let (before, stops) = (stops.so_far(), stops.clone());
        Self { origin: Instant::now(), speed, birth_ms: birth_ms(id), stops, before }
    }

    /// The time since the start, without the time for which the clock has stood still.
    fn without(&self, stopped: Duration) -> Duration {
        self.origin.elapsed().saturating_sub(stopped).mul_f64(self.speed)
    }
}

/// The boot clock of the clients' host. It is exact.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClientClock(Instant);

impl Default for ClientClock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

impl BootTime for ClientClock {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }

    fn sleep_until(&self, moment: Duration) -> Sleep {
        match self.0.checked_add(moment) {
            Some(moment) => Box::pin(sleep_until(moment)),
            None => Box::pin(std::future::pending()),
        }
    }
}

/// Cluster time at an anchored leader, as a linear function of the run's time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LeaderTime {
    pub(crate) term: u64,
    /// Cluster time at the moment `at` of the run, in milliseconds.
    pub(crate) ms: u64,
    pub(crate) at: Duration,
    /// Seconds that the leader's clock counts in one real second.
    pub(crate) speed: f64,
}

impl LeaderTime {
    /// Cluster time at this moment of the run, in milliseconds.
    pub(crate) fn present_ms(&self, elapsed: Duration) -> f64 {
        self.ms as f64 + self.speed * (elapsed.as_secs_f64() - self.at.as_secs_f64()) * 1000.0
    }

    /// The moment of the run at which cluster time was `present_ms`, in milliseconds.
    pub(crate) fn elapsed_ms(&self, present_ms: u64) -> f64 {
        self.at.as_secs_f64() * 1000.0 + (present_ms as f64 - self.ms as f64) / self.speed
    }
}

impl Clock for DriftingClock {
    fn now(&self) -> Duration {
        let (suspended, blackout) = self.stops.so_far();
        self.without((suspended + blackout).saturating_sub(self.before.0 + self.before.1))
    }

    fn boot(&self) -> Duration {
        let (_, blackout) = self.stops.so_far();
        self.without(blackout.saturating_sub(self.before.1))
    }

    fn sleep_until(&self, at: Duration) -> BoxFuture<'static, ()> {
        let clock = self.clone();
        async move {
            loop {
                let left = at.saturating_sub(clock.now());
                if left.is_zero() {
                    return;
                }
                sleep(left.div_f64(clock.speed).max(Duration::from_millis(1))).await;
            }
        }
        .boxed()
    }

    fn unix_ms(&self) -> u64 {
        self.birth_ms
    }
}
