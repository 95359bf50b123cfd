//! Repairs RocksDB's write-ahead log after a crash in the middle of a write.
//!
//! Then the log file may have zeros where parts of the last record did not reach the disk. RocksDB
//! accepts a file that ends within its last record, but reports such zeros as damage.
//! The record may be cut off if it was never synced, because then no entry in it was acknowledged.
//! The file itself shows that:
//!
//! - A record is written only after the sync of the record before it has returned. So only
//!   the last record can be unsynced.
//! - RocksDB never reuses a log file. So a sector that did not reach the disk reads as
//!   zeros.
//! - No sector of a record is all zeros when it is written. [`crate::log`] breaks up long
//!   runs of zeros, a record ends with [`END`], and the header of each fragment has a type, which
//!   is not zero. RocksDB pads at most the last six bytes of a block with zeros, and only before a
//!   record.
//!
//! So a sector of zeros in a broken last record proves that the record was never synced. A broken
//! record without such a sector, or with another record after it, was damaged later: then the node
//! does not start. A disk that loses whole sectors after it has synced them is not detected.
//!
//! A file may also have zeros after its last record, so its length does not show where that record
//! ends. Two more rules follow from that:
//!
//! - A damaged header must not make those zeros look like a part of its fragment. An invalid header
//!   is torn only if one of its own sectors is missing. If the checksum matches with another length,
//!   the length is damaged.
//! - A killed process can stop at any byte of a sector. Its record then has zeros in place of
//!   [`END`], which no flipped bit can cause.
//!
//! [`verdict::CASES`] states these rules as one table.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::list;
use crate::data_dir::WRITTEN;

mod fragment;
mod lost;
#[cfg(test)]
mod tests;
mod verdict;
mod watch;

use fragment::{
    BLOCK, FIRST, FULL, HEADER, LAST, MIDDLE, TYPE, block_end, checksum, header, intact, masked,
    sequence,
};
pub(super) use lost::find_lost;
use verdict::{Sign, Verdict};
pub(super) use watch::Watch;

/// A disk writes a sector of this size, in bytes, completely or not at all. Larger units consist of
/// them.
const SECTOR: usize = 512;

/// The sequence numbers of two records in one file differ by less than this: each entry takes at
/// least a byte, and the file is smaller.
const MOST_APART: u64 = 1 << 30;

/// The file that has the name of the manifest.
const CURRENT: &str = "CURRENT";

/// The last byte of each record.
pub(super) const END: u8 = 0xff;

/// Cuts off the last record of the newest log file in `dir`, and of the manifest, if it was not
/// synced before the power cut. Returns whether it cut off any. The cut is durable then.
pub(super) fn cut_unsynced(dir: &Path) -> io::Result<bool> {
    let mut is_cut = false;
    for path in newest(dir)?.into_iter().chain(manifest(dir)) {
        is_cut |= cut_file(&path)?;
    }
    Ok(is_cut)
}

/// Whether the newest log file in `dir` ends with a record that was not synced, and none is damaged.
/// Changes nothing.
pub(super) fn ends_unsynced(dir: &Path) -> io::Result<bool> {
    let mut is_torn = false;
    for path in log_files(dir)? {
        is_torn = match Tail::of(&mut File::open(path)?, true)?.verdict() {
            Verdict::Intact => false,
            Verdict::Torn => true,
            Verdict::Damaged | Verdict::LeftToRocksDb => return Ok(false),
        };
    }
    Ok(is_torn)
}

/// RocksDB's list of its files, in the format of a log. RocksDB syncs it before it uses a new
/// entry.
fn manifest(dir: &Path) -> Option<PathBuf> {
    let name = fs::read_to_string(dir.join(CURRENT)).ok()?;
    Some(dir.join(name.trim_end())).filter(|path| path.is_file())
}

fn cut_file(path: &Path) -> io::Result<bool> {
    let mut file = OpenOptions::new().read(true).write(true).open(path)?;
    let is_log = path.extension().is_some_and(|kind| kind == "log");
    let tail = Tail::of(&mut file, is_log)?;
    if tail.verdict() != Verdict::Torn {
        return Ok(false);
    }
    let bytes = tail.whole.broken - tail.whole.end + (tail.written - tail.at) as u64;
    file.set_len(tail.whole.end)?;
    file.sync_all()?;
    tracing::warn!(
        file = %path.display(), bytes,
        "the log ends in a partial write, as after a power failure: discarding a record that was \
         never acknowledged"
    );
    Ok(true)
}

