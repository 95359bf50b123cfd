//! The log's format on disk.

use std::borrow::Cow;
use std::io;
use std::ops::{ControlFlow, Range};

use openraft::entry::RaftEntry;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state_machine::ClusterVersion;
use tenure_state_machine::codec::{self, DecodeError, Unsealed};

use super::compressed::{self, Compressed, Compressor, Head};
use crate::disk::{Database, Family};
use crate::encoded;
use crate::types::{LogEntry, LogId};

/// The format of sealed values in the log's database.
const VERSION: u8 = 1;
/// The first byte of a *stuffed* value. The same byte also follows each run of at most [`RUN`]
/// bytes, so that the value has no long run of zeros.
const STUFFED: u8 = 2;
/// Bytes between two such bytes. So a sector of the log that is all zeros was never written:
/// `src/rocks/wal.rs` relies on it after a power cut.
const RUN: usize = 255;

pub(super) const VOTE: &[u8] = b"vote";
pub(super) const PURGED: &[u8] = b"purged";
pub(super) const COMMITTED: &[u8] = b"committed";
/// The cluster clock in the last backup that this node has written.
pub(super) const BACKED_UP: &[u8] = b"backup";
/// See [`super::LogStore::calendar`].
pub(super) const CALENDAR: &[u8] = b"calendar";
/// The key of the cluster version that a build must know to read this directory. A missing value
/// means the first version.
pub(super) const REQUIRED_VERSION: &[u8] = b"needs";
/// A value without a meaning: see [`super::LogStore::sync`].
pub(super) const BARRIER: &[u8] = b"barrier";

pub(super) fn key(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

pub(super) fn damaged(what: &str, error: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what}: {error}"))
}

pub(super) fn seal<T: Serialize>(value: &T) -> io::Result<Vec<u8>> {
    codec::seal(VERSION, value).map(without_zero_sectors).map_err(io::Error::other)
}

/// `version` is the cluster version that a build must know to open the log before this entry.
pub(super) fn seal_entry(
    entry: &LogEntry,
    version: ClusterVersion,
    compressor: &mut Compressor,
) -> io::Result<Vec<u8>> {
    let plain = Unsealed::of(&encoded::Entry::from(entry)).map_err(io::Error::other)?;
    let encoding = (version >= compressed::SINCE).then_some(plain.encoding());
    let sealed = match encoding.and_then(|it| compressor.compress(entry.log_id.into(), it)) {
        Some(smaller) => codec::seal(compressed::VERSION, &smaller).map_err(io::Error::other)?,
        None => plain.seal(VERSION),
    };
    Ok(without_zero_sectors(sealed))
}

fn without_zero_sectors(sealed: Vec<u8>) -> Vec<u8> {
    // A sector (512 bytes) of zeros would contain at least one of these chunks.
    if sealed.as_chunks().0.contains(&[0; RUN]) { stuff(&sealed) } else { sealed }
}

fn stuff(sealed: &[u8]) -> Vec<u8> {
    let mut stuffed = Vec::with_capacity(sealed.len() + sealed.len() / RUN + 2);
    stuffed.push(STUFFED);
    for run in sealed.chunks(RUN) {
        stuffed.extend_from_slice(run);
        stuffed.push(STUFFED);
    }
    stuffed
}

fn unstuff(bytes: &[u8]) -> Cow<'_, [u8]> {
    let Some((&STUFFED, stuffed)) = bytes.split_first() else { return bytes.into() };
    let runs = stuffed.chunks(RUN + 1).filter_map(<[u8]>::split_last);
    runs.map(|(_, run)| run).collect::<Vec<_>>().concat().into()
}

fn unseal<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    codec::unseal(VERSION, &unstuff(bytes))
}

pub(super) fn read_meta<T: DeserializeOwned>(
    db: &dyn Database,
    name: &[u8],
) -> io::Result<Option<T>> {
    let stored = db.get(Family::Meta, name)?;
    let what = || format!("the log's {}", String::from_utf8_lossy(name));
    stored.map(|bytes| unseal(&bytes).map_err(|error| damaged(&what(), error))).transpose()
}

/// The cluster version that a build must know to open this log.
pub(crate) fn required_version(db: &dyn Database) -> io::Result<ClusterVersion> {
    Ok(read_meta(db, REQUIRED_VERSION)?.unwrap_or_default())
}

