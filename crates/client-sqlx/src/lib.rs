//! Tenure's [receipts](tenure_client::receipts) for sqlx, on PostgreSQL (the feature `postgres`), MySQL
//! and MariaDB (`mysql`).
//!
//! ```
//! use tenure_client::{Client, Done, OnceError};
//! use tenure_sqlx::Sqlx;
//!
//! type Error = Box<dyn std::error::Error + Send + Sync>;
//!
//! async fn pay(client: Client, pool: sqlx::PgPool, order: i64) -> Result<Done<i64>, OnceError<i64, Error>> {
//!     client.once_for("payments", order).run(async |lease| {
//!         lease.transaction_with(&mut Sqlx::new(pool), async |tx| {
//!             let insert = sqlx::query_scalar("INSERT INTO payments (order_id) VALUES ($1) RETURNING id");
//!             Ok(insert.bind(order).fetch_one(&mut **tx).await?)
//!         }).await
//!     }).await
//! }
//! ```

use sqlx::{AssertSqlSafe, Database, Error, Pool, Row as _, Transaction};
use tenure_client::receipts::{Adapter, Dialect, Row};

/// Runs transactions with receipts (the rows that record committed transactions) on an sqlx
/// connection pool. Each transaction takes its own connection.
#[derive(Debug)]
pub struct Sqlx<DB: Database> {
    pool: Pool<DB>,
    begin: &'static str,
}

impl<DB: Database> Sqlx<DB> {
    /// Creates a receipt adapter for `pool`. Its transactions use the connection's isolation level.
    #[must_use]
    pub fn new(pool: Pool<DB>) -> Self {
        Self { pool, begin: "BEGIN" }
    }

    /// Begins transactions with this statement, such as `BEGIN ISOLATION LEVEL SERIALIZABLE` on
    /// PostgreSQL. MySQL's `BEGIN` takes no isolation level: set it on the pool's connections.
    #[must_use]
    pub fn begin_with(self, statement: &'static str) -> Self {
        Self { begin: statement, ..self }
    }
}

impl<DB: Database> Clone for Sqlx<DB> {
    fn clone(&self) -> Self {
        Self { pool: self.pool.clone(), begin: self.begin }
    }
}

/// The steps of a transaction that differ between the databases.
#[cfg(feature = "postgres")]
mod postgres {
    use sqlx::{PgPool, PgTransaction, Result};

    pub(crate) async fn begin(
        pool: &PgPool,
        statement: &'static str,
    ) -> Result<PgTransaction<'static>> {
        pool.begin_with(statement).await
    }

    pub(crate) async fn commit(transaction: PgTransaction<'_>) -> Result<()> {
        transaction.commit().await
    }

    pub(crate) async fn rollback(transaction: PgTransaction<'_>) -> Result<()> {
        transaction.rollback().await
    }
}

/// A deadlock ends a MySQL transaction, and each later statement of the body would commit by itself.
/// So autocommit is off until the transaction ends.
#[cfg(feature = "mysql")]
mod mysql {
    use sqlx::{AssertSqlSafe, Executor as _, MySqlPool, MySqlTransaction, Result};

    /// A dropped transaction cannot restore the session. With `RELEASE`, its rollback closes the
    /// connection instead, so the pool never reuses a connection whose writes would not commit.
    const GUARD: &str = "SET @tenure_autocommit = @@autocommit + 0, @tenure_completion = @@completion_type, \
                         autocommit = 0, completion_type = 'RELEASE'";
    /// Without `+ 0`, MariaDB may read the variable as the text `ON`, which casts to 0.
    const RESTORE: &str = "SET autocommit = CAST(IFNULL(@tenure_autocommit, @@autocommit + 0) AS SIGNED), \
                           completion_type = IFNULL(@tenure_completion, @@completion_type)";

    pub(crate) async fn begin(
        pool: &MySqlPool,
        statement: &'static str,
    ) -> Result<MySqlTransaction<'static>> {
        let mut transaction = pool.begin_with(statement).await?;
        transaction.execute(GUARD).await?;
        Ok(transaction)
    }

    pub(crate) async fn commit(transaction: MySqlTransaction<'_>) -> Result<()> {
        end(transaction, "COMMIT").await
    }

    pub(crate) async fn rollback(transaction: MySqlTransaction<'_>) -> Result<()> {
        end(transaction, "ROLLBACK").await
    }

    /// The rollback that sqlx sends after the drop has nothing left to undo.
    async fn end(mut transaction: MySqlTransaction<'_>, verb: &str) -> Result<()> {
        transaction.execute(AssertSqlSafe(format!("{verb} NO RELEASE; {RESTORE}"))).await.map(drop)
    }
}

/// A generic impl would need a dozen bounds.
macro_rules! adapter {
    ($database:ty, $steps:ident, $dialect:expr, $code:expr) => {
        impl Adapter for Sqlx<$database> {
            const DIALECT: Dialect = $dialect;
            type Transaction<'a> = Transaction<'a, $database>;
            type Error = Error;

            async fn begin(&mut self) -> Result<Self::Transaction<'_>, Error> {
                $steps::begin(&self.pool, self.begin).await
            }

            async fn query(
                transaction: &mut Self::Transaction<'_>,
                sql: &str,
                values: &[Option<&str>],
            ) -> Result<Vec<Row>, Error> {
                let query = sqlx::query(AssertSqlSafe(sql));
                let query = values.iter().fold(query, |query, value| query.bind(value));
                let rows = query.fetch_all(&mut **transaction).await?;
                // Unchecked, because MySQL reports some text as binary.
                rows.iter()
                    .map(|row| (0..row.len()).map(|at| row.try_get_unchecked(at)).collect())
                    .collect()
            }

            async fn commit(transaction: Self::Transaction<'_>) -> Result<(), Error> {
                $steps::commit(transaction).await
            }

            async fn rollback(transaction: Self::Transaction<'_>) -> Result<(), Error> {
                $steps::rollback(transaction).await
            }

            fn error_code(error: &Error) -> Option<String> {
                error.as_database_error()?.try_downcast_ref().map($code)
            }
        }
    };
}

#[cfg(feature = "postgres")]
adapter!(sqlx::Postgres, postgres, Dialect::Postgres, |error: &sqlx::postgres::PgDatabaseError| {
    error.code().to_owned()
});
#[cfg(feature = "mysql")]
adapter!(sqlx::MySql, mysql, Dialect::MySql, |error: &sqlx::mysql::MySqlDatabaseError| error
    .number()
    .to_string());
