//! The part of the log that is in memory: its bounds, and its last entries.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use openraft::entry::RaftEntry;
use tenure_state_machine::ClusterVersion;

use crate::budget::Budget;
use crate::disk::Database;
use crate::encoded;
use crate::types::{LogEntry, LogId, Vote, command_bytes, raised};

use super::stored;
use super::weight::Weight;

/// Durable entries that stay in memory, for followers that are a little behind.
const CACHED_ENTRIES: usize = 32 * 1024;
/// Approximate memory of an entry without its commands, in bytes.
const ENTRY_BYTES: usize = 128;

/// The log as submitted to the writer, durable or not.
#[derive(Debug, Default)]
pub(super) struct Memory {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// Committed ids that are not written yet, each with the sequence number of the last write
    /// submitted before it. That write may contain the entry, so the id is not written before it.
    unwritten_commits: VecDeque<(u64, LogId)>,
    pub(super) purged: Option<LogId>,
    /// The id of the last entry; if there is none, of the last purged one.
    pub(super) last: Option<LogId>,
    /// How many truncations and purges there were. A reader sees from it that entries were removed.
    pub(super) removals: u64,
    /// The sequence number of the last write submitted to the writer.
    pub(super) submitted: u64,
    /// The last entries of the log, contiguous up to `last`.
    tail: VecDeque<Cached>,
    tail_bytes: usize,
    pub(super) budget: Budget,
    pub(super) weight: Weight,
    /// Appends that may not be durable yet, oldest first.
    pending: VecDeque<Pending>,
    /// The cluster version of the state when it was opened or installed.
    pub(super) state_version: ClusterVersion,
    /// Entries in the log that raise the cluster version, by index.
    raises: Vec<(u64, ClusterVersion)>,
}

#[derive(Debug)]
struct Cached {
    entry: LogEntry,
    bytes: usize,
}

/// An append that may not be durable yet: its sequence number, and its first and last index.
#[derive(Debug)]
struct Pending {
    sequence: u64,
    first: u64,
    last: u64,
}

impl Memory {
    /// Checks the whole log. Decodes only the entries that are not known to be committed.
    pub(super) fn load(db: &dyn Database) -> io::Result<Self> {
        let log_id = |name| {
            let stored = stored::read_meta::<encoded::LogId>(db, name)?;
            Ok::<_, io::Error>(stored.map(LogId::from))
        };
        let purged = log_id(stored::PURGED)?;
        let vote = stored::read_meta::<encoded::Vote>(db, stored::VOTE)?;
        let mut memory = Self {
            vote: vote.map(Vote::try_from).transpose()?,
            committed: log_id(stored::COMMITTED)?,
            purged,
            last: purged,
            ..Self::default()
        };
        stored::check(db, memory.first(), &mut |id, bytes| {
            memory.last = Some(id);
            memory.weight.add(id.index, ENTRY_BYTES + bytes);
        })?;
        memory.raises = memory.load_raises(db)?;
        Ok(memory)
    }

    /// Only a truncation needs to know which entry has raised the version, and it removes no committed
    /// entry. So the stored version stands for all committed raises, unless there is a later raise.
    fn load_raises(&self, db: &dyn Database) -> io::Result<Vec<(u64, ClusterVersion)>> {
        let raises_from = |first| {
            let mut raises = Vec::new();
            stored::decode_from(db, first, &mut |entry| raises.extend(raise(entry)))
                .map(|()| raises)
        };
        if let Some(committed) = self.committed.filter(|id| id.index >= self.first())
            && raises_from(committed.index + 1)?.is_empty()
        {
            return Ok(vec![(committed.index, stored::required_version(db)?)]);
        }
        raises_from(self.first())
    }

    /// The index of the first entry; if there is none, of the next one.
    pub(super) fn first(&self) -> u64 {
        self.purged.map_or(0, |purged| purged.index + 1)
    }

