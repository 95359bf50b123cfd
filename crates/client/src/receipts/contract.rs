//! The test that every adapter must pass.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use tenure_state_machine::{Fingerprint, Name};
use tokio::time::timeout;

use crate::lease::steps::Blocked;
use crate::once::form::Bytes;
use crate::receipts::adapter::{Adapter, Dialect, Row};
use crate::receipts::error::ReceiptError;
use crate::receipts::table::Table;
use crate::receipts::transaction::{Call, DEFAULT_WAIT, begin};

const CASE_LIMIT: Duration = Duration::from_secs(60);
const SHORT_WAIT: Duration = Duration::from_millis(50);
const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);

type Failure = Box<dyn Error + Send + Sync>;
type Checked = Result<(), Failure>;

/// The case of [`check_adapter`] that an adapter has failed.
#[derive(Debug, thiserror::Error)]
#[error("the adapter fails the case {case:?}: {reason}")]
#[non_exhaustive]
pub struct ContractError {
    /// The name of the test case that failed.
    pub case: &'static str,
    /// Why the test case failed.
    pub reason: Box<dyn Error + Send + Sync>,
}

/// Tests an adapter against a test database that has the table `tenure_receipts`. It needs no cluster.
/// `first` and `second` must be able to have transactions open at the same time. The test writes rows
/// in a random scope, and deletes them at the end.
///
/// # Errors
/// [`ContractError`] for the first case that fails.
pub async fn check_adapter<A: Adapter>(first: &mut A, second: &mut A) -> Result<(), ContractError> {
    let suite = Suite { scope: format!("contract-{:032x}", rand::random::<u128>()) };
    let checked = async {
        case("values", values(first)).await?;
        case("failed statement", failed_statement(first)).await?;
        case("commit and replay", suite.commit_and_replay(first, second)).await?;
        case("rollback", suite.rollback(first)).await?;
        case("dropped transaction", suite.dropped(first)).await?;
        case("nesting", suite.nesting(first, second)).await?;
        case("ignored abort", suite.ignored_abort(first)).await?;
        case("race", suite.race(first, second)).await?;
        if A::DIALECT == Dialect::Postgres {
            case("isolation and bounded wait", suite.isolation(first, second)).await?;
            case("refused commit", suite.refused_commit(first)).await?;
        }
        case("sweep", suite.sweep(first)).await
    };
    let checked = checked.await;
    let delete = format!("DELETE FROM tenure_receipts WHERE scope = '{}'", suite.scope);
    checked.and(case("cleanup", async { execute(first, &delete, &[]).await.map(drop) }).await)
}

async fn case(
    case: &'static str,
    test: impl Future<Output = Checked>,
) -> Result<(), ContractError> {
    let ended = timeout(CASE_LIMIT, Box::pin(test)).await.unwrap_or_else(|late| Err(late.into()));
    ended.map_err(|reason| ContractError { case, reason })
}

fn ensure(holds: bool, expected: &str) -> Checked {
    if holds { Ok(()) } else { Err(format!("expected that {expected}").into()) }
}

/// Runs one statement in its own transaction.
async fn execute<A: Adapter>(
    db: &mut A,
    sql: &str,
    values: &[Option<&str>],
) -> Result<Vec<Row>, Failure> {
    let mut tx = db.begin().await?;
    let rows = A::query(&mut tx, sql, values).await?;
    A::commit(tx).await?;
    Ok(rows)
}

async fn values<A: Adapter>(db: &mut A) -> Checked {
    let sql = match A::DIALECT {
        Dialect::Postgres => {
            "SELECT CAST($1 AS text) AS a, CAST($2 AS text) AS b, CAST($3 AS text) AS c"
        }
        Dialect::MySql => "SELECT CAST(? AS CHAR) AS a, CAST(? AS CHAR) AS b, CAST(? AS CHAR) AS c",
    };
    let values = [Some("\u{e9}'\\ %s ? $1 \u{1f600}"), Some(""), None];
    let expected = [values.map(|text| text.map(str::to_owned))];
    ensure(
        execute(db, sql, &values).await? == expected,
        "values come back unchanged and in order",
    )?;
    let none = execute(db, "SELECT 'a' AS a FROM tenure_receipts WHERE 1 = 0", &[]).await?;
    ensure(none.is_empty(), "a statement without a match returns no rows")
}

