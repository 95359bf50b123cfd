//! Bounds the memory of entries that wait to be applied.
//!
//! openraft collects each committed range before it applies it, and reads up to 1024 more entries
//! ahead, whatever their size. A node whose state lags behind its log would hold gigabytes. So openraft
//! gets placeholders for large entries, and apply reads each of them when its turn comes.

use std::io;
use std::sync::{Arc, LazyLock};

use openraft::EntryPayload;
use tenure_state_machine::Entry;

use super::{LogStore, READ_BYTES, stored};
use crate::types::{LogEntry, command_bytes};

/// Maximum size of an entry that is read ahead.
const ENTRY_BYTES: usize = 8 * 1024;

/// Recognized by its address, so no real entry can be mistaken for it.
static PLACEHOLDER: LazyLock<Arc<Entry>> =
    LazyLock::new(|| Arc::new(Entry { stamp_ms: 0, commands: Vec::new() }));

/// The bytes of one range that were read ahead.
#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    /// The entry if it fits, or else its placeholder.
    pub(super) fn admit(&mut self, mut entry: LogEntry) -> LogEntry {
        let bytes = command_bytes(&entry);
        if bytes <= ENTRY_BYTES && self.0 + bytes <= READ_BYTES {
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

    /// Replaces a placeholder with its entry.
    pub(crate) async fn load_deferred(&self, entry: &mut LogEntry) -> io::Result<()> {
        if matches!(&entry.payload, EntryPayload::Normal(it) if Arc::ptr_eq(it, &PLACEHOLDER)) {
            let id = entry.log_id;
            let read = self.shared.fetch(id.index, id.index + 1).await?.pop();
            let missing = || stored::damaged("log entry", format_args!("{id} is missing"));
            let read = read.filter(|read| read.log_id == id).ok_or_else(missing);
            *entry = self.shared.fail.guard("an entry could not be read", read)?;
        }
        Ok(())
    }
}
