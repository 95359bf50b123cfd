//! The names in a data directory, and its lock.

use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) const LOG: &str = "log";
/// The log while a restore writes it.
pub(crate) const NEW_LOG: &str = "log.tmp";
/// A directory that marks a restore, from before its first write until after its last.
pub(crate) const RESTORING: &str = "restoring";
/// The file that is locked while a process uses the directory.
pub(crate) const LOCK: &str = "LOCK";
/// A file that says what damage was found in the state.
pub(crate) const DAMAGED: &str = "DAMAGED";
/// A file in the log that marks it as having lost a file, until its memtables are flushed.
pub(crate) const UNSAVED: &str = "UNSAVED";
/// How the name of a file in the log begins that marks one of its `*.log` files as having a synced
/// record. That file's number follows.
pub(crate) const WRITTEN: &str = "WRITTEN-";
/// A file that lists the tables and blob files for which the system has returned an I/O error.
pub(crate) const IO_ERRORS: &str = "IO_ERRORS";
/// A directory with a file for each later incarnation that the node has met, named after it.
pub(crate) const SUCCESSORS: &str = "successors";
/// The directory of the state's LSM trees. Each has a number as its name.
pub(crate) const STATE: &str = "state";
pub(crate) const SNAPSHOTS: &str = "snapshots";
/// An ext4 volume has this directory at its top. Only root can open it.
pub(crate) const LOST_AND_FOUND: &str = "lost+found";
/// The suffix of the directory [`beside`] a data directory in which a recovery works.
pub(crate) const SCRATCH: &str = "recovering";

/// Whether the node of this data directory has lost a file of its log, and has not saved the contents
/// of that file. Such a directory does not open again.
#[must_use]
pub fn has_unsaved_log(dir: &Path) -> bool {
    dir.join(LOG).join(UNSAVED).exists()
}

/// How the suffix begins under which a recovery keeps the old directory.
pub(crate) const KEPT: &str = "before-";

/// `dir` with a suffix: `data/1` becomes `data/1.suffix`.
pub(crate) fn beside(dir: &Path, suffix: &str) -> PathBuf {
    let mut name = dir.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{suffix}"));
    dir.with_file_name(name)
}

/// Locks the data directory for this process until the last clone is dropped.
#[derive(Clone)]
pub struct DirLock(#[expect(dead_code, reason = "held, not read")] pub(crate) Arc<dyn Send + Sync>);

impl std::fmt::Debug for DirLock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("DirLock")
    }
}
