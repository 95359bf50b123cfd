//! Runs the adapter contract on real databases. `crates/client-sqlx/test` starts them.

use sqlx::mysql::MySqlPoolOptions;
use sqlx::{AssertSqlSafe, MySql, MySqlPool, PgPool, Postgres};
use tenure_client::receipts::{
    self, Adapter, Dialect, Receipt, ReceiptError, Row, Table, check_adapter,
};
use tenure_client::{Blocked, LeaseHandle, portable_fingerprint};
use tenure_sqlx::Sqlx;

fn url(scheme: &str) -> String {
    let variable = format!("TENURE_TEST_{}_PORT", scheme.to_uppercase());
    format!("{scheme}://tenure@127.0.0.1:{}/tenure", std::env::var(&variable).expect(&variable))
}

/// An adapter with a mistake: it does not commit.
struct Forgetful(Sqlx<Postgres>);

impl Adapter for Forgetful {
    const DIALECT: Dialect = Dialect::Postgres;
    type Transaction<'a> = sqlx::Transaction<'a, Postgres>;
    type Error = sqlx::Error;

    async fn begin(&mut self) -> sqlx::Result<Self::Transaction<'_>> {
        self.0.begin().await
    }

    async fn query(
        tx: &mut Self::Transaction<'_>,
        sql: &str,
        values: &[Option<&str>],
    ) -> sqlx::Result<Vec<Row>> {
        Sqlx::<Postgres>::query(tx, sql, values).await
    }

    async fn commit(_: Self::Transaction<'_>) -> sqlx::Result<()> {
        Ok(())
    }

    async fn rollback(tx: Self::Transaction<'_>) -> sqlx::Result<()> {
        tx.rollback().await
    }
}

