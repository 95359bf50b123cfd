//! The durable part of a log, for tests that check what a power cut would leave.

use std::io;

use crate::disk::Database;
use crate::encoded;

use super::stored;

/// What a simulated disk has synced of a log.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct SyncedLog {
    /// The term of the vote, or 0.
    pub term: u64,
    /// The index of the first entry; if there is none, of the next one. Earlier ones are purged.
    pub first: u64,
    /// The ids of the entries that were asked for.
    pub entries: Vec<encoded::LogId>,
}

impl SyncedLog {
    /// Reads the entries from index `from` on.
    pub(crate) fn read(db: &dyn Database, from: u64) -> io::Result<Self> {
        let vote = stored::read_meta::<encoded::Vote>(db, stored::VOTE)?;
        let purged = stored::read_meta::<encoded::LogId>(db, stored::PURGED)?;
        let first = purged.map_or(0, |purged| purged.index + 1);
        let mut entries = Vec::new();
        stored::check(db, from.max(first), &mut |id, _| entries.push(id.into()))?;
        Ok(Self { term: vote.map_or(0, |vote| vote.term), first, entries })
    }
}
