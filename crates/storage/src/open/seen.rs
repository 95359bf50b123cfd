//! What a node remembers of the other voters, to notice one that has lost data.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_state_machine::{Reached, codec};

use super::meta::{VERSION, read_meta, write_meta};
use crate::data_dir::DirLock;
use crate::disk::Database;
use crate::fail::FailStop;
use crate::log::LogStore;

const SEEN: &[u8] = b"seen";
const REACHED: &[u8] = b"reached";
/// A voter's progress is written again after this many entries.
const WRITTEN_EVERY: u64 = 1000;

/// The voters that this node has seen, and how far each had come: a voter is seen when it votes or
/// acknowledges an append. A seen voter that comes back empty has lost its disk, and could vote
/// twice. One that comes back with an older log has an earlier copy of its disk.
#[derive(Debug)]
pub struct SeenVoters {
    db: Arc<dyn Database>,
    log: LogStore,
    fail: FailStop,
    seen: Mutex<BTreeMap<u64, Progress>>,
    _lock: DirLock,
}

/// The progress of a seen voter.
#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    now: Reached,
    /// The progress that was last written.
    written: Reached,
}

impl SeenVoters {
    pub(super) fn open(
        db: Arc<dyn Database>,
        log: LogStore,
        fail: FailStop,
        lock: DirLock,
    ) -> io::Result<Self> {
        let ids: BTreeSet<u64> = read_meta(&*db, SEEN)?.unwrap_or_default();
        let reached: BTreeMap<u64, Reached> = read_meta(&*db, REACHED)?.unwrap_or_default();
        let progress = |id| {
            let written = reached.get(&id).copied().unwrap_or_default();
            (id, Progress { now: written, written })
        };
        let seen = Mutex::new(ids.into_iter().map(progress).collect());
        Ok(Self { db, log, fail, seen, _lock: lock })
    }

    /// The highest term and index that a voter was seen with; none if it was never seen.
    #[must_use]
    pub fn reached(&self, id: u64) -> Option<Reached> {
        self.seen.lock().get(&id).map(|progress| progress.now)
    }

    /// Records that a voter was seen, and its progress. The first call for a voter blocks for one
    /// sync: when it returns, it is durable that the voter was seen. Its progress is written
    /// without waiting, for each new term and after each 1000 entries.
    ///
    /// # Errors
    /// If the disk fails; then the node stops.
    pub fn insert(&self, id: u64, reached: Reached) -> io::Result<()> {
        let mut seen = self.seen.lock();
        if let Some(progress) = seen.get_mut(&id) {
            progress.now = progress.now.max(reached);
            let Progress { now, written } = *progress;
            if now.term == written.term && now.index < written.index + WRITTEN_EVERY {
                return Ok(());
            }
            progress.written = now;
            let all: BTreeMap<u64, Reached> =
                seen.iter().map(|(id, progress)| (*id, progress.now)).collect();
            let sealed = codec::seal(VERSION, &all).map_err(io::Error::other)?;
            return self.log.submit_value(REACHED, sealed);
        }
        let ids: BTreeSet<u64> = seen.keys().copied().chain([id]).collect();
        let written = self.fail.check().and_then(|()| write_meta(&*self.db, SEEN, &ids));
        self.fail.guard("the log could not be written", written)?;
        seen.insert(id, Progress { now: reached, written: Reached::default() });
        Ok(())
    }
}
