//! Receipts through tokio-postgres.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state_machine::Invalid;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, GenericClient, IsolationLevel, SimpleQueryMessage, Transaction};

use crate::lease::handle::LeaseHandle;
use crate::receipts::adapter::{Adapter, Dialect, Row};
use crate::receipts::error::ReceiptError;
use crate::receipts::table::{Sweep, Table, explain};
use crate::receipts::transaction::Receipt;

/// The two times are equal only in the first command of a transaction.
const IS_IDLE: &str = "SELECT statement_timestamp() = transaction_timestamp()";

impl Adapter for Client {
    const DIALECT: Dialect = Dialect::Postgres;
    type Transaction<'a> = Transaction<'a>;
    type Error = ReceiptError;

    async fn begin(&mut self) -> Result<Self::Transaction<'_>, ReceiptError> {
        begin(self, None).await
    }

    async fn query(
        transaction: &mut Self::Transaction<'_>,
        sql: &str,
        values: &[Option<&str>],
    ) -> Result<Vec<Row>, ReceiptError> {
        query(transaction, sql, values).await
    }

    async fn commit(transaction: Self::Transaction<'_>) -> Result<(), ReceiptError> {
        Ok(transaction.commit().await?)
    }

    async fn rollback(transaction: Self::Transaction<'_>) -> Result<(), ReceiptError> {
        Ok(transaction.rollback().await?)
    }

    fn error_code(error: &ReceiptError) -> Option<String> {
        let ReceiptError::Database(error) = error else { return None };
        Some(error.code()?.code().to_owned())
    }
}

async fn begin(
    db: &mut Client,
    level: Option<IsolationLevel>,
) -> Result<Transaction<'_>, ReceiptError> {
    ensure_idle(db).await?;
    let mut builder = db.build_transaction();
    if let Some(level) = level {
        builder = builder.isolation_level(level);
    }
    Ok(builder.start().await?)
}

/// Typed parameters save the round trip of a prepare, and work behind a pooler in transaction mode.
async fn query(
    db: &(impl GenericClient + Sync),
    sql: &str,
    values: &[Option<&str>],
) -> Result<Vec<Row>, ReceiptError> {
    let values: Vec<_> =
        values.iter().map(|text| (text as &(dyn ToSql + Sync), Type::TEXT)).collect();
    let rows = db.query_typed(sql, &values).await?;
    let columns = |row: &tokio_postgres::Row| (0..row.len()).map(|at| row.try_get(at)).collect();
    Ok(rows.iter().map(columns).collect::<Result<_, tokio_postgres::Error>>()?)
}

/// Refuses a connection after a plain `BEGIN`, which the driver does not track.
async fn ensure_idle(db: &Client) -> Result<(), ReceiptError> {
    let is_true = |message: &_| match message {
        SimpleQueryMessage::Row(row) => row.get(0) == Some("t"),
        _ => false,
    };
    match db.simple_query(IS_IDLE).await {
        Ok(messages) if messages.iter().any(is_true) => Ok(()),
        Err(error) if error.code() != Some(&SqlState::IN_FAILED_SQL_TRANSACTION) => {
            Err(error.into())
        }
        _ => Err(Invalid::argument("db", "must not be in a transaction already").into()),
    }
}

/// Deletes the receipts (the rows that record committed transactions) that are older than
/// `older_than` from the default table, `batch` at a time, and returns their number. Takes a shared
/// connection of tokio-postgres. See [`Table::sweep`].
///
/// # Errors
/// [`ReceiptError`]. Earlier batches stay deleted.
pub async fn sweep(db: &Client, older_than: Duration, batch: u32) -> Result<u64, ReceiptError> {
    let mut sweep = Sweep::new(&Table::default(), Dialect::Postgres, older_than, batch)?;
    ensure_idle(db).await?;
    loop {
        let rows = query(db, &sweep.sql, &sweep.values()).await.map_err(explain::<Client>)?;
        if let Some(total) = sweep.count(&rows)? {
            return Ok(total);
        }
    }
}

impl LeaseHandle {
    /// Runs `body` in a tokio-postgres transaction, and commits its result with it, as a receipt (a
    /// row in `tenure_receipts`). If the key already has a receipt, even from a released or expired
    /// record, returns that result without running `body`. A second transaction under this lease
    /// needs its own [`Receipt::step`].
    ///
    /// # Errors
    /// The errors of [`LeaseHandle::transaction_with`]. A connection that is in a transaction already
    /// is refused.
    pub async fn transaction<T, E>(
        &self,
        db: &mut Client,
        body: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<ReceiptError>,
    {
        self.receipt().transaction(db, body).await
    }
}

impl Receipt {
    /// The isolation level of [`Receipt::transaction`]. The default is the connection's. An
    /// [`Adapter`] sets its level itself, so [`Receipt::transaction_with`] refuses this option.
    pub fn isolation(mut self, level: IsolationLevel) -> Self {
        self.isolation = Some(level);
        self
    }

    /// Runs `body` in a tokio-postgres transaction, and commits its result in that transaction as a
    /// receipt (a row in `tenure_receipts`). If the receipt already exists, returns its result
    /// without running `body`. See [`LeaseHandle::transaction`].
    ///
    /// # Errors
    /// The body's error, or a [`ReceiptError`], after which the transaction may have committed.
    pub async fn transaction<T, E>(
        self,
        db: &mut Client,
        body: impl AsyncFnOnce(&mut Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<ReceiptError>,
    {
        let level = self.isolation;
        let call = self.call()?;
        call.run(db, &move |db| Box::pin(begin(db, level)), &self.codec, body).await
    }
}
