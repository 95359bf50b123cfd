//! Opening a data directory: checks which node it belongs to, and whether it can be trusted.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tenure_state_machine::codec::{self, DecodeError, EncodeError};
use tenure_state_machine::{ClusterVersion, Reached, Versions};

use crate::data_dir::{DirLock, LOG, NEW_LOG, SCRATCH, STATE, beside};
use crate::disk::{self, Batch, Database, Durability, Family, Layout};
use crate::fail::FailStop;
use crate::log::{self, LogStore, Surveyed};
#[cfg(feature = "rocksdb")]
use crate::rocks::RocksDisk;
use crate::simulated::SimulatedDisk;
use crate::state::StateStore;
use crate::types::LogId;
use crate::work::Workers;

/// The format of a data directory. A build reads its own format and older ones.
const FORMAT: u32 = 1;
/// The format of this module's sealed values. It never changes, so that any build can read
/// [`FORMAT`].
const VERSION: u8 = 1;

/// The default number of files that are open at once.
#[cfg(feature = "rocksdb")]
const OPEN_FILES: usize = 1000;
const IDENTITY: &[u8] = b"identity";
/// The key of the id that the node had when it lost its disk, if it got another one ([`hand_over`]).
const LOST: &[u8] = b"lost";
const SEEN: &[u8] = b"seen";
const REACHED: &[u8] = b"reached";
/// A voter's progress is written again after this many entries.
const WRITTEN_EVERY: u64 = 1000;

/// Where data directories are stored, and how work that waits for the disk runs.
#[derive(Debug, Clone)]
pub struct Disk {
    files: Arc<dyn disk::Disk>,
    workers: Workers,
}

impl Disk {
    /// RocksDB on the machine's file system, with about 1000 files open at once.
    #[cfg(feature = "rocksdb")]
    #[must_use]
    pub fn real() -> Self {
        Self::real_with(OPEN_FILES)
    }

    /// Like [`Disk::real`], with about this many files open at once. The smallest useful number is
    /// 80. Further files are closed, and opened again when they are read.
    #[cfg(feature = "rocksdb")]
    #[must_use]
    pub fn real_with(open_files: usize) -> Self {
        Self { files: Arc::new(RocksDisk::new(open_files)), workers: Workers::default() }
    }

    /// A disk in memory.
    #[must_use]
    pub fn simulated(disk: &SimulatedDisk) -> Self {
        Self { files: Arc::new(disk.clone()), workers: Workers::default() }
    }

    /// A disk in memory, in simulated time. Whatever waits for the disk sleeps for as long as
    /// `delay` returns. This work runs in tasks of the runtime in which a data directory is opened.
    /// If the runtime ends, unfinished work is lost, as in a crash.
    #[must_use]
    pub fn simulated_in_time(
        disk: &SimulatedDisk,
        delay: impl Fn() -> Duration + Send + Sync + 'static,
    ) -> Self {
        Self { files: Arc::new(disk.clone()), workers: Workers::Tasks(Arc::new(delay)) }
    }

    #[cfg(test)]
    pub(crate) fn of(files: Arc<dyn disk::Disk>) -> Self {
        Self { files, workers: Workers::default() }
    }

    pub(crate) fn files(&self) -> Arc<dyn disk::Disk> {
        Arc::clone(&self.files)
    }

    /// Locks a data directory for this process.
    pub(crate) fn lock(&self, dir: &Path) -> Result<DirLock, OpenError> {
        let lock = self.files.lock(dir).map_err(|source| {
            let (busy, dir) = (source.kind() == io::ErrorKind::ResourceBusy, dir.to_owned());
            if busy { OpenError::InUse { dir } } else { OpenError::Unusable { dir, source } }
        });
        Ok(DirLock(lock?.into()))
    }

    /// Free space in the file system of `dir`, in bytes.
    ///
    /// # Errors
    /// If the file system returns an error.
    pub fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.files.free_bytes(dir)
    }
}

/// The owner of a data directory. Written when the directory is first used. It changes only while
/// there is no log ([`hand_over`]).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    format: u32,
    /// The id of the cluster.
    pub cluster_id: String,
    /// The id of the node.
    pub node_id: u64,
}

