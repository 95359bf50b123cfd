//! The errors of receipts.

use std::error::Error;

use tenure_state_machine::Invalid;

use crate::lease::steps::Blocked;
use crate::value::codec::CodecError;

/// Why a transaction with a receipt, or a sweep, has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReceiptError {
    /// Not run: a bad argument, a step name in use, or a connection that is in a transaction.
    #[error(transparent)]
    Invalid(#[from] Invalid),
    /// The table `tenure_receipts` does not exist. The callback did not run.
    #[error("the table tenure_receipts does not exist. Create it with:\n{schema}")]
    #[non_exhaustive]
    NoTable {
        /// The SQL statements that create the missing table.
        schema: &'static str,
    },
    /// Not run: a receipt exists, but has no result of this type.
    #[error("the receipt's result cannot be decoded")]
    Unreadable(#[source] Option<CodecError>),
    /// A problem with the receipt prevents the record from being completed, unless this transaction
    /// is retried and succeeds.
    #[error(transparent)]
    Blocked(#[from] Blocked),
    /// Rolled back: the result cannot be encoded and read back.
    #[error("rolled back: the result cannot be encoded")]
    Unencodable(#[source] CodecError),
    /// The result exceeds the size limit of a record. The transaction was rolled back.
    #[error("rolled back: the result has {size} bytes, the limit is {limit}")]
    #[non_exhaustive]
    TooLarge {
        /// The maximum result size, in bytes.
        limit: usize,
        /// The size of the encoded result, in bytes.
        size: usize,
    },
    /// The error of an [`Adapter`](super::Adapter). After a commit without a response, the step is
    /// [`Blocked::Unknown`].
    #[error(transparent)]
    Adapter(Box<dyn Error + Send + Sync>),
    /// An error of tokio-postgres. After a commit without a response, the step is [`Blocked::Unknown`].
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