/// Fails for a damaged header in a log file or the manifest. RocksDB takes some of them for the end of
/// the file, and would silently ignore all records from there on.
pub(super) fn check_headers(dir: &Path) -> io::Result<()> {
    let manifest = manifest(dir).map(|path| (path, false));
    for (path, is_log) in log_files(dir)?.into_iter().map(|path| (path, true)).chain(manifest) {
        let tail = Tail::of(&mut File::open(&path)?, is_log)?;
        if tail.verdict() == Verdict::Damaged {
            let why = format!("{} is damaged at byte {}", path.display(), tail.whole.broken);
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
    }
    Ok(())
}

/// Adds the damaged file to an error with which RocksDB has refused to open `dir`, unless it has one.
pub(super) fn name_damage(dir: &Path, error: io::Error) -> io::Error {
    let text = error.to_string();
    if error.kind() != io::ErrorKind::InvalidData || text.contains(&*dir.join("").to_string_lossy())
    {
        return error;
    }
    let broken = |path: PathBuf| {
        let tail = Tail::of(&mut File::open(&path).ok()?, true).ok()?;
        (!tail.is_blank()).then(|| (path, format!(" at byte {}", tail.whole.broken)))
    };
    let found = match manifest(dir) {
        None => Some((dir.join(CURRENT), String::new())),
        Some(_) => log_files(dir).into_iter().flatten().find_map(broken),
    };
    let (path, at) = found.unwrap_or((dir.to_owned(), String::new()));
    io::Error::new(error.kind(), format!("{} is damaged{at} ({text})", path.display()))
}

/// The log file that RocksDB writes to.
pub(super) fn newest(dir: &Path) -> io::Result<Option<PathBuf>> {
    Ok(log_files(dir)?.pop())
}

/// The log files in `dir`, oldest first.
fn log_files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = list(dir)?;
    names.retain(|name| log_number(name).is_some());
    names.sort_by_key(|name| log_number(name));
    Ok(names.iter().map(|name| dir.join(name)).collect())
}

fn log_number(name: &str) -> Option<u64> {
    name.strip_suffix(".log")?.parse().ok()
}

fn log_name(number: u64) -> String {
    format!("{number:06}.log")
}

fn written_number(name: &str) -> Option<u64> {
    name.strip_prefix(WRITTEN)?.parse().ok()
}

/// The rest of a file after its intact records.
struct Tail {
    whole: IntactRecords,
    /// Starts at a block, so that blocks and sectors begin at the same offsets as in the file.
    bytes: Vec<u8>,
    /// The offset of the broken fragment in `bytes`.
    at: usize,
    /// From this offset on, `bytes` has only zeros. It is at least `at`.
    written: usize,
    /// False for a manifest.
    is_log: bool,
}

impl Tail {
    fn of(file: &mut (impl Read + Seek), is_log: bool) -> io::Result<Self> {
        let mut whole = IntactRecords::of(file)?;
        whole.sequence = whole.sequence.filter(|_| is_log);
        let start = whole.broken - whole.broken % BLOCK as u64;
        file.seek(SeekFrom::Start(start))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let at = usize::try_from(whole.broken - start).map_err(io::Error::other)?;
        let written = at.max(length_before_zeros(&bytes));
        Ok(Self { whole, bytes, at, written, is_log })
    }

    fn verdict(&self) -> Verdict {
        Verdict::of(|sign| self.shows(sign))
    }

    fn shows(&self, sign: Sign) -> bool {
        let fragment = self.bytes.get(self.at..).unwrap_or_default();
        let header = fragment.first_chunk::<HEADER>();
        match sign {
            Sign::Blank => self.is_blank(),
            Sign::ForeignType => header.is_some_and(|[.., kind]| *kind > LAST),
            Sign::LaterRecord => self.has_later_record(),
            Sign::WrongLength => self.has_damaged_length(),
            Sign::PastEnd => header.is_some_and(|[.., low, high, _]| {
                HEADER + usize::from(u16::from_le_bytes([*low, *high])) > fragment.len()
            }),
            Sign::ZeroSector => has_unwritten_sector(&self.bytes, self.at),
            Sign::ZeroEnd => self.has_zero_end(),
            Sign::InLog => self.is_log,
        }
    }

    /// Whether only zeros follow the last intact record. RocksDB skips them.
    fn is_blank(&self) -> bool {
        let is_within_record = self.whole.broken - self.whole.end >= HEADER as u64;
        self.written == self.at && !is_within_record
    }

    /// Whether a write stopped within the broken fragment.
    fn has_zero_end(&self) -> bool {
        if self.at >= self.bytes.len() {
            return false;
        }
        let Some((_, end)) = header(&self.bytes, self.at) else {
            return self.written <= self.at + TYPE;
        };
        // Zeros that were written ahead end at a sector. At any other length, this write has
        // extended the file, so it was complete.
        let has_extended_file = end == self.bytes.len() && end % SECTOR != 0;
        self.written < end && !has_extended_file
    }

