//! The reads that wait for the disk. A busy disk finishes some of them, and one that hangs does not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Clones share the reads.
#[derive(Debug, Clone, Default)]
pub(super) struct PendingReads(Arc<Mutex<Times>>);

#[derive(Debug, Default)]
struct Times {
    /// When each pending read began, by serial number.
    began: BTreeMap<u64, Instant>,
    /// When the disk has last returned a record.
    progressed: Option<Instant>,
}

/// Counts as a pending read until it is dropped.
pub(super) struct PendingRead(PendingReads, u64);

impl PendingReads {
    pub(super) fn begin(&self) -> PendingRead {
        let reads = &mut self.0.lock().began;
        let serial = reads.last_key_value().map_or(0, |(last, _)| last + 1);
        reads.insert(serial, Instant::now());
        PendingRead(self.clone(), serial)
    }

    /// Called for each record, because the read of a batch can have many.
    pub(super) fn progress(&self) {
        self.0.lock().progressed = Some(Instant::now());
    }

    pub(super) fn oldest(&self) -> Duration {
        self.0.lock().began.values().next().map_or(Duration::ZERO, Instant::elapsed)
    }

    pub(super) fn stall(&self) -> Duration {
        let idle = self.0.lock().progressed.map_or(Duration::MAX, |at| at.elapsed());
        self.oldest().min(idle)
    }
}

impl Drop for PendingRead {
    fn drop(&mut self) {
        self.0.0.lock().began.remove(&self.1);
    }
}
