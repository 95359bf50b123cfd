//! Snapshots: checkpoints of the state's database, and their transfer to another node.
//!
//! A snapshot is built, or received in chunks, in a directory with a temporary name. A rename to
//! its final name *publishes* it: a node restarts from the newest published snapshot.
//!
//! - **Self-describing snapshot.** The log id and the membership of a snapshot are read from the
//!   checkpoint itself.
//! - A snapshot is published only when all of it is durable. A received snapshot is
//!   published only when it is being installed.
//! - A replaced snapshot stays on disk until its last handle is dropped, so that it can be
//!   streamed to the end.
//! - The sender reads every record of a snapshot before the receiver installs it. The checksum
//!   of a chunk covers only its way, so damage on one disk would spread to all others.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use serde::{Deserialize, Serialize};

use tenure_state_machine::ClusterVersion;

use crate::disk::{Directory, Disk, Layout, UNFINISHED};
use crate::types::SnapshotMeta;

use super::Meta;

/// Size of a chunk that is sent to another node, in bytes.
const CHUNK_BYTES: usize = 1024 * 1024;
/// Most files that a received snapshot may have.
const FILES: usize = 100_000;

/// The last log id and the membership of a snapshot, and its cluster version.
type Coverage = (SnapshotMeta, ClusterVersion);

/// A complete snapshot on this node's disk.
#[derive(Debug)]
pub struct Snapshot {
    disk: Arc<dyn Disk>,
    dir: Directory,
    meta: SnapshotMeta,
    version: ClusterVersion,
}

/// A part of a file of a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// The name of the file.
    pub file: String,
    /// The position of the bytes in the file.
    pub offset: u64,
    /// At most 1 MiB. Empty only for an empty file.
    #[serde(with = "serde_bytes")]
    pub bytes: Vec<u8>,
    /// CRC-32C of the bytes.
    pub checksum: u32,
}

impl Snapshot {
    /// Index of the last entry that the snapshot covers, or 0.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |id| id.index)
    }

    pub(crate) fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    pub(crate) fn version(&self) -> ClusterVersion {
        self.version
    }

    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Removes the files when the last handle is dropped.
    pub(crate) fn retire(&self) {
        self.dir.retire();
    }

    /// The total size of all files, in bytes.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn bytes(&self) -> io::Result<u64> {
        self.files()?.iter().map(|file| self.disk.size(&self.dir().join(file))).sum()
    }

    /// The names of the files, in the order in which a [`Receiver`] expects them.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn files(&self) -> io::Result<Vec<String>> {
        self.disk.list(self.dir())
    }

    /// The chunk at `offset` of a file; none at its end. An empty file has one empty chunk.
    ///
    /// # Errors
    /// If the disk fails.
    pub fn chunk(&self, file: &str, offset: u64) -> io::Result<Option<Chunk>> {
        let bytes = self.disk.read(&self.dir().join(file), offset, CHUNK_BYTES)?;
        if bytes.is_empty() && offset > 0 {
            return Ok(None);
        }
        let checksum = crc32c::crc32c(&bytes);
        Ok(Some(Chunk { file: file.to_owned(), offset, bytes, checksum }))
    }
}

/// What the name of a published snapshot contains: term and index of the last entry that it covers,
/// and a unique number, because two snapshots may cover the same entry. The largest one is the
/// newest.
type Id = (u64, u64, u64);

fn format_name((term, index, number): Id) -> String {
    format!("{index}-{term}-{number}")
}

fn parse_name(name: &str) -> Option<Id> {
    let mut numbers = name.split('-').map(|number| number.parse().ok());
    let place = |index, term, number| Some((term?, index?, number?));
    let found = place(numbers.next()?, numbers.next()?, numbers.next()?)?;
    (format_name(found) == name).then_some(found)
}

#[derive(Debug)]
pub(crate) struct Snapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Larger than every number in use.
    next: AtomicU64,
}