/// Why a data directory cannot be used. Its records, entries and votes are unchanged.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process uses the directory.
    #[error("{dir} is in use by another process: stop that one first, or name another --data-dir")]
    InUse {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory belongs to another node.
    #[error("{dir} belongs to node {found}, not to node {wanted}: name that node's own --data-dir")]
    OtherNode {
        /// The directory.
        dir: PathBuf,
        /// The node that it belongs to.
        found: u64,
        /// The node that was to be opened.
        wanted: u64,
    },
    /// The directory belongs to another cluster.
    #[error(
        "{dir} belongs to cluster {found}, not to {wanted}: name that cluster's own --data-dir"
    )]
    OtherCluster {
        /// The directory.
        dir: PathBuf,
        /// The cluster that it belongs to.
        found: String,
        /// The cluster that was to be opened.
        wanted: String,
    },
    /// A newer build wrote the directory.
    #[error("{dir} has format {found}, this build reads up to {known}: start a newer build")]
    NewerFormat {
        /// The directory.
        dir: PathBuf,
        /// The format of the directory.
        found: u32,
        /// The newest format that this build can read.
        known: u32,
    },
    /// The cluster has a version that this build does not know.
    #[error(
        "{dir} is of a cluster with version {found}, this build knows {known}: start a newer build"
    )]
    NewerCluster {
        /// The directory.
        dir: PathBuf,
        /// The cluster's version.
        found: ClusterVersion,
        /// The versions that this build knows.
        known: Versions,
    },
    /// The directory is new, and the caller gave no cluster id.
    #[error("{dir} is empty, and no cluster was named for it: give --bootstrap or --join")]
    NoCluster {
        /// The directory.
        dir: PathBuf,
    },
    /// A recovery was interrupted, and the directory has no log.
    #[error(
        "{dir} has no data, and a recovery of it was interrupted: rename the newest {dir}.before-* \
         to {dir}, and run `tenure recover` again. If the data was deleted on purpose, remove {scratch}"
    )]
    HalfRecovered {
        /// The directory.
        dir: PathBuf,
        /// The directory in which the recovery worked.
        scratch: PathBuf,
    },
    /// The directory cannot be read, or its content is damaged.
    #[error("{dir} cannot be opened: {source}")]
    Unusable {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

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

/// The voters that this node has seen, and how far each had come: a voter is seen when it votes or
/// acknowledges an append. A seen voter that comes back empty has lost its disk, and could vote
/// twice. One that comes back with an older log has an earlier copy of its disk.
#[derive(Debug)]
pub struct SeenVoters {
    db: Arc<dyn Database>,
    log: LogStore,
    fail: FailStop,
    seen: Mutex<BTreeMap<u64, Progress>>,
    _lock: DirLock,
}

/// The progress of a seen voter.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    now: Reached,
    /// The progress that was last written.
    written: Reached,
}

impl SeenVoters {
    fn open(
        db: Arc<dyn Database>,
        log: LogStore,
        fail: FailStop,
        lock: DirLock,
    ) -> io::Result<Self> {
        let ids: BTreeSet<u64> = read_meta(&*db, SEEN)?.unwrap_or_default();
        let reached: BTreeMap<u64, Reached> = read_meta(&*db, REACHED)?.unwrap_or_default();
        let progress = |id| {
            let written = reached.get(&id).copied().unwrap_or_default();
            (id, Progress { now: written, written })
        };
        let seen = Mutex::new(ids.into_iter().map(progress).collect());
        Ok(Self { db, log, fail, seen, _lock: lock })
    }

    /// The highest term and index that a voter was seen with; none if it was never seen.
    #[must_use]
    pub fn reached(&self, id: u64) -> Option<Reached> {
        self.seen.lock().get(&id).map(|progress| progress.now)
    }

