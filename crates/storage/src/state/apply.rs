//! Applies committed entries to the state.
//!
//! Entries are applied in *steps* of up to [`STEP_ENTRIES`]. A step loads the records that its
//! commands name, runs the state machine in a transaction, and then publishes all of its changes to
//! readers at once.
//!
//! A step changes only memory. Its entries are already durable in the log, so the response does not
//! wait for a second sync. A later flush writes the changes to the database, together with the id
//! of the last applied entry. After a crash, the node replays the entries after that one.

use std::io;
use std::sync::Arc;

use futures_util::future::try_join_all;
use openraft::EntryPayload;
use openraft::storage::{ApplyResponder, EntryResponder};
use parking_lot::MutexGuard;
use tenure_state_machine::{Answers, Command, Name, apply};

use crate::disk::Durability;
use crate::observe::Changes;
use crate::types::{Applied, AppliedAnswers, LogEntry, StoredMembership, TypeConfig, founding};

use super::catalog::{self, Catalog};
use super::entries::AppliedEntry;
use super::key::Key;
use super::reads::AHEAD_BYTES;
use super::txn::Txn;
use super::{Changed, Meta, Shared, StateStore, memtables};

/// The maximum number of entries in one step.
pub(super) const STEP_ENTRIES: usize = 256;
/// A step takes no more entries once its commands have this many bytes.
pub(super) const STEP_BYTES: usize = 4 * 1024 * 1024;

/// Names of the records that the entries address. A purge names no records.
pub(crate) fn names<'a>(entries: impl IntoIterator<Item = &'a LogEntry>) -> Vec<&'a Name> {
    entries.into_iter().flat_map(commands).flat_map(Command::names).collect()
}

fn commands(entry: &LogEntry) -> &[Command] {
    match &entry.payload {
        EntryPayload::Normal(entry) => &entry.commands,
        EntryPayload::Blank | EntryPayload::Membership(_) => &[],
    }
}

/// The responder of an entry, and the answers to send through it.
type Answered = (ApplyResponder<TypeConfig>, Answers);

/// The results of a step that has been applied, but is not yet visible to readers.
struct AppliedStep {
    meta: Meta,
    changes: Vec<(Key, Changed)>,
    purged_ms: u64,
    answered: Vec<Answered>,
    watched: Vec<AppliedAnswers>,
}

impl StateStore {
    /// Applies one step. It runs on the current task unless the state machine may have to read the
    /// disk. Returns the answers to send, and the size of the active memtable in bytes.
    pub(super) async fn apply_step(
        &self,
        step: Vec<EntryResponder<TypeConfig>>,
    ) -> io::Result<(Vec<Answered>, usize)> {
        self.shared.fail.check()?;
        let (meta, mut txn) = {
            let live = self.shared.live.read();
            (live.meta.clone(), Txn::new(&live.tree, &names(step.iter().map(|(entry, _)| entry))))
        };
        txn.load_cached();
        self.load_missing(&mut txn).await?;
        let is_purge = |command| matches!(command, &Command::Purge(_));
        let purges = step.iter().any(|(entry, _)| commands(entry).iter().any(is_purge));
        let results = if purges || !txn.missing.is_empty() {
            self.blocking(move |state| state.shared.apply_entries(meta, txn, step)).await?
        } else {
            self.shared.apply_entries(meta, txn, step)?
        };
        Ok(self.shared.publish(results))
    }

    /// Reads the missing records from disk, on several threads. Each thread stops at
    /// [`AHEAD_BYTES`], and its remaining records stay missing.
    async fn load_missing(&self, txn: &mut Txn) -> io::Result<()> {
        let missing = std::mem::take(&mut txn.missing);
        self.shared.events.cache_misses.inc_by(missing.len() as u64);
        let mut reads = Vec::new();
        for part in missing.chunks(self.shared.read_pool.part(missing.len())) {
            let (part, reader, mut bytes) = (part.to_vec(), txn.view.reader.clone(), 0);
            let read = move |key: Key| {
                let known = (bytes < AHEAD_BYTES).then(|| reader.get(&key)).transpose()?;
                bytes += known.iter().flatten().map(|record| record.size()).sum::<usize>();
                Ok((key, known))
            };
            reads.push(self.workers.run(|| part.into_iter().map(read).collect()));
        }
        let parts: Vec<Vec<_>> = try_join_all(reads).await?;
        parts.into_iter().flatten().for_each(|(key, known)| txn.load(key, known));
        Ok(())
    }
}

