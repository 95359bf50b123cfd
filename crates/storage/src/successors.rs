//! Remembers over a restart that the node's cluster was restored or recovered without it. Otherwise the
//! old nodes would serve again as soon as they cannot reach the new cluster.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tenure_state_machine::Incarnation;

use crate::data_dir::SUCCESSORS;
use crate::disk::Disk as Files;
use crate::open::Disk;

/// The later incarnations that the node of a data directory has met.
#[derive(Debug)]
pub struct Successors {
    files: Arc<dyn Files>,
    /// Only its names count, so a crash cannot leave half of one.
    marker: PathBuf,
}

impl Successors {
    /// The successors of the data directory `dir`, which need not exist or be locked.
    #[must_use]
    pub fn of(disk: &Disk, dir: &Path) -> Self {
        Self { files: disk.files(), marker: dir.join(SUCCESSORS) }
    }

    /// The incarnations, as they are displayed.
    ///
    /// # Errors
    /// If the data directory cannot be read.
    pub fn list(&self) -> io::Result<Vec<String>> {
        self.files.list(&self.marker)
    }

    /// Adds an incarnation. It is durable when this returns. Blocks.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub fn add(&self, incarnation: Incarnation) -> io::Result<()> {
        self.files.append(&self.marker.join(incarnation.to_string()), b"")?;
        self.files.sync_all(&self.marker)
    }

    /// Forgets all incarnations.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub fn clear(&self) -> io::Result<()> {
        self.files.remove(&self.marker)
    }
}
