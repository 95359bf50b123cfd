//! What a database library must provide for receipts.

use std::error::Error;

/// The SQL dialect of a database.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Dialect {
    /// PostgreSQL. Placeholders are `$1`, `$2` and so on.
    Postgres,
    /// MySQL and MariaDB. Placeholders are `?`.
    MySql,
}

/// The columns of a row, in their order. Each is text or NULL.
pub type Row = Vec<Option<String>>;

/// Runs the statements of receipts (the rows that record committed transactions) through a database
/// library. Implement it on a type that holds a pool or a connection, and test it with
/// [`check_adapter`](super::check_adapter).
pub trait Adapter: Send + 'static {
    /// The dialect of the database.
    const DIALECT: Dialect;
    /// The library's transaction, which the body receives. It must roll back when it is dropped.
    /// If the type has a lifetime, give it `'a`: with `'static`, rustc cannot prove that callers are `Send`.
    type Transaction<'a>: Send;
    /// The library's error.
    type Error: Error + Send + Sync + 'static;

    /// Begins a transaction, at the isolation level that the application needs. It must not be a
    /// savepoint in another transaction, whose commit the client would not see. On MySQL, turn
    /// `autocommit` off until it ends: otherwise a body that ignores a deadlock commits its later writes.
    fn begin(&mut self) -> impl Future<Output = Result<Self::Transaction<'_>, Self::Error>> + Send;

    /// Runs one statement and returns its rows. Each placeholder occurs once, and in order.
    fn query(
        transaction: &mut Self::Transaction<'_>,
        sql: &str,
        values: &[Option<&str>],
    ) -> impl Future<Output = Result<Vec<Row>, Self::Error>> + Send;

    /// Commits a transaction.
    fn commit(
        transaction: Self::Transaction<'_>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Rolls a transaction back. The client ignores an error from this method.
    fn rollback(
        transaction: Self::Transaction<'_>,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// PostgreSQL's SQLSTATE of an error, or MySQL's error number. The default returns `None`. Then
    /// a lock timeout or a missing table is reported as the database library's own error, a deadlock
    /// while claiming a receipt is not retried, and every failed commit counts as unknown.
    fn error_code(_error: &Self::Error) -> Option<String> {
        None
    }
}

/// What an error means for the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// A serialization failure or a deadlock. The transaction is rolled back.
    Conflict,
    Constraint,
    LockTimeout,
    NoTable,
}

pub(super) fn classify<A: Adapter>(error: &A::Error) -> Option<Failure> {
    Some(match (A::DIALECT, A::error_code(error)?.as_str()) {
        (_, "40001" | "40P01") | (Dialect::MySql, "1020" | "1213") => Failure::Conflict,
        (Dialect::Postgres, "55P03") | (Dialect::MySql, "1205") => Failure::LockTimeout,
        (Dialect::Postgres, "42P01") | (Dialect::MySql, "1146") => Failure::NoTable,
        (Dialect::Postgres, code) if code.starts_with("23") => Failure::Constraint,
        (Dialect::MySql, "1062") => Failure::Constraint,
        _ => return None,
    })
}
