//! The errors of receipts.

use std::error::Error;

use tenure_state_machine::Invalid;

use crate::lease::steps::Blocked;
use crate::value::codec::CodecError;

/// Why a transaction with a receipt (the row that records a committed transaction), or a sweep of
/// old receipts, has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiptError {
    /// The callback did not run: an argument is invalid, this lease has ended or has already used
    /// the step name, or the connection is already in a transaction.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The table `tenure_receipts` does not exist. The callback did not run.
    #[error("the table tenure_receipts does not exist. Create it with:\n{schema}")]
    #[non_exhaustive]
    NoTable {
        /// The SQL statements that create the table in the connection's default schema or database.
        /// For another location, use [`Table::schema`](super::Table::schema).
        schema: &'static str,
    },
    /// The callback did not run, because an earlier call left a receipt (the row that records a
    /// committed transaction), but its result cannot be read as this type. `Some` is the decoding
    /// error. `None` means that the row holds no value: it is empty, is not a valid payload, or
    /// only says that the result was not stored.
    #[error("the receipt's result cannot be decoded")]
    Unreadable(#[source] Option<CodecError>),
    /// The receipt (the row that records a committed transaction) belongs to a different request,
    /// is locked by another transaction, or is unfinished. Under a lease, the action's result is
    /// then not stored, unless this transaction is retried and succeeds.
    #[error(transparent)]
    Blocked(#[from] Blocked),
    /// The result cannot be encoded, or does not decode to the same data. The transaction was
    /// rolled back.
    #[error("rolled back: the result cannot be encoded")]
    Unencodable(#[source] CodecError),
    /// The encoded result exceeds 1 MiB. The transaction was rolled back.
    #[error("rolled back: the result has {size} bytes, the limit is {limit}")]
    #[non_exhaustive]
    TooLarge {
        /// The maximum result size, in bytes.
        limit: usize,
        /// The size of the encoded result, in bytes.
        size: usize,
    },
    /// The error of an [`Adapter`](super::Adapter). If the commit got no response, the transaction
    /// may have committed, and its lease reports [`Blocked::Unknown`].
    #[error(transparent)]
    Adapter(Box<dyn Error + Send + Sync>),
    /// An error of tokio-postgres. If the commit got no response, the transaction may have
    /// committed, and its lease reports [`Blocked::Unknown`].
    #[cfg(feature = "postgres")]
    #[error(transparent)]
    Database(#[from] tokio_postgres::Error),
}

impl ReceiptError {
    /// Wraps an adapter's error, unless that is a `ReceiptError` already.
    pub(super) fn of(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        error.into().downcast().map_or_else(Self::Adapter, |own| *own)
    }
}
