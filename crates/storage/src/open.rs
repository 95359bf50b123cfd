//! Opening a data directory: checks which node it belongs to, and whether it can be trusted.

mod error;
mod identity;
mod medium;
mod meta;
mod seen;

use std::io;
use std::path::Path;
use std::sync::Arc;

use tenure_state_machine::Versions;

use crate::damage::DamageMarker;
use crate::data_dir::{DirLock, LOG, RESTORING, SCRATCH, STATE, beside};
use crate::disk::{self, Layout};
use crate::fail::FailStop;
use crate::log::{self, LogStore};
use crate::state::StateStore;

pub use error::OpenError;
pub use identity::{Identity, reassign_node_id};
pub(crate) use identity::{create_log, read_identity, read_lost_id, write_lost_id};
pub use medium::Disk;
pub use seen::SeenVoters;

/// An open data directory.
#[derive(Debug)]
pub struct Storage {
    /// The node and the cluster that the directory belongs to.
    pub identity: Identity,
    /// The node's log.
    pub log: LogStore,
    /// The node's state.
    pub state: StateStore,
    /// The voters that this node has seen.
    pub seen: Arc<SeenVoters>,
    /// Raised when the disk fails. The node must stop then.
    pub fail: FailStop,
    /// The lock on the directory. The log, the state and the seen voters hold it too.
    pub lock: DirLock,
    /// The cluster versions that this node supports.
    pub versions: Versions,
}

/// Opens the data directory of node `node_id`, and creates it if it does not exist. `cluster_id`
/// may be none if the directory was used before. A node that has lost its disk may have another id now
/// ([`reassign_node_id`]): [`Storage::identity`] has it.
///
/// # Errors
/// [`OpenError`]. No record, entry or vote was changed.
pub fn open(
    disk: &Disk,
    dir: &Path,
    node_id: u64,
    cluster_id: Option<&str>,
) -> Result<Storage, OpenError> {
    open_as(disk, dir, node_id, cluster_id, Versions::CLUSTER)
}

/// Like [`open`], for a node that acts as a build with other cluster `versions`.
///
/// # Errors
/// As [`open`].
pub fn open_as(
    disk: &Disk,
    dir: &Path,
    node_id: u64,
    cluster_id: Option<&str>,
    versions: Versions,
) -> Result<Storage, OpenError> {
    let unusable = |source| OpenError::Unusable { dir: dir.to_owned(), source };
    let missing = |name: &str| Ok(disk.files.list(&dir.join(name)).map_err(unusable)?.is_empty());
    check_not_interrupted(&*disk.files, dir)?;
    let (no_log, no_state) = (missing(LOG)?, missing(STATE)?);
    if no_log && !no_state {
        // The node's votes were in the log. With a new log it could vote twice.
        let gone = io::Error::new(io::ErrorKind::NotFound, "there is a state, but its log is gone");
        return Err(unusable(gone));
    }
    if no_log && cluster_id.is_none() {
        return Err(OpenError::NoCluster { dir: dir.to_owned() });
    }
    let lock = disk.lock(dir)?;
    let db = disk.files.open(&dir.join(LOG), Layout::Log).map_err(unusable)?;
    let identity = identity::claim(&*db, dir, node_id, cluster_id)?;
    let found = log::required_version(&*db).map_err(unusable)?;
    if found.0 > versions.max {
        return Err(OpenError::NewerCluster { dir: dir.to_owned(), found, known: versions });
    }
    let fail = FailStop::with_marker(DamageMarker::new(disk.files(), dir));
    let log = LogStore::open(Arc::clone(&db), &disk.workers, fail.clone(), lock.clone(), versions);
    let log = log.map_err(unusable)?;
    log.set_budget(disk.files.budget());
    let seen = SeenVoters::open(db, log.clone(), fail.clone(), lock.clone()).map_err(unusable)?;
    let state = StateStore::open(
        Arc::clone(&disk.files),
        &disk.workers,
        dir,
        log.clone(),
        fail.clone(),
        lock.clone(),
    );
    let state = state.map_err(unusable)?;
    Ok(Storage { identity, log, state, seen: Arc::new(seen), fail, lock, versions })
}

/// An error if a restore has not finished, or a recovery may have ended between its two renames. A
/// node would take `dir` for a new one, and could begin an empty cluster.
pub(crate) fn check_not_interrupted(files: &dyn disk::Disk, dir: &Path) -> Result<(), OpenError> {
    let names = |dir: &Path| files.list(dir).unwrap_or_default();
    if !names(&dir.join(LOG)).is_empty() {
        return Ok(());
    }
    if names(dir).iter().any(|name| name == RESTORING) {
        return Err(OpenError::HalfRestored { dir: dir.to_owned() });
    }
    // A recovery works beside the directory itself, not beside a link to it.
    let dir = files.resolve(dir);
    let scratch = beside(&dir, SCRATCH);
    if names(&scratch).is_empty() { Ok(()) } else { Err(OpenError::HalfRecovered { dir, scratch }) }
}
