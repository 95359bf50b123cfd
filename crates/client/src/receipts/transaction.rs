//! One transaction with a receipt: claim, body, store, commit.

use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state_machine::{Fingerprint, Invalid, Name, Payload};

use crate::call::client::CALL_MAX;
use crate::lease::handle::LeaseHandle;
use crate::lease::steps::{Blocked, Step, Steps};
use crate::once::form::{Form, Unwritten, encode};
use crate::receipts::adapter::{Adapter, Failure, classify};
use crate::receipts::error::ReceiptError;
use crate::receipts::protocol::{Attempt, Claim, Stored};
use crate::receipts::table::Table;
use crate::value::codec::Codec;
use crate::value::key::{Key, refuse_placeholder};

pub(super) const DEFAULT_WAIT: Duration = Duration::from_secs(5);
const STEP_CHARS: usize = 64;
/// How many transactions try the claim before the step counts as in progress.
const CLAIMS: usize = 3;

/// The options of a SQL transaction with a receipt (the row that records a committed transaction).
/// [`LeaseHandle::receipt`] and [`Receipt::without_lease`] make them.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until its transaction is run"]
pub struct Receipt {
    name: Result<Name, Invalid>,
    fingerprint: Option<Fingerprint>,
    lease: Option<LeaseHandle>,
    step: String,
    wait: Duration,
    table: Table,
    pub(super) codec: Codec,
    #[cfg(feature = "postgres")]
    pub(super) isolation: Option<tokio_postgres::IsolationLevel>,
}

