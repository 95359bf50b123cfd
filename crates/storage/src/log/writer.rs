//! The log's only writer: it writes and syncs all waiting writes as one batch (group commit).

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
use super::stored::{self, COMMITTED};
use super::zeros_ahead::ZerosAhead;

/// A group is closed at this size, in bytes. Its sync takes some tens of milliseconds.
const GROUP_BYTES: usize = 8 * 1024 * 1024;

/// The handle of the writer. Dropping it waits until all submitted writes are done.
#[derive(Debug)]
pub(super) struct Writer(Worker<Write>);

/// A submitted write.
pub(super) struct Write {
    sequence: u64,
    batch: Batch,
    done: Completion,
}

/// Entries that the writer encodes itself, so that Raft's task does not wait for their compression.
pub(super) struct Appended {
    pub(super) entries: Vec<LogEntry>,
    /// The cluster version that a build must know to open the log before them.
    pub(super) version: ClusterVersion,
    pub(super) flushed: IOFlushed<TypeConfig>,
}

/// Where the result of a write goes when it is durable or has failed.
pub(super) enum Completion {
    /// To openraft.
    Append(Appended),
    /// To the caller, which waits for it.
    Reply(oneshot::Sender<io::Result<()>>),
    /// Nowhere: the caller does not wait.
    Ignored,
}

impl Writer {
    pub(super) fn start(workers: &Workers, shared: Arc<Shared>) -> io::Result<Self> {
        workers.start("log", GroupCommit { shared, zeros: ZerosAhead::default() }).map(Self)
    }

    pub(super) fn send(&self, sequence: u64, batch: Batch, done: Completion) -> io::Result<()> {
        self.0.submit(Write { sequence, batch, done }).ok_or_else(stopped)
    }
}

/// The error of a write that was submitted after the writer had ended.
pub(super) fn stopped() -> io::Error {
    io::Error::other("the log's writer has stopped")
}

/// Writes one group after the other. Ends when the last handle of the log is dropped, or at the
/// first failed write.
struct GroupCommit {
    shared: Arc<Shared>,
    zeros: ZerosAhead,
}

impl Work for GroupCommit {
    type Item = Write;

    fn process(&mut self, first: Write, more: &mut Queue<Write>) -> ControlFlow<()> {
        let shared = &self.shared;
        let (mut group, mut bytes) = (vec![first], 0);
        let permit = shared.permit_write();
        let gathered = gather(&mut group, more);
        let written = shared.fail.check().and(gathered).and_then(|(mut batch, entries)| {
            let last = group.last().map_or(0, |write| write.sequence);
            add_committed(shared, last, &mut batch)?;
            bytes = batch.bytes;
            *shared.writing.lock() = Some(Instant::now());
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

/// Adds the committed id to a batch. It needs no sync of its own: if it is lost, a restarted node
/// applies fewer entries until a leader sends the committed index. It is never written before its
/// entry.
fn add_committed(shared: &Shared, sequence: u64, batch: &mut Batch) -> io::Result<()> {
    if let Some(committed) = shared.memory.write().take_committed(sequence) {
        batch.put(Family::Meta, COMMITTED, stored::seal(&encoded::LogId::from(committed))?);
    }
    Ok(())
}

/// Adds the waiting writes to a group of one. Returns their batch, and the number of its entries.
fn gather(group: &mut Vec<Write>, writes: &mut Queue<Write>) -> io::Result<(Batch, u64)> {
    let (mut batch, mut count, mut bytes) = (Batch::default(), 0, 0);
    while let Some(write) = group.last_mut() {
        batch.extend(std::mem::take(&mut write.batch));
        if let Completion::Append(Appended { entries, version, .. }) = &mut write.done {
            for entry in std::mem::take(entries) {
                let sealed = stored::seal_entry(&entry, *version)?;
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
            // The caller may have stopped waiting. Then the send fails, and that is no error.
            Completion::Reply(reply) => drop(reply.send(result())),
            Completion::Ignored => {}
        }
    }
    // Last, so that the commit does not wait for it.
    drop(evicted);
}
