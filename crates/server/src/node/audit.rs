//! The file with a node's audit: one line of JSON for each event.
//!
//! A full file is renamed to `NAME.1`, the one before it to `NAME.2`, and so on. So the audit takes
//! a bounded part of the disk. A request never waits for the file: see [`crate::node::log`]. If the disk
//! cannot take the lines, the node's log says how many are missing.

use std::ffi::OsString;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_network::{AuditEvent, AuditLog};

use crate::node::log::Log;

/// A file with more bytes is full.
const FILE_BYTES: u64 = 32 * 1024 * 1024;
/// Number of full files that are kept.
const KEPT: u32 = 7;

/// The audit of a node. Its last lines are written when it is dropped.
#[derive(Debug)]
pub(crate) struct AuditFile(Arc<Log>);

impl AuditFile {
    /// Opens the file, or makes it. Only its owner can read it.
    ///
    /// # Errors
    /// If it cannot be written.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        Ok(Self(Log::start("audit", Rotated::open(path.to_owned(), FILE_BYTES)?)?))
    }
}

impl AuditLog for AuditFile {
    fn take(&self, event: &AuditEvent) {
        // Neither can fail: no map has other keys than strings, and the queue takes or drops a
        // line.
        if let Ok(mut line) = serde_json::to_vec(event) {
            line.push(b'\n');
            let _ = (&*self.0).write_all(&line);
        }
    }
}

impl Drop for AuditFile {
    fn drop(&mut self) {
        self.0.flush();
    }
}

/// A file that is renamed when it is full. Each write has whole lines.
struct Rotated {
    path: PathBuf,
    file: File,
    bytes: u64,
    most: u64,
}

impl Rotated {
    fn open(path: PathBuf, most: u64) -> io::Result<Self> {
        let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path, file, bytes, most })
    }

    fn rotate(&mut self) -> io::Result<()> {
        let old = |number: u32| {
            let mut name = OsString::from(&self.path);
            name.push(format!(".{number}"));
            PathBuf::from(name)
        };
        // If the last try could not open a new file, the old ones are renamed already.
        if self.path.exists() {
            for number in (1..KEPT).rev().filter(|number| old(*number).exists()) {
                fs::rename(old(number), old(number + 1))?;
            }
            fs::rename(&self.path, old(1))?;
        }
        *self = Self::open(self.path.clone(), self.most)?;
        Ok(())
    }
}

impl Write for Rotated {
    fn write(&mut self, lines: &[u8]) -> io::Result<usize> {
        if self.bytes >= self.most {
            self.rotate()?;
        }
        // All of them, so that a file ends with a whole line.
        self.file.write_all(lines)?;
        self.bytes += u64::try_from(lines.len()).unwrap_or(u64::MAX);
        Ok(lines.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_full_file_is_renamed_and_the_oldest_one_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("audit.log");
        let mut file = Rotated::open(path.clone(), 4).unwrap();
        for number in 10..30 {
            file.write_all(format!("{number}\n{number}\n").as_bytes()).unwrap();
        }
        drop(file);
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(
            (read("audit.log"), read("audit.log.1")),
            ("29\n29\n".into(), "28\n28\n".into())
        );
        assert_eq!(read("audit.log.7"), "22\n22\n");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 8);
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        // A restarted node goes on where it was.
        Rotated::open(path, 100).unwrap().write_all(b"30\n").unwrap();
        assert_eq!(read("audit.log"), "29\n29\n30\n");
    }
}
