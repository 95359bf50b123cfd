//! Removes deleted records and purged entries from all files of a data directory.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftSnapshotBuilder as _;
use tokio::time::sleep;

use super::StateStore;
use crate::data_dir::SNAPSHOTS;

/// Pause before the next look at files that are still in use.
const PAUSE: Duration = Duration::from_millis(50);

impl StateStore {
    /// Returns once no file has a record that was deleted before the call, or an entry that was
    /// purged. Rewrites the whole state, and needs as much free space as it takes. Waits for backups
    /// and transfers that use an older snapshot.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn scrub(&self) -> io::Result<()> {
        loop {
            self.log.sync().await?;
            let rewritten = self.blocking(|state| {
                let reader = state.shared.reader()?;
                Ok(state.log.scrub()? && reader.db().scrub()?)
            });
            if rewritten.await? {
                break;
            }
            sleep(PAUSE).await;
        }
        // Snapshots and replaced trees have links to the old files.
        let (disk, trees) = (Arc::clone(&self.shared.disk), self.shared.dir.clone());
        let snapshots = trees.with_file_name(SNAPSHOTS);
        let old = disk.list(&snapshots)?;
        drop(self.clone().build_snapshot().await?);
        while disk.list(&trees)?.len() > 1
            || disk.list(&snapshots)?.iter().any(|name| old.contains(name))
        {
            sleep(PAUSE).await;
        }
        Ok(())
    }
}
