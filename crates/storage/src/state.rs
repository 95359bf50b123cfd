//! The state of a node: records, deadline index and clock.
//!
//! - **Exact prefix** (`SA1` in errors). The state is flushed one memtable at a time, each as one
//!   batch. The batch holds all changes since the batch before it, and `applied`. So the state on
//!   disk is always that of an exact prefix of the log.
//! - **Log before state.** The state on disk is never ahead of the log on disk: before a step is
//!   applied, the log is durable through the step's last entry.
//! - **Committed first.** Raft applies only committed entries. A recovery applies the whole log, and the
//!   stored committed index may lag, so this is asserted for the entries that a proposer waits for.
//! - **Exact index.** Each change of a record begins at the deadline that the change before it left.
//!   So a flush leaves one key per record in the deadline index.
//! - **Consistent read.** Record, log id and clock of one read come from one version.
//! - **Readable first.** The observer is notified of a step after the step can be read, and before
//!   its answers are sent.
//! - An installed snapshot replaces records, log id and clock together. One that is older
//!   than the state is an error.
//! - The directory of a replaced tree is removed when its last reader is dropped.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use futures_util::{Stream, StreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use parking_lot::{Mutex, RwLock};
use tenure_state_machine::access::Access;
use tenure_state_machine::placement::Placement;
use tenure_state_machine::policy::Policies;
use tenure_state_machine::restore::ScopeHolds;
use tenure_state_machine::{ClusterVersion, Founding, NameKey, Quotas, snapshot, time};
use tokio::sync::{broadcast, watch};
use tokio::time::Instant;

use crate::damage;
use crate::data_dir::{DirLock, SNAPSHOTS, STATE};
use crate::disk::{Database, Disk, Family, Layout};
use crate::fail::FailStop;
use crate::log::LogStore;
use crate::observe::{Observer, StateCounters};
use crate::types::{
    Applied, AppliedAnswers, LogId, SnapshotMeta, StoredMembership, TypeConfig, command_bytes,
    founding,
};
use crate::work::Workers;

mod apply;
mod catalog;
pub(crate) mod entries;
mod expiry;
mod flusher;
mod install;
mod key;
mod load;
mod maintain;
mod memtables;
mod meta;
pub(crate) mod names;
mod pending;
mod read_cache;
mod read_pool;
mod reads;
mod records;
mod scrub;
mod snapshots;
mod space;
mod stats;
mod stored;
mod sweep;
mod tree;
mod txn;

#[cfg(test)]
pub(crate) use apply::names;
#[cfg(test)]
pub(crate) use catalog::Catalog;
use flusher::Flusher;
pub(crate) use install::newest_tree;
pub(crate) use load::Loader;
pub(crate) use memtables::Changed;
#[cfg(test)]
pub(crate) use memtables::{Memtable, batch};
pub(crate) use meta::Meta;
pub use records::Page;
pub(crate) use records::write_logical;
pub(crate) use snapshots::Snapshots;
pub use snapshots::{Chunk, Receiver, Snapshot};
pub use stats::StateStats;
#[cfg(test)]
pub(crate) use stored::{Indexed, Summary, unseal_record};
use tree::Reader;
pub(crate) use tree::Tree;
#[cfg(test)]
pub(crate) use txn::Txn;

/// The handle of the Raft node that runs in this process.
pub type Raft = openraft::Raft<TypeConfig, StateStore>;
type OpenraftSnapshot = openraft::alias::SnapshotOf<TypeConfig, Arc<Snapshot>>;

/// The state of one node. Clones share it. Dropping the last clone waits for the flusher.
#[derive(Debug, Clone)]
pub struct StateStore {
    shared: Arc<Shared>,
    log: LogStore,
    flusher: Arc<Flusher>,
    workers: Workers,
}

