//! What a node reports of itself: to its metrics, and to the histories of all members.

use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tenure_api::history::Vitals;
use tenure_storage::{Disk, LogStore, StateStore};

use crate::leader::waiters::Waiters;
use crate::observe::metrics::Metrics;
use crate::observe::tally::Counts;
use crate::security::Security;

/// The purge backlog is counted up to this many records.
const PURGE_COUNTED: u64 = 100_000;

/// A node at one moment. THE WIRE FORMAT.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Report {
    pub(crate) vitals: Vitals,
    /// Since its start.
    pub(crate) counts: Counts,
}

/// Makes the reports of this node.
#[derive(Debug)]
pub(crate) struct Reporter {
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) state: StateStore,
    pub(crate) log: LogStore,
    pub(crate) security: Security,
    pub(crate) disk: (Disk, PathBuf),
    /// The values of the last [`Reporter::read_disk`].
    pub(crate) from_disk: Mutex<Vitals>,
}

impl Reporter {
    /// Does not touch the disk, so it also works while that hangs.
    pub(crate) fn report(&self) -> Report {
        let vitals = Vitals {
            applied_index: self.state.applied().index,
            waiters: u64::try_from(self.waiters.count()).unwrap_or(u64::MAX),
            log_bytes: self.log.bytes_after(self.log.bounds().0),
            tls_not_after_s: self.security.not_after().map(|end| end.certificate.min(end.ca)),
            ..*self.from_disk.lock()
        };
        Report { vitals, counts: self.metrics.counts() }
    }

    /// Reads the sizes on disk again. A leader also counts the records that are due at its present.
    pub(crate) async fn read_disk(&self, present_ms: Option<u64>) {
        let (disk, dir) = self.disk.clone();
        let read = self.state.blocking(move |state| {
            let snapshot_bytes =
                state.current_snapshot().and_then(|snapshot| snapshot.bytes().ok());
            Ok(Vitals {
                purge_backlog: present_ms.map_or(Ok(0), |ms| state.count_due(ms, PURGE_COUNTED))?,
                snapshot_bytes: snapshot_bytes.unwrap_or(0),
                disk_free_bytes: disk.free_bytes(&dir).ok(),
                ..Vitals::default()
            })
        });
        // A read error stops the node by itself.
        if let Ok(vitals) = read.await {
            *self.from_disk.lock() = vitals;
        }
    }
}
