//! The table that tells a torn write from damage. [`super`] explains why it is sound.

use std::collections::BTreeMap;

/// What a file shows after its intact records. *The fragment* is the first broken one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sign {
    /// Only zeros follow the last intact record, or nothing does.
    Blank,
    /// The fragment has a type that only a reused file has.
    ForeignType,
    /// An intact record follows, so in a log file the fragment was synced.
    LaterRecord,
    /// The fragment's checksum matches with another length than that in its header.
    WrongLength,
    /// The length in the fragment's header leads past the end of the file.
    PastEnd,
    /// A sector of the fragment is all zeros.
    ZeroSector,
    /// The fragment has only zeros from some byte on, and so has the rest of the file.
    ZeroEnd,
    /// The file is a log file. In a manifest, one sync may cover several records, and a record may end
    /// with zeros.
    InLog,
}

/// What a start does with a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// No record is broken.
    Intact,
    /// The last record was never synced, and may be cut off.
    Torn,
    /// Refuse the file. RocksDB could take the damage for its end, and silently drop synced records.
    Damaged,
    /// Cut nothing. RocksDB accepts a file that ends within a record, and reports a wrong checksum.
    LeftToRocksDb,
}

/// The first row whose signs are all present applies. So each sign of damage overrules those of a torn
/// write.
#[rustfmt::skip]
pub(super) const CASES: [(&[Sign], Verdict); 10] = {
    use {Sign::*, Verdict::*};
    [
        (&[Blank],                Intact),        // a stop between two writes
        (&[ForeignType],          Damaged),       // a damaged type
        (&[InLog, LaterRecord],   Damaged),       // any damage before the last record
        (&[PastEnd, LaterRecord], Damaged),       // a damaged length within a manifest
        (&[LaterRecord],          LeftToRocksDb), // another broken record within a manifest
        (&[PastEnd, WrongLength], Damaged),       // a damaged length that looks like a short file
        (&[WrongLength],          LeftToRocksDb), // a damaged length, which may lead into zeros
        (&[ZeroSector],           Torn),          // a power cut during a write
        (&[InLog, ZeroEnd],       Torn),          // a kill during a write
        (&[],                     LeftToRocksDb), // a flipped bit in the last record, or a short file
    ]
};

impl Verdict {
    pub(super) fn of(shows: impl Fn(Sign) -> bool) -> Self {
        // Several rows have a sign that takes a scan of the file.
        let mut known = BTreeMap::new();
        let mut is_present = |sign: &Sign| *known.entry(*sign).or_insert_with(|| shows(*sign));
        let case = CASES.iter().find(|(signs, _)| signs.iter().all(&mut is_present));
        case.map_or(Self::LeftToRocksDb, |(_, verdict)| *verdict)
    }
}
