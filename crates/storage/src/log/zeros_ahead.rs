//! Decides when to write zeros ahead of the end of the log.
//!
//! If a write has extended a file, its sync must also commit the file system's journal. If it has only
//! overwritten zeros, one flush is enough. So a node appends zeros, which small records later
//! overwrite.

use std::sync::atomic::Ordering;

use tenure_state_machine::ClusterVersion;

use super::Shared;

/// Older builds would take a damaged record before zeros for a torn write.
const SINCE: ClusterVersion = ClusterVersion(10);
/// The number of groups between two checks.
const GROUPS: u64 = 32;
/// The maximum size of these groups together. Zeros cost as many bytes as the groups themselves, and
/// save at least a page of metadata for each.
const MAX_BYTES: u64 = GROUPS * 4096;
/// The minimum free space beyond the disk's reserve, in bytes.
const MARGIN: u64 = 64 * 1024 * 1024;

/// The groups since the last check.
#[derive(Debug, Default)]
pub(super) struct ZerosAhead {
    groups: u64,
    bytes: u64,
}

impl ZerosAhead {
    /// Counts a synced group. Any new zeros become durable with the next group.
    pub(super) fn after_group(&mut self, shared: &Shared, bytes: usize) {
        self.groups += 1;
        self.bytes += bytes as u64;
        if self.groups < GROUPS {
            return;
        }
        let are_small = std::mem::take(self).bytes <= MAX_BYTES;
        if !are_small || shared.memory.read().committed_version() < SINCE {
            return;
        }
        let min_free = shared.disk_reserve.load(Ordering::Relaxed).saturating_add(MARGIN);
        // The log is correct without zeros. If the disk is broken, the next sync fails.
        if let Err(error) = shared.db.write_zeros_ahead(MAX_BYTES, min_free) {
            tracing::debug!(%error, "cannot write zeros ahead of the log");
        }
    }
}
