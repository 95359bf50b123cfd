//! Making the data directory of the first node of a new cluster from a backup.
//!
//! The directory looks like that of a node whose log was purged: a state, a snapshot of it, and a
//! log that is empty after the last entry of the state. So nodes that join get the snapshot, and
//! know the new incarnation and the hold from it.
//!
//! The directory is marked first, and the log is written last. No node starts with the mark and
//! without a log, so a restore that was killed does not look like a new node.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_state_machine::access::{Access, AccessChange, CredentialId, Principal};
use tenure_state_machine::restore::{Epoch, Hold, Holds, Successor};
use tenure_state_machine::{
    Answer, Command, Counters, Entry, Founding, Incarnation, Invalid, MemoryStore, apply,
};

use super::{BackupError, Reader, Summary};
use crate::data_dir::{LOCK, LOG, LOST_AND_FOUND, NEW_LOG, RESTORING, SNAPSHOTS, STATE};
use crate::disk::Disk as Files;
use crate::open::{Disk, create_log};
use crate::state::{Loader, Meta, Snapshots};
use crate::survivor::NewestStamp;
use crate::types::{LogId, Member, Membership, StoredMembership};

/// How a new cluster begins.
#[derive(Debug, Clone)]
pub struct Begin {
    /// The id of its first node, which is its only voter.
    pub node_id: u64,
    /// The addresses of this node.
    pub member: Member,
    /// The time, in milliseconds since 1970. Generation and tokens follow from it, so no other
    /// restore may have the same second.
    pub unix_ms: u64,
    /// The largest token that is remembered outside of the cluster, or 0.
    pub token_floor: u64,
    /// For so long the new cluster grants nothing.
    pub hold: Hold,
    /// Random bits for the new incarnation.
    pub random: u32,
    /// Unpredictable random bits, for attempts that no caller has.
    pub secret: u128,
    /// Changes of the credentials, in this order.
    pub access: Vec<AccessChange>,
    /// The ID of a drill. None to continue the backup's cluster.
    pub cluster_id: Option<String>,
    /// Reads the date of a backup from its calendar, in milliseconds since 1970.
    pub date_of: fn(&NewestStamp) -> Option<i64>,
}

/// How a new cluster has begun.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Begun {
    /// The new cluster's incarnation.
    pub incarnation: Incarnation,
    /// The cluster clock, in milliseconds.
    pub clock_ms: u64,
    /// All tokens that it gives are larger than this one.
    pub last_token: u64,
    /// The number of records that were IN_PROGRESS, and are held now.
    pub held: u64,
    /// How long it grants nothing.
    pub holds: Holds,
    /// The credentials, after the changes.
    pub access: Arc<Access>,
    /// The credentials that have expired since the backup, and were dropped.
    pub expired: Vec<CredentialId>,
    /// What was read from the backup.
    pub backup: Summary,
}

/// Why no new cluster has begun.
#[derive(Debug, thiserror::Error)]
pub enum BeginError {
    /// The directory is in use, or was used before.
    #[error("{dir} is not empty: move it aside, or choose a new --data-dir")]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
    },
    /// A credential that is to be revoked is not in the backup.
    #[error("the backup has no credential {id}, so it cannot be revoked")]
    NoCredential {
        /// The credential's id.
        id: CredentialId,
    },
    /// The backup has as many credentials as a cluster can have.
    #[error("the backup has too many credentials for another one")]
    Credentials,
    /// Too few tokens would be left.
    #[error("{0}")]
    Tokens(Invalid),
    /// The backup is damaged, or is none.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The directory cannot be written.
    #[error("{dir} cannot be written")]
    Disk {
        /// The directory.
        dir: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
}

/// What a restore writes before the log. The mark is removed last.
const UNFINISHED: [&str; 4] = [NEW_LOG, STATE, SNAPSHOTS, RESTORING];

/// A directory that is locked and marked for a restore. Dropped without one, it is empty again.
pub struct Target {
    files: Arc<dyn Files>,
    dir: PathBuf,
    _lock: Box<dyn Send + Sync>,
    is_restored: bool,
}

impl Target {
    /// Takes `dir`. It must not exist, be empty like a new volume, or hold what a killed restore has left.
    ///
    /// # Errors
    /// [`BeginError::NotEmpty`], [`BeginError::Disk`].
    pub fn new(disk: &Disk, dir: &Path) -> Result<Self, BeginError> {
        let files = disk.files();
        let failed = |source| BeginError::Disk { dir: dir.to_owned(), source };
        let check_free = || {
            let names = files.list(dir).map_err(failed)?;
            let is_marked = names.iter().any(|name| name == RESTORING);
            let is_ours = |name: &str| name == LOCK || is_marked && UNFINISHED.contains(&name);
            let is_free = names.iter().all(|name| name == LOST_AND_FOUND || is_ours(name));
            is_free.then_some(()).ok_or_else(|| BeginError::NotEmpty { dir: dir.to_owned() })
        };
        check_free()?;
        let mark = dir.join(RESTORING);
        files.append(&mark.join(RESTORING), b"\n").map_err(failed)?;
        files.sync_all(&mark).map_err(failed)?;
        let _lock = files.lock(dir).map_err(failed)?;
        // Another process may have been faster.
        check_free()?;
        for part in UNFINISHED.into_iter().filter(|part| *part != RESTORING) {
            files.remove(&dir.join(part)).map_err(failed)?;
        }
        Ok(Self { files, dir: dir.to_owned(), _lock, is_restored: false })
    }

