//! Notices that the current log file was deleted. Writes and syncs of such a file still succeed.
//!
//! RocksDB deletes a log file only after it has created the next one. So a file without links and
//! without a successor was deleted by someone else. The file and its directory are held by their
//! descriptors, so a rename changes nothing. NFS keeps a link to each open file, and is not covered.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::fs::{Dir, Mode, OFlags, openat};

use super::log_number;
use crate::disk::OnLoss;

/// The time between two checks. A replaced file keeps its disk space for up to this long.
const INTERVAL: Duration = Duration::from_millis(250);

/// Watches the log in `dir` from a thread, until the result is dropped.
pub(crate) fn watch(dir: &Path, on_loss: OnLoss) -> io::Result<mpsc::Sender<()>> {
    let (handle, dropped) = mpsc::channel();
    let (mut current, dir) = (Current::open(dir)?, dir.to_owned());
    // This file system does not count links.
    if current.is_deleted()? {
        return Ok(handle);
    }
    std::thread::Builder::new().name("log-watch".to_owned()).spawn(move || {
        let mut was_deleted = false;
        while dropped.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
            // An error, such as a lack of descriptors, proves nothing. A broken disk fails the next sync.
            let is_deleted = current.is_deleted().unwrap_or(false);
            // A listing is not atomic, so a single one can miss the successor.
            if is_deleted && was_deleted {
                return on_loss(&dir.join(current.name));
            }
            was_deleted = is_deleted;
        }
    })?;
    Ok(handle)
}

/// The newest log file that was seen in a directory.
struct Current {
    dir: Dir,
    name: String,
    file: File,
}

impl Current {
    fn open(dir: &Path) -> io::Result<Self> {
        let mut dir = Dir::new(File::open(dir)?)?;
        let name = newest(&mut dir)?.ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { file: open_in(&dir, &name)?, dir, name })
    }

    /// Moves on to a newer file, if there is one.
    fn is_deleted(&mut self) -> io::Result<bool> {
        // Before the listing, which then has the successor of a file that RocksDB has deleted.
        let links = self.file.metadata()?.nlink();
        let newer = newest(&mut self.dir)?.filter(|name| log_number(name) > log_number(&self.name));
        let Some(name) = newer else { return Ok(links == 0) };
        (self.file, self.name) = (open_in(&self.dir, &name)?, name);
        Ok(false)
    }
}

/// The name of the newest log file. A deleted directory has none.
fn newest(dir: &mut Dir) -> io::Result<Option<String>> {
    dir.rewind();
    let names = dir.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
    let names = names.collect::<io::Result<Vec<_>>>()?.into_iter();
    Ok(names.filter(|name| log_number(name).is_some()).max_by_key(|name| log_number(name)))
}

fn open_in(dir: &Dir, name: &str) -> io::Result<File> {
    Ok(openat(dir.fd()?, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?.into())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::disk::{Batch, Disk as _, Durability, Family, Layout};
    use crate::rocks::RocksDisk;

    #[test]
    fn a_file_that_rocksdb_has_replaced_is_no_loss() {
        let dir = tempfile::tempdir().unwrap();
        let db = RocksDisk::new(1000).open(dir.path(), Layout::Log).unwrap();
        let mut current = Current::open(dir.path()).unwrap();
        for rotations in 1..4 {
            let before = current.name.clone();
            for _ in 0..rotations {
                let mut batch = Batch::default();
                batch.put(Family::Logs, b"key", Vec::new());
                db.write(batch, Durability::Synced).unwrap();
                db.compactor().unwrap().flush().unwrap();
            }
            assert!(!current.is_deleted().unwrap());
            assert_ne!(current.name, before);
        }
        fs::remove_file(dir.path().join(&current.name)).unwrap();
        assert!(current.is_deleted().unwrap());
    }

    #[test]
    fn neither_an_older_file_nor_a_copy_hides_a_loss() {
        let dir = tempfile::tempdir().unwrap();
        let [older, newer] = ["999999.log", "1000000.log"].map(|name| dir.path().join(name));
        fs::write(older, "").unwrap();
        let mut current = Current::open(dir.path()).unwrap();
        fs::write(&newer, "").unwrap();
        assert!(!current.is_deleted().unwrap());
        fs::remove_file(&newer).unwrap();
        assert!(current.is_deleted().unwrap());
        fs::write(&newer, "").unwrap();
        assert!(current.is_deleted().unwrap());
    }

    #[test]
    fn a_renamed_directory_is_no_loss_until_it_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
        fs::create_dir(&old).unwrap();
        fs::write(old.join("000004.log"), "").unwrap();
        let mut current = Current::open(&old).unwrap();
        // The rename follows a rotation that was not seen yet.
        fs::write(old.join("000008.log"), "").unwrap();
        fs::remove_file(old.join("000004.log")).unwrap();
        fs::rename(&old, &new).unwrap();
        assert!((0..2).all(|_| !current.is_deleted().unwrap()));
        fs::remove_dir_all(&new).unwrap();
        assert!(current.is_deleted().unwrap());
    }
}
