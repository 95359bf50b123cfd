//! The compressed form of a log entry, from cluster version 8 on.
//!
//! The commands of one entry resemble each other. If they are compressed before the write, the
//! write-ahead log, the memtable and the flush each handle a fraction of the bytes.

use std::borrow::Cow;
use std::io;

use lz4::block::CompressionMode;
use serde::{Deserialize, Deserializer, Serialize};
use tenure_state_machine::{ClusterVersion, codec};

use crate::encoded;

pub(super) const SINCE: ClusterVersion = ClusterVersion(8);
/// The version in the seal of this form.
pub(super) const VERSION: u8 = 3;
/// A smaller entry fits into a page of the disk anyway.
const MIN_BYTES: usize = 4096;
/// Gives up a few percent of LZ4's ratio for speed. The log is purged soon, unlike the state.
const MODE: CompressionMode = CompressionMode::FAST(4);

/// THE FORMAT ON DISK.
#[derive(Serialize, Deserialize)]
pub(super) struct Compressed<'a> {
    pub(super) head: Head,
    /// The entry's encoding, as one LZ4 block.
    #[serde(serialize_with = "serde_bytes::serialize", deserialize_with = "owned")]
    block: Cow<'a, [u8]>,
}

/// What the check at startup needs, so that it decompresses nothing.
#[derive(Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) id: encoded::LogId,
    /// The size of the entry's encoding.
    pub(super) bytes: u32,
}

fn owned<'de, 'a, D: Deserializer<'de>>(deserializer: D) -> Result<Cow<'a, [u8]>, D::Error> {
    serde_bytes::deserialize::<Vec<u8>, D>(deserializer).map(Cow::Owned)
}

/// Compresses into one buffer, because a new one would have to be zeroed for each entry.
#[derive(Debug, Default)]
pub(super) struct Compressor(Vec<u8>);

impl Compressor {
    /// None if the entry is small, or if compression saves less than an eighth.
    pub(super) fn compress(
        &mut self,
        id: encoded::LogId,
        encoding: &[u8],
    ) -> Option<Compressed<'_>> {
        let bytes = u32::try_from(encoding.len()).ok().filter(|_| encoding.len() >= MIN_BYTES)?;
        let most = encoding.len() - encoding.len() / 8;
        self.0.resize(most.max(self.0.len()), 0);
        let block = self.0.get_mut(..most)?;
        let length = lz4::block::compress_to_buffer(encoding, Some(MODE), false, block).ok()?;
        Some(Compressed { head: Head { id, bytes }, block: block.get(..length)?.into() })
    }
}

impl Compressed<'_> {
    pub(super) fn encoding(&self) -> io::Result<Vec<u8>> {
        let bytes = u64::from(self.head.bytes).min(codec::ENCODED_BYTES);
        lz4::block::decompress(&self.block, i32::try_from(bytes).ok())
    }
}
