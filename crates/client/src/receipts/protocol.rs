//! The claim of a receipt's row, and the store of its result, in each dialect.
//!
//! All clients treat a failed claim alike:
//!
//! | cause | PostgreSQL | MySQL | the client |
//! |---|---|---|---|
//! | the receipt was swept before the read | no row | no row | restarts the transaction, and reports *in progress* after three tries |
//! | a serialization failure or a deadlock | 40001, 40P01 | 1020, 1213 | does the same |
//! | another transaction stays open | 55P03 | 1205 | reports *in progress* |
//! | the table is missing | 42P01 | 1146 | reports a *receipt error* that includes the schema |
//!
//! A client that joins its caller's transaction does not restart it. On MySQL, 1020 or 1213 is then a
//! receipt error, and so is *in progress* or *mismatch* if the rollback to the savepoint fails with
//! 1305.
//!
//! What happens in a call decides the state of its step:
//!
//! | event | the call returns | the step becomes |
//! |---|---|---|
//! | a bad argument, a repeated step, or a bare connection that is already in a transaction | *invalid argument* | unchanged |
//! | the body fails, the database is unavailable, or it refuses the commit (40001, 40P01, class 23) | that error | unchanged |
//! | the result cannot be encoded or read back, or exceeds 1 MiB | a receipt error, after a rollback | unchanged |
//! | the commit succeeds, or a receipt exists | the result | committed |
//! | the receipt cannot be decoded | *unreadable* | committed |
//! | the fingerprints differ, or the wait times out | *mismatch* or *in progress* | blocked |
//! | the receipt is unfinished, or the store fails | a receipt error, after a rollback | blocked |
//! | the commit has an unknown outcome | the driver's error | blocked |
//!
//! Any other failure of the receipt itself, such as a missing table or a result that cannot be
//! encoded, also prevents the complete if the action catches it.
//!
//! If an adapter calls the body, the client tracks the body's outcome itself, in case the adapter
//! swallows an error or returns early. On a connection that the client checked out, the body's handle
//! refuses queries before the store or the rollback is sent. The client waits for queries in flight,
//! and rolls back if one fails.

use std::time::Duration;

use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use futures_util::future::BoxFuture;
use tenure_state_machine::{Fingerprint, Name, Payload};

use crate::receipts::adapter::{Adapter, Dialect, Failure, Row, classify};
use crate::receipts::error::ReceiptError;
use crate::receipts::sql::{mysql, postgres};
use crate::receipts::table::{NAME, explain, unexpected_rows};

/// What the insert of a receipt has met.
pub(super) enum Claim {
    Inserted,
    Exists(Stored),
    /// Another transaction stayed open for the whole wait.
    Locked,
    /// The other receipt is not in this snapshot, or was swept. A new transaction will tell.
    Retry,
}

/// A row of the table.
pub(super) struct Stored {
    pub(super) fingerprint: Option<String>,
    attempt: Option<String>,
    pub(super) result: Option<Vec<u8>>,
    pub(super) kind: Option<String>,
    pub(super) attributes: Option<String>,
}

impl Stored {
    fn of(row: Row, dialect: Dialect) -> Option<Self> {
        let [fingerprint, attempt, result, kind, attributes] = row.try_into().ok()?;
        // The outer `None` is for a column that cannot be decoded.
        let text = |column: Option<String>| match (column, dialect) {
            (Some(hex), Dialect::MySql) => String::from_utf8(unhex(&hex)?).ok().map(Some),
            (column, _) => Some(column),
        };
        Some(Self {
            fingerprint: text(fingerprint)?,
            attempt: text(attempt)?,
            result: result.map_or(Some(None), |hex| unhex(&hex).map(Some))?,
            kind: text(kind)?,
            attributes: text(attributes)?,
        })
    }
}

/// One transaction's attempt to write a receipt.
pub(super) struct Attempt<'a> {
    name: &'a Name,
    step: &'a str,
    id: String,
    /// On PostgreSQL the claim qualifies it, so that the body may change `search_path`.
    table: String,
}

/// The adapter's error, or `None` for rows that the statement cannot have returned.
type Failed<A> = Option<<A as Adapter>::Error>;

impl<'a> Attempt<'a> {
    pub(super) fn new(name: &'a Name, step: &'a str, table: String) -> Self {
        Self { name, step, id: format!("{:032x}", rand::random::<u128>()), table }
    }