    fn next(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    /// The sequence number of the last write with the entry at `index`, if it may not be durable
    /// yet.
    pub(super) fn pending_at(&self, index: u64) -> Option<u64> {
        let mut pending = self.pending.iter().rev();
        let found = pending.find(|pending| (pending.first..=pending.last).contains(&index));
        found.map(|pending| pending.sequence)
    }

    /// Splits a read of the entries with `first <= index < end`. Returns the indexes to read from
    /// disk, and the entries after them, which are in memory.
    pub(super) fn plan(&self, first: u64, end: u64, limit: usize) -> (Range<u64>, Vec<LogEntry>) {
        let (first, end) = (first.max(self.first()), end.min(self.next()));
        let cached = self.tail.front().map_or(self.next(), |cached| cached.entry.index());
        let skip = usize::try_from(first.saturating_sub(cached)).unwrap_or(usize::MAX);
        let mut reading = Reading::new(limit);
        for Cached { entry, bytes } in self.tail.iter().skip(skip) {
            if entry.index() >= end || !reading.take_sized(entry.clone(), *bytes) {
                break;
            }
        }
        (first..end.min(cached), reading.into_entries())
    }

    /// Each entry follows the one before it.
    pub(super) fn check_follows(&self, entries: &[LogEntry]) -> io::Result<()> {
        for (next, entry) in (self.next()..).zip(entries) {
            if entry.index() != next {
                let index = entry.index();
                return Err(stored::damaged("SL1", format_args!("{index} instead of {next}")));
            }
        }
        Ok(())
    }

    pub(super) fn append(&mut self, sequence: u64, entries: Vec<LogEntry>) {
        let first = self.next();
        for entry in entries {
            self.last = Some(entry.log_id());
            let bytes = size(&entry);
            self.tail_bytes += bytes;
            self.weight.add(entry.index(), bytes);
            self.tail.push_back(Cached { entry, bytes });
        }
        if let Some(last) = self.last.filter(|last| last.index >= first) {
            self.pending.push_back(Pending { sequence, first, last: last.index });
        }
        self.debug_assert_invariants();
    }

    /// The cluster version that a build must know to open this log: that of the state, or of an
    /// entry that raises it, even if that is not committed.
    pub(super) fn required_version(&self) -> ClusterVersion {
        let raised = self.raises.iter().map(|(_, version)| *version);
        raised.fold(self.state_version, ClusterVersion::max)
    }

    /// Like [`Memory::required_version`], without the entries that a new leader can still overwrite.
    pub(super) fn committed_version(&self) -> ClusterVersion {
        let committed = self.committed.map(|id| id.index);
        let raises = self.raises.iter().filter(|(index, _)| Some(*index) <= committed);
        raises.map(|(_, version)| *version).fold(self.state_version, ClusterVersion::max)
    }

    /// Records which entries raise the cluster version. Call this before they are appended.
    pub(super) fn add_raises(&mut self, entries: &[LogEntry]) {
        self.raises.extend(entries.iter().filter_map(raise));
    }

    /// Does nothing when there is no entry after `last`. Purged entries stay purged.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) {
        let keep = last.map_or(0, |last| last.index + 1).max(self.first());
        if keep >= self.next() {
            return;
        }
        self.removals += 1;
        self.weight.truncate(keep);
        self.raises.retain(|(index, _)| *index < keep);
        while self.tail.back().is_some_and(|cached| cached.entry.index() >= keep) {
            if let Some(cached) = self.tail.pop_back() {
                self.tail_bytes -= cached.bytes;
            }
        }
        self.last = if keep == self.first() { self.purged } else { last };
        self.debug_assert_invariants();
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        self.removals += 1;
        self.weight.purge(upto.index);
        while self.tail.front().is_some_and(|cached| cached.entry.index() <= upto.index) {
            self.pop_front();
        }
        if self.next() <= upto.index {
            self.last = Some(upto);
            // An installed snapshot has replaced the whole log, entries that never committed too.
            self.raises.clear();
        }
        self.purged = Some(upto);
        self.debug_assert_invariants();
    }

    pub(super) fn commit(&mut self, committed: LogId) {
        self.committed = Some(committed);
        if self.unwritten_commits.back().is_some_and(|(sequence, _)| *sequence == self.submitted) {
            self.unwritten_commits.pop_back();
        }
        self.unwritten_commits.push_back((self.submitted, committed));
    }

    /// The last committed id that may be written together with the write `sequence`, if it is new.
    pub(super) fn take_committed(&mut self, sequence: u64) -> Option<LogId> {
        let reached = self.unwritten_commits.partition_point(|(after, _)| *after <= sequence);
        self.unwritten_commits.drain(..reached).next_back().map(|(_, committed)| committed)
    }

    /// Marks the writes through `sequence` as durable. If memory has too many entries, returns the
    /// oldest durable ones. They take long to drop: do that without a lock.
    pub(super) fn mark_durable(&mut self, sequence: u64) -> Vec<LogEntry> {
        while self.pending.front().is_some_and(|pending| pending.sequence <= sequence) {
            self.pending.pop_front();
        }
        let (keep_from, mut evicted) = (self.first_pending(), Vec::new());
        while (self.tail.len() > CACHED_ENTRIES || self.tail_bytes > self.budget.log_tail())
            && self.tail.front().is_some_and(|front| front.entry.index() < keep_from)
        {
            evicted.extend(self.pop_front());
        }
        self.debug_assert_invariants();
        evicted
    }

    /// All entries before this index are durable.
    pub(super) fn first_pending(&self) -> u64 {
        // After a truncation a later append may have lower indexes than an earlier one.
        self.pending.iter().map(|pending| pending.first).min().unwrap_or(u64::MAX)
    }

