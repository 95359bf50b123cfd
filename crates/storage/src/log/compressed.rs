//! The compressed form of a log entry, from cluster version 8 on.
//!
//! The commands of one entry resemble each other. If they are compressed before the write, the
//! write-ahead log, the memtable and the flush each handle a fraction of the bytes.

use std::io;

use serde::{Deserialize, Serialize};
use tenure_state_machine::{ClusterVersion, codec};

use crate::encoded;

pub(super) const SINCE: ClusterVersion = ClusterVersion(8);
/// The version in the seal of this form.
pub(super) const VERSION: u8 = 3;
/// A smaller entry fits into a page of the disk anyway.
const MIN_BYTES: usize = 4096;

/// THE FORMAT ON DISK.
#[derive(Serialize, Deserialize)]
pub(super) struct Compressed {
    pub(super) head: Head,
    /// The entry's encoding, as one LZ4 block.
    #[serde(with = "serde_bytes")]
    block: Vec<u8>,
}

/// What the check at startup needs, so that it decompresses nothing.
#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) id: encoded::LogId,
    /// The size of the entry's encoding.
    pub(super) bytes: u32,
}

impl Compressed {
    /// None if the entry is small, or if compression saves less than an eighth.
    pub(super) fn of(id: encoded::LogId, encoding: &[u8]) -> Option<Self> {
        let bytes = u32::try_from(encoding.len()).ok().filter(|_| encoding.len() >= MIN_BYTES)?;
        let mut block = vec![0; encoding.len() - encoding.len() / 8];
        let length = lz4::block::compress_to_buffer(encoding, None, false, &mut block).ok()?;
        block.truncate(length);
        Some(Self { head: Head { id, bytes }, block })
    }

    pub(super) fn encoding(&self) -> io::Result<Vec<u8>> {
        let bytes = u64::from(self.head.bytes).min(codec::ENCODED_BYTES);
        lz4::block::decompress(&self.block, i32::try_from(bytes).ok())
    }
}
