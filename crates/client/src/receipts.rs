//! Exactly once, for an effect in a SQL database.
//!
//! [`LeaseHandle::transaction_with`](crate::LeaseHandle::transaction_with) commits a result as a
//! *receipt*, in the same transaction as the effect. A holder that finds a receipt returns its result,
//! and does not run the body. [`Table`] creates the table and deletes old receipts.
//! [`transaction()`] writes the same receipt without a lease, and so without a cluster.
//!
//! An [`Adapter`] connects a database library, and [`check_adapter`] tests it. The feature `postgres`
//! has the adapter for tokio-postgres, and the crate `tenure-sqlx` has that for sqlx.
//! `docs/internals/receipts.md` has the protocol, which all languages share.

mod adapter;
mod contract;
mod error;
#[cfg(feature = "postgres")]
mod postgres;
mod protocol;
mod sql;
mod table;
mod transaction;

pub use adapter::{Adapter, Dialect, Row};
pub use contract::{ContractError, check_adapter};
pub use error::ReceiptError;
#[cfg(feature = "postgres")]
pub use postgres::sweep;
pub use sql::SCHEMA;
pub use table::Table;
pub use transaction::{Receipt, transaction};