async fn failed_statement<A: Adapter>(db: &mut A) -> Checked {
    let mut tx = db.begin().await?;
    let failed = A::query(&mut tx, "SELECT no_such_column FROM tenure_receipts", &[]).await;
    A::rollback(tx).await?;
    ensure(failed.is_err(), "invalid SQL is an error")
}

/// A result with every byte value.
fn result() -> Vec<u8> {
    (0..=u8::MAX).collect()
}

struct Suite {
    scope: String,
}

impl Suite {
    async fn call<A: Adapter>(
        &self,
        db: &mut A,
        (key, fingerprint, wait): (&str, &str, Duration),
        body: impl AsyncFnOnce(&mut A::Transaction<'_>) -> Checked,
    ) -> Result<Vec<u8>, Failure> {
        let (name, fingerprint) =
            (Name::new(&self.scope, key)?, Fingerprint::new(fingerprint.repeat(16))?);
        let (steps, table) = (None, &Table::default());
        let call =
            Call { name: &name, fingerprint: Some(&fingerprint), steps, step: "", wait, table };
        call.run(db, &begin::<A>, &Bytes, async |tx| body(tx).await.map(|()| result())).await
    }

    /// A call whose body must not run.
    async fn duplicate<A: Adapter>(
        &self,
        db: &mut A,
        call: (&str, &str, Duration),
    ) -> Result<Vec<u8>, Failure> {
        self.call(db, call, async |_| Err(RanTwice.into())).await
    }

    /// Writes a further row, as the effect of a body.
    async fn effect<A: Adapter>(&self, tx: &mut A::Transaction<'_>, key: &str) -> Checked {
        let sql = format!(
            "INSERT INTO tenure_receipts (scope, {}, step, attempt, written_at) \
             VALUES ('{}', '{key}', 'effect', '', now())",
            key_column::<A>(),
            self.scope
        );
        Ok(A::query(tx, &sql, &[]).await.map(drop)?)
    }

    /// How many receipts and effects of a key have committed.
    async fn rows<A: Adapter>(&self, db: &mut A, key: &str) -> Result<usize, Failure> {
        let (scope, column) = (&self.scope, key_column::<A>());
        let sql = format!(
            "SELECT 'a' AS a FROM tenure_receipts WHERE scope = '{scope}' AND {column} = '{key}'"
        );
        Ok(execute(db, &sql, &[]).await?.len())
    }

    async fn commit_and_replay<A: Adapter>(&self, first: &mut A, second: &mut A) -> Checked {
        let call = ("commit", "a", DEFAULT_WAIT);
        self.call(first, call, async |tx| self.effect::<A>(tx, "commit").await).await?;
        ensure(self.rows(second, "commit").await? == 2, "the effect and the receipt commit")?;
        ensure(self.duplicate(second, call).await? == result(), "a duplicate gets the result")?;
        let other = self.duplicate(second, ("commit", "b", DEFAULT_WAIT)).await.err();
        let other = other.as_ref().and_then(|error| error.downcast_ref());
        let is_mismatch = matches!(other, Some(ReceiptError::Blocked(Blocked::Mismatch { .. })));
        ensure(is_mismatch, "another fingerprint is a mismatch")
    }

    async fn rollback<A: Adapter>(&self, db: &mut A) -> Checked {
        let call = ("rollback", "a", DEFAULT_WAIT);
        let failed = self.call(db, call, async |tx| {
            self.effect::<A>(tx, "rollback").await?;
            Err(std::fmt::Error.into())
        });
        ensure(
            failed.await.is_err_and(|error| error.is::<std::fmt::Error>()),
            "the body's error is returned",
        )?;
        ensure(
            self.rows(db, "rollback").await? == 0,
            "neither the effect nor the receipt remains",
        )?;
        self.call(db, call, async |tx| self.effect::<A>(tx, "rollback").await).await?;
        ensure(self.rows(db, "rollback").await? == 2, "a retry runs")
    }

    async fn dropped<A: Adapter>(&self, db: &mut A) -> Checked {
        self.effect::<A>(&mut db.begin().await?, "dropped").await?;
        ensure(self.rows(db, "dropped").await? == 0, "a dropped transaction rolls back")
    }

    async fn nesting<A: Adapter>(&self, first: &mut A, second: &mut A) -> Checked {
        let outer = first.begin().await?;
        let inner = self.call(second, ("nesting", "a", DEFAULT_WAIT), async |_| Ok(())).await;
        A::rollback(outer).await?;
        ensure(
            inner.is_err() || self.rows(first, "nesting").await? == 1,
            "a transaction inside another is refused or commits, and is not a savepoint",
        )
    }

    /// The database aborts the transaction, as MySQL does after a deadlock, and the body goes on.
    async fn ignored_abort<A: Adapter>(&self, db: &mut A) -> Checked {
        let abort = match A::DIALECT {
            Dialect::Postgres => "SELECT no_such_column FROM tenure_receipts",
            Dialect::MySql => "ROLLBACK NO RELEASE",
        };
        let ignored = self.call(db, ("aborted", "a", DEFAULT_WAIT), async |tx| {
            drop(A::query(tx, abort, &[]).await);
            drop(self.effect::<A>(tx, "aborted").await);
            Ok(())
        });
        ensure(ignored.await.is_err(), "an aborted transaction is an error")?;
        let expected = "no later write commits (on MySQL, turn autocommit off in the transaction)";
        ensure(self.rows(db, "aborted").await? == 0, expected)
    }

    async fn race<A: Adapter>(&self, first: &mut A, second: &mut A) -> Checked {
        let call = ("race", "a", CASE_LIMIT);
        let mut duplicate = pin!(self.duplicate(second, call));
        let waits = async |_: &mut A::Transaction<'_>| {
            let early = timeout(4 * SHORT_WAIT, &mut duplicate).await;
            ensure(early.is_err(), "a duplicate waits for the open transaction")
        };
        self.call(first, call, waits).await?;
        ensure(duplicate.await? == result(), "the duplicate gets the result")
    }

