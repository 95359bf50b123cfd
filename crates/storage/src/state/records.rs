//! Reading many records: pages for lists, and the logical snapshot of a whole state.

use std::io;
use std::ops::ControlFlow;

use tenure_state_machine::{Counters, Name, Record, State, snapshot};

use crate::disk::{Database, Family};
use crate::types::Applied;

use super::StateStore;
use super::stored::{LEASES, unseal_record};

/// Which records a list returns, and where it stops.
#[derive(Debug, Clone, Copy)]
pub struct Page<'a> {
    /// Only names that start with this.
    pub prefix: &'a [u8],
    /// Only names after this one.
    pub after: Option<&'a [u8]>,
    /// Returns at most this many records.
    pub limit: usize,
    /// Stops after reading this many records, or 4 MiB of them, even if few were wanted.
    pub looked_at: usize,
}

/// A page stops after reading this many stored bytes, but reads at least one record.
pub(super) const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// The records of a page, and the name to continue after if there may be more.
type Found = (Vec<(Name, Record)>, Option<Name>);
/// The records of a page, the name to continue after, and the position at which they were read.
type Listed = (Vec<(Name, Record)>, Option<Name>, Applied);

impl StateStore {
    /// The records of a page for which `wanted` returns true, in the order of names; the name to
    /// continue after if there may be more; and the position at which they were read. Flushes
    /// first, and so blocks. `wanted` must not use this state.
    ///
    /// # Errors
    /// If the disk fails; then the node stops.
    pub fn list(
        &self,
        page: Page<'_>,
        mut wanted: impl FnMut(&Record, Applied) -> bool,
    ) -> io::Result<Listed> {
        self.list_from(ALL, page, &mut wanted)
    }

    /// As [`StateStore::list`], for records in progress only. Reads no others, once the index of
    /// cluster version 7 is built.
    ///
    /// # Errors
    /// If the disk fails; then the node stops.
    pub fn list_in_progress(
        &self,
        page: Page<'_>,
        mut wanted: impl FnMut(&Record, Applied) -> bool,
    ) -> io::Result<Listed> {
        self.list_from(IN_PROGRESS, page, &mut |record, applied| {
            matches!(record.state, State::InProgress { .. }) && wanted(record, applied)
        })
    }

    fn list_from(
        &self,
        source: Source,
        page: Page<'_>,
        wanted: &mut dyn FnMut(&Record, Applied) -> bool,
    ) -> io::Result<Listed> {
        // Nothing is written to the database while this lock is held.
        let flushed = self.shared.flush()?;
        let reader = self.shared.live.read().tree.reader();
        let source = reader.complete_catalog().map_or(ALL, |_| source);
        let applied = flushed.applied();
        let mut flushed = Some(flushed);
        let found = list(reader.db(), source, applied, page, &mut || drop(flushed.take()), wanted);
        let (found, more) = self.shared.check_read(found)?;
        Ok((found, more, applied))
    }
}

/// Where records are in the order of names: a family, and what each key has before the name.
type Source = (Family, &'static [u8]);
const ALL: Source = (Family::Records, b"");
const IN_PROGRESS: Source = (Family::Meta, LEASES);

/// The records of a page for which `wanted` returns true, as of the moment when `pinned` is called.
fn list(
    db: &dyn Database,
    (family, head): Source,
    applied: Applied,
    page: Page<'_>,
    pinned: &mut dyn FnMut(),
    wanted: &mut dyn FnMut(&Record, Applied) -> bool,
) -> io::Result<Found> {
    let (mut records, mut more) = (Vec::new(), None);
    let (mut last, mut looked_at, mut bytes) = (None, 0, 0);
    let from = page.after.filter(|after| *after > page.prefix).unwrap_or(page.prefix);
    visit(db, family, &[head, from].concat(), pinned, &mut |key, value| {
        let Some(key) = key.strip_prefix(head).filter(|key| key.starts_with(page.prefix)) else {
            return Ok(ControlFlow::Break(()));
        };
        if page.after == Some(key) {
            return Ok(ControlFlow::Continue(()));
        }
        if records.len() == page.limit || looked_at == page.looked_at || bytes > PAGE_BYTES {
            more = last.take();
            return Ok(ControlFlow::Break(()));
        }
        looked_at += 1;
        bytes += value.len();
        let (name, record) = read(key, value)?;
        last = Some(name.clone());
        if wanted(&record, applied) {
            records.push((name, record));
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((records, more))
}

/// Writes the logical snapshot of a state to `sink`. Equal states give equal bytes. Calls `check`
/// after each record, and ends with its error.
pub(crate) fn write_logical(
    db: &dyn Database,
    counters: &Counters,
    sink: &mut dyn FnMut(&[u8]),
    check: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<()> {
    let mut writer = snapshot::Writer::new(counters, sink).map_err(io::Error::other)?;
    visit(db, Family::Records, &[], &mut || {}, &mut |key, value| {
        let (name, record) = read(key, value)?;
        writer.record(&name, &record).map_err(io::Error::other)?;
        check()?;
        Ok(ControlFlow::Continue(()))
    })?;
    writer.finish().map_err(io::Error::other)?;
    Ok(())
}

pub(super) fn read(key: &[u8], value: &[u8]) -> io::Result<(Name, Record)> {
    let name = Name::from_stored(key)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((name, unseal_record(value)?))
}

/// Called with a key and its value. Returns whether to continue.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>;

/// Visits a family from `from` on, as of the moment when `pinned` is called. The first error
/// ends the scan.
pub(super) fn visit(
    db: &dyn Database,
    family: Family,
    from: &[u8],
    pinned: &mut dyn FnMut(),
    visit: Visit<'_>,
) -> io::Result<()> {
    let mut failed = None;
    db.scan_as_of(family, from, pinned, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}