pub(super) fn unseal_entry(index: u64, bytes: &[u8]) -> io::Result<LogEntry> {
    let entry = decode_entry(&unstuff(bytes));
    let entry = entry.map_err(|error| damaged(&format!("log entry {index}"), error))?;
    let entry = entry.into_log_entry()?;
    check_index(index, entry.index())?;
    Ok(entry)
}

fn decode_entry(sealed: &[u8]) -> Result<encoded::Entry, Box<dyn std::error::Error>> {
    if !is_compressed(sealed) {
        return Ok(codec::unseal(VERSION, sealed)?);
    }
    let compressed: Compressed = codec::unseal(compressed::VERSION, sealed)?;
    Ok(codec::decode(&compressed.encoding()?)?)
}

fn is_compressed(sealed: &[u8]) -> bool {
    sealed.first() == Some(&compressed::VERSION)
}

/// Checks the whole entry by its checksum, and decodes only its id. Also returns its size before
/// compression.
fn unseal_id(index: u64, bytes: &[u8]) -> io::Result<(LogId, usize)> {
    let sealed = unstuff(bytes);
    let head = if is_compressed(&sealed) {
        let head =
            codec::check_seal(compressed::VERSION, &sealed).and_then(codec::decode_beginning);
        head.map(|head: Head| (head.id, head.bytes as usize))
    } else {
        let id = codec::check_seal(VERSION, &sealed).and_then(codec::decode_beginning);
        id.map(|id| (id, bytes.len()))
    };
    let (id, bytes) = head.map_err(|error| damaged(&format!("log entry {index}"), error))?;
    check_index(index, id.index)?;
    Ok((id.into(), bytes))
}

fn check_index(index: u64, found: u64) -> io::Result<()> {
    if found == index {
        return Ok(());
    }
    Err(damaged(&format!("log entry {index}"), format_args!("it says {found}")))
}

/// Called with an index and the sealed entry. Returns whether to continue.
type Visit<'a> = &'a mut dyn FnMut(u64, &[u8]) -> io::Result<ControlFlow<()>>;

/// Visits the stored entries from `first` on. Fails if an entry is missing.
fn scan(db: &dyn Database, first: u64, visit: Visit<'_>) -> io::Result<()> {
    let mut next = first;
    let mut failed = None;
    db.scan(Family::Logs, &key(first), &mut |key, value| {
        let index = key.try_into().map_or(u64::MAX, u64::from_be_bytes);
        let visited = if index == next {
            next = index + 1;
            visit(index, value)
        } else {
            Err(damaged("the log", format_args!("entry {next} is missing, {index} is there")))
        };
        visited.unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}

/// Reads entries until `take` returns false. Fails if one of them is missing.
pub(super) fn read(
    db: &dyn Database,
    indexes: Range<u64>,
    take: &mut dyn FnMut(LogEntry) -> bool,
) -> io::Result<()> {
    let mut next = indexes.start;
    let mut full = false;
    scan(db, indexes.start, &mut |index, value| {
        if index >= indexes.end {
            return Ok(ControlFlow::Break(()));
        }
        full = !take(unseal_entry(index, value)?);
        next = index + 1;
        Ok(if full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    if full || next == indexes.end {
        Ok(())
    } else {
        Err(damaged("the log", format_args!("entries {next} to {} are missing", indexes.end - 1)))
    }
}

/// Checks the place and the checksum of each entry from `first` on, without decoding its commands.
/// Calls `visit` with its id and its size in bytes before compression.
pub(super) fn check(
    db: &dyn Database,
    first: u64,
    visit: &mut dyn FnMut(LogId, usize),
) -> io::Result<()> {
    scan(db, first, &mut |index, value| {
        let (id, bytes) = unseal_id(index, value)?;
        visit(id, bytes);
        Ok(ControlFlow::Continue(()))
    })
}

/// Calls `visit` with each entry from `first` on.
pub(super) fn decode_from(
    db: &dyn Database,
    first: u64,
    visit: &mut dyn FnMut(&LogEntry),
) -> io::Result<()> {
    scan(db, first, &mut |index, value| {
        visit(&unseal_entry(index, value)?);
        Ok(ControlFlow::Continue(()))
    })
}