impl Shared {
    /// Runs the state machine on each entry of the step. The changes stay in the transaction.
    fn apply_entries(
        &self,
        mut meta: Meta,
        mut txn: Txn,
        step: Vec<EntryResponder<TypeConfig>>,
    ) -> io::Result<AppliedStep> {
        let mut answered = Vec::with_capacity(step.len());
        let (is_watched, mut watched) = (self.answers.receiver_count() > 0, Vec::new());
        for (entry, responder) in step {
            let answers = self.apply_entry(&mut meta, &mut txn, &entry)?;
            match responder {
                Some(responder) => answered.push((responder, answers)),
                None if is_watched => watched.push((entry.log_id, Arc::new(answers))),
                None => {}
            }
        }
        Ok(AppliedStep {
            meta,
            purged_ms: txn.purged_ms,
            changes: txn.into_changes(),
            answered,
            watched,
        })
    }

    /// Makes a step visible. Its records, log id and clock change under one lock, so a reader never
    /// sees part of a step.
    fn publish(&self, results: AppliedStep) -> (Vec<Answered>, usize) {
        let AppliedStep { meta, changes, purged_ms, answered, watched } = results;
        let applied = meta.applied();
        let names: Vec<Name> = changes.iter().map(|(key, _)| Name::clone(key)).collect();
        let active_bytes = {
            let mut live = self.live.write();
            debug_assert!(live.meta.applied < meta.applied, "exact prefix: a step goes back");
            live.meta = meta;
            live.tree.purged(purged_ms);
            live.tree.merge(changes)
        };
        self.notify(applied, Some(&names));
        // An error means that the last receiver is gone.
        watched.into_iter().for_each(|answers| drop(self.answers.send(answers)));
        (answered, active_bytes)
    }

    fn apply_entry(&self, meta: &mut Meta, txn: &mut Txn, entry: &LogEntry) -> io::Result<Answers> {
        let next = meta.applied.map_or(0, |applied| applied.index + 1);
        if entry.log_id.index != next || Some(entry.log_id) < meta.applied {
            let why = format!("SA1: {} instead of index {next}", entry.log_id);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        meta.advance(entry.log_id);
        meta.founding = meta.founding.or_else(|| founding(entry));
        match &entry.payload {
            EntryPayload::Normal(entry) => {
                let commands = u64::try_from(entry.commands.len()).unwrap_or(u64::MAX);
                self.counters.commands.inc_by(commands);
                meta.place(entry);
                let answers = apply(&mut meta.counters, txn, entry)?;
                let unfinished = std::mem::take(&mut txn.unfinished);
                if let Some(observer) = self.entry_observer.get() {
                    observer.applied(&AppliedEntry {
                        index: next,
                        entry,
                        answers: &answers,
                        unfinished: &unfinished,
                        name_key: meta.counters.name_key.as_ref(),
                    });
                }
                Ok(answers)
            }
            EntryPayload::Membership(membership) => {
                meta.set_membership(StoredMembership::new(Some(entry.log_id), membership.clone()));
                Ok(Answers::default())
            }
            EntryPayload::Blank => Ok(Answers::default()),
        }
    }

    /// Flushes everything that is applied now, and blocks until it is written. If the write
    /// fails, the node stops. While the caller holds the returned lock, nothing else is flushed.
    pub(super) fn flush(&self) -> io::Result<MutexGuard<'_, Meta>> {
        let mut flushed = self.flushed.lock();
        let written = self.write_memtable(&mut flushed);
        self.fail.guard_state("the state could not be written", written)?;
        Ok(flushed)
    }

    /// Writes the changes since the last flush. The lock on `flushed` keeps flushes in order.
    fn write_memtable(&self, flushed: &mut Meta) -> io::Result<()> {
        self.fail.check()?;
        let (reader, immutable, meta) = {
            let mut live = self.live.write();
            if live.meta == *flushed {
                return Ok(());
            }
            (live.tree.reader(), live.tree.freeze(), live.meta.clone())
        };
        debug_assert!(flushed.applied <= meta.applied, "exact prefix: a flush goes back");
        let mut catalog = reader.catalog();
        if catalog.is_none() && meta.counters.version >= catalog::SINCE {
            reader.configure(true)?;
            catalog = Some(Catalog::begin());
        }
        let mut batch = memtables::batch(&immutable, reader.db(), catalog.as_mut())?;
        reader.expiries().flushed(&immutable, meta.counters.clock_ms);
        meta.write(&mut batch)?;
        meta.write_tables(flushed, &mut batch)?;
        drop(immutable);
        reader.db().write(batch, Durability::Buffered)?;
        *flushed = meta;
        reader.set_catalog(catalog);
        let old = self.live.write().tree.finish_flush();
        drop(old);
        Ok(())
    }

    /// Publishes the applied position and notifies the observer, if one is set.
    pub(super) fn notify(&self, applied: Applied, names: Option<&[Name]>) {
        self.applied.send_replace(applied);
        if let Some(observer) = self.observer.get() {
            observer.changed(&Changes { applied, names });
        }
    }
}