#[derive(Debug)]
struct Shared {
    disk: Arc<dyn Disk>,
    /// The directory of the trees. Their names are numbers, and the highest one is current.
    dir: PathBuf,
    live: RwLock<Live>,
    /// The meta that the database has. Locked during each flush, and always before `live`.
    flushed: Mutex<Meta>,
    /// Locked while a snapshot is built or installed. The blocking work holds the lock itself,
    /// because it continues when its caller has stopped waiting.
    snapshot_lock: Arc<tokio::sync::Mutex<()>>,
    /// One sweep runs at a time.
    sweep_lock: tokio::sync::Mutex<()>,
    read_pool: read_pool::ReadPool,
    events: stats::Events,
    snapshots: Snapshots,
    current: Mutex<Option<Arc<Snapshot>>>,
    /// Earlier snapshots that may still be in use, with the names of their directories.
    replaced: Mutex<Vec<(String, Weak<Snapshot>)>>,
    applied: watch::Sender<Applied>,
    answers: broadcast::Sender<AppliedAnswers>,
    observer: OnceLock<Arc<dyn Observer>>,
    entry_observer: OnceLock<Arc<dyn entries::EntryObserver>>,
    counters: StateCounters,
    fail: FailStop,
    _lock: DirLock,
}

#[derive(Debug)]
struct Live {
    meta: Meta,
    tree: Tree,
}

