//! Encodes values as payloads, and decodes them.

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state_machine::codec;

use crate::value::exact;

/// How a result is encoded in a payload. All callers of a key must use the same codec.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum Codec {
    /// JSON, with type `application/json`. Every language can read it.
    ///
    /// Encoding fails for NaN, an infinity, and `Some` of a value that is written as null, such as
    /// `Some(())`, because they would not replay as the same value.
    #[default]
    Json,
    /// bincode with fixed-width integers, with type `application/octet-stream`. It is only for
    /// Rust. It stores neither field names nor a version, so the Rust type must never change. It
    /// cannot decode a type that needs a self-describing format, such as `serde_json::Value`.
    Bincode,
}

/// Why a value could not be encoded or decoded.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The value cannot be serialized as JSON, or the bytes cannot be deserialized from JSON as the
    /// requested type.
    #[error("as JSON")]
    Json(#[from] serde_json::Error),
    /// The value cannot be serialized with bincode, or its encoding exceeds 16 MiB. The smaller
    /// size limit of a stored result is checked separately.
    #[error("as bincode")]
    Encode(#[from] codec::EncodeError),
    /// The bytes cannot be deserialized with bincode as the requested type.
    #[error("as bincode")]
    Decode(#[from] codec::DecodeError),
    /// The stored result is JSON, but this call uses the bincode codec.
    #[error("it is JSON, not bincode")]
    NotBincode,
    /// The encoded value decodes to a different value, so a replay would lose data.
    #[error("it does not decode to the same value")]
    Lossy,
}

impl Codec {
    /// The media type of the payloads that this codec writes, such as `application/json`.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Bincode => "application/octet-stream",
        }
    }

    /// Encodes a value.
    ///
    /// # Errors
    /// [`CodecError`].
    pub fn encode<T: Serialize>(self, value: &T) -> Result<Vec<u8>, CodecError> {
        Ok(match self {
            Self::Json => exact::write(value)?,
            Self::Bincode => codec::encode(value)?,
        })
    }

    /// Decodes one value from `bytes`. Trailing data is an error.
    ///
    /// # Errors
    /// [`CodecError`].
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, CodecError> {
        Ok(match self {
            Self::Json => serde_json::from_slice(bytes)?,
            Self::Bincode => codec::decode(bytes)?,
        })
    }
}
