//! Building a snapshot from the tree of the state, and replacing the tree by a snapshot.

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::disk::{Disk, UNFINISHED};
use crate::types::SnapshotMeta;

use super::{Live, Meta, Shared, Snapshot, Tree};

impl Live {
    pub(super) fn load(tree: Tree) -> io::Result<Self> {
        let meta = Meta::read(tree.reader().db())?;
        Ok(Self { meta, tree })
    }
}

impl Shared {
    /// Builds a snapshot. Apply continues meanwhile.
    pub(super) fn build(&self) -> io::Result<Arc<Snapshot>> {
        self.fail.check()?;
        let scratch = self.snapshots.scratch()?;
        drop(self.flush()?);
        let reader = self.live.read().tree.reader();
        reader.db().checkpoint(&scratch)?;
        let snapshot = self.snapshots.finish(scratch)?;
        self.set_current(&snapshot);
        self.counters.snapshots_built.inc();
        Ok(snapshot)
    }

    fn set_current(&self, snapshot: &Arc<Snapshot>) {
        // The lock ends here: with the last handle of the old snapshot its files go, which may take
        // long.
        let old = self.current.lock().replace(Arc::clone(snapshot));
        if let Some(old) = old
            && !Arc::ptr_eq(&old, snapshot)
        {
            old.retire();
            let name = old.dir().file_name().unwrap_or_default().to_string_lossy().into_owned();
            let mut replaced = self.replaced.lock();
            replaced.retain(|(_, snapshot)| snapshot.strong_count() > 0);
            replaced.push((name, Arc::downgrade(&old)));
        }
    }

    /// Replaces the state by a snapshot. One rename makes a copy of the snapshot the newest
    /// tree: after a crash the node has either the old state or the new one.
    ///
    /// The snapshot is published before that rename. If the node restarts between the two, it finds
    /// a snapshot that is newer than the state, and installs it again. In the other order it could
    /// find a state that is ahead of the log without a snapshot to explain it, and would refuse to
    /// start.
    pub(super) fn replace_by(
        &self,
        meta: &SnapshotMeta,
        snapshot: &Arc<Snapshot>,
    ) -> io::Result<()> {
        self.fail.check()?;
        if snapshot.meta().last_log_id != meta.last_log_id {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the snapshot is not the one that openraft installs",
            ));
        }
        if self.live.read().meta.applied > meta.last_log_id {
            return Err(io::Error::other("the snapshot is older than the applied state"));
        }
        let snapshot = self.snapshots.publish(snapshot)?;
        let number = self.live.read().tree.number + 1;
        let scratch = self.dir.join(format!("{number}{UNFINISHED}"));
        self.disk.remove(&scratch)?;
        self.disk.copy_checkpoint(snapshot.dir(), &scratch)?;
        self.disk.rename(&scratch, &self.dir.join(number.to_string()))?;
        let live = Live::load(Tree::open(&self.disk, &self.dir, number)?)?;
        let applied = live.meta.applied();
        let old = {
            let mut flushed = self.flushed.lock();
            *flushed = live.meta.clone();
            std::mem::replace(&mut *self.live.write(), live)
        };
        self.set_current(&snapshot);
        self.counters.snapshots_installed.inc();
        self.notify(applied, None);
        old.tree.retire();
        Ok(())
    }
}

/// The newest tree, which is 1 on a new node.
pub(crate) fn newest_tree(disk: &dyn Disk, dir: &Path) -> io::Result<u64> {
    Ok(trees(&disk.list(dir)?).max().unwrap_or(1))
}

/// Removes unfinished and older trees.
pub(super) fn remove_others(disk: &dyn Disk, dir: &Path, newest: u64) -> io::Result<()> {
    let names = disk.list(dir)?;
    let unfinished = names.iter().filter(|name| name.ends_with(UNFINISHED)).cloned();
    let older = trees(&names).filter(|tree| *tree < newest);
    for name in unfinished.chain(older.map(|tree| tree.to_string())) {
        disk.remove(&dir.join(name))?;
    }
    Ok(())
}

fn trees(names: &[String]) -> impl Iterator<Item = u64> {
    names.iter().filter_map(|name| name.parse().ok())
}
