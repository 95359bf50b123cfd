//! [`LogWatch`] for RocksDB.
//!
//! RocksDB needs a log file until all its records are in tables, and says which files those are.
//! Such a file is lost if its name is gone or has another inode, or if its first record has changed.
//! The directory is held by its descriptor, so a rename changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::sync::Arc;

use rustix::fs::{AtFlags, Dir, Mode, OFlags, fsync, linkat, openat, stat, unlinkat};
use rustix::io::Errno;

use super::fragment::{BLOCK, intact};
use super::{CURRENT, IntactRecords, log_name, log_number, written_number};
use crate::damage::NO_SPACE;
use crate::data_dir::{UNSAVED, WRITTEN};
use crate::disk::compactor::Compactor as _;
use crate::disk::log_watch::{LogWatch, Loss, NotSaved};
use crate::disk::{Batch, Database as _, Durability};
use crate::rocks::{Rocks, error};

/// What a flush needs beside the size of the memtables, with a wide margin.
const SPARE_BYTES: u64 = 8 * 1024 * 1024;
const SPARE_DESCRIPTORS: usize = 16;
const LACKS_SPACE: NotSaved = NotSaved::Yet("its disk lacks space or inodes");

/// The names in a directory, with their inodes.
type Listing = BTreeMap<String, u64>;

pub(crate) struct Watch {
    rocks: Arc<Rocks>,
    dir: Dir,
    /// The inode with which each needed log file was first seen, by its number.
    inodes: BTreeMap<u64, u64>,
    /// The needed log files that could be opened, by their numbers.
    heads: BTreeMap<u64, Head>,
    /// The numbers of files that are named like log files, but are another program's.
    foreign: BTreeSet<u64>,
}

impl LogWatch for Watch {
    fn find_loss(&mut self) -> Option<Loss> {
        // An error proves nothing. A broken disk fails the next sync.
        self.look().ok().flatten().inspect(|_| self.mark())
    }

    fn save(&mut self, barrier: Batch) -> Result<(), NotSaved> {
        self.mark();
        self.check_other_files().map_err(NotSaved::Ever)?;
        self.check_resources()?;
        let written = self.rocks.write(barrier, Durability::Synced);
        written.and_then(|()| self.rocks.flush()).map_err(|error| {
            // This is the only error from which RocksDB recovers by itself.
            if error.to_string().contains(NO_SPACE) { LACKS_SPACE } else { NotSaved::Ever(error) }
        })?;
        self.check_other_files().map_err(NotSaved::Ever)?;
        // The new file has a higher number than all of RocksDB's files before it.
        let new = self.rocks.first_needed().map_err(NotSaved::Ever)?;
        self.foreign.extend(self.inodes.split_off(&(new + 1)).into_keys());
        match self.look().map_err(NotSaved::Ever)? {
            Some(_) => Err(NotSaved::Yet("its new file was lost too")),
            None => self.unmark().map_err(NotSaved::Ever),
        }
    }
}

impl Watch {
    pub(in crate::rocks) fn new(rocks: Arc<Rocks>) -> io::Result<Self> {
        let dir = Dir::new(File::open(rocks.db.path())?)?;
        let mut watch = Self {
            rocks,
            dir,
            inodes: BTreeMap::new(),
            heads: BTreeMap::new(),
            foreign: BTreeSet::new(),
        };
        watch.look()?;
        Ok(watch)
    }

    /// Returns the same loss until RocksDB no longer needs the file.
    fn look(&mut self) -> io::Result<Option<Loss>> {
        let (first, sequence) =
            (self.rocks.first_needed()?, self.rocks.db.latest_sequence_number());
        let listing = self.list()?;
        for (found, inode) in &listing {
            let is_ours =
                |number: &u64| log_name(*number) == *found && !self.foreign.contains(number);
            if let Some(number) = log_number(found).filter(is_ours) {
                self.inodes.entry(number).or_insert(*inode);
            }
        }
        self.inodes.retain(|number, _| *number >= first);
        self.heads.retain(|number, _| self.inodes.contains_key(number));
        let Some(&newest) = self.inodes.keys().last() else {
            return Ok(Some(self.loss(first, "deleted")));
        };
        let mut suspects = BTreeMap::new();
        for number in Vec::from_iter(self.inodes.keys().copied()) {
            if self.has_changed(number, (number == newest).then_some(sequence)) {
                suspects.insert(number, "truncated or overwritten");
            }
        }
        suspects.extend(self.inodes.iter().filter_map(|(&number, inode)| {
            match listing.get(&log_name(number)) {
                None => Some((number, "deleted or renamed")),
                Some(found) => (found != inode).then_some((number, "replaced")),
            }
        }));
        if suspects.is_empty()
            && let Err(error) = self.mark_written(&listing)
        {
            tracing::debug!(%error, "a file of the log could not be marked as written");
        }
        // RocksDB may have deleted a file since the beginning of this call.
        let lost = suspects.range(self.rocks.first_needed()?..).next_back();
        Ok(lost.map(|(number, how)| self.loss(*number, how)))
    }

    /// Marks the needed files that have a whole record, so that a start notices if one of them is lost.
    fn mark_written(&self, listing: &Listing) -> io::Result<()> {
        let dir = self.dir.fd()?;
        for (number, head) in self.heads.iter().filter(|(_, head)| head.first_record.is_some()) {
            let mark = format!("{WRITTEN}{number}");
            // A record that is still being written may be torn by a crash, and cut off at the start.
            if !listing.contains_key(&mark) && IntactRecords::exist(&mut &head.file)? {
                // A power cut must not take the record or the file's name, and leave the mark.
                head.file.sync_data()?;
                fsync(dir)?;
                linkat(dir, CURRENT, dir, mark, AtFlags::empty())?;
                fsync(dir)?;
            }
        }
        let is_unneeded = |number| !self.inodes.contains_key(&number);
        for mark in listing.keys().filter(|name| written_number(name).is_some_and(is_unneeded)) {
            unlinkat(dir, mark, AtFlags::empty())?;
        }
        Ok(())
    }