/// One test, because the sweeps of two runs on one table would delete each other's rows.
#[tokio::test]
async fn postgresql() {
    let pool = PgPool::connect(&url("postgresql")).await.unwrap();
    let run = async |sql: String| sqlx::raw_sql(AssertSqlSafe(sql)).execute(&pool).await.unwrap();
    run(Table::default().schema(Dialect::Postgres)).await;
    for begin in ["BEGIN", "BEGIN ISOLATION LEVEL SERIALIZABLE"] {
        let mut db = Sqlx::new(pool.clone()).begin_with(begin);
        check_adapter(&mut db.clone(), &mut db).await.unwrap();
    }

    let connect = async || {
        let (client, connection) =
            tokio_postgres::connect(&url("postgresql"), tokio_postgres::NoTls).await.unwrap();
        tokio::spawn(connection);
        client
    };
    check_adapter(&mut connect().await, &mut connect().await).await.unwrap();

    tokio::spawn(without_a_lease(Sqlx::new(pool.clone()))).await.unwrap();

    let forgetful = || Forgetful(Sqlx::new(pool.clone()));
    let failed = check_adapter(&mut forgetful(), &mut forgetful()).await.unwrap_err();
    assert_eq!(failed.case, "commit and replay");

    let (table, mut db) = (Table::in_schema("My \"app\"").unwrap(), Sqlx::new(pool.clone()));
    run(r#"CREATE SCHEMA "My ""app""""#.to_owned()).await;
    let missing = table.sweep(&mut db, Default::default(), 1).await;
    assert!(matches!(missing, Err(ReceiptError::NoTable { .. })), "{missing:?}");
    run(table.schema(Dialect::Postgres)).await;
    run(r#"INSERT INTO "My ""app""".tenure_receipts (scope, key, step, attempt, written_at)
           VALUES ('', '', '', '', '2000-01-01')"#
        .to_owned())
    .await;
    assert_eq!(table.sweep(&mut db, Default::default(), 1).await.unwrap(), 1);
}

async fn without_a_lease(mut db: Sqlx<Postgres>) {
    async fn write(
        db: &mut Sqlx<Postgres>,
        key: &str,
        cents: u8,
        id: u8,
    ) -> Result<u8, ReceiptError> {
        let fingerprint = portable_fingerprint(&cents).ok();
        receipts::transaction(db, "alone", key, fingerprint, async |_| Ok(id)).await
    }
    assert_eq!(write(&mut db, "7", 12, 1).await.unwrap(), 1);
    assert_eq!(write(&mut db, "7", 12, 2).await.unwrap(), 1);
    let other = write(&mut db, "7", 99, 3).await;
    assert!(matches!(other, Err(ReceiptError::Blocked(Blocked::Mismatch { .. }))), "{other:?}");
    let long = write(&mut db, &"k".repeat(256), 12, 4).await;
    assert!(matches!(long, Err(ReceiptError::Invalid(_))), "{long:?}");
    for (step, expected) in [("", 1), ("second", 5)] {
        let receipt = Receipt::without_lease("alone", 7, None).step(step);
        let id = receipt.transaction_with(&mut db, async |_| Ok::<u8, ReceiptError>(5)).await;
        assert_eq!(id.unwrap(), expected);
    }
}

#[tokio::test]
async fn mysql_connections_return_to_their_pool_unchanged() {
    let options = MySqlPoolOptions::new().max_connections(1).test_before_acquire(false);
    let pool = options.connect(&url("mysql")).await.unwrap();
    let session = async || -> (String, String) {
        let sql = "SELECT CONCAT(@@autocommit, @@completion_type), CONCAT(CONNECTION_ID())";
        sqlx::query_as(sql).fetch_one(&pool).await.unwrap()
    };
    let mut db = Sqlx::new(pool.clone());
    let before = session().await;
    Sqlx::<MySql>::commit(pool.begin().await.unwrap()).await.unwrap();
    Sqlx::<MySql>::commit(db.begin().await.unwrap()).await.unwrap();
    Sqlx::<MySql>::rollback(db.begin().await.unwrap()).await.unwrap();
    assert_eq!(session().await, before);
    drop(db.begin().await.unwrap());
    assert_eq!(session().await.0, before.0);
}

#[tokio::test]
async fn mysql() {
    let pool = MySqlPool::connect(&url("mysql")).await.unwrap();
    let schema = AssertSqlSafe(Table::default().schema(Dialect::MySql));
    sqlx::raw_sql(schema).execute(&pool).await.unwrap();
    check_adapter(&mut Sqlx::new(pool.clone()), &mut Sqlx::new(pool)).await.unwrap();
}

/// Handlers of web frameworks must be `Send`.
#[expect(dead_code, reason = "it only has to compile")]
fn a_transaction_can_be_spawned(lease: LeaseHandle, mut db: Sqlx<Postgres>) {
    tokio::spawn(async move {
        let one = lease.transaction_with(&mut db, async |tx| {
            let one: i32 = sqlx::query_scalar("SELECT 1").fetch_one(&mut **tx).await?;
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(one)
        });
        one.await
    });
}

#[expect(dead_code, reason = "it only has to compile")]
fn a_transaction_of_tokio_postgres_can_be_spawned(
    lease: LeaseHandle,
    mut db: tokio_postgres::Client,
    sql: String,
) {
    async fn write(
        lease: &LeaseHandle,
        db: &mut tokio_postgres::Client,
        sql: &str,
    ) -> Result<u64, ReceiptError> {
        lease
            .receipt()
            .transaction(db, async |tx| Ok::<_, ReceiptError>(tx.execute(sql, &[]).await?))
            .await?;
        lease
            .transaction_with(db, async |tx| Ok::<_, ReceiptError>(tx.execute(sql, &[]).await?))
            .await?;
        tenure_client::receipts::sweep(db, Default::default(), 1).await?;
        Table::default().sweep(db, Default::default(), 1).await
    }
    tokio::spawn(async move { write(&lease, &mut db, &sql).await });
}