impl StateStore {
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        workers: &Workers,
        data_dir: &Path,
        log: LogStore,
        fail: FailStop,
        lock: DirLock,
    ) -> io::Result<Self> {
        let (snapshots, current) = Snapshots::open(Arc::clone(&disk), data_dir.join(SNAPSHOTS))?;
        let dir = data_dir.join(STATE);
        let tree = newest_tree(&*disk, &dir)?;
        install::remove_others(&*disk, &dir, tree)?;
        let live = Live::load(Tree::open(&disk, &dir, tree)?)?;
        check_not_ahead(&live.meta, &log, current.as_deref())?;
        log.set_state_version(live.meta.counters.version);
        // If the snapshot is newer than the state, openraft installs it when it starts.
        let received = current.as_ref().and_then(|current| current.meta().last_log_id);
        for covered in live.meta.applied.into_iter().chain(received) {
            log.purge_installed(covered)?;
        }
        let applied = watch::Sender::new(live.meta.applied());
        let flushed = Mutex::new(live.meta.clone());
        let read_pool = read_pool::ReadPool::new(disk.budget());
        let shared = Shared {
            disk,
            dir,
            live: RwLock::new(live),
            flushed,
            snapshot_lock: Arc::default(),
            sweep_lock: tokio::sync::Mutex::default(),
            read_pool,
            events: stats::Events::default(),
            snapshots,
            current: Mutex::new(current),
            replaced: Mutex::default(),
            applied,
            answers: broadcast::Sender::new(apply::STEP_ENTRIES),
            observer: OnceLock::new(),
            entry_observer: OnceLock::new(),
            counters: StateCounters::default(),
            fail,
            _lock: lock,
        };
        let shared = Arc::new(shared);
        let flusher = Arc::new(Flusher::start(workers, Arc::clone(&shared))?);
        Ok(Self { shared, log, flusher, workers: workers.clone() })
    }

    /// Sets the observer of changes. Only the first call has an effect.
    pub fn set_observer(&self, observer: Arc<dyn Observer>) {
        drop(self.shared.observer.set(observer));
    }

    pub(crate) fn log(&self) -> LogStore {
        self.log.clone()
    }

    #[cfg(test)]
    pub(crate) fn extend_catalog(&self) -> io::Result<()> {
        self.shared.extend_catalog(3)
    }

    /// Counters of this state since it was opened.
    #[must_use]
    pub fn counters(&self) -> StateCounters {
        self.shared.counters.clone()
    }

    /// The position up to which entries are applied.
    #[must_use]
    pub fn applied(&self) -> Applied {
        self.shared.live.read().meta.applied()
    }

    /// The applied position, and the term and the cluster clock of the last stamp before its term. The
    /// latter is none unless this process has applied the first entry of the term.
    #[must_use]
    pub fn before_term(&self) -> (Applied, Option<(u64, u64)>) {
        let meta = &self.shared.live.read().meta;
        (meta.applied(), meta.before_term)
    }

    /// Watches [`StateStore::applied`].
    #[must_use]
    pub fn watch_applied(&self) -> watch::Receiver<Applied> {
        self.shared.applied.subscribe()
    }

    /// The answers to the entries of other leaders that are applied from now on, each once its changes
    /// can be read. A receiver that is 256 entries behind misses some.
    #[must_use]
    pub fn watch_answers(&self) -> broadcast::Receiver<AppliedAnswers> {
        self.shared.answers.subscribe()
    }

    /// The cluster version, as of the last applied entry.
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        self.shared.live.read().meta.counters.version
    }

    /// The last token that was issued, as of the last applied entry. 0 before the first.
    #[must_use]
    pub fn last_token(&self) -> u64 {
        self.shared.live.read().meta.counters.last_token
    }

    /// The credentials, as of the last applied entry.
    #[must_use]
    pub fn access(&self) -> Arc<Access> {
        self.access_at().0
    }

    /// The secret for names in logs, as of the last applied entry. None before cluster version 3.
    #[must_use]
    pub fn name_key(&self) -> Option<NameKey> {
        self.shared.live.read().meta.counters.name_key
    }

    /// The regions of the members, and where the leader should be.
    #[must_use]
    pub fn placement(&self) -> Arc<Placement> {
        Arc::clone(&self.shared.live.read().meta.placement)
    }

    /// The quotas, and the position at which they were read.
    #[must_use]
    pub fn quotas_at(&self) -> (Quotas, Applied) {
        let live = self.shared.live.read();
        (live.meta.counters.quotas.clone(), live.meta.applied())
    }

    /// The steal policies, as of the last applied entry.
    #[must_use]
    pub fn policies(&self) -> Arc<Policies> {
        Arc::clone(&self.shared.live.read().meta.counters.policies)
    }

    /// The credentials, and the position at which they were read.
    #[must_use]
    pub fn access_at(&self) -> (Arc<Access>, Applied) {
        let live = self.shared.live.read();
        (Arc::clone(&live.meta.counters.access), live.meta.applied())
    }

    /// The cluster's incarnation; none until the entry that sets it is applied. It never changes
    /// after that, and every snapshot contains it.
    #[must_use]
    pub fn founding(&self) -> Option<Founding> {
        self.shared.live.read().meta.founding
    }

    /// Until this moment of the cluster clock, in milliseconds, a leader grants no acquire: the
    /// cluster began from a backup, and holders of the old one may still run. None if it did not, or
    /// if this moment has passed.
    #[must_use]
    pub fn held_until_ms(&self) -> Option<u64> {
        let meta = &self.shared.live.read().meta;
        meta.held_until_ms.filter(|until_ms| !time::has_passed(*until_ms, meta.counters.clock_ms))
    }

    /// The scopes that are held for longer than that. None once all their holds have ended.
    #[must_use]
    pub fn scope_holds(&self) -> Option<Arc<ScopeHolds>> {
        let meta = &self.shared.live.read().meta;
        let has_ended = time::has_passed(meta.scope_holds.last_ms(), meta.counters.clock_ms);
        (!has_ended).then(|| Arc::clone(&meta.scope_holds))
    }

    /// An incarnation in the log that is not applied yet. It may still change: another leader can
    /// overwrite the entry.
    ///
    /// # Errors
    /// If the log cannot be read; then the node stops.
    pub fn proposed_founding(&self) -> io::Result<Option<Founding>> {
        let next = self.shared.live.read().meta.applied.map_or(0, |applied| applied.index + 1);
        self.log.founding_from(next)
    }

    /// The membership, as of the last applied entry.
    #[must_use]
    pub fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.shared.live.read().meta.membership)
    }

    /// Ids of former members.
    #[must_use]
    pub fn removed_members(&self) -> BTreeSet<u64> {
        self.shared.live.read().meta.removed.clone()
    }

    /// Runs work that may block on the disk, without blocking other tasks. It runs to its end, even
    /// if the caller stops waiting.
    ///
    /// # Errors
    /// Those of `work`.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let state = self.clone();
        self.workers.run(move || work(&state)).await
    }

    /// The earliest deadline of all records, in milliseconds of the cluster clock. Flushes first,
    /// and so blocks.
    ///
    /// # Errors
    /// If the disk fails; then the node stops.
    pub fn first_deadline_ms(&self) -> io::Result<Option<u64>> {
        let reader = self.shared.reader()?;
        self.shared.check_read(reader.first_deadline_ms())
    }

    /// How many records are due at `clock_ms`, at most `limit`. Flushes first, and so blocks.
    ///
    /// # Errors
    /// If the disk fails; then the node stops.
    pub fn count_due(&self, clock_ms: u64, limit: u64) -> io::Result<u64> {
        let reader = self.shared.reader()?;
        self.shared.check_read(reader.count_due(clock_ms, limit))
    }

    /// The newest finished snapshot.
    #[must_use]
    pub fn current_snapshot(&self) -> Option<Arc<Snapshot>> {
        self.shared.current.lock().clone()
    }

    /// Index and term of the last entry that the snapshot covers, and a hash of its state. Equal
    /// states have equal hashes on every node.
    ///
    /// # Errors
    /// If the disk fails or the snapshot is damaged.
    pub fn hash(&self, snapshot: &Snapshot) -> io::Result<(u64, u64, String)> {
        self.read_snapshot(snapshot, |db, meta| {
            let hash =
                snapshot::hash(|sink| write_logical(db, &meta.counters, sink, &mut || Ok(())))?;
            let applied = meta.applied();
            Ok((applied.index, applied.term, hash))
        })
    }

    /// Reads all of a snapshot, so that the database compares its checksums. Blocks.
    ///
    /// # Errors
    /// If the disk fails. If the snapshot is damaged; then the node stops.
    pub fn check_snapshot(&self, snapshot: &Snapshot) -> io::Result<()> {
        self.read_snapshot(snapshot, |db, _| {
            for family in [Family::Records, Family::Deadlines, Family::Meta] {
                db.scan(family, &[], &mut |_, _| ControlFlow::Continue(()))?;
            }
            Ok(())
        })
    }

    /// Reads the records and the meta of a snapshot. Damage stops the node, because the state shares
    /// its files with the snapshot. Other errors may be those of the caller.
    pub(crate) fn read_snapshot<T>(
        &self,
        snapshot: &Snapshot,
        read: impl FnOnce(&dyn Database, Meta) -> io::Result<T>,
    ) -> io::Result<T> {
        let db = self.shared.disk.open_checkpoint(snapshot.dir(), Layout::State);
        let done = db.and_then(|db| read(&*db, Meta::read(&*db)?));
        if done.as_ref().is_err_and(damage::may_be_damage) {
            return self.shared.fail.guard_state("a snapshot could not be read", done);
        }
        done
    }

    /// Starts to receive a snapshot from another node.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn receive_snapshot(&self) -> io::Result<Receiver> {
        self.shared.snapshots.receive()
    }

    /// Finishes a snapshot that was received completely. Its files are durable when this returns.
    /// The node uses it only after `install_snapshot`. If it is dropped before that, its files are
    /// removed.
    ///
    /// # Errors
    /// If the disk fails, or if the files are no snapshot of `meta`.
    pub fn finish_received(
        &self,
        received: Receiver,
        meta: &SnapshotMeta,
    ) -> io::Result<Arc<Snapshot>> {
        self.shared.snapshots.finish_received(received, meta)
    }

    async fn step(&self, step: Vec<EntryResponder<TypeConfig>>) -> io::Result<()> {
        let Some(last) = step.last().map(|(entry, _)| entry.log_id) else { return Ok(()) };
        self.log.durable_through(last.index).await?;
        if step.iter().any(|(entry, _)| founding(entry).is_some()) {
            // This sync also writes the committed index, so that a restarted node knows its
            // incarnation at once.
            self.log.sync().await?;
        }
        debug_assert!(!self.log.is_pending(last.index), "log before state: {last} is not durable");
        debug_assert!(
            step.iter().all(|(_, responder)| responder.is_none())
                || self.log.committed_index().is_none_or(|committed| last.index <= committed),
            "committed first: {last} is not committed"
        );
        let started = Instant::now();
        let entries = u64::try_from(step.len()).unwrap_or(u64::MAX);
        let (answered, active_bytes) = self.apply_step(step).await?;
        self.shared.counters.entries.inc_by(entries);
        self.shared.counters.seconds.observe(started.elapsed().as_secs_f64());
        for (responder, answers) in answered {
            responder.send(answers);
        }
        let stalled = self.flusher.flush_if_full(active_bytes).await?;
        self.shared.events.stall_seconds.inc_by(stalled.as_secs_f64());
        Ok(())
    }

    async fn install(&self, meta: &SnapshotMeta, snapshot: Arc<Snapshot>) -> io::Result<()> {
        let version = snapshot.version();
        self.log.must_know(version)?;
        self.log.set_installed_version(version)?;
        // The truncation that openraft made for this snapshot must be durable first, and so
        // must the version that a build needs to read it.
        self.log.sync().await?;
        let snapshot_lock = Arc::clone(&self.shared.snapshot_lock).lock_owned().await;
        let shared = Arc::clone(&self.shared);
        let meta = meta.clone();
        let install = move || {
            let _lock = snapshot_lock;
            shared.replace_by(&meta, &snapshot)
        };
        self.workers.run(install).await
    }
}