    fn debug_assert_invariants(&self) {
        if !cfg!(debug_assertions) {
            return;
        }
        let (first, next) = (self.first(), self.next());
        let cached = self.tail.front().map_or(next, |cached| cached.entry.index());
        debug_assert!(
            first <= cached && cached + self.tail.len() as u64 == next,
            "contiguous log: {} entries from {cached} are not the end of {first}..{next}",
            self.tail.len()
        );
        debug_assert!(
            self.pending.front().is_none_or(|pending| cached <= pending.first.max(first)),
            "unsynced in memory: memory begins at {cached}"
        );
        debug_assert_eq!(self.tail.is_empty(), self.tail_bytes == 0, "zero when empty");
    }

    fn pop_front(&mut self) -> Option<LogEntry> {
        let Cached { entry, bytes } = self.tail.pop_front()?;
        self.tail_bytes -= bytes;
        Some(entry)
    }
}

/// The entries of one read, up to a limit in bytes. The first entry always fits.
pub(super) struct Reading {
    entries: Vec<LogEntry>,
    bytes: usize,
    limit: usize,
    full: bool,
}

impl Reading {
    pub(super) fn new(limit: usize) -> Self {
        Self { entries: Vec::new(), bytes: 0, limit, full: false }
    }

    /// Adds the entry and returns true, or returns false if the read is full.
    pub(super) fn take(&mut self, entry: LogEntry) -> bool {
        let bytes = size(&entry);
        self.take_sized(entry, bytes)
    }

    fn take_sized(&mut self, entry: LogEntry, bytes: usize) -> bool {
        self.bytes = self.bytes.saturating_add(bytes);
        self.full |= self.bytes > self.limit && !self.entries.is_empty();
        if !self.full {
            self.entries.push(entry);
        }
        !self.full
    }

    pub(super) fn extend(&mut self, entries: impl IntoIterator<Item = LogEntry>) {
        if !self.full {
            entries.into_iter().all(|entry| self.take(entry));
        }
    }

    pub(super) fn into_entries(self) -> Vec<LogEntry> {
        self.entries
    }
}

fn raise(entry: &LogEntry) -> Option<(u64, ClusterVersion)> {
    raised(entry).map(|version| (entry.index(), version))
}

/// Approximate memory of an entry, in bytes.
fn size(entry: &LogEntry) -> usize {
    ENTRY_BYTES + command_bytes(entry)
}

#[cfg(test)]
mod tests {
    use openraft::alias::LeaderIdOf;
    use openraft::vote::RaftLeaderIdExt;

    use super::*;
    use crate::types::TypeConfig;

    fn blanks(indexes: Range<u64>) -> Vec<LogEntry> {
        let leader = LeaderIdOf::<TypeConfig>::new_committed(1, 1);
        indexes.map(|index| LogEntry::new_blank(LogId::new(leader, index))).collect()
    }

    #[test]
    fn the_tail_is_bounded_but_keeps_what_is_not_durable() {
        let mut memory = Memory::default();
        let most = u64::try_from(CACHED_ENTRIES).unwrap();
        memory.append(1, blanks(0..most));
        memory.append(2, blanks(most..most + 1000));
        assert_eq!(
            memory.tail.len(),
            CACHED_ENTRIES + 1000,
            "unsynced in memory: nothing is durable"
        );
        memory.mark_durable(1);
        assert_eq!(memory.tail.len(), CACHED_ENTRIES);
        memory.append(3, blanks(most + 1000..3 * most));
        memory.mark_durable(2);
        let kept = memory.tail.front().map(|cached| cached.entry.index());
        assert_eq!(kept, Some(most + 1000), "unsynced in memory: the third append is not durable");
        memory.mark_durable(3);
        assert_eq!(memory.tail.len(), CACHED_ENTRIES);
        assert_eq!(memory.tail_bytes, memory.tail.iter().map(|cached| cached.bytes).sum::<usize>());
    }

    #[test]
    fn after_a_truncation_an_entry_is_pending_under_its_own_append() {
        let mut memory = Memory::default();
        memory.append(1, blanks(0..10));
        memory.truncate_after(blanks(4..5).first().map(RaftEntry::log_id));
        memory.append(3, blanks(5..7));
        assert_eq!((memory.pending_at(4), memory.pending_at(6)), (Some(1), Some(3)));
        assert_eq!(memory.tail.len(), 7);
        memory.mark_durable(3);
        assert_eq!((memory.pending_at(4), memory.pending_at(6)), (None, None));
    }

    #[test]
    fn a_read_stops_at_its_limit_but_has_at_least_one_entry() {
        let mut reading = Reading::new(300);
        reading.extend(blanks(0..9));
        assert_eq!(reading.into_entries().len(), 2);
        let mut reading = Reading::new(0);
        reading.extend(blanks(0..9));
        assert!(!reading.take(blanks(9..10).remove(0)), "there is a gap before it");
        assert_eq!(reading.into_entries().len(), 1);
    }
}
