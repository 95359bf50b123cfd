//! The state's format on disk.

use std::io;
use std::sync::Arc;

use tenure_state_machine::{Name, Record, State, codec};

use crate::disk::{Database, Family};

/// The format of sealed values in the state's database.
pub(crate) const VERSION: u8 = 1;

/// Keys of the lease index begin with this. The stored name follows, and the value is the record.
pub(super) const LEASES: &[u8] = b"lease/";

/// What the state holds for a name; none if it has no record.
pub(super) type Stored = Option<Arc<Record>>;

/// What the catalog needs to know of a record. The way it is computed is part of the format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Summary {
    /// The record's approximate size before compression.
    pub(crate) bytes: u32,
    /// Whether the record is in progress.
    pub(crate) is_lease: bool,
}

impl Summary {
    pub(crate) fn of(name: &Name, record: &Record) -> Self {
        let (payload, is_lease) = match &record.state {
            State::Complete { payload, .. } => (payload.as_ref().map_or(0, |it| it.size()), false),
            State::InProgress { .. } => (0, true),
        };
        // The name is in the deadline index too.
        let bytes = 128 + 2 * name.as_stored().len() + payload;
        Self { bytes: u32::try_from(bytes).unwrap_or(u32::MAX >> 1), is_lease }
    }

    /// The value in the deadline index.
    pub(crate) fn encode(summary: Option<Self>) -> Vec<u8> {
        let packed = summary.map(|it| it.bytes << 1 | u32::from(it.is_lease));
        packed.map(|packed| packed.to_le_bytes().into()).unwrap_or_default()
    }

    pub(super) fn decode(value: &[u8]) -> Option<Self> {
        let packed = u32::from_le_bytes(value.try_into().ok()?);
        Some(Self { bytes: packed >> 1, is_lease: packed & 1 == 1 })
    }
}

/// A record as the deadline index knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Indexed {
    pub(crate) deadline_ms: u64,
    pub(crate) summary: Option<Summary>,
    /// None for a result, and for a purged lease, which was not read.
    pub(crate) lease_until_ms: Option<u64>,
}

impl Indexed {
    pub(crate) fn of(name: &Name, record: &Record) -> Self {
        let summary = Some(Summary::of(name, record));
        Self { deadline_ms: record.deadline_ms(), summary, lease_until_ms: lease_until_ms(record) }
    }
}

pub(super) fn lease_until_ms(record: &Record) -> Option<u64> {
    match record.state {
        State::InProgress { lease_until_ms, .. } => Some(lease_until_ms),
        State::Complete { .. } => None,
    }
}

pub(super) fn lease_key(stored_name: &[u8]) -> Vec<u8> {
    [LEASES, stored_name].concat()
}

/// A record's key in the deadline index. The order of keys is the order of purging.
pub(super) fn deadline_key(deadline_ms: u64, name: &Name) -> Vec<u8> {
    let mut key = Vec::with_capacity(8 + name.as_stored().len());
    key.extend_from_slice(&deadline_ms.to_be_bytes());
    key.extend_from_slice(name.as_stored());
    key
}

pub(super) fn name_in_key(key: &[u8]) -> io::Result<Name> {
    Name::from_stored(key.get(8..).unwrap_or_default()).map_err(|error| damaged(&error))
}

pub(super) fn seal_record(record: &Record) -> io::Result<Vec<u8>> {
    codec::seal(VERSION, record).map_err(io::Error::other)
}

pub(crate) fn unseal_record(sealed: &[u8]) -> io::Result<Record> {
    codec::unseal(VERSION, sealed).map_err(|error| damaged(&error))
}

/// Blocks.
pub(super) fn read_record(db: &dyn Database, name: &Name) -> io::Result<Stored> {
    let mut record = None;
    db.lend(Family::Records, name.as_stored(), &mut |sealed| record = Some(unseal_record(sealed)))?;
    Ok(record.transpose()?.map(Arc::new))
}

fn damaged(error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the state is damaged: {error}"))
}
