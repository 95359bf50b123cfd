//! Remembers over a restart that the state is damaged. Its tables are checked only when they are
//! read, so a start would not notice.
//!
//! Wrong bytes are damage at once. An I/O error may end with the restart that it causes, so it is
//! damage when the same file fails in a second run.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::data_dir::{DAMAGED, IO_ERRORS};
use crate::disk::Disk;
use crate::disk::compactor::is_data;

/// Most bytes of the file that are read.
const REASON_BYTES: usize = 4096;
const LIST_BYTES: usize = 64 * 1024;
/// The system's error text when a process, or the whole machine, has too many open files. RocksDB
/// reports such texts without an error number.
pub(crate) const NO_DESCRIPTOR: &str = "Too many open files";
pub(crate) const NO_SPACE: &str = "No space left on device";
/// Errors that say nothing of a file.
const SHORTAGES: [&str; 4] = [NO_DESCRIPTOR, NO_SPACE, "quota exceeded", "Cannot allocate memory"];

/// Whether the error is damage, or is if it persists.
pub(crate) fn may_be_damage(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData || failed_file(error).is_some()
}

/// The name of the table or blob file in an I/O error of RocksDB.
fn failed_file(error: &io::Error) -> Option<String> {
    let text = error.to_string();
    let file = text.split(['/', ':', ' ']).find(|word| is_data(word))?;
    (!SHORTAGES.iter().any(|shortage| text.contains(shortage))).then(|| file.to_owned())
}

/// The file in a data directory that names the damage. Only an operator removes it.
#[derive(Debug)]
pub(crate) struct DamageMarker {
    files: Arc<dyn Disk>,
    dir: PathBuf,
    /// The files that have failed in earlier runs, one on each line.
    failed_before: OnceLock<String>,
}

impl DamageMarker {
    pub(crate) fn new(files: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { files, dir: dir.to_owned(), failed_before: OnceLock::new() }
    }

    pub(crate) fn read(&self) -> Option<String> {
        let reason = self.files.read(&self.dir.join(DAMAGED), 0, REASON_BYTES).ok()?;
        Some(String::from_utf8_lossy(&reason).trim().replace(char::is_control, " "))
    }

    /// Records an error of the state, if it may be damage. Keeps the first reason.
    pub(crate) fn note(&self, what: &str, error: &io::Error) -> io::Result<()> {
        if error.kind() != io::ErrorKind::InvalidData {
            let Some(file) = failed_file(error) else { return Ok(()) };
            let failed_before = self.failed_before.get_or_init(|| {
                let list = self.files.read(&self.dir.join(IO_ERRORS), 0, LIST_BYTES);
                String::from_utf8_lossy(&list.unwrap_or_default()).into_owned()
            });
            if !failed_before.lines().any(|line| line == file) {
                return self.append(IO_ERRORS, &file);
            }
        }
        match self.read() {
            Some(_) => Ok(()),
            None => self.append(DAMAGED, &format!("{what}: {error}")),
        }
    }

    fn append(&self, file: &str, line: &str) -> io::Result<()> {
        self.files.append(&self.dir.join(file), format!("{line}\n").as_bytes())?;
        self.files.sync_all(&self.dir)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_never_damage() {
        let of =
            |why: &str| io::Error::other(format!("IO error: While open: /a b/1/000012.sst: {why}"));
        assert_eq!(failed_file(&of("Input/output error")).as_deref(), Some("000012.sst"));
        for errno in [12, 23, 24, 28] {
            assert!(!may_be_damage(&of(&io::Error::from_raw_os_error(errno).to_string())));
        }
        assert!(!may_be_damage(&io::ErrorKind::BrokenPipe.into()));
    }
}
