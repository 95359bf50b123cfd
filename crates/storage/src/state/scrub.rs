//! Removes deleted records and purged entries from all files of a data directory.

use std::io;

use openraft::RaftSnapshotBuilder as _;
use tokio::time::sleep;

use super::StateStore;
use super::sweep::{NO_PROGRESS, PAUSE, has_room};
use crate::data_dir::{LOG, SNAPSHOTS};
use crate::disk::compactor::{Rewrite, blob_number, is_data};
use crate::disk::{Family, Layout};

/// Maximum rewrites of a database. One is enough, unless another compaction or a snapshot interferes.
const PASSES: usize = 3;

impl StateStore {
    /// Returns once no file has a record that was deleted before the call, or an entry that was
    /// purged. Rewrites the whole state, a slice at a time. Waits for backups and transfers that use
    /// an older snapshot.
    ///
    /// # Errors
    /// If the disk fails. [`io::ErrorKind::StorageFull`] if not even a slice fits on it.
    /// [`io::ErrorKind::ResourceBusy`] if an old file stays; the error names it.
    pub async fn scrub(&self) -> io::Result<()> {
        let _sweeping = self.shared.sweep_lock.lock().await;
        // Only the absence of the old files proves that they were rewritten.
        if self.log.compactor().is_some() {
            in_passes(|| self.scrub_state()).await?;
            in_passes(|| self.scrub_log()).await?;
        }
        // Snapshots and replaced trees have links to the old files.
        let snapshots = self.shared.dir.with_file_name(SNAPSHOTS);
        let (mut old, tree) = (self.files_in(&snapshots).await?, self.tree_dir());
        old.retain(|name| is_ours(name));
        drop(self.clone().build_snapshot().await?);
        // Backups and transfers end by themselves when they stall.
        while self.shared.replaced_snapshots().iter().any(|name| old.contains(name)) {
            sleep(PAUSE).await;
        }
        self.wait_until_gone(&snapshots, |name| old.contains(name)).await?;
        self.wait_until_gone(&self.shared.dir, |name| is_ours(name) && !tree.ends_with(name)).await
    }

    async fn scrub_state(&self) -> io::Result<()> {
        // The position of an unfinished catalog is a name.
        self.blocking(|state| state.shared.extend_catalog(1)).await?;
        let dir = self.tree_dir();
        // First the deletions: a compaction that has not met one would move its blob to a new file.
        self.sweep(Layout::State.families(), Rewrite::Changed).await?;
        let mut old = self.files_in(&dir).await?;
        old.retain(|file| is_data(file) || file.starts_with("MANIFEST-"));
        let newest = old.iter().filter_map(|file| blob_number(file)).max();
        while self.relocate(newest.unwrap_or(0), u64::MAX).await? {}
        // A manifest lists the tables before the last change too. So the last change finds no name.
        let families = [Family::Records, Family::Meta, Family::Deadlines, Family::Meta];
        self.sweep(&families, Rewrite::All { blobs_through: 0 }).await?;
        if dir != self.tree_dir() {
            return Err(io::Error::new(NO_PROGRESS, "a snapshot has replaced the state"));
        }
        self.wait_until_gone(&dir, |file| old.contains(file)).await
    }

    async fn scrub_log(&self) -> io::Result<()> {
        // This also gives the write-ahead log a new record, without which it is not replaced.
        self.log.delete_purged().await?;
        let dir = self.shared.dir.with_file_name(LOG);
        let mut old = self.files_in(&dir).await?;
        old.retain(|file| is_data(file) || file.ends_with(".log"));
        let rewrite = self.blocking(|state| {
            let Some(log) = state.log.compactor() else { return Ok(()) };
            if !has_room(log.usage()?) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            log.flush()?;
            for &family in Layout::Log.families() {
                for slice in log.slices(family, u64::MAX)? {
                    log.compact(&slice, Rewrite::All { blobs_through: 0 })?;
                }
            }
            Ok(())
        });
        rewrite.await?;
        self.wait_until_gone(&dir, |file| old.contains(file)).await
    }
}

async fn in_passes<F: Future<Output = io::Result<()>>>(pass: impl Fn() -> F) -> io::Result<()> {
    for _ in 1..PASSES {
        match pass().await {
            Err(error) if error.kind() == NO_PROGRESS => tracing::warn!(%error, "scrubbing again"),
            done => return done,
        }
    }
    pass().await
}

/// Whether this names a tree or a snapshot, unlike `lost+found`.
fn is_ours(name: &str) -> bool {
    name.starts_with(|first: char| first.is_ascii_digit())
}
