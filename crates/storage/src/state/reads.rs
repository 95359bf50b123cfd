//! Reads of single records. Memory answers in place, and the disk in a bounded pool of threads, so
//! a slow disk does not block the threads that serve requests.
//!
//! - No disk is read under the state's lock.
//! - What a disk read returns counts only if memory has no change of the record, and no change
//!   can have left memory since the read began. So it is the record at the applied position.
//! - The disk reads in flight fit into the memory budget, however large their records are.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tenure_state_machine::{Name, Record};

use super::key::Key;
use super::read_pool::Share;
use super::stored::Stored;
use super::{Shared, StateStore};
use crate::budget::READ_BYTES;
use crate::types::Applied;

/// A thread stops reading ahead at this many bytes.
pub(super) const AHEAD_BYTES: usize = 512 * 1024;

impl StateStore {
    /// The stored record, and the position at which it was read. May block on the disk.
    ///
    /// # Errors
    /// If the record cannot be read; then the node stops.
    pub fn read(&self, name: &Name) -> io::Result<(Option<Arc<Record>>, Applied)> {
        let (mut records, applied) = self.read_together(std::slice::from_ref(name))?;
        Ok((records.pop().flatten(), applied))
    }

    /// As [`StateStore::read`], for several records at one position.
    ///
    /// # Errors
    /// If a record cannot be read; then the node stops.
    pub fn read_together(&self, names: &[Name]) -> io::Result<(Vec<Option<Arc<Record>>>, Applied)> {
        self.shared.check_read(self.shared.read(names))
    }

    /// As [`StateStore::read`], without the disk. None if only the disk knows.
    #[must_use]
    pub fn read_cached(&self, name: &Name) -> Option<(Option<Arc<Record>>, Applied)> {
        let live = self.shared.live.read();
        Some((live.tree.get_cached(&name.into())?, live.meta.applied()))
    }

    /// As [`StateStore::read`], without blocking.
    ///
    /// # Errors
    /// If the record cannot be read; then the node stops.
    pub async fn fetch(&self, name: &Name) -> io::Result<(Option<Arc<Record>>, Applied)> {
        if let Some(read) = self.read_cached(name) {
            return Ok(read);
        }
        let name = name.clone();
        Box::pin(self.pooled(Share::Single, move |state| state.read(&name))).await
    }

    /// As [`StateStore::read_together`], without blocking.
    ///
    /// # Errors
    /// If a record cannot be read; then the node stops.
    pub async fn fetch_together(
        &self,
        names: &[Name],
    ) -> io::Result<(Vec<Option<Arc<Record>>>, Applied)> {
        let mut bytes = 0;
        {
            let live = self.shared.live.read();
            let cached =
                Vec::from_iter(names.iter().map(|name| live.tree.get_cached(&name.into())));
            for record in &cached {
                let size = |stored: &Stored| stored.as_ref().map_or(0, |record| record.size());
                bytes += record.as_ref().map_or(READ_BYTES, size);
            }
            if let Some(all) = cached.into_iter().collect() {
                return Ok((all, live.meta.applied()));
            }
        }
        let (names, permits) = (names.to_vec(), bytes.div_ceil(READ_BYTES));
        let share = if permits == 1 { Share::Single } else { Share::Batch { permits } };
        self.pooled(share, move |state| state.read_together(&names)).await
    }

    /// Reads records into the cache, several at once, up to a few MiB.
    ///
    /// # Errors
    /// If a record cannot be read; then the node stops.
    pub async fn prefetch(&self, names: &[Name]) -> io::Result<()> {
        let parts = names.chunks(self.shared.read_pool.part(names.len())).map(<[Name]>::to_vec);
        let share = if names.len() == 1 { Share::Single } else { Share::Batch { permits: 1 } };
        let reads = parts.map(|part| {
            self.pooled(share, move |state| {
                let (mut names, mut bytes) = (part.iter(), 0);
                while let Some(name) = names.next().filter(|_| bytes < AHEAD_BYTES) {
                    bytes += state.read(name)?.0.map_or(0, |record| record.size());
                }
                Ok(())
            })
        });
        try_join_all(reads).await.map(drop)
    }

    /// How long the oldest read of a request has been waiting for the disk.
    #[must_use]
    pub fn oldest_read(&self) -> Duration {
        self.shared.read_pool.pending.oldest()
    }

    /// How long reads have been waiting for the disk without any of them making progress.
    #[must_use]
    pub fn read_stall(&self) -> Duration {
        self.shared.read_pool.pending.stall()
    }

    /// The thread keeps the permit, because it goes on when the caller has stopped waiting.
    async fn pooled<T: Send + 'static>(
        &self,
        share: Share,
        read: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let permit = self.shared.read_pool.enter(share).await?;
        let read = move |state: &Self| {
            let _held = permit;
            read(state)
        };
        self.blocking(read).await
    }
}

impl Shared {
    fn read(&self, names: &[Name]) -> io::Result<(Vec<Stored>, Applied)> {
        let keys: Vec<Key> = names.iter().map(Key::from).collect();
        loop {
            let (known, reader, began) = {
                let tree = &self.live.read().tree;
                let known: Vec<_> = keys.iter().map(|key| tree.get_in_memory(key)).collect();
                (known, tree.reader(), tree.epoch())
            };
            let from_disk = |key| {
                self.events.cache_misses.inc();
                reader.get(key).inspect(|_| self.read_pool.pending.progress())
            };
            let read =
                names.iter().zip(known).map(|(name, it)| it.map_or_else(|| from_disk(name), Ok));
            let read = read.collect::<io::Result<Vec<_>>>()?;
            let live = self.live.read();
            if live.tree.has_changes_since(began) {
                let now = keys.iter().zip(read).map(|(key, read)| live.tree.confirm(key, read));
                return Ok((now.collect(), live.meta.applied()));
            }
        }
    }
}