/// Runs `body` in a transaction once for a scope and key, without a lease or a cluster. A duplicate
/// returns the stored result. The receipt (the row that records a committed transaction) is the one
/// that [`LeaseHandle::transaction_with`] uses for this scope and key. [`Receipt::without_lease`]
/// has the options.
///
/// # Errors
/// The error of `body`, after a rollback, or a [`ReceiptError`]. A retry does not repeat a
/// transaction that has committed its receipt.
pub async fn transaction<A: Adapter, T, E>(
    db: &mut A,
    scope: &str,
    key: impl Key,
    fingerprint: Option<Fingerprint>,
    body: impl AsyncFnOnce(&mut A::Transaction<'_>) -> Result<T, E>,
) -> Result<T, E>
where
    T: Serialize + DeserializeOwned,
    E: From<ReceiptError>,
{
    Receipt::without_lease(scope, key, fingerprint).transaction_with(db, body).await
}

impl LeaseHandle {
    /// Runs `body` in a transaction, and commits its result with it, as a receipt (a row in
    /// `tenure_receipts`). If the key already has a receipt, even from a released or expired
    /// record, this returns its result, and `body` does not run. An enclosing `once` still stores
    /// its action's own result. A second transaction under this lease needs its own
    /// [`Receipt::step`].
    ///
    /// # Errors
    /// The error of `body`, after a rollback, or a [`ReceiptError`]. After a failure of the receipt
    /// itself or a commit with an unknown outcome, the lease is [`Blocked`]: the action's result is not
    /// stored, even if the action ignores the error, unless a retry of this transaction succeeds.
    ///
    /// # Dropping the future
    /// The transaction is rolled back. If its commit was already sent, it may commit, and the lease
    /// reports [`Blocked::Unknown`].
    pub async fn transaction_with<A: Adapter, T, E>(
        &self,
        db: &mut A,
        body: impl AsyncFnOnce(&mut A::Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<ReceiptError>,
    {
        self.receipt().transaction_with(db, body).await
    }

    /// Prepares a transaction with a receipt (the row that records a committed transaction) under
    /// this lease. Set its options, and then run it with [`Receipt::transaction_with`].
    pub fn receipt(&self) -> Receipt {
        let fingerprint = self.held.grant.fingerprint.clone();
        Receipt::new(Ok(self.name().clone()), fingerprint, Some(self.clone()))
    }
}

impl Receipt {
    /// Prepares a transaction with a receipt (the row that records a committed transaction) that
    /// needs no lease or cluster. It fails if the existing receipt and this call both have a
    /// fingerprint (request hash), and the two differ. Set its options, and then run it with
    /// [`Receipt::transaction_with`].
    pub fn without_lease(scope: &str, key: impl Key, fingerprint: Option<Fingerprint>) -> Self {
        let key = key.text();
        let name = refuse_placeholder(&key).and_then(|()| Name::new(scope, &key));
        Self::new(name, fingerprint, None)
    }

    fn new(
        name: Result<Name, Invalid>,
        fingerprint: Option<Fingerprint>,
        lease: Option<LeaseHandle>,
    ) -> Self {
        Self {
            name,
            fingerprint,
            lease,
            step: String::new(),
            wait: DEFAULT_WAIT,
            table: Table::default(),
            codec: Codec::Json,
            #[cfg(feature = "postgres")]
            isolation: None,
        }
    }

    /// Names this transaction, so that one key can have several transactions, each with its own
    /// receipt. The name has up to 64 characters.
    pub fn step(mut self, step: impl Into<String>) -> Self {
        self.step = step.into();
        self
    }

    /// How long to wait for another holder's open transaction for the same key and step: 5 s by
    /// default, at most 24 h. The call then fails with `Blocked::InProgress`. It does not limit the
    /// statements of your callback. MariaDB rounds the wait up to whole seconds, and MySQL uses its
    /// own `innodb_lock_wait_timeout` instead.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// How the receipt's result is encoded. The default is JSON, even if `once` has another codec.
    pub fn codec(mut self, codec: Codec) -> Self {
        self.codec = codec;
        self
    }

    /// Sets the location of the receipts table. By default the connection's `search_path` or
    /// database decides. See [`Table::in_schema`].
    pub fn table(mut self, table: Table) -> Self {
        self.table = table;
        self
    }

    /// Runs `body` in a transaction of an [`Adapter`], and commits its result in that transaction
    /// as a receipt (a row in `tenure_receipts`). If the receipt already exists, returns its result
    /// without running `body`. See [`LeaseHandle::transaction_with`].
    ///
    /// # Errors
    /// The body's error, or a [`ReceiptError`], after which the transaction may have committed.
    pub async fn transaction_with<A: Adapter, T, E>(
        self,
        db: &mut A,
        body: impl AsyncFnOnce(&mut A::Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E>
    where
        T: Serialize + DeserializeOwned,
        E: From<ReceiptError>,
    {
        #[cfg(feature = "postgres")]
        if self.isolation.is_some() {
            let reason = "does not apply to an adapter: set the level in its `begin`";
            return Err(ReceiptError::from(Invalid::argument("isolation", reason)).into());
        }
        let call = self.call()?;
        call.run(db, &begin::<A>, &self.codec, body).await
    }

    pub(super) fn call(&self) -> Result<Call<'_>, ReceiptError> {
        let Self { name, fingerprint, lease, step, wait, table, .. } = self;
        let name = name.as_ref().map_err(Invalid::clone)?;
        let steps = lease.as_ref().map(|lease| &lease.held.steps);
        Ok(Call { name, fingerprint: fingerprint.as_ref(), steps, step, wait: *wait, table })
    }
}

// Every future that holds a transaction is boxed. Otherwise rustc cannot prove that a caller's future is
// `Send` (rust-lang/rust#100013).
type Begun<'a, A> = BoxFuture<'a, Result<<A as Adapter>::Transaction<'a>, <A as Adapter>::Error>>;

pub(super) fn begin<A: Adapter>(db: &mut A) -> Begun<'_, A> {
    Box::pin(db.begin())
}

fn commit<'t, A: Adapter>(tx: A::Transaction<'t>) -> BoxFuture<'t, Result<(), A::Error>> {
    Box::pin(A::commit(tx))
}

/// A rollback fails only with its connection, and then the server rolls back.
fn roll_back<'t, A: Adapter>(tx: A::Transaction<'t>) -> BoxFuture<'t, ()> {
    Box::pin(A::rollback(tx).map(drop))
}

/// One call for a receipt.
pub(super) struct Call<'a> {
    pub(super) name: &'a Name,
    pub(super) fingerprint: Option<&'a Fingerprint>,
    /// The steps of the lease, if there is one.
    pub(super) steps: Option<&'a Steps>,
    pub(super) step: &'a str,
    pub(super) wait: Duration,
    pub(super) table: &'a Table,
}