impl Snapshots {
    /// Returns the newest published snapshot. Removes older and unfinished ones without reading
    /// them: a crash may have interrupted their removal.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
    ) -> io::Result<(Self, Option<Arc<Snapshot>>)> {
        let mut finished = Vec::new();
        for name in disk.list(&dir)? {
            if name.ends_with(UNFINISHED) {
                disk.remove(&dir.join(name))?;
            } else {
                finished.extend(parse_name(&name));
            }
        }
        finished.sort_unstable();
        let next = finished.iter().map(|(_, _, number)| number + 1).max().unwrap_or(0);
        let newest = finished.pop();
        for older in finished {
            disk.remove(&dir.join(format_name(older)))?;
        }
        let snapshots = Self { disk, dir, next: AtomicU64::new(next) };
        let newest = newest.map(|newest| {
            let dir = snapshots.dir.join(format_name(newest));
            let meta = snapshots.read_coverage(&dir)?;
            Ok::<_, io::Error>(snapshots.handle(dir, meta))
        });
        Ok((snapshots, newest.transpose()?))
    }

    fn number(&self) -> u64 {
        self.next.fetch_add(1, Ordering::SeqCst)
    }

    /// A new temporary directory. It does not exist yet.
    pub(crate) fn scratch(&self) -> io::Result<PathBuf> {
        let dir = self.dir.join(format!("{}{UNFINISHED}", self.number()));
        self.disk.remove(&dir)?;
        Ok(dir)
    }

    /// Publishes a checkpoint that was built on this node.
    pub(crate) fn finish(&self, scratch: PathBuf) -> io::Result<Arc<Snapshot>> {
        self.publish(&self.prepare(scratch)?)
    }

    /// Makes the files of a checkpoint durable, and reads what it covers. If the snapshot is not
    /// published, its files are removed when the last handle is dropped.
    fn prepare(&self, scratch: PathBuf) -> io::Result<Arc<Snapshot>> {
        self.disk.sync_all(&scratch)?;
        let meta = self.read_coverage(&scratch)?;
        let snapshot = self.handle(scratch, meta);
        snapshot.retire();
        Ok(snapshot)
    }

    /// Publishes a snapshot, if it is not published yet. Use the returned handle from then on.
    pub(crate) fn publish(&self, snapshot: &Arc<Snapshot>) -> io::Result<Arc<Snapshot>> {
        if !snapshot.dir().to_string_lossy().ends_with(UNFINISHED) {
            return Ok(Arc::clone(snapshot));
        }
        let covers = snapshot.meta.last_log_id;
        let (term, index) = covers.map_or((0, 0), |id| (id.committed_leader_id().term, id.index));
        let dir = self.dir.join(format_name((term, index, self.number())));
        self.disk.rename(snapshot.dir(), &dir)?;
        Ok(self.handle(dir, (snapshot.meta.clone(), snapshot.version)))
    }

    fn handle(&self, dir: PathBuf, (meta, version): Coverage) -> Arc<Snapshot> {
        let (disk, dir) = (Arc::clone(&self.disk), Directory::new(Arc::clone(&self.disk), dir));
        Arc::new(Snapshot { disk, dir, meta, version })
    }

    /// Reads what a checkpoint covers.
    fn read_coverage(&self, dir: &Path) -> io::Result<Coverage> {
        let meta = Meta::read(&*self.disk.open_checkpoint(dir, Layout::State)?)?;
        let last_membership = Arc::unwrap_or_clone(meta.membership);
        Ok((SnapshotMeta { last_log_id: meta.applied, last_membership }, meta.counters.version))
    }

    pub(crate) fn receive(&self) -> io::Result<Receiver> {
        let disk = Arc::clone(&self.disk);
        Ok(Receiver { disk, dir: Some(self.scratch()?), current: None, files: 0 })
    }

    /// Checks a snapshot that was received completely. It is published later, by
    /// [`Snapshots::publish`].
    pub(crate) fn finish_received(
        &self,
        mut received: Receiver,
        meta: &SnapshotMeta,
    ) -> io::Result<Arc<Snapshot>> {
        let Some(dir) = received.dir.clone() else { return Err(io::ErrorKind::NotFound.into()) };
        let snapshot = self.prepare(dir)?;
        received.dir = None;
        if snapshot.meta == *meta {
            Ok(snapshot)
        } else {
            Err(io::Error::new(io::ErrorKind::InvalidData, "the snapshot covers another log id"))
        }
    }
}

/// A snapshot that is being received. Its files are removed if it is dropped before it is finished.
#[derive(Debug)]
pub struct Receiver {
    disk: Arc<dyn Disk>,
    dir: Option<PathBuf>,
    /// The file that is being written, and its length so far.
    current: Option<(String, u64)>,
    files: usize,
}

impl Receiver {
    /// Writes a chunk. It must continue the current file, or start a new one whose name sorts after
    /// it.
    ///
    /// # Errors
    /// If the chunk is damaged or out of order, or if the disk fails.
    pub fn add(&mut self, chunk: &Chunk) -> io::Result<()> {
        let refuse = |why: &str| Err(io::Error::new(io::ErrorKind::InvalidData, why.to_owned()));
        if chunk.bytes.len() > CHUNK_BYTES || crc32c::crc32c(&chunk.bytes) != chunk.checksum {
            return refuse("a snapshot chunk was damaged in transit");
        }
        let follows = match &self.current {
            Some((file, length)) if *file == chunk.file => *length == chunk.offset,
            current => {
                let later = current.as_ref().is_none_or(|(file, _)| *file < chunk.file);
                later && chunk.offset == 0 && self.files < FILES && is_file_name(&chunk.file)
            }
        };
        let Some(dir) = self.dir.as_ref().filter(|_| follows) else {
            return refuse("a snapshot chunk does not follow the one before");
        };
        self.disk.append(&dir.join(&chunk.file), &chunk.bytes)?;
        if chunk.offset == 0 {
            self.files += 1;
        }
        let length = chunk.offset + u64::try_from(chunk.bytes.len()).unwrap_or(u64::MAX);
        self.current = Some((chunk.file.clone(), length));
        Ok(())
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        let Some(dir) = &self.dir else { return };
        if let Err(error) = self.disk.remove(dir) {
            tracing::warn!(dir = %dir.display(), %error, "a partial snapshot could not be removed");
        }
    }
}

/// Whether this is a plain file name, without a path and not hidden.
fn is_file_name(name: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_');
    name.len() <= 255 && name.bytes().all(plain) && !name.starts_with('.') && !name.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_snapshots_read_back_and_others_are_left_alone() {
        assert_eq!(parse_name(&format_name((3, 17, 5))), Some((3, 17, 5)));
        for strange in ["", "17-3", "17-3-5-1", "17-3-05", "17--5", "a-3-5", "17-3-5.tmp", "old"] {
            assert_eq!(parse_name(strange), None, "{strange}");
        }
    }

    #[test]
    fn a_file_name_is_plain() {
        for plain in ["CURRENT", "MANIFEST-000005", "000010.sst", "a_b"] {
            assert!(is_file_name(plain), "{plain}");
        }
        for bad in ["", ".", "..", ".hidden", "a/b", "/etc/passwd", "a\\b", "a b", "a\0", "é"] {
            assert!(!is_file_name(bad), "{bad}");
        }
        assert!(!is_file_name(&"a".repeat(256)));
    }
}
