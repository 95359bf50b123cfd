//! The log's single writer. This is where an entry is synced to disk.
//!
//! Raft commits an entry once a majority has acknowledged it. A node that acknowledged before its
//! sync could lose the entry in a power cut, and the cluster could then grant the same lease twice.
//! So the writer reports an append to Raft only after the sync has returned.
//!
//! A sync costs about as much for many small entries as for one. The writer therefore takes the
//! writes that have queued up during the previous sync, and syncs them as one batch. This is *group
//! commit*. It needs no timer: an idle node syncs at once, and groups grow with the load.
//!
//! A failed write stops the node and is never retried. After a failed sync, the operating system
//! may have discarded the data, so a later successful sync would prove nothing.

use std::io;
use std::ops::ControlFlow;
use std::sync::Arc;

use openraft::storage::IOFlushed;
use tenure_state_machine::ClusterVersion;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::disk::{Batch, Durability, Family};
use crate::encoded;
use crate::types::{LogEntry, TypeConfig, command_bytes};
use crate::work::{Queue, Work, Worker, Workers};

use super::Shared;
use super::compressed::Compressor;
use super::stored::{self, COMMITTED};
use super::zeros_ahead::ZerosAhead;

/// A group takes no more writes once it has this many bytes. Syncing that much takes tens of
/// milliseconds.
const GROUP_BYTES: usize = 8 * 1024 * 1024;

/// The handle of the writer. Dropping it waits until all submitted writes are done.
#[derive(Debug)]
pub(super) struct Writer(Worker<Write>);

/// A write that is queued for the writer.
pub(super) struct Write {
    sequence: u64,
    batch: Batch,
    done: Completion,
}

/// The entries of one append. The writer encodes them, so that compression does not delay Raft.
pub(super) struct Appended {
    pub(super) entries: Vec<LogEntry>,
    /// The cluster version that was needed to open the log before this append.
    pub(super) version: ClusterVersion,
    pub(super) flushed: IOFlushed<TypeConfig>,
}

/// Who is notified when a write is durable or has failed.
pub(super) enum Completion {
    /// openraft, through its callback.
    Append(Appended),
    /// A caller that waits for the write.
    Reply(oneshot::Sender<io::Result<()>>),
    /// Nobody.
    Ignored,
}

impl Writer {
    pub(super) fn start(workers: &Workers, shared: Arc<Shared>) -> io::Result<Self> {
        let (zeros, compressor) = Default::default();
        workers.start("log", GroupCommit { shared, zeros, compressor }).map(Self)
    }

    pub(super) fn send(&self, sequence: u64, batch: Batch, done: Completion) -> io::Result<()> {
        self.0.submit(Write { sequence, batch, done }).ok_or_else(stopped)
    }
}

/// The error of a write that was submitted after the writer had ended.
pub(super) fn stopped() -> io::Error {
    io::Error::other("the log's writer has stopped")
}

/// The writer's loop, which syncs one group at a time. It ends when the last handle of the log is
/// dropped, or at the first failed write.
struct GroupCommit {
    shared: Arc<Shared>,
    zeros: ZerosAhead,
    compressor: Compressor,
}

impl Work for GroupCommit {
    type Item = Write;

    fn process(&mut self, first: Write, more: &mut Queue<Write>) -> ControlFlow<()> {
        let shared = &self.shared;
        let (mut group, mut bytes) = (vec![first], 0);
        let permit = shared.permit_write();
        let gathered = gather(&mut group, more, &mut self.compressor);
        let written = shared.fail.check().and(gathered).and_then(|(mut batch, entries)| {
            let last = group.last().map_or(0, |write| write.sequence);
            add_committed(shared, last, &mut batch)?;
            bytes = batch.bytes;
            *shared.writing.lock() = Some(Instant::now());
            // The sync. When this write returns successfully, the whole group is on disk.
            shared.counters.time(entries, bytes, || shared.db.write(batch, Durability::Synced))
        });
        *shared.writing.lock() = None;
        let written = shared.fail.guard("the log could not be written", written);
        drop(permit);
        finish(shared, group, &written);
        if written.is_err() {
            return ControlFlow::Break(());
        }
        self.zeros.after_group(shared, bytes);
        ControlFlow::Continue(())
    }

    fn finish(&mut self) {
        let shared = &self.shared;
        let mut last = Batch::default();
        let written = shared.fail.check().and_then(|()| add_committed(shared, u64::MAX, &mut last));
        if written.is_ok() && !last.changes.is_empty() {
            let written = shared.db.write(last, Durability::Synced);
            drop(shared.fail.guard("the log could not be written", written));
        }
    }
}

/// Adds the committed log id to a batch, if that entry is in this batch or an earlier one. Otherwise
/// a crash could leave an id that points past the end of the log.
///
/// The id needs no sync of its own: if it is lost, a restarted node applies fewer entries until a
/// leader tells it the committed index.
fn add_committed(shared: &Shared, sequence: u64, batch: &mut Batch) -> io::Result<()> {
    if let Some(committed) = shared.memory.write().take_committed(sequence) {
        batch.put(Family::Meta, COMMITTED, stored::seal(&encoded::LogId::from(committed))?);
    }
    Ok(())
}

/// Adds queued writes to `group`, which starts with one write. Returns the combined batch and the
/// number of log entries in it.
fn gather(
    group: &mut Vec<Write>,
    writes: &mut Queue<Write>,
    compressor: &mut Compressor,
) -> io::Result<(Batch, u64)> {
    let (mut batch, mut count, mut bytes) = (Batch::default(), 0, 0);
    while let Some(write) = group.last_mut() {
        batch.extend(std::mem::take(&mut write.batch));
        if let Completion::Append(Appended { entries, version, .. }) = &mut write.done {
            for entry in std::mem::take(entries) {
                let sealed = stored::seal_entry(&entry, *version, compressor)?;
                batch.put(Family::Logs, stored::key(entry.log_id.index), sealed);
                (count, bytes) = (count + 1, bytes + command_bytes(&entry));
            }
        }
        if batch.bytes.max(bytes) >= GROUP_BYTES {
            break;
        }
        match writes.try_recv() {
            Ok(next) => group.push(next),
            Err(_) => break,
        }
    }
    Ok((batch, count))
}

/// Reports the result of a group to openraft and to waiting callers.
fn finish(shared: &Shared, group: Vec<Write>, written: &io::Result<()>) {
    let result = || match written {
        Ok(()) => Ok(()),
        Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
    };
    let mut evicted = Vec::new();
    if let (Ok(()), Some(last)) = (written, group.last()) {
        debug_assert_eq!(
            *shared.durable.borrow() + group.len() as u64,
            last.sequence,
            "writes in order"
        );
        let mut memory = shared.memory.write();
        evicted = memory.mark_durable(last.sequence);
        shared.times.passed(memory.first_pending(), |times| &mut times.synced);
        shared.latency.lock().synced(memory.submitted > last.sequence);
        drop(memory);
        shared.durable.send_replace(last.sequence);
    }
    for write in group {
        match write.done {
            Completion::Append(appended) => appended.flushed.io_completed(result()),
            // The send fails if the caller has stopped waiting, which is harmless.
            Completion::Reply(reply) => drop(reply.send(result())),
            Completion::Ignored => {}
        }
    }
    // Free the evicted entries last, so that the commit does not wait for that.
    drop(evicted);
}
