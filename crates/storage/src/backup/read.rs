//! Reading a backup from its first byte to its last.

use std::fmt;
use std::io::Read;

use sha2::{Digest as _, Sha256};
use tenure_state_machine::{Counters, Name, Record, codec, snapshot};

use super::blocks::Unpacker;
use super::{BackupError, CALENDAR_SINCE, Header, VERSION};

/// Reads a backup record by record, and checks it on the way. Only after
/// [`Reader::record`] has returned none is all of it known to be right.
pub struct Reader<R> {
    header: Header,
    file: Option<Unpacker<R>>,
    state: Option<snapshot::Reader>,
    counters: Counters,
    hash: Sha256,
    summary: Option<Summary>,
    /// Empty before the last record.
    pub(super) calendar: Vec<u8>,
}

/// What is known of a backup that was read to its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// The number of records.
    pub records: u64,
    /// The size of the file, in bytes.
    pub bytes: u64,
    /// The hash of the state, in hex: the same that a node's snapshot at this log position has.
    pub hash: String,
    /// Whether the backup may lack writes that were acknowledged before it was saved.
    pub is_stale: bool,
}

impl<R: Read> Reader<R> {
    /// Reads the beginning of a backup.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn new(file: R) -> Result<Self, BackupError> {
        let mut file = Unpacker::new(file)?;
        let sealed = file.chunk()?;
        let header = codec::unseal(VERSION, &sealed);
        let header = header.map_err(|error| BackupError::header(file.block_at, &error))?;
        let mut hash = Sha256::new();
        let first = state_chunk(&mut file, &mut hash)?;
        let state = snapshot::Reader::new(&first);
        let state = state.map_err(|error| BackupError::state(file.block_at, &error))?;
        let counters = state.counters().clone();
        let (file, state) = (Some(file), Some(state));
        Ok(Self { header, file, state, counters, hash, summary: None, calendar: Vec::new() })
    }

    /// What the backup says of its cluster.
    #[must_use]
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The state without its records.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// As [`Summary::is_stale`], which is known from the beginning.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        let at_end = || self.summary.as_ref().is_some_and(|summary| summary.is_stale);
        self.file.as_ref().map_or_else(at_end, |file| file.is_stale)
    }

    /// How many bytes of the file were read.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.file.as_ref().map_or(0, Unpacker::position)
    }

    /// Reads the next record, in the order of names. None after the last one: then the whole file
    /// was checked.
    ///
    /// # Errors
    /// [`BackupError`].
    pub fn record(&mut self) -> Result<Option<(Name, Record)>, BackupError> {
        let (Some(file), Some(state)) = (&mut self.file, &mut self.state) else { return Ok(None) };
        let chunk = state_chunk(file, &mut self.hash)?;
        let record = state.record(&chunk);
        let record = record.map_err(|error| BackupError::state(file.block_at, &error))?;
        if record.is_none() {
            self.finish()?;
        }
        Ok(record)
    }

    /// What is known after the last record. None before that.
    #[must_use]
    pub fn summary(&self) -> Option<&Summary> {
        self.summary.as_ref()
    }

    fn finish(&mut self) -> Result<(), BackupError> {
        let (Some(mut file), Some(state)) = (self.file.take(), self.state.take()) else {
            return Ok(());
        };
        let last = state_chunk(&mut file, &mut self.hash)?;
        let records = state.finish(&last);
        let records = records.map_err(|error| BackupError::state(file.block_at, &error))?;
        if self.counters.version >= CALENDAR_SINCE {
            self.calendar = file.chunk()?;
        }
        let is_stale = file.is_stale;
        let bytes = file.finish()?;
        let hash = snapshot::hex(&self.hash.finalize_reset());
        self.summary = Some(Summary { records, bytes, hash, is_stale });
        Ok(())
    }
}

/// Reads a chunk of the logical snapshot. Its hash includes the lengths of the chunks.
fn state_chunk<R: Read>(file: &mut Unpacker<R>, hash: &mut Sha256) -> Result<Vec<u8>, BackupError> {
    let chunk = file.chunk()?;
    hash.update(u32::try_from(chunk.len()).unwrap_or(u32::MAX).to_le_bytes());
    hash.update(&chunk);
    Ok(chunk)
}

impl<R> fmt::Debug for Reader<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reader").field("header", &self.header).finish_non_exhaustive()
    }
}
