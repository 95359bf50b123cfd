//! The state's format on disk.

use std::io;

use tenure_state_machine::{Name, Record, codec};

/// The format of sealed values in the state's database.
pub(crate) const VERSION: u8 = 1;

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

pub(crate) fn unseal_record(sealed: &[u8]) -> io::Result<Record> {
    codec::unseal(VERSION, sealed).map_err(|error| damaged(&error))
}

fn damaged(error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the state is damaged: {error}"))
}