    /// Whether the checksum of the broken fragment matches up to an offset at which a fragment can end.
    fn has_damaged_length(&self) -> bool {
        let end = block_end(self.at).min(self.bytes.len());
        let fragment = self.bytes.get(self.at..end).unwrap_or_default();
        let Some((start, covered)) = fragment.split_at_checked(TYPE) else { return false };
        let mut crc = 0;
        covered.split_inclusive(|byte| *byte == END).any(|part| {
            crc = crc32c::crc32c_append(crc, part);
            start.starts_with(&masked(crc))
        })
    }

    fn has_later_record(&self) -> bool {
        (self.at + 1..self.written).any(|at| is_record(&self.bytes, at, self.whole.sequence))
    }
}

/// The length without the trailing zeros. They can be megabytes, so it skips whole sectors first.
fn length_before_zeros(mut bytes: &[u8]) -> usize {
    while let Some(rest) = bytes.strip_suffix(&[0; SECTOR]) {
        bytes = rest;
    }
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
}

/// The intact records at the start of a file.
#[derive(Debug, Default)]
struct IntactRecords {
    /// Where the last intact record ends.
    end: u64,
    /// Where the first fragment begins that is broken or out of place.
    broken: u64,
    /// RocksDB's sequence number of the last intact record. The records of a manifest have none.
    sequence: Option<u64>,
}

impl IntactRecords {
    fn of(file: &mut (impl Read + Seek)) -> io::Result<Self> {
        Self::until(file, |_| false)
    }

    /// Whether the file's first record is intact. Reads no block after that record.
    fn exist(file: &mut (impl Read + Seek)) -> io::Result<bool> {
        let exists = |whole: &Self| whole.end > 0;
        Self::until(file, exists).map(|whole| exists(&whole))
    }

    fn until(file: &mut (impl Read + Seek), is_enough: impl Fn(&Self) -> bool) -> io::Result<Self> {
        file.rewind()?;
        let mut whole = Self::default();
        let (mut block, mut is_within) = (Vec::with_capacity(BLOCK), false);
        loop {
            block.clear();
            file.by_ref().take(BLOCK as u64).read_to_end(&mut block)?;
            let mut at = 0;
            while let Some((kind, next)) = intact(&block, at) {
                match (kind, is_within) {
                    (FULL | FIRST, false) => {
                        whole.sequence = sequence(&block, at).or(whole.sequence)
                    }
                    (MIDDLE | LAST, true) => {}
                    _ => break,
                }
                is_within = matches!(kind, FIRST | MIDDLE);
                at = next;
                if !is_within {
                    whole.end = whole.broken + at as u64;
                }
            }
            // The rest of a block may be too short for a header.
            let is_done = at + HEADER > BLOCK;
            whole.broken += if is_done { BLOCK } else { at } as u64;
            if !is_done || is_enough(&whole) {
                return Ok(whole);
            }
        }
    }
}

/// Whether a record begins at `at` that was written after the one with the sequence number `last`.
/// The number is compared because the payload of a broken record may contain bytes that look like a
/// record.
fn is_record(tail: &[u8], at: usize, last: Option<u64>) -> bool {
    let Some((kind @ (FULL | FIRST), end)) = intact(tail, at) else { return false };
    // A first fragment fills its block, and may be too short for the sequence number.
    let may_go_on = kind == FIRST && end % BLOCK == 0;
    let Some(last) = last else { return may_go_on || (kind == FULL && end > at + HEADER) };
    let is_later = |number: u64| number.checked_sub(last).is_some_and(|apart| apart <= MOST_APART);
    (kind == FULL || may_go_on) && sequence(tail, at).map_or(may_go_on, is_later)
}

/// Whether a sector of the broken fragment at `at` was never written.
fn has_unwritten_sector(wal: &[u8], at: usize) -> bool {
    let end = header(wal, at).map_or(at + HEADER, |(_, end)| end);
    let fragment = wal.get(at..end.next_multiple_of(SECTOR).min(wal.len())).unwrap_or_default();
    // The fragment shares its first sector with the end of the record before it.
    let shared = (at.next_multiple_of(SECTOR) - at).min(fragment.len());
    let (first, others) = fragment.split_at(shared);
    let is_zero = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
    // If only a few bytes of the fragment are in the shared sector, they can be zeros by chance. It
    // was never written if all four bytes of the checksum are in it and are zeros, or if the other
    // bytes of the checksum match the fragment.
    let is_known = || {
        let body = header(wal, at).and_then(|(_, end)| wal.get(at + TYPE..end));
        let rest = fragment.get(shared..4).unwrap_or_default();
        shared >= 4 || body.is_some_and(|body| checksum(body).ends_with(rest))
    };
    others.chunks(SECTOR).any(is_zero) || (shared > 0 && is_zero(first) && is_known())
}