    async fn isolation<A: Adapter>(&self, first: &mut A, second: &mut A) -> Checked {
        let call = ("open", "a", SHORT_WAIT);
        let body = async |tx: &mut A::Transaction<'_>| {
            self.effect::<A>(tx, "open").await?;
            ensure(self.rows(second, "open").await? == 0, "others see nothing before the commit")?;
            let refused = self.duplicate(second, call).await;
            ensure(
                refused.is_err_and(|error| !error.is::<RanTwice>()),
                "a duplicate gives up its wait",
            )
        };
        self.call(first, call, body).await.map(drop)
    }

    async fn refused_commit<A: Adapter>(&self, db: &mut A) -> Checked {
        let create = "CREATE TEMP TABLE tenure_contract (n int UNIQUE DEFERRABLE INITIALLY DEFERRED) ON COMMIT DROP";
        let mut has_run = false;
        let refused = self.call(db, ("refused", "a", DEFAULT_WAIT), async |tx| {
            A::query(tx, create, &[]).await?;
            A::query(tx, "INSERT INTO tenure_contract VALUES (1), (1)", &[]).await?;
            has_run = true;
            Ok(())
        });
        ensure(refused.await.is_err() && has_run, "a refused commit is an error")?;
        ensure(self.rows(db, "refused").await? == 0, "no receipt remains")
    }

    async fn sweep<A: Adapter>(&self, db: &mut A) -> Checked {
        let (scope, column) = (&self.scope, key_column::<A>());
        let backdate = format!(
            "UPDATE tenure_receipts SET written_at = '1900-01-01' WHERE scope = '{scope}' AND {column} IN ('commit', 'race')"
        );
        execute(db, &backdate, &[]).await?;
        ensure(Table::default().sweep(db, 99 * YEAR, 2).await? == 3, "three old rows are deleted")?;
        ensure(self.rows(db, "rollback").await? == 2, "fresh rows stay")
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the body of a duplicate ran")]
struct RanTwice;

fn key_column<A: Adapter>() -> &'static str {
    if A::DIALECT == Dialect::MySql { "`key`" } else { "key" }
}
