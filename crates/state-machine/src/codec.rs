//! The only module that uses bincode.
//!
//! It uses fixed-width little-endian integers and a size limit, and refuses trailing bytes. It
//! decodes only from slices, because a length prefix in a stream could cause any allocation.
//!
//! Data for the disk is *sealed*: a format version, the CRC-32C of the rest, and then the encoded
//! value.

use bincode::Options;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// Largest encoding, in bytes. An entry with one command at all its limits fits.
pub const ENCODED_BYTES: u64 = 16 * 1024 * 1024;

/// Bytes before the body of a sealed value: version and checksum.
const SEAL: usize = 5;

/// Why bytes could not be decoded.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The bytes are too short for a sealed value.
    #[error("{0} bytes are too short for a version and a checksum")]
    Short(usize),
    /// This build does not know the format version.
    #[error("format version {found}, this build reads {known}: use a newer build")]
    Version {
        /// The version byte found.
        found: u8,
        /// The version this build reads.
        known: u8,
    },
    /// The bytes have changed since they were written.
    #[error("checksum {computed:08x} differs from the stored {stored:08x}: the bytes are damaged")]
    Checksum {
        /// The checksum of the bytes.
        computed: u32,
        /// The checksum that is stored with them.
        stored: u32,
    },
    /// The checksum is correct, but the bytes do not encode this type.
    #[error("not a valid encoding")]
    Malformed(#[source] bincode::Error),
}

fn options() -> impl Options {
    bincode::DefaultOptions::new()
        .with_limit(ENCODED_BYTES)
        .with_fixint_encoding()
        .reject_trailing_bytes()
}

/// The value is larger than [`ENCODED_BYTES`], so it cannot be encoded.
#[derive(Debug, thiserror::Error)]
#[error("the value cannot be encoded within {ENCODED_BYTES} bytes")]
pub struct EncodeError(#[source] bincode::Error);

/// Appends the encoding of `value` to `bytes`.
///
/// # Errors
/// [`EncodeError`] when it would take more than [`ENCODED_BYTES`].
pub fn encode_into<T: Serialize>(bytes: &mut Vec<u8>, value: &T) -> Result<(), EncodeError> {
    encode_after(bytes, &[], value)
}

fn encode_after<T: Serialize>(
    bytes: &mut Vec<u8>,
    head: &[u8],
    value: &T,
) -> Result<(), EncodeError> {
    // The size is computed once, for the limit and for the allocation. bincode would compute it
    // again.
    let size = options().serialized_size(value).map_err(EncodeError)?;
    bytes.reserve(head.len() + usize::try_from(size).unwrap_or_default());
    bytes.extend_from_slice(head);
    options().with_no_limit().serialize_into(bytes, value).map_err(EncodeError)
}

/// The encoding of `value`.
///
/// # Errors
/// As [`encode_into`].
pub fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = Vec::new();
    encode_into(&mut bytes, value)?;
    Ok(bytes)
}

/// Decodes the whole slice as one value.
///
/// # Errors
/// [`DecodeError::Malformed`] if this is not possible, or the slice is longer than
/// [`ENCODED_BYTES`].
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    // bincode does not apply its limit to slices.
    if u64::try_from(bytes.len()).unwrap_or(u64::MAX) > ENCODED_BYTES {
        return Err(DecodeError::Malformed(bincode::ErrorKind::SizeLimit.into()));
    }
    options().deserialize(bytes).map_err(DecodeError::Malformed)
}

/// Decodes one value from the beginning of a slice, and ignores the rest.
///
/// # Errors
/// [`DecodeError::Malformed`] if the slice does not begin with such a value.
pub fn decode_beginning<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    options().allow_trailing_bytes().deserialize(bytes).map_err(DecodeError::Malformed)
}

/// Encodes and seals `value`, for the disk.
///
/// # Errors
/// As [`encode_into`].
pub fn seal<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, EncodeError> {
    Unsealed::of(value).map(|unsealed| unsealed.seal(version))
}

/// An encoding with room for its seal. A caller that may discard it saves the checksum.
#[derive(Debug)]
pub struct Unsealed(Vec<u8>);

impl Unsealed {
    /// Encodes `value`.
    ///
    /// # Errors
    /// As [`encode_into`].
    pub fn of<T: Serialize>(value: &T) -> Result<Self, EncodeError> {
        let mut bytes = Vec::new();
        encode_after(&mut bytes, &[0; SEAL], value)?;
        Ok(Self(bytes))
    }

    /// The encoding of the value.
    #[must_use]
    pub fn encoding(&self) -> &[u8] {
        self.0.get(SEAL..).unwrap_or_default()
    }

    /// Adds the version and the checksum, without a copy.
    #[must_use]
    pub fn seal(mut self, version: u8) -> Vec<u8> {
        let [a, b, c, d] = crc32c::crc32c(self.encoding()).to_le_bytes();
        if let Some(seal) = self.0.first_chunk_mut::<SEAL>() {
            *seal = [version, a, b, c, d];
        }
        self.0
    }
}

/// Checks and decodes a sealed value.
///
/// # Errors
/// [`DecodeError`]: too short, another version, damaged, or malformed.
pub fn unseal<T: DeserializeOwned>(known: u8, bytes: &[u8]) -> Result<T, DecodeError> {
    decode(check_seal(known, bytes)?)
}

/// Checks the version and the checksum of a sealed value, and returns its encoding.
///
/// # Errors
/// [`DecodeError`]: too short, another version, or damaged.
pub fn check_seal(known: u8, bytes: &[u8]) -> Result<&[u8], DecodeError> {
    let Some((&[found, a, b, c, d], body)) = bytes.split_first_chunk::<SEAL>() else {
        return Err(DecodeError::Short(bytes.len()));
    };
    if found != known {
        return Err(DecodeError::Version { found, known });
    }
    let stored = u32::from_le_bytes([a, b, c, d]);
    let computed = crc32c::crc32c(body);
    if computed != stored {
        return Err(DecodeError::Checksum { computed, stored });
    }
    Ok(body)
}
