//! The table of receipts: its name, its schema, and the sweep of old rows.

use std::time::Duration;

use futures_util::FutureExt as _;
use tenure_state_machine::Invalid;

use crate::receipts::adapter::{Adapter, Dialect, Failure, Row, classify};
use crate::receipts::error::ReceiptError;
use crate::receipts::sql::{SCHEMA, mysql, postgres};

pub(super) const NAME: &str = "tenure_receipts";

/// The table `tenure_receipts`. By default, the connection's `search_path` or database decides where
/// it is.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Table {
    schema: Option<String>,
}

impl Table {
    /// The table in this schema or, on MySQL, in this database. `name` is a plain name, not SQL.
    ///
    /// # Errors
    /// [`Invalid`] if the name is empty or contains NUL.
    pub fn in_schema(name: impl Into<String>) -> Result<Self, Invalid> {
        let name = name.into();
        if name.is_empty() || name.contains('\0') {
            return Err(Invalid::argument("schema", "must not be empty or contain NUL"));
        }
        Ok(Self { schema: Some(name) })
    }

    /// Returns the SQL statements that create the receipts table. Put them in a migration: the
    /// client never runs them.
    #[must_use]
    pub fn schema(&self, dialect: Dialect) -> String {
        // The space leaves the name of the index as it is.
        create(dialect).replace(&format!("{NAME} "), &format!("{} ", self.name(dialect)))
    }

    /// Deletes the receipts (the rows that record committed transactions) that are older than
    /// `older_than`, and returns their number. Each transaction deletes up to `batch` receipts;
    /// 1000 is a good size. A duplicate of a swept key runs again, once its record has expired.
    ///
    /// # Errors
    /// [`ReceiptError`]. Earlier batches stay deleted.
    pub fn sweep<'a, A: Adapter>(
        &'a self,
        db: &'a mut A,
        older_than: Duration,
        batch: u32,
    ) -> impl Future<Output = Result<u64, ReceiptError>> + Send + 'a {
        async move {
            let mut sweep = Sweep::new(self, A::DIALECT, older_than, batch)?;
            loop {
                let mut tx = db.begin().await.map_err(ReceiptError::of)?;
                let mut rows =
                    A::query(&mut tx, &sweep.sql, &sweep.values()).await.map_err(explain::<A>)?;
                if A::DIALECT == Dialect::MySql {
                    rows = A::query(&mut tx, mysql::COUNT, &[]).await.map_err(ReceiptError::of)?;
                }
                A::commit(tx).await.map_err(ReceiptError::of)?;
                if let Some(total) = sweep.count(&rows)? {
                    return Ok(total);
                }
            }
        }
        .boxed()
    }

    /// The name as it stands in statements.
    pub(super) fn name(&self, dialect: Dialect) -> String {
        match (&self.schema, dialect) {
            (None, _) => NAME.to_owned(),
            (Some(schema), Dialect::Postgres) => {
                format!("\"{}\".{NAME}", schema.replace('"', "\"\""))
            }
            (Some(schema), Dialect::MySql) => format!("`{}`.{NAME}", schema.replace('`', "``")),
        }
    }
}

/// The statement of a sweep, and its progress.
pub(super) struct Sweep {
    pub(super) sql: String,
    values: Vec<String>,
    batch: u32,
    total: u64,
}

impl Sweep {
    pub(super) fn new(
        table: &Table,
        dialect: Dialect,
        age: Duration,
        batch: u32,
    ) -> Result<Self, Invalid> {
        if batch == 0 {
            return Err(Invalid::argument("batch", "must be at least 1"));
        }
        let (name, micros) = (table.name(dialect), age.as_micros());
        let (sql, values) = match dialect {
            Dialect::Postgres => (
                postgres::SWEEP.replace(NAME, &name),
                vec![age.as_secs_f64().to_string(), batch.to_string()],
            ),
            Dialect::MySql => (
                format!(
                    "DELETE FROM {name} WHERE written_at < UTC_TIMESTAMP(6) - INTERVAL {micros} \
                     MICROSECOND ORDER BY written_at LIMIT {batch}"
                ),
                Vec::new(),
            ),
        };
        Ok(Self { sql, values, batch, total: 0 })
    }

    pub(super) fn values(&self) -> Vec<Option<&str>> {
        self.values.iter().map(|value| Some(value.as_str())).collect()
    }

    /// Adds the count of a batch. Returns the total after the last batch.
    pub(super) fn count(&mut self, rows: &[Row]) -> Result<Option<u64>, ReceiptError> {
        let deleted = rows.first().and_then(|row| row.first()?.as_ref()?.parse::<u64>().ok());
        let deleted = deleted.ok_or_else(unexpected_rows)?;
        self.total += deleted;
        Ok((deleted < u64::from(self.batch)).then_some(self.total))
    }
}

fn create(dialect: Dialect) -> &'static str {
    match dialect {
        Dialect::Postgres => SCHEMA,
        Dialect::MySql => mysql::SCHEMA,
    }
}

/// The error of a statement on the table.
pub(super) fn explain<A: Adapter>(error: A::Error) -> ReceiptError {
    match classify::<A>(&error) {
        Some(Failure::NoTable) => ReceiptError::NoTable { schema: create(A::DIALECT) },
        _ => ReceiptError::of(error),
    }
}

pub(super) fn unexpected_rows() -> ReceiptError {
    ReceiptError::of("the adapter returned unexpected rows: test it with check_adapter")
}
