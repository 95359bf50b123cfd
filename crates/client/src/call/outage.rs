//! Warns when a waiting lock cannot reach the cluster, which would otherwise look like a held lock.

use std::error::Error;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_state_machine::Name;
use tokio::time::Instant;

/// Reports the lock and its last failure.
pub(crate) type Warn = fn(&Name, &dyn Error);

/// Follows the failures of one waiter, and warns once per outage.
#[derive(Debug)]
pub(crate) struct Outage {
    name: Name,
    limit: Duration,
    warn: Warn,
    /// When the current outage began, and whether it was reported.
    current: Mutex<Option<(Instant, bool)>>,
}

impl Outage {
    pub(crate) fn new(name: Name, limit: Duration, warn: Warn) -> Self {
        Self { name, limit, warn, current: Mutex::new(None) }
    }

    pub(crate) fn failed(&self, error: &dyn Error) {
        let mut current = self.current.lock();
        let (began, is_reported) = current.get_or_insert((Instant::now(), false));
        if began.elapsed() >= self.limit && !std::mem::replace(is_reported, true) {
            drop(current);
            (self.warn)(&self.name, error);
        }
    }

    pub(crate) fn ended(&self) {
        *self.current.lock() = None;
    }
}
