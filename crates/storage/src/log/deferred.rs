//! Bounds the memory of entries that wait to be applied.
//!
//! openraft collects each committed range before it applies it, and reads up to 1024 more entries
//! ahead, whatever their size. A node whose state lags behind its log would hold gigabytes. So openraft
//! gets placeholders for large entries, and apply reads them in chunks when their turn comes.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};

use openraft::EntryPayload;
use tenure_state_machine::Entry;

use super::{APPLY_ENTRIES, LogStore, READ_BYTES, Shared, stored};
use crate::types::{LogEntry, command_bytes};

/// An entry of this size is read ahead at any distance from apply.
const ENTRY_BYTES: usize = 8 * 1024;

/// Recognized by its address, so no real entry can be mistaken for it.
static PLACEHOLDER: LazyLock<Arc<Entry>> =
    LazyLock::new(|| Arc::new(Entry { stamp_ms: 0, commands: Vec::new() }));

/// The bytes of one range that were read ahead.
#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    /// The entry if it fits, or else its placeholder. Entries close to apply may be larger, so that a
    /// node that keeps up does not read them twice. All of them together stay below 20 MiB.
    pub(super) fn admit(&mut self, log: &Shared, mut entry: LogEntry) -> LogEntry {
        let bytes = command_bytes(&entry);
        let distance = entry.log_id.index.saturating_sub(log.applying.load(Ordering::Relaxed));
        let limit = READ_BYTES / usize::try_from(distance.max(1)).unwrap_or(usize::MAX);
        if bytes <= limit.max(ENTRY_BYTES) && self.0 + bytes <= READ_BYTES {
            self.0 += bytes;
        } else {
            entry.payload = EntryPayload::Normal(Arc::clone(&PLACEHOLDER));
        }
        entry
    }
}

impl LogStore {
    /// The handle to give to openraft. Its `entries_stream` yields placeholders for large entries,
    /// which only the [`StateStore`](crate::StateStore) of the same storage can apply.
    #[must_use]
    pub fn with_deferred_reads(&self) -> Self {
        Self { defers_reads: true, ..self.clone() }
    }

    /// Replaces a placeholder with its entry. `chunk` keeps the following entries, so that they share one
    /// disk read. Use it for one committed range only, because later entries may still be replaced.
    pub(crate) async fn load_deferred(
        &self,
        entry: &mut LogEntry,
        chunk: &mut VecDeque<LogEntry>,
    ) -> io::Result<()> {
        let id = entry.log_id;
        self.shared.applying.store(id.index, Ordering::Relaxed);
        let mut read = chunk.pop_front();
        if matches!(&entry.payload, EntryPayload::Normal(it) if Arc::ptr_eq(it, &PLACEHOLDER)) {
            if read.is_none() {
                *chunk = self.shared.fetch(id.index, id.index + APPLY_ENTRIES).await?.into();
                read = chunk.pop_front();
            }
            let missing = || stored::damaged("log entry", format_args!("{id} is missing"));
            let read = read.filter(|read| read.log_id == id).ok_or_else(missing);
            *entry = self.shared.fail.guard("an entry could not be read", read)?;
        }
        Ok(())
    }
}
