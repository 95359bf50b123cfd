//! A runtime in simulated time that can miss steps. Its timers then fire late, as on a starved CPU.

use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance, sleep_until};

pub(super) const STEP: Duration = Duration::from_millis(1);

pub(super) struct Host {
    pub(super) runtime: Runtime,
    /// The start of the run, on this host's clock.
    pub(super) origin: Instant,
}

impl Host {
    pub(super) fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime = runtime.expect("a runtime can be made");
        Self { origin: runtime.block_on(async { Instant::now() }), runtime }
    }

    /// A host that starts at this moment of the run.
    pub(super) fn at(now: Duration) -> Self {
        let host = Self::new();
        host.runtime.block_on(advance(now));
        host
    }

    /// Runs the step that begins at `now`.
    pub(super) fn step(&self, now: Duration) {
        self.runtime.block_on(async {
            let missed = now.saturating_sub(self.origin.elapsed());
            if !missed.is_zero() {
                advance(missed).await;
            }
            sleep_until(self.origin + now + STEP).await;
        });
    }
}
