//! The names in a data directory, and its lock.

use std::sync::Arc;

pub(crate) const LOG: &str = "log";
/// The log while a restore writes it.
pub(crate) const NEW_LOG: &str = "log.tmp";
/// The file that is locked while a process uses the directory.
pub(crate) const LOCK: &str = "LOCK";
/// The directory of the state's LSM trees. Each has a number as its name.
pub(crate) const STATE: &str = "state";
pub(crate) const SNAPSHOTS: &str = "snapshots";

/// Locks the data directory for this process until the last clone is dropped.
#[derive(Clone)]
pub struct DirLock(#[expect(dead_code, reason = "held, not read")] pub(crate) Arc<dyn Send + Sync>);

impl std::fmt::Debug for DirLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DirLock")
    }
}