    /// Records that a voter was seen, and its progress. The first call for a voter blocks for one
    /// sync: when it returns, it is durable that the voter was seen. Its progress is written
    /// without waiting, for each new term and after each 1000 entries.
    ///
    /// # Errors
    /// If the disk fails; then the node stops.
    pub fn insert(&self, id: u64, reached: Reached) -> io::Result<()> {
        let mut seen = self.seen.lock();
        if let Some(progress) = seen.get_mut(&id) {
            progress.now = progress.now.max(reached);
            let Progress { now, written } = *progress;
            if now.term == written.term && now.index < written.index + WRITTEN_EVERY {
                return Ok(());
            }
            progress.written = now;
            let all: BTreeMap<u64, Reached> =
                seen.iter().map(|(id, progress)| (*id, progress.now)).collect();
            let sealed = codec::seal(VERSION, &all).map_err(io::Error::other)?;
            return self.log.submit_value(REACHED, sealed);
        }
        let ids: BTreeSet<u64> = seen.keys().copied().chain([id]).collect();
        let written = self.fail.check().and_then(|()| write_meta(&*self.db, SEEN, &ids));
        self.fail.guard("the log could not be written", written)?;
        seen.insert(id, Progress { now: reached, written: Reached::default() });
        Ok(())
    }
}

/// Opens the data directory of node `node_id`, and creates it if it does not exist. `cluster_id`
/// may be none if the directory was used before. A node that has lost its disk may have another id now
/// ([`hand_over`]): [`Storage::identity`] has it.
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
    let no_cluster = || OpenError::NoCluster { dir: dir.to_owned() };
    let missing = |name: &str| Ok(disk.files.list(&dir.join(name)).map_err(unusable)?.is_empty());
    check_not_half_recovered(&*disk.files, dir)?;
    let (no_log, no_state) = (missing(LOG)?, missing(STATE)?);
    if no_log && !no_state {
        // The node's votes were in the log. With a new log it could vote twice.
        let gone = io::Error::new(io::ErrorKind::NotFound, "there is a state, but its log is gone");
        return Err(unusable(gone));
    }
    if no_log && cluster_id.is_none() {
        return Err(no_cluster());
    }
    let lock = disk.lock(dir)?;
    let db = disk.files.open(&dir.join(LOG), Layout::Log).map_err(unusable)?;
    let identity = match read_meta::<Identity>(&*db, IDENTITY).map_err(unusable)? {
        Some(found) => {
            let lost = read_lost_id(&*db).map_err(unusable)?;
            let wanted = if lost == Some(node_id) { found.node_id } else { node_id };
            check(dir, found, wanted, cluster_id)?
        }
        None => {
            let cluster_id = cluster_id.ok_or_else(no_cluster)?;
            let identity = Identity { format: FORMAT, cluster_id: cluster_id.to_owned(), node_id };
            write_meta(&*db, IDENTITY, &identity).map_err(unusable)?;
            identity
        }
    };
    let found = log::required_version(&*db).map_err(unusable)?;
    if found.0 > versions.max {
        return Err(OpenError::NewerCluster { dir: dir.to_owned(), found, known: versions });
    }
    let fail = FailStop::default();
    let log = LogStore::open(Arc::clone(&db), &disk.workers, fail.clone(), lock.clone(), versions);
    let log = log.map_err(unusable)?;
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

/// An error if a recovery may have ended between its two renames. Then `dir` is missing, and a node
/// would take it for a new one, and could begin an empty cluster.
pub(crate) fn check_not_half_recovered(
    files: &dyn disk::Disk,
    dir: &Path,
) -> Result<(), OpenError> {
    let scratch = beside(dir, SCRATCH);
    let has_files = |dir: &Path| files.list(dir).is_ok_and(|names| !names.is_empty());
    if has_files(&scratch) && !has_files(&dir.join(LOG)) {
        return Err(OpenError::HalfRecovered { dir: dir.to_owned(), scratch });
    }
    Ok(())
}