impl Call<'_> {
    pub(super) async fn run<A: Adapter, T, E: From<ReceiptError>>(
        self,
        db: &mut A,
        begin: &(impl for<'c> Fn(&'c mut A) -> Begun<'c, A> + Sync),
        form: &impl Form<T>,
        body: impl AsyncFnOnce(&mut A::Transaction<'_>) -> Result<T, E>,
    ) -> Result<T, E> {
        let unshared = Steps::default();
        let mut step =
            self.begin_step(self.steps.unwrap_or(&unshared)).map_err(ReceiptError::from)?;
        for _ in 0..CLAIMS {
            let mut tx =
                begin(db).await.map_err(|error| fail::<E>(&mut step, ReceiptError::of(error)))?;
            let mut attempt = Attempt::new(self.name, self.step, self.table.name(A::DIALECT));
            let uncommitted = match attempt.claim::<A>(&mut tx, self.fingerprint, self.wait).await {
                Ok(Claim::Inserted) => 'body: {
                    let value = match body(&mut tx).await {
                        Ok(value) => value,
                        failed => break 'body failed,
                    };
                    // Nothing has committed yet, so a result that does not read back is an error.
                    let stored = match encode(form, &value, true, drop) {
                        Ok(payload) => attempt.store::<A>(&mut tx, payload.as_deref()).await,
                        Err(unwritten) => Err(unstorable(unwritten)),
                    };
                    match stored {
                        Ok(true) => {
                            step.block(Blocked::Unknown);
                            committed::<A>(commit::<A>(tx).await, &mut step)?;
                            return Ok(value);
                        }
                        Ok(false) => Err(block(&mut step, Blocked::Unfinished)),
                        Err(error) => Err(fail(&mut step, error)),
                    }
                }
                Ok(Claim::Exists(stored)) => self.replay(form, stored, &mut step).map_err(E::from),
                Ok(Claim::Locked) => Err(block(&mut step, Blocked::InProgress)),
                Ok(Claim::Retry) => {
                    roll_back::<A>(tx).await;
                    continue;
                }
                Err(error) => Err(fail(&mut step, error)),
            };
            roll_back::<A>(tx).await;
            return uncommitted;
        }
        Err(block(&mut step, Blocked::InProgress))
    }

    fn begin_step<'s>(&'s self, steps: &'s Steps) -> Result<Step<'s>, Invalid> {
        if self.step.chars().count() > STEP_CHARS || self.step.contains(char::is_control) {
            let reason =
                format!("must be up to {STEP_CHARS} characters, without control characters");
            return Err(Invalid::argument("step", reason));
        }
        if self.wait > CALL_MAX {
            return Err(Invalid::argument("wait", "must be at most 24 h"));
        }
        steps.begin(self.step)
    }

    fn replay<T>(
        &self,
        form: &impl Form<T>,
        stored: Stored,
        step: &mut Step<'_>,
    ) -> Result<T, ReceiptError> {
        let Stored { fingerprint, result, kind, attributes, .. } = stored;
        if let Some((stored, received)) = fingerprint.zip(self.fingerprint.cloned())
            && stored != received.as_str()
        {
            let mismatch = |stored| Blocked::Mismatch { stored, received };
            let blocked = Fingerprint::new(stored).map_or(Blocked::Unfinished, mismatch);
            return Err(block(step, blocked));
        }
        let body = result.ok_or_else(|| step.block(Blocked::Unfinished))?;
        step.committed();
        let attributes = serde_json::from_str(attributes.as_deref().unwrap_or("{}"))
            .map_err(|error| ReceiptError::Unreadable(Some(error.into())))?;
        let payload = Payload::new(kind.filter(|kind| !kind.is_empty()), body, attributes)
            .map_err(|_| ReceiptError::Unreadable(None))?;
        form.read(Some(&payload)).map_err(ReceiptError::Unreadable)
    }
}

/// Notes the outcome of a commit.
fn committed<A: Adapter>(
    outcome: Result<(), A::Error>,
    step: &mut Step<'_>,
) -> Result<(), ReceiptError> {
    match outcome.as_ref().map_err(classify::<A>) {
        Ok(()) => step.committed(),
        Err(Some(Failure::Conflict | Failure::Constraint)) => step.rolled_back(),
        Err(_) => {}
    }
    outcome.map_err(ReceiptError::of)
}

fn block<E: From<ReceiptError>>(step: &mut Step<'_>, blocked: Blocked) -> E {
    ReceiptError::Blocked(step.block(blocked)).into()
}

fn fail<E: From<ReceiptError>>(step: &mut Step<'_>, error: ReceiptError) -> E {
    step.failed();
    error.into()
}

fn unstorable(unwritten: Unwritten) -> ReceiptError {
    match unwritten {
        Unwritten::TooLarge { limit, size } => ReceiptError::TooLarge { limit, size },
        Unwritten::Codec(error) => ReceiptError::Unencodable(error),
    }
}
