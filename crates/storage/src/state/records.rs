//! Reading many records: pages for lists, and the logical snapshot of a whole state.

use std::io;
use std::ops::ControlFlow;

use tenure_state_machine::{Counters, Name, Record, snapshot};

use crate::disk::{Database, Family};
use crate::types::Applied;

use super::stored::unseal_record;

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

/// The records of a page for which `wanted` returns true, as of the moment when `pinned` is called.
pub(super) fn list(
    db: &dyn Database,
    applied: Applied,
    page: Page<'_>,
    pinned: &mut dyn FnMut(),
    wanted: &mut dyn FnMut(&Record, Applied) -> bool,
) -> io::Result<Found> {
    let (mut records, mut more) = (Vec::new(), None);
    let (mut last, mut looked_at, mut bytes) = (None, 0, 0);
    let from = page.after.filter(|after| *after > page.prefix).unwrap_or(page.prefix);
    visit(db, from, pinned, &mut |key, value| {
        if !key.starts_with(page.prefix) {
            return Ok(ControlFlow::Break(()));
        }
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
    visit(db, &[], &mut || {}, &mut |key, value| {
        let (name, record) = read(key, value)?;
        writer.record(&name, &record).map_err(io::Error::other)?;
        check()?;
        Ok(ControlFlow::Continue(()))
    })?;
    writer.finish().map_err(io::Error::other)?;
    Ok(())
}

fn read(key: &[u8], value: &[u8]) -> io::Result<(Name, Record)> {
    let name = Name::from_stored(key)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((name, unseal_record(value)?))
}

/// Called with a stored name and the sealed record. Returns whether to continue.
type Visit<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<ControlFlow<()>>;

/// Visits stored records from `from` on, as of the moment when `pinned` is called. The first error
/// ends the scan.
fn visit(
    db: &dyn Database,
    from: &[u8],
    pinned: &mut dyn FnMut(),
    visit: Visit<'_>,
) -> io::Result<()> {
    let mut failed = None;
    db.scan_as_of(Family::Records, from, pinned, &mut |key, value| {
        visit(key, value).unwrap_or_else(|error| {
            failed = Some(error);
            ControlFlow::Break(())
        })
    })?;
    failed.map_or(Ok(()), Err)
}
