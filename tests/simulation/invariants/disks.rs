//! What any node has applied is committed by Raft's own rule (Raft, 5.4.2), judged by what the
//! disks have synced. It trusts nothing that a node believes.
//!
//! Only the last applied entry is checked. A disk that has it has all entries before it (Raft, 5.3).

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use openraft::EntryPayload;
use tenure_storage::{LogEntry, StoredMembership, encoded};

use crate::machine::{DIR, Machine};

/// Follows the logs on all disks, whether their nodes run or not.
#[derive(Debug, Default)]
pub(super) struct Disks {
    logs: BTreeMap<u64, Log>,
    /// Logs of disks that were wiped or put back. They still count: Raft cannot know of that.
    lost: Vec<(u64, Log)>,
    /// The last entry that any node has applied.
    applied: Option<encoded::LogId>,
    /// The voters at that entry: two sets during a change, the new one last.
    voters: Vec<BTreeSet<u64>>,
    /// The index of the entry that has set them.
    voters_since: u64,
    /// The voters of each change without a joint step, by the term and the index of its entry.
    direct: BTreeMap<(u64, u64), BTreeSet<u64>>,
    /// The writes of all disks at the last check. None if there is another reason to check.
    writes: Option<u64>,
}

/// The synced part of one log, from the last applied entry on.
#[derive(Debug, Default)]
struct Log {
    /// The term of its vote.
    term: u64,
    /// Entries before this index are purged, because a snapshot has them.
    first: u64,
    entries: BTreeMap<u64, Stored>,
}

#[derive(Debug, Clone, Copy)]
struct Stored {
    term: u64,
    /// Whether it came before any vote of a later term. Only such a copy can commit it.
    is_in_term: bool,
}

impl Disks {
    /// Takes the next entry that any node has applied.
    pub(super) fn applied(&mut self, entry: &LogEntry) {
        if let EntryPayload::Membership(members) = &entry.payload {
            self.voters.clone_from(members.get_joint_config());
            self.voters_since = entry.log_id.index;
        }
        self.applied = Some(entry.log_id.into());
        self.writes = None;
    }

    /// Takes the last membership in the log of a node.
    pub(super) fn appended(&mut self, members: &StoredMembership) {
        if let (Some(id), [voters]) =
            (members.log_id(), &members.membership().get_joint_config()[..])
        {
            let at = (id.committed_leader_id().term, id.index);
            self.direct.entry(at).or_insert_with(|| voters.clone());
        }
    }

    /// The disk of this node loses what it has synced.
    pub(super) fn replaced(&mut self, id: u64) {
        self.lost.extend(self.logs.remove_entry(&id));
    }

    pub(super) fn check(&mut self, machines: &BTreeMap<u64, Arc<Machine>>) -> Result<(), String> {
        let writes = machines.values().map(|machine| machine.disk.writes()).sum();
        if self.writes.replace(writes) == Some(writes) {
            return Ok(());
        }
        let from = self.applied.map_or(0, |applied| applied.index);
        // A foreign disk is there for a while, and then the node's own one comes back.
        for (id, machine) in machines.iter().filter(|(_, machine)| !machine.is_foreign()) {
            let read = self.logs.entry(*id).or_default().read(machine, from);
            read.map_err(|error| format!("applied is committed: the log of node {id}: {error}"))?;
        }
        let Some(applied) = self.applied else { return Ok(()) };
        super::holds(self.is_committed(applied), || {
            let Self { voters, logs, .. } = self;
            format!(
                "applied is committed: {applied:?} is applied, and the disks of {voters:?} have {logs:?}"
            )
        })
    }

    /// Whether a quorum has stored this entry in its own term, or a later entry that follows it.
    fn is_committed(&self, applied: encoded::LogId) -> bool {
        let logs = self.logs.iter().chain(self.lost.iter().map(|(id, log)| (id, log)));
        let (purged, logs): (Vec<_>, Vec<_>) = logs
            .filter(|(_, log)| log.first > applied.index || log.stored(applied).is_some())
            .partition(|(_, log)| log.first > applied.index);
        let commits = |entry: encoded::LogId| {
            let is_in_term = |log: &Log| log.stored(entry).is_some_and(|stored| stored.is_in_term);
            let counted = logs.iter().filter(|(_, log)| is_in_term(log)).chain(&purged);
            let ids = counted.map(|(id, _)| **id).collect();
            self.is_quorum(&ids, applied.index) || self.is_next_quorum(&ids, entry)
        };
        let later = logs.iter().flat_map(|(_, log)| log.entries.range(applied.index + 1..));
        let mut later =
            later.map(|(index, stored)| encoded::LogId { term: stored.term, index: *index });
        commits(applied) || later.any(commits)
    }

    /// A leader counts by the last voters in its log. After the entry that begins a change, these may
    /// be the new ones alone.
    fn is_quorum(&self, ids: &BTreeSet<u64>, index: u64) -> bool {
        let counted = if index > self.voters_since { 1 } else { self.voters.len() };
        let mut voters = self.voters.iter().rev().take(counted);
        voters.all(|voters| 2 * voters.intersection(ids).count() > voters.len())
    }

    /// A change of one voter has no joint step, and its leader counts earlier entries by the new voters
    /// too (Raft thesis, 4.1). That is safe only if no majority of the old ones lacks the entry.
    fn is_next_quorum(&self, ids: &BTreeSet<u64>, entry: encoded::LogId) -> bool {
        let mut later = self.direct.range((entry.term, entry.index + 1)..(entry.term + 1, 0));
        let twice = |voters: &BTreeSet<u64>| 2 * voters.intersection(ids).count();
        later.next().is_some_and(|(_, new)| twice(new) > new.len())
            && self.voters.iter().all(|old| twice(old) >= old.len())
    }
}

impl Log {
    fn stored(&self, entry: encoded::LogId) -> Option<Stored> {
        self.entries.get(&entry.index).copied().filter(|stored| stored.term == entry.term)
    }

    fn read(&mut self, machine: &Machine, from: u64) -> std::io::Result<()> {
        let synced = machine.disk.synced_log(Path::new(DIR), from)?;
        let entries = synced.entries.iter().map(|entry| {
            let new = Stored { term: entry.term, is_in_term: self.term <= entry.term };
            (entry.index, self.stored(*entry).unwrap_or(new))
        });
        *self = Self { term: synced.term, first: synced.first, entries: entries.collect() };
        Ok(())
    }
}
