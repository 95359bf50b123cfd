//! The logical snapshot: an encoding of the state that is the same for equal states.
//!
//! It is a sequence of sealed chunks. The first has the counters and the credentials. Then there is
//! one for each record, in the order of names. At the end are an empty chunk, and one with the
//! number of records. Each chunk follows its length (u32, little-endian).
//!
//! Hashes and `tenure replay` use this form. Nodes exchange physical snapshots instead, which the
//! storage crate makes.

use std::convert::Infallible;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::access::{Access, Tombstones};
use crate::apply::Counters;
use crate::codec::{self, DecodeError, EncodeError};
use crate::name::Name;
use crate::policy::{Policies, Steal};
use crate::quota::{Quota, Quotas};
use crate::record::Record;
use crate::store::{MemoryStore, Store};
use crate::version::{ClusterVersion, Versions};

/// The format version, in the seal of every chunk.
const VERSION: u8 = 1;
/// The format version of the first chunk if it also contains the cluster's version. A cluster of
/// version 1 keeps the old form, so that its hash is the same as with older builds.
const WITH_VERSION: u8 = 2;
/// The format version of the first chunk if it also contains credentials. Without any, it keeps its
/// older form.
const WITH_ACCESS: u8 = 3;
/// The format version of the first chunk if it also contains the secret for names in logs. Then the
/// table of credentials may be empty.
const WITH_NAME_KEY: u8 = 4;

/// The format version of the first chunk if it also contains quotas. Then the secret for names may be
/// missing.
const WITH_QUOTAS: u8 = 5;
/// The format version of the first chunk if it also contains steal policies. Then there may be no
/// quotas.
const WITH_POLICIES: u8 = 6;
/// The format version of the first chunk if some of its steal policies are prefixes or exceptions.
const WITH_PREFIXES: u8 = 7;
/// The format version of the first chunk if it also contains tombstones. There is no format 8.
const WITH_TOMBSTONES: u8 = 9;

/// Why bytes could not be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The snapshot is incomplete, or has additional bytes at the end.
    #[error("the snapshot is truncated or has trailing bytes")]
    Length,
    /// The names, or the scopes of quotas or policies, are not in strictly rising order.
    #[error("the snapshot's records are out of order")]
    Order,
    /// The number of records differs from the one that was written.
    #[error("the snapshot has {found} records, {written} were written")]
    Count {
        /// The number of records found.
        found: u64,
        /// The number that was written.
        written: u64,
    },
    /// A record has a higher token than the last one that was issued.
    #[error("the snapshot's last token is smaller than the token of a record")]
    Token,
    /// This build does not know the cluster's version.
    #[error("the snapshot is of a cluster with version {0}, this build knows {known}", known = Versions::CLUSTER)]
    Version(ClusterVersion),
    /// The snapshot has the form for credentials, and contains none.
    #[error("the snapshot has an empty credential table")]
    NoCredentials,
    /// The snapshot has the form for quotas, and contains none.
    #[error("the snapshot has an empty quota table")]
    NoQuotas,
    /// A chunk is damaged, or has another format version.
    #[error(transparent)]
    Chunk(#[from] DecodeError),
}

/// Writes a logical snapshot to `sink`, chunk by chunk.
#[derive(Debug)]
pub struct Writer<F> {
    sink: F,
    records: u64,
}

impl<F: FnMut(&[u8])> Writer<F> {
    /// Writes the counters and the credentials.
    ///
    /// # Errors
    /// [`EncodeError`] if a value is over its limit.
    pub fn new(counters: &Counters, sink: F) -> Result<Self, EncodeError> {
        let mut writer = Self { sink, records: 0 };
        let Counters { version, access, name_key, quotas, policies, .. } = counters;
        let quotas: Vec<(&Quota, u64)> = quotas.iter().collect();
        let manual = policies.scopes(Steal::Manual);
        let sealed = if !access.tombstones().is_empty() {
            let all = (counters, version, access, name_key, quotas, policies, access.tombstones());
            codec::seal(WITH_TOMBSTONES, &all)?
        } else if !policies.are_only_manual_scopes() {
            codec::seal(WITH_PREFIXES, &(counters, version, access, name_key, quotas, policies))?
        } else if !manual.is_empty() {
            codec::seal(WITH_POLICIES, &(counters, version, access, name_key, quotas, manual))?
        } else if !quotas.is_empty() {
            codec::seal(WITH_QUOTAS, &(counters, version, access, name_key, quotas))?
        } else if let Some(name_key) = name_key {
            codec::seal(WITH_NAME_KEY, &(counters, version, access, name_key))?
        } else if !access.is_empty() {
            codec::seal(WITH_ACCESS, &(counters, version, access))?
        } else if *version != ClusterVersion::FIRST {
            codec::seal(WITH_VERSION, &(counters, version))?
        } else {
            codec::seal(VERSION, counters)?
        };
        writer.chunk(&sealed);
        Ok(writer)
    }

