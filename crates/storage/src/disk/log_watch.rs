//! What a real database offers to notice that it has lost a file of its write-ahead log, and to
//! save the contents of that file from memory.

use std::path::PathBuf;
use std::{fmt, io};

use super::Batch;

/// All methods block. From a loss until it is saved, a mark refuses the next start, if the disk
/// accepts the mark.
pub(crate) trait LogWatch: Send {
    fn find_loss(&mut self) -> Option<Loss>;
    /// Writes `barrier`, moves all writes so far into tables, and continues in a new file. Without
    /// a write, a database with empty memtables would keep the lost file.
    fn save(&mut self, barrier: Batch) -> Result<(), NotSaved>;
}

/// A file of the write-ahead log that the next start would not find as it was written.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) file: PathBuf,
    /// For example "deleted".
    pub(crate) how: &'static str,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the write-ahead log {} was {}", self.file.display(), self.how)
    }
}

#[derive(Debug)]
#[cfg_attr(not(feature = "rocksdb"), expect(dead_code, reason = "only a real disk loses files"))]
pub(crate) enum NotSaved {
    /// A later attempt can succeed. Has the obstacle.
    Yet(&'static str),
    Ever(io::Error),
}