    /// Whether a file has lost its first record. Only the newest file has a `sequence`, which is from
    /// before the listing in which it was the newest.
    fn has_changed(&mut self, number: u64, sequence: Option<u64>) -> bool {
        if !self.heads.contains_key(&number)
            && let Ok(file) = self.open(&log_name(number))
        {
            let seen_at = self.rocks.db.latest_sequence_number();
            self.heads.insert(number, Head { file, seen_at, first_record: None });
        }
        self.heads.get_mut(&number).is_some_and(|head| head.has_changed(sequence).unwrap_or(false))
    }

    /// A deleted directory is empty. Needs no new descriptor.
    fn list(&mut self) -> io::Result<Listing> {
        self.dir.rewind();
        let entries = self.dir.by_ref().map(|entry| {
            let entry = entry?;
            Ok((entry.file_name().to_string_lossy().into_owned(), entry.ino()))
        });
        entries.collect()
    }

    fn open(&self, name: &str) -> Result<File, Errno> {
        Ok(openat(self.dir.fd()?, name, OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?.into())
    }

    fn loss(&self, number: u64, how: &'static str) -> Loss {
        Loss { file: self.rocks.db.path().join(log_name(number)), how }
    }

    /// Fails if more than log files is gone. A flush would succeed, and save nothing.
    fn check_other_files(&mut self) -> io::Result<()> {
        let (path, held) = (stat(self.rocks.db.path()), self.dir.stat()?);
        if !path.is_ok_and(|it| (it.st_dev, it.st_ino) == (held.st_dev, held.st_ino)) {
            return Err(io::Error::other("its directory was deleted or moved"));
        }
        let (before, listing, after) = (self.tables()?, self.list()?, self.tables()?);
        let mut needed = before.intersection(&after).map(String::as_str).chain([CURRENT]);
        let has_manifest = listing.keys().any(|name| name.starts_with("MANIFEST-"));
        if has_manifest && needed.all(|name| listing.contains_key(name)) {
            return Ok(());
        }
        Err(io::Error::other("other files of its directory are gone too"))
    }

    fn tables(&self) -> io::Result<BTreeSet<String>> {
        let tables = self.rocks.db.live_files().map_err(error)?;
        Ok(tables.iter().map(|table| table.name.trim_start_matches('/').to_owned()).collect())
    }

    /// After most errors of a flush, RocksDB refuses all writes until it is opened again. So a flush
    /// begins only if it has what it needs.
    fn check_resources(&self) -> Result<(), NotSaved> {
        let usage = self.rocks.usage().map_err(NotSaved::Ever)?;
        if usage.free < usage.unflushed + SPARE_BYTES {
            return Err(LACKS_SPACE);
        }
        match (0..SPARE_DESCRIPTORS).map(|_| self.open(".")).collect::<Result<Vec<_>, _>>() {
            Ok(_) => Ok(()),
            Err(Errno::MFILE | Errno::NFILE) => Err(NotSaved::Yet("too many files are open")),
            Err(errno) => Err(NotSaved::Ever(errno.into())),
        }
    }

    /// The mark is a hard link, which needs no descriptor, inode or data block.
    fn mark(&self) {
        let Ok(dir) = self.dir.fd() else { return };
        let marked = linkat(dir, CURRENT, dir, UNSAVED, AtFlags::empty()).and_then(|()| fsync(dir));
        if let Some(error) = marked.err().filter(|errno| *errno != Errno::EXIST) {
            tracing::debug!(%error, "the log could not be marked as unsaved");
        }
    }

    /// First removes the files that RocksDB is about to delete: a start would take a truncated one
    /// for damage.
    fn unmark(&mut self) -> io::Result<()> {
        let first = self.rocks.first_needed()?;
        let mut names = Vec::from_iter(self.list()?.into_keys());
        names.retain(|name| log_number(name).is_some_and(|number| number < first));
        let dir = self.dir.fd()?;
        for name in names.iter().map(String::as_str).chain([UNSAVED]) {
            match unlinkat(dir, name, AtFlags::empty()) {
                Ok(()) | Err(Errno::NOENT) => fsync(dir)?,
                Err(errno) => return Err(errno.into()),
            }
        }
        Ok(())
    }
}

/// The beginning of a log file. Its end proves nothing, because RocksDB trims the zeros there.
struct Head {
    file: File,
    /// RocksDB's sequence number after this file was first seen. Later writes are in this file, for as
    /// long as it is the newest.
    seen_at: u64,
    /// Only its part in the first block.
    first_record: Option<Vec<u8>>,
}

impl Head {
    fn has_changed(&mut self, sequence: Option<u64>) -> io::Result<bool> {
        let mut block = Vec::with_capacity(BLOCK);
        self.file.rewind()?;
        (&self.file).take(BLOCK as u64).read_to_end(&mut block)?;
        if let Some(record) = &self.first_record {
            return Ok(!block.starts_with(record));
        }
        self.first_record = intact(&block, 0).and_then(|(_, end)| Some(block.get(..end)?.to_vec()));
        Ok(self.first_record.is_none() && sequence > Some(self.seen_at))
    }
}

#[cfg(test)]
mod tests;
