//! Results whose calls have returned early, until they are recorded or given up.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_state_machine::Name;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::call::error::CallError;

const MAX_RESULTS: usize = 1000;
const MAX_BYTES: usize = 16 << 20;
/// An older pending result suggests an outage, so further calls wait.
const MAX_AGE: Duration = Duration::from_secs(2);

/// The pending results of a client.
#[derive(Debug, Default)]
pub(crate) struct Pending {
    results: Mutex<Results>,
    last_complete_failed: AtomicBool,
}

#[derive(Debug, Default)]
struct Results {
    by_name: HashMap<Name, Recording>,
    by_age: BTreeSet<(Duration, Name)>,
    bytes: usize,
}

impl Pending {
    pub(crate) fn note_complete(&self, succeeded: bool) {
        self.last_complete_failed.store(!succeeded, Ordering::SeqCst);
    }

    /// Adds a result. `None` if its call must wait instead.
    pub(crate) fn admit(
        self: &Arc<Self>,
        name: &Name,
        bytes: usize,
        now: Duration,
    ) -> Option<Permit> {
        let mut results = self.results.lock();
        let is_stalled =
            results.by_age.first().is_some_and(|(since, _)| now.saturating_sub(*since) > MAX_AGE);
        let is_full = results.by_name.len() >= MAX_RESULTS || results.bytes + bytes > MAX_BYTES;
        let has_failed = self.last_complete_failed.load(Ordering::SeqCst);
        if is_stalled || is_full || has_failed || results.by_name.contains_key(name) {
            return None;
        }
        let (alive, recording) = watch::channel(());
        results.by_name.insert(name.clone(), Recording(recording));
        results.by_age.insert((now, name.clone()));
        results.bytes += bytes;
        Some(Permit { pending: Arc::clone(self), name: name.clone(), bytes, since: now, alive })
    }

    pub(crate) fn get(&self, name: &Name) -> Option<Recording> {
        self.results.lock().by_name.get(name).cloned()
    }
}

/// A result is pending until its permit is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    pending: Arc<Pending>,
    name: Name,
    bytes: usize,
    since: Duration,
    alive: watch::Sender<()>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut results = self.pending.results.lock();
        results.by_name.remove(&self.name);
        results.by_age.remove(&(self.since, self.name.clone()));
        results.bytes -= self.bytes;
    }
}

/// A way to wait for one pending result. Nothing is sent on its channel, which closes with the permit.
#[derive(Debug, Clone)]
pub(crate) struct Recording(watch::Receiver<()>);

impl Recording {
    fn is_pending(&self) -> bool {
        self.0.has_changed().is_ok()
    }

    pub(crate) async fn finished(mut self) {
        let _ = self.0.changed().await;
    }
}

/// The pending results of the calls inside one action or lock block.
#[derive(Debug, Default)]
pub(crate) struct InnerResults(Mutex<Vec<Recording>>);

impl InnerResults {
    pub(crate) fn add(&self, permit: &Permit) {
        let mut recordings = self.0.lock();
        // A lock's block may make calls for days.
        recordings.retain(Recording::is_pending);
        recordings.push(Recording(permit.alive.subscribe()));
    }

    pub(crate) fn are_pending(&self) -> bool {
        self.0.lock().iter().any(Recording::is_pending)
    }

    /// Waits for at most `limit`, and returns what is left of it. The error is *unknown*, because the
    /// command that waits is still sent later, in the background.
    pub(crate) async fn finished_within(&self, limit: Duration) -> Result<Duration, CallError> {
        if !self.are_pending() {
            return Ok(limit);
        }
        let began = Instant::now();
        match timeout(limit, self.finished()).await {
            Ok(()) => Ok(limit.saturating_sub(began.elapsed())),
            Err(_) => Err(CallError::Unknown { seen: None, last: None }),
        }
    }

    pub(crate) async fn finished(&self) {
        let recordings = self.0.lock().clone();
        for recording in recordings {
            recording.finished().await;
        }
    }
}