    /// Makes the data directory of a new cluster's first node. When this returns, it is durable, and
    /// a node can start with it.
    ///
    /// # Errors
    /// [`BeginError`]. Then the directory is empty again.
    pub fn restore<R: Read>(
        mut self,
        backup: Reader<R>,
        begin: &Begin,
    ) -> Result<Begun, BeginError> {
        let failed = |source| BeginError::Disk { dir: self.dir.clone(), source };
        let begun = fill(&self.files, &self.dir, backup, begin, &failed)?;
        self.files.remove(&self.dir.join(RESTORING)).map_err(failed)?;
        self.is_restored = true;
        Ok(begun)
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        if !self.is_restored {
            // After an error the mark stays.
            let mut parts = [LOG].into_iter().chain(UNFINISHED);
            drop(parts.try_for_each(|part| self.files.remove(&self.dir.join(part))));
        }
    }
}

impl std::fmt::Debug for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Target({})", self.dir.display())
    }
}

/// [`Target::new`] and [`Target::restore`] in one step.
///
/// # Errors
/// Theirs.
pub fn restore<R: Read>(
    disk: &Disk,
    dir: &Path,
    backup: Reader<R>,
    begin: &Begin,
) -> Result<Begun, BeginError> {
    Target::new(disk, dir)?.restore(backup, begin)
}

fn fill<R: Read>(
    files: &Arc<dyn Files>,
    dir: &Path,
    mut backup: Reader<R>,
    begin: &Begin,
    failed: &dyn Fn(io::Error) -> BeginError,
) -> Result<Begun, BeginError> {
    let (header, old) = (backup.header().clone(), backup.counters().clone());
    let old_generation = header.incarnation.map_or(1, |old| old.generation);
    let epoch = Epoch::after(&old, old_generation, begin.unix_ms, begin.token_floor);
    let Epoch { generation, last_token } = epoch.map_err(BeginError::Tokens)?;
    let mut successor = Successor::new(old, last_token, begin.hold, begin.secret);

    let version = successor.counters().version;
    let mut loader = Loader::new(files, &dir.join(STATE), version).map_err(failed)?;
    while let Some((name, record)) = backup.record()? {
        let record = successor.record(&name, record);
        loader.put(&name, &record).map_err(failed)?;
    }
    let Some(summary) = backup.summary().cloned() else {
        return Err(BackupError::Cut { offset: backup.position() }.into());
    };

    let incarnation = Incarnation { generation, random: begin.random };
    let last = LogId::from(header.log_id);
    let mut meta = Meta::default();
    meta.applied = Some(last);
    meta.membership = Arc::new(alone(last, begin).map_err(failed)?);
    meta.counters = successor.counters().clone();
    change_access(&mut meta.counters, &begin.access)?;
    let expired = drop_expired(&mut meta.counters, &backup.calendar, begin);
    meta.founding = Some(Founding { incarnation, index: last.index });
    meta.held_until_ms = Some(successor.holds().until_ms());
    meta.scope_holds = Arc::new(successor.holds().scopes());

    let (snapshots, _) = Snapshots::open(Arc::clone(files), dir.join(SNAPSHOTS)).map_err(failed)?;
    let scratch = snapshots.scratch().map_err(failed)?;
    loader.finish(&meta, &scratch).map_err(failed)?;
    snapshots.finish(scratch).map_err(failed)?;
    let cluster_id = begin.cluster_id.as_ref().unwrap_or(&header.cluster_id);
    create_log(&**files, dir, (cluster_id, begin.node_id), last, version, &backup.calendar)
        .map_err(failed)?;
    let Counters { clock_ms, last_token, access, .. } = meta.counters;
    let (held, holds) = (successor.held(), successor.holds().clone());
    Ok(Begun { incarnation, clock_ms, last_token, held, holds, access, expired, backup: summary })
}

/// Drops the credentials that have expired since the backup, if that has a date. Returns their IDs.
fn drop_expired(counters: &mut Counters, calendar: &[u8], begin: &Begin) -> Vec<CredentialId> {
    let clock_ms = counters.clock_ms;
    let date = (begin.date_of)(&NewestStamp { term: None, clock_ms, calendar: calendar.to_vec() });
    let Some(date_ms) = date.and_then(|ms| u64::try_from(ms).ok()) else { return Vec::new() };
    let now_ms = clock_ms.saturating_add(begin.unix_ms.saturating_sub(date_ms));
    let ids = |at_ms| BTreeSet::from_iter(counters.access.credentials(at_ms).map(|one| one.id));
    let expired = Vec::from_iter(&ids(clock_ms) - &ids(now_ms));
    counters.access = Arc::new(counters.access.without_expired(now_ms, counters.version));
    expired
}

/// Changes the credentials by the rules of a running cluster.
fn change_access(counters: &mut Counters, changes: &[AccessChange]) -> Result<(), BeginError> {
    let commands = changes.iter().cloned().map(Command::Access).collect();
    let entry = Entry { stamp_ms: counters.clock_ms, commands };
    let Ok(done) = apply(counters, &mut MemoryStore::default(), &entry);
    for (change, answer) in changes.iter().zip(done.answers) {
        if let Answer::Access(Err(_)) = answer {
            return Err(match change {
                AccessChange::Create(_) => BeginError::Credentials,
                AccessChange::Revoke(id)
                | AccessChange::Rotate { principal: Principal { id, .. }, .. } => {
                    BeginError::NoCredential { id: *id }
                }
            });
        }
    }
    Ok(())
}

/// The membership of a cluster with one node.
fn alone(set_at: LogId, begin: &Begin) -> io::Result<StoredMembership> {
    let nodes = BTreeMap::from([(begin.node_id, begin.member.clone())]);
    let membership = Membership::new(vec![BTreeSet::from([begin.node_id])], nodes);
    Ok(StoredMembership::new(Some(set_at), membership.map_err(io::Error::other)?))
}