/// Checks *log before state* at the start: an applied entry that is not in the log was lost.
fn check_not_ahead(meta: &Meta, log: &LogStore, current: Option<&Snapshot>) -> io::Result<()> {
    let Some(applied) = meta.applied else { return Ok(()) };
    let reached = log.last().is_some_and(|last| last >= applied && last.index >= applied.index);
    // After a crash between the install of a snapshot and the purge of the log, the log ends
    // earlier.
    if reached || current.is_some_and(|current| current.meta().last_log_id == Some(applied)) {
        return Ok(());
    }
    let ends = log.last().map_or_else(|| "is empty".into(), |last| format!("ends at {last}"));
    let why = format!("{applied} is applied, but the log {ends}: entries were lost");
    Err(io::Error::new(io::ErrorKind::InvalidData, why))
}

impl Shared {
    /// A reader of the database, after a flush of everything that is applied now.
    fn reader(&self) -> io::Result<Reader> {
        drop(self.flush()?);
        Ok(self.live.read().tree.reader())
    }

    /// Stops the node if the state could not be read.
    fn check_read<T>(&self, read: io::Result<T>) -> io::Result<T> {
        self.fail.guard_state("the state could not be read", read)
    }
}

impl RaftStateMachine<TypeConfig> for StateStore {
    type SnapshotData = Arc<Snapshot>;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let live = self.shared.live.read();
        Ok((live.meta.applied, (*live.meta.membership).clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (mut step, mut bytes, mut chunk) = (Vec::new(), 0, VecDeque::new());
        while let Some(next) = entries.next().await {
            let mut next = self.shared.fail.guard("an entry could not be read", next)?;
            self.log.load_deferred(&mut next.0, &mut chunk).await?;
            bytes += command_bytes(&next.0);
            step.push(next);
            if step.len() == apply::STEP_ENTRIES || bytes >= apply::STEP_BYTES {
                let done = self.step(std::mem::take(&mut step)).await;
                self.shared.fail.guard_state("an entry could not be applied", done)?;
                bytes = 0;
            }
        }
        let done = self.step(step).await;
        self.shared.fail.guard_state("an entry could not be applied", done)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Arc<Snapshot>,
    ) -> io::Result<()> {
        let installed = self.install(meta, snapshot).await;
        self.shared.fail.guard("a snapshot could not be installed", installed)
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<OpenraftSnapshot>> {
        Ok(self.current_snapshot().map(openraft_snapshot))
    }
}

impl RaftSnapshotBuilder<TypeConfig> for StateStore {
    type SnapshotData = Arc<Snapshot>;

    async fn build_snapshot(&mut self) -> io::Result<OpenraftSnapshot> {
        let snapshot_lock = Arc::clone(&self.shared.snapshot_lock).lock_owned().await;
        let shared = Arc::clone(&self.shared);
        let build = move || {
            let _lock = snapshot_lock;
            shared.fail.guard_state("a snapshot could not be built", shared.build())
        };
        self.workers.run(build).await.map(openraft_snapshot)
    }
}

fn openraft_snapshot(snapshot: Arc<Snapshot>) -> OpenraftSnapshot {
    OpenraftSnapshot { meta: snapshot.meta().clone(), snapshot }
}
