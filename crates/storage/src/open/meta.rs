//! Small sealed values beside the log.

use std::io;

use serde::Serialize;
use tenure_state_machine::codec::{self, DecodeError};

use crate::disk::{Batch, Database, Durability, Family};

/// The format of these values. It never changes, so that any build can read a directory's format.
pub(super) const VERSION: u8 = 1;

pub(super) fn read_meta<T: serde::de::DeserializeOwned>(
    db: &dyn Database,
    name: &[u8],
) -> io::Result<Option<T>> {
    let damaged = |error: DecodeError| io::Error::new(io::ErrorKind::InvalidData, error);
    let stored = db.get(Family::Meta, name)?;
    stored.map(|sealed| codec::unseal(VERSION, &sealed).map_err(damaged)).transpose()
}

pub(super) fn write_meta<T: Serialize>(
    db: &dyn Database,
    name: &[u8],
    value: &T,
) -> io::Result<()> {
    let mut batch = Batch::default();
    batch.put(Family::Meta, name, codec::seal(VERSION, value).map_err(io::Error::other)?);
    db.write(batch, Durability::Synced)
}