    /// Writes a record. Records must come in the order of their names.
    ///
    /// # Errors
    /// [`EncodeError`] if a value is over its limit.
    pub fn record(&mut self, name: &Name, record: &Record) -> Result<(), EncodeError> {
        self.chunk(&codec::seal(VERSION, &(name, record))?);
        self.records += 1;
        Ok(())
    }

    /// Writes the end of the snapshot.
    ///
    /// # Errors
    /// [`EncodeError`] if a value is over its limit.
    pub fn finish(mut self) -> Result<(), EncodeError> {
        self.chunk(&[]);
        self.chunk(&codec::seal(VERSION, &self.records)?);
        Ok(())
    }

    fn chunk(&mut self, bytes: &[u8]) {
        let length = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        (self.sink)(&length.to_le_bytes());
        (self.sink)(bytes);
    }
}

/// The hash of everything that `write` sends to its sink, in hex. Equal states have equal hashes.
///
/// # Errors
/// Errors of `write`.
pub fn hash<E>(write: impl FnOnce(&mut dyn FnMut(&[u8])) -> Result<(), E>) -> Result<String, E> {
    let mut hasher = Sha256::new();
    write(&mut |bytes| hasher.update(bytes))?;
    Ok(hex(&hasher.finalize()))
}

/// The SHA-256 hash of `bytes`, in hex.
#[must_use]
pub fn sha256_hex(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// Bytes as hex digits.
#[must_use]
pub fn hex(digest: &[u8]) -> String {
    HEXLOWER.encode(digest)
}

/// Writes a snapshot of a state in memory to `sink`.
///
/// # Errors
/// [`EncodeError`] if a value is over its limit.
pub fn write(
    counters: &Counters,
    store: &MemoryStore,
    sink: impl FnMut(&[u8]),
) -> Result<(), EncodeError> {
    let mut writer = Writer::new(counters, sink)?;
    for (name, record) in store.records() {
        writer.record(name, record)?;
    }
    writer.finish()
}

/// Reads a snapshot chunk by chunk, so that it need not fit into memory. The counterpart of
/// [`Writer`]: it gets each chunk without its length.
#[derive(Debug)]
pub struct Reader {
    counters: Counters,
    last: Option<Name>,
    records: u64,
}

impl Reader {
    /// Reads the first chunk, which has the counters.
    ///
    /// # Errors
    /// [`RestoreError`] if [`Writer`] could not have made this chunk.
    pub fn new(first: &[u8]) -> Result<Self, RestoreError> {
        Ok(Self { counters: restore_counters(first)?, last: None, records: 0 })
    }

    /// The state without its records.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Reads the next record. None if there is no other one: then the next chunk is the last.
    ///
    /// # Errors
    /// [`RestoreError`] if [`Writer`] could not have made this chunk after those before it.
    pub fn record(&mut self, chunk: &[u8]) -> Result<Option<(Name, Record)>, RestoreError> {
        if chunk.is_empty() {
            return Ok(None);
        }
        let (name, record): (Name, Record) = codec::unseal(VERSION, chunk)?;
        if self.last.as_ref().is_some_and(|last| *last >= name) {
            return Err(RestoreError::Order);
        }
        if record.token.get() > self.counters.last_token {
            return Err(RestoreError::Token);
        }
        self.last = Some(name.clone());
        self.records += 1;
        Ok(Some((name, record)))
    }

    /// Reads the last chunk. Returns the number of records.
    ///
    /// # Errors
    /// [`RestoreError::Count`] if records are missing.
    pub fn finish(self, last: &[u8]) -> Result<u64, RestoreError> {
        let (found, written) = (self.records, codec::unseal(VERSION, last)?);
        if found == written { Ok(found) } else { Err(RestoreError::Count { found, written }) }
    }
}

/// Restores a state from a snapshot.
///
/// # Errors
/// [`RestoreError`] if [`write()`] could not have made the bytes. One exception: fingerprints in
/// upper case are accepted, and converted to lower case.
pub fn restore(bytes: &[u8]) -> Result<(Counters, MemoryStore), RestoreError> {
    let (first, mut rest) = chunk(bytes)?;
    let mut reader = Reader::new(first)?;
    let mut next = || {
        let (next, tail) = chunk(rest)?;
        rest = tail;
        Ok::<_, RestoreError>(next)
    };
    let mut store = MemoryStore::default();
    while let Some((name, record)) = reader.record(next()?)? {
        let Ok(()): Result<(), Infallible> = store.replace(&name, None, Some(record));
    }
    let counters = reader.counters().clone();
    reader.finish(next()?)?;
    if rest.is_empty() { Ok((counters, store)) } else { Err(RestoreError::Length) }
}

fn restore_counters(header: &[u8]) -> Result<Counters, RestoreError> {
    let counters = match header.first() {
        Some(&WITH_VERSION) => {
            let (counters, version): (Counters, _) = codec::unseal(WITH_VERSION, header)?;
            if version == ClusterVersion::FIRST {
                return Err(RestoreError::Version(version));
            }
            Counters { version, ..counters }
        }
        Some(&WITH_ACCESS) => {
            let (counters, version, access): (Counters, _, Arc<Access>) =
                codec::unseal(WITH_ACCESS, header)?;
            if access.is_empty() {
                return Err(RestoreError::NoCredentials);
            }
            Counters { version, access, ..counters }
        }
        Some(&WITH_NAME_KEY) => {
            let (counters, version, access, name_key): (Counters, _, _, _) =
                codec::unseal(WITH_NAME_KEY, header)?;
            Counters { version, access, name_key: Some(name_key), ..counters }
        }
        Some(&WITH_QUOTAS) => {
            let (counters, version, access, name_key, quotas): (Counters, _, _, _, Vec<_>) =
                codec::unseal(WITH_QUOTAS, header)?;
            if quotas.is_empty() {
                return Err(RestoreError::NoQuotas);
            }
            Counters { version, access, name_key, quotas: restore_quotas(quotas)?, ..counters }
        }
        Some(&WITH_POLICIES) => {
            let (counters, version, access, name_key, quotas, manual): (
                Counters,
                _,
                _,
                _,
                _,
                Vec<String>,
            ) = codec::unseal(WITH_POLICIES, header)?;
            if manual.is_empty() || !manual.is_sorted_by(|one, next| one < next) {
                return Err(RestoreError::Order);
            }
            let policies = Arc::new(Policies::of_manual_scopes(manual));
            let quotas = restore_quotas(quotas)?;
            Counters { version, access, name_key, quotas, policies, ..counters }
        }
        Some(&WITH_PREFIXES) => {
            let read: (Counters, _, _, _, Vec<_>, Arc<Policies>) =
                codec::unseal(WITH_PREFIXES, header)?;
            // A map is read in any order, and is written in only one.
            let is_canonical = codec::seal(WITH_PREFIXES, &read).is_ok_and(|again| again == header);
            let (counters, version, access, name_key, quotas, policies) = read;
            if !is_canonical || policies.are_only_manual_scopes() {
                return Err(RestoreError::Order);
            }
            let quotas = restore_quotas(quotas)?;
            Counters { version, access, name_key, quotas, policies, ..counters }
        }
        Some(&WITH_TOMBSTONES) => {
            let read: (Counters, _, Access, _, Vec<_>, Arc<Policies>, Tombstones) =
                codec::unseal(WITH_TOMBSTONES, header)?;
            let is_canonical =
                codec::seal(WITH_TOMBSTONES, &read).is_ok_and(|again| again == header);
            let (counters, version, access, name_key, quotas, policies, tombstones) = read;
            if !is_canonical || tombstones.is_empty() {
                return Err(RestoreError::Order);
            }
            let access = Arc::new(access.with_tombstones(tombstones));
            let quotas = restore_quotas(quotas)?;
            Counters { version, access, name_key, quotas, policies, ..counters }
        }
        Some(_) | None => return Ok(codec::unseal(VERSION, header)?),
    };
    if !Versions::CLUSTER.include(counters.version.0) {
        return Err(RestoreError::Version(counters.version));
    }
    Ok(counters)
}

fn restore_quotas(quotas: Vec<(Quota, u64)>) -> Result<Quotas, RestoreError> {
    if !quotas.is_sorted_by(|(one, _), (next, _)| one.scope < next.scope) {
        return Err(RestoreError::Order);
    }
    let (table, used): (Vec<Quota>, Vec<u64>) = quotas.into_iter().unzip();
    Ok(Quotas::from_parts(table, used))
}

fn chunk(bytes: &[u8]) -> Result<(&[u8], &[u8]), RestoreError> {
    let (length, rest) = bytes.split_first_chunk::<4>().ok_or(RestoreError::Length)?;
    let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
    rest.split_at_checked(length).ok_or(RestoreError::Length)
}