    pub(super) fn claim<'c, 't: 'c, A: Adapter>(
        &'c mut self,
        tx: &'c mut A::Transaction<'t>,
        fingerprint: Option<&'c Fingerprint>,
        wait: Duration,
    ) -> BoxFuture<'c, Result<Claim, ReceiptError>> {
        Box::pin(async move {
            match self.insert::<A>(tx, fingerprint.map(Fingerprint::as_str), wait).await {
                Ok(claim) => Ok(claim),
                Err(None) => Err(unexpected_rows()),
                Err(Some(error)) => match classify::<A>(&error) {
                    Some(Failure::Conflict) => Ok(Claim::Retry),
                    Some(Failure::LockTimeout) => Ok(Claim::Locked),
                    _ => Err(explain::<A>(error)),
                },
            }
        })
    }

    async fn insert<A: Adapter>(
        &mut self,
        tx: &mut A::Transaction<'_>,
        fingerprint: Option<&str>,
        wait: Duration,
    ) -> Result<Claim, Failed<A>> {
        let [scope, key, step] = self.key();
        let (id, table) = (Some(self.id.as_str()), Some(self.table.as_str()));
        // A timeout of 0 would mean no limit.
        let millis = wait.as_millis().max(1);
        match A::DIALECT {
            Dialect::Postgres => {
                let millis = millis.to_string();
                let limited = A::query(tx, postgres::LIMIT_WAIT, &[Some(&millis)]).await?;
                let Some([Some(previous), _]) = limited.first().map(Vec::as_slice) else {
                    return Err(None);
                };
                let values = [scope, key, step, fingerprint, id, table, Some(previous)];
                let rows = self.query::<A>(tx, postgres::CLAIM, &values).await?;
                let Some([Some(claimed), Some(table), _]) = rows.first().map(Vec::as_slice) else {
                    return Err(None);
                };
                self.table.clone_from(table);
                if claimed == "1" {
                    return Ok(Claim::Inserted);
                }
            }
            Dialect::MySql => {
                let seconds = millis.div_ceil(1000);
                let limit = format!(
                    "/*M! SET STATEMENT innodb_lock_wait_timeout = {seconds}, \
                     lock_wait_timeout = {seconds} FOR */"
                );
                let sql = format!("{limit}\n{}", mysql::CLAIM);
                self.query::<A>(tx, &sql, &[scope, key, step, fingerprint, id]).await?;
            }
        }
        Ok(match self.read::<A>(tx).await? {
            Some(row) if row.attempt.as_ref() == Some(&self.id) => Claim::Inserted,
            Some(row) => Claim::Exists(row),
            None => Claim::Retry,
        })
    }

    /// Returns whether the row of this attempt now has the result.
    pub(super) fn store<'c, 't: 'c, A: Adapter>(
        &'c self,
        tx: &'c mut A::Transaction<'t>,
        payload: Option<&'c Payload>,
    ) -> BoxFuture<'c, Result<bool, ReceiptError>> {
        Box::pin(async move {
            let result = HEXLOWER.encode(payload.map_or(&[][..], Payload::body));
            let updated = self.update::<A>(tx, &result, payload.and_then(Payload::kind)).await;
            updated.map_err(|failed| failed.map_or_else(unexpected_rows, ReceiptError::of))
        })
    }

    async fn update<A: Adapter>(
        &self,
        tx: &mut A::Transaction<'_>,
        result: &str,
        kind: Option<&str>,
    ) -> Result<bool, Failed<A>> {
        let ([scope, key, step], id) = (self.key(), Some(self.id.as_str()));
        match A::DIALECT {
            Dialect::Postgres => {
                let values = [scope, key, step, id, Some(result), kind, None];
                let rows = self.query::<A>(tx, postgres::STORE, &values).await?;
                Ok(rows.first().and_then(|row| row.first()?.as_deref()) == id)
            }
            Dialect::MySql => {
                let texts = [kind, None, scope, key, step, id].map(|text| text.map(hex));
                let mut values = vec![Some(result)];
                values.extend(texts.iter().map(Option::as_deref));
                A::query(tx, &mysql::STORE.replace(NAME, &self.table), &values).await?;
                let row = self.read::<A>(tx).await?;
                Ok(row.is_some_and(|row| row.attempt.as_deref() == id && row.result.is_some()))
            }
        }
    }

    async fn read<A: Adapter>(
        &self,
        tx: &mut A::Transaction<'_>,
    ) -> Result<Option<Stored>, Failed<A>> {
        let sql = match A::DIALECT {
            Dialect::Postgres => postgres::READ,
            Dialect::MySql => mysql::READ,
        };
        let row = self.query::<A>(tx, sql, &self.key()).await?.pop();
        row.map(|row| Stored::of(row, A::DIALECT).ok_or(None)).transpose()
    }

    fn key(&self) -> [Option<&'a str>; 3] {
        [self.name.scope(), self.name.key(), self.step].map(Some)
    }

    /// Runs a statement on the table, with values that are text.
    async fn query<A: Adapter>(
        &self,
        tx: &mut A::Transaction<'_>,
        sql: &str,
        values: &[Option<&str>],
    ) -> Result<Vec<Row>, A::Error> {
        let sql = sql.replace(NAME, &self.table);
        if A::DIALECT == Dialect::Postgres {
            return A::query(tx, &sql, values).await;
        }
        let encoded: Vec<_> = values.iter().map(|text| text.map(hex)).collect();
        let values: Vec<_> = encoded.iter().map(Option::as_deref).collect();
        A::query(tx, &sql, &values).await
    }
}

fn hex(text: &str) -> String {
    HEXLOWER.encode(text.as_bytes())
}

/// MySQL gives upper case.
fn unhex(hex: &str) -> Option<Vec<u8>> {
    HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok()
}
