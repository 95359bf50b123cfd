//! A sweep compacts a whole state, one slice of names at a time. The snapshot is renewed in between,
//! because it keeps the replaced files. So a sweep needs little free space, however large the state is.

use std::io;
use std::path::Path;
use std::time::Duration;

use openraft::RaftSnapshotBuilder as _;
use tokio::time::sleep;

use super::catalog::Total;
use super::space::MIB;
use super::{Shared, StateStore};
use crate::disk::Family;
use crate::disk::compactor::{Blob, Compactor, Rewrite, Usage, blob_number, is_data};

/// Pause before the next look at files that are still in use, and how many looks there are.
pub(super) const PAUSE: Duration = Duration::from_millis(50);
const LOOKS: usize = 600;
/// Free space that a slice needs, besides that for a flush.
const ROOM: u64 = 48 * MIB;

/// The kind of error that says that work has ended without its effect. Another try may succeed.
pub(super) const NO_PROGRESS: io::ErrorKind = io::ErrorKind::ResourceBusy;

pub(super) fn has_room(usage: Usage) -> bool {
    usage.free >= usage.unflushed + ROOM
}

impl StateStore {
    /// Runs `work` on the current database. A simulated one has nothing to compact.
    pub(super) async fn compactor<T: Default + Send + 'static>(
        &self,
        work: impl FnOnce(&dyn Compactor) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        self.shared.fail.check()?;
        let reader = self.shared.live.read().tree.reader();
        self.workers.run(move || reader.db().compactor().map_or(Ok(T::default()), work)).await
    }

    /// The caller holds `sweep_lock`.
    pub(super) async fn sweep(&self, families: &[Family], rewrite: Rewrite) -> io::Result<()> {
        self.make_room().await?;
        self.compactor(|db| db.flush()).await?;
        for &family in families {
            let slices = self.compactor(move |db| {
                db.slices(family, (db.usage()?.free / 16).clamp(4 * MIB, 256 * MIB))
            });
            for slice in slices.await? {
                self.make_room().await?;
                self.compactor(move |db| db.compact(&slice, rewrite)).await?;
            }
        }
        Ok(())
    }

    async fn make_room(&self) -> io::Result<()> {
        loop {
            let usage = self.compactor(|db| db.usage()).await?;
            self.unpin_beyond((usage.free / 16).min(usage.bytes / 8 + 32 * MIB)).await?;
            // A backup or a transfer keeps all files of its snapshot.
            let is_roomy = usage.free / 2 > usage.bytes + 256 * MIB;
            if is_roomy || self.shared.replaced_snapshots().is_empty() {
                break;
            }
            sleep(PAUSE).await;
        }
        let mut usage = self.compactor(|db| db.usage()).await?;
        if usage.free < usage.unflushed + usage.level_zero + ROOM {
            // The first slice also rewrites what is live in level 0.
            let space = self.blocking(|state| state.shared.space(Total::default())).await?;
            let live = usage.bytes.saturating_sub(space.garbage());
            usage.free = usage.free.saturating_sub(usage.level_zero.min(live));
        }
        match has_room(usage) {
            true => Ok(()),
            false => Err(io::ErrorKind::StorageFull.into()),
        }
    }

    /// Renews the snapshot if it keeps more than `bytes` of replaced files. Returns what it keeps then.
    pub(super) async fn unpin_beyond(&self, bytes: u64) -> io::Result<u64> {
        let pinned = self.blocking(|state| state.shared.pinned_bytes()).await?;
        Ok(if pinned > bytes && self.renew_snapshot().await? { 0 } else { pinned })
    }

    /// False if there is none, or no space for the flush.
    pub(super) async fn renew_snapshot(&self) -> io::Result<bool> {
        let usage = self.compactor(|db| db.usage()).await?;
        if self.current_snapshot().is_none() || usage.free < usage.unflushed + 8 * MIB {
            return Ok(false);
        }
        self.clone().build_snapshot().await.map(|_| true)
    }

    /// Empties the oldest blob files up to the number `through`: as many as fit into `bytes` and into
    /// a quarter of the free space, since none goes before the sweep ends. False if there were none.
    /// Fails with [`NO_PROGRESS`] if it has emptied none, so a loop over it always ends.
    pub(super) async fn relocate(&self, through: u64, bytes: u64) -> io::Result<bool> {
        let mut left = bytes.min(self.compactor(|db| db.usage()).await?.free / 4);
        let mut chosen = Vec::new();
        for blob in self.blobs().await?.into_iter().take_while(|blob| blob.number <= through) {
            if blob.bytes > left && !chosen.is_empty() {
                break;
            }
            left = left.saturating_sub(blob.bytes);
            chosen.push(blob.number);
        }
        let Some(&blobs_through) = chosen.last() else { return Ok(false) };
        self.sweep(&[Family::Records], Rewrite::All { blobs_through }).await?;
        let live = self.blobs().await?;
        chosen.retain(|number| live.iter().all(|blob| blob.number != *number));
        if chosen.is_empty() {
            let why = format!("a compaction has emptied no blob file up to {blobs_through}");
            return Err(io::Error::new(NO_PROGRESS, why));
        }
        let is_emptied = |file: &String| blob_number(file).is_some_and(|it| chosen.contains(&it));
        self.wait_until_gone(&self.tree_dir(), is_emptied).await?;
        self.renew_snapshot().await?;
        Ok(true)
    }

    pub(super) async fn blobs(&self) -> io::Result<Vec<Blob>> {
        self.compactor(|db| db.blobs()).await
    }

    pub(super) fn tree_dir(&self) -> std::path::PathBuf {
        self.shared.live.read().tree.reader().dir().to_owned()
    }

    pub(super) async fn files_in(&self, dir: &Path) -> io::Result<Vec<String>> {
        let dir = dir.to_owned();
        self.blocking(move |state| state.shared.disk.list(&dir)).await
    }

    /// A replaced file goes when its last reader has ended. Fails with [`NO_PROGRESS`] if one stays.
    pub(super) async fn wait_until_gone(
        &self,
        dir: &Path,
        is_old: impl Fn(&String) -> bool,
    ) -> io::Result<()> {
        let mut looks = 0;
        while let Some(file) = self.files_in(dir).await?.into_iter().find(&is_old) {
            looks += 1;
            if looks > LOOKS {
                let why = format!("{} is replaced, but still on disk", dir.join(file).display());
                return Err(io::Error::new(NO_PROGRESS, why));
            }
            self.compactor(|db| db.delete_obsolete()).await?;
            self.blocking(|state| {
                state.log.compactor().map(Compactor::delete_obsolete).transpose()
            })
            .await?;
            sleep(PAUSE).await;
        }
        Ok(())
    }
}

impl Shared {
    /// The size of the files that only the current snapshot has.
    pub(super) fn pinned_bytes(&self) -> io::Result<u64> {
        let Some(snapshot) = self.current.lock().clone() else { return Ok(0) };
        let reader = self.live.read().tree.reader();
        let (live, mut kept) = (self.disk.list(reader.dir())?, snapshot.files()?);
        kept.retain(|file| is_data(file) && live.binary_search(file).is_err());
        kept.iter().map(|file| self.disk.size(&snapshot.dir().join(file))).sum()
    }

    /// The names of the replaced snapshots that a backup or a transfer still reads.
    pub(super) fn replaced_snapshots(&self) -> Vec<String> {
        let replaced = self.replaced.lock();
        let in_use = replaced.iter().filter(|(_, snapshot)| snapshot.strong_count() > 0);
        in_use.map(|(name, _)| name.clone()).collect()
    }
}