/// Gives a data directory without a log another id, because its node has lost the disk that it had
/// before. From then on the directory can be opened with both ids, so that the settings of the node can
/// stay as they are.
///
/// # Errors
/// [`OpenError`]. The directory is unchanged.
pub fn hand_over(disk: &Disk, dir: &Path, node_id: u64) -> Result<(), OpenError> {
    let unusable = |source| OpenError::Unusable { dir: dir.to_owned(), source };
    let _lock = disk.lock(dir)?;
    let db = disk.files.open(&dir.join(LOG), Layout::Log).map_err(unusable)?;
    let identity = read_identity(&*db).map_err(unusable)?;
    let Surveyed { last, vote, .. } = LogStore::survey(&*db).map_err(unusable)?;
    if last.is_some() || vote.is_some_and(|vote| vote.term > 0) {
        let (found, wanted) = (identity.node_id, node_id);
        return Err(OpenError::OtherNode { dir: dir.to_owned(), found, wanted });
    }
    let lost = read_lost_id(&*db).map_err(unusable)?;
    let seal = |error: EncodeError| unusable(io::Error::other(error));
    let mut batch = Batch::default();
    let lost = codec::seal(VERSION, &lost.unwrap_or(identity.node_id)).map_err(seal)?;
    batch.put(Family::Meta, LOST, lost);
    let identity = codec::seal(VERSION, &Identity { node_id, ..identity }).map_err(seal)?;
    batch.put(Family::Meta, IDENTITY, identity);
    db.write(batch, Durability::Synced).map_err(unusable)
}

/// The id that the node had when it lost its disk, if it got another one.
pub(crate) fn read_lost_id(log: &dyn Database) -> io::Result<Option<u64>> {
    read_meta(log, LOST)
}

/// The owner of a data directory, from its log.
pub(crate) fn read_identity(log: &dyn Database) -> io::Result<Identity> {
    let missing = || io::Error::new(io::ErrorKind::InvalidData, "the log belongs to no node");
    let identity: Identity = read_meta(log, IDENTITY)?.ok_or_else(missing)?;
    if identity.format <= FORMAT {
        return Ok(identity);
    }
    let newer = format!("it has format {}, this build reads up to {FORMAT}", identity.format);
    Err(io::Error::new(io::ErrorKind::InvalidData, newer))
}

/// Creates the log of a node whose state covers all entries through `last`. The node has led
/// in the term of `last`, so that the next term is a new one. Durable when this returns. After a
/// crash there is the whole log or none: a node would take an empty one for its own, and vote again
/// in old terms.
pub(crate) fn create_log(
    files: &dyn disk::Disk,
    dir: &Path,
    (cluster_id, node_id): (&str, u64),
    last: LogId,
    version: ClusterVersion,
) -> io::Result<()> {
    let db = files.open(&dir.join(NEW_LOG), Layout::Log)?;
    let identity = Identity { format: FORMAT, cluster_id: cluster_id.to_owned(), node_id };
    let identity = codec::seal(VERSION, &identity).map_err(io::Error::other)?;
    let mut batch = log::beginning_after(last, node_id, version)?;
    batch.put(Family::Meta, IDENTITY, identity);
    db.write(batch, Durability::Synced)?;
    drop(db);
    files.rename(&dir.join(NEW_LOG), &dir.join(LOG))
}

fn check(
    dir: &Path,
    found: Identity,
    node_id: u64,
    cluster_id: Option<&str>,
) -> Result<Identity, OpenError> {
    let dir = dir.to_owned();
    if found.format > FORMAT {
        return Err(OpenError::NewerFormat { dir, found: found.format, known: FORMAT });
    }
    if let Some(wanted) = cluster_id
        && found.cluster_id != wanted
    {
        let wanted = wanted.to_owned();
        return Err(OpenError::OtherCluster { dir, found: found.cluster_id, wanted });
    }
    if found.node_id != node_id {
        return Err(OpenError::OtherNode { dir, found: found.node_id, wanted: node_id });
    }
    Ok(found)
}

fn read_meta<T: serde::de::DeserializeOwned>(
    db: &dyn Database,
    name: &[u8],
) -> io::Result<Option<T>> {
    let damaged = |error: DecodeError| io::Error::new(io::ErrorKind::InvalidData, error);
    let stored = db.get(Family::Meta, name)?;
    stored.map(|sealed| codec::unseal(VERSION, &sealed).map_err(damaged)).transpose()
}

fn write_meta<T: Serialize>(db: &dyn Database, name: &[u8], value: &T) -> io::Result<()> {
    let mut batch = Batch::default();
    batch.put(Family::Meta, name, codec::seal(VERSION, value).map_err(io::Error::other)?);
    db.write(batch, Durability::Synced)
}
