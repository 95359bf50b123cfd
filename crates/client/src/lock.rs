//! Mutexes and semaphores: leases that are released when their block ends.

pub(crate) mod holders;
pub(crate) mod waiter;

use std::error::Error;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::time::Duration;

use tenure_state_machine::Name;
use tenure_state_machine::limits::HOLDER_CHARS;
use tracing::warn;

use crate::call::client::Client;
use crate::call::operations::ReleaseOutcome;
use crate::lease::background::Ticket;
use crate::lease::ending::Cause;
use crate::lease::guard::Lease;
use crate::lease::handle::{Ended, LeaseHandle};
use crate::lease::held::Lost;
use crate::once::leased::{LeaseError, Leased};
use crate::once::request::LeaseRequest;

/// A builder for a distributed lock. Create it with [`Client::lock`], and call `run`.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is run"]
pub struct Lock(LeaseRequest);

/// Why [`Lock::run`] has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LockError<E> {
    /// Not run: the lock was not acquired. This is [`LeaseError::InProgress`] if the lock was still
    /// held after the timeout.
    #[error("the lock was not acquired")]
    Lease(#[from] LeaseError),
    /// Not run: the key has a stored result, so it cannot be a lock.
    #[error("the record is already complete, so it cannot be a lock: choose another key")]
    Completed,
    /// Not run: the client was closing ([`Client::close`]) when the lock was requested or during
    /// the wait, or [`Client::shutdown`] was called.
    #[error("the client was closed before the lock was acquired")]
    Closed,
    /// The block returned this error.
    #[error("the block of the lock failed")]
    Action(E),
    /// The lock was lost while the block ran, so another holder may have run concurrently.
    #[error("the lock was lost")]
    LeaseLost(#[source] Lost),
}

impl Client {
    /// Runs a block under a mutex or, with [`Lock::limit`], a semaphore. Callers wait in
    /// best-effort FIFO order, by default without a time limit. A lock is not reentrant.
    ///
    /// ```no_run
    /// # async fn write(fence: u64) -> std::io::Result<()> { Ok(()) }
    /// # async fn update(client: tenure_client::Client) -> Result<(), Box<dyn std::error::Error>> {
    /// client.lock("accounts", "ada").run(|lock| write(lock.token().get())).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, scope: &str, key: &str) -> Lock {
        let request = self.lease(scope, key).wait(Duration::MAX).for_lock(warn_of_outage);
        Lock(request.holder(self.process_name()))
    }

    /// The client's holder, or else `host:pid`. By this name, a node finds the other waiters of a
    /// process that has frozen. It is public only for the middleware.
    #[doc(hidden)]
    #[must_use]
    pub fn process_name(&self) -> String {
        match self.shared.holder.as_str() {
            "" => this_process(),
            holder => holder.to_owned(),
        }
    }
}

fn warn_of_outage(record: &Name, error: &dyn Error) {
    let causes = std::iter::successors(Some(error), |error| (*error).source());
    let error = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    warn!(%record, %error, "the cluster is unavailable; still waiting for the lock");
}

/// `host:pid`.
fn this_process() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().replace(char::is_control, "?");
    let pid = format!(":{}", std::process::id());
    host.chars().take(HOLDER_CHARS - pid.len()).collect::<String>() + &pid
}

impl Lock {
    /// How long to wait for the lock. With zero, the call fails immediately if the lock is held. By
    /// default there is no limit. An outage can add the client's timeout.
    pub fn timeout(self, timeout: Duration) -> Self {
        Self(self.0.wait(timeout))
    }

    /// Makes the lock a semaphore with up to `limit` holders (1 to 256), each on its own
    /// [slot](LeaseHandle::slot) (a numbered permit). The default is 1, and a larger limit needs
    /// cluster version 8 (the cluster-wide feature level). If callers pass different limits, the
    /// largest bounds the number of holders.
    pub fn limit(self, limit: u16) -> Self {
        Self(self.0.limit(limit))
    }

    /// How long the lock lasts without a heartbeat, and so, outside a manual scope, how long others
    /// wait after this process dies: 30 s by default. It does not limit how long the block may run.
    pub fn lease(self, lease: Duration) -> Self {
        Self(self.0.lease(lease))
    }

    /// The name that [`Client::holders`] reports, such as an address. The default is the client's
    /// holder, or else `host:pid`.
    pub fn holder(self, holder: impl Into<Box<str>>) -> Self {
        Self(self.0.holder(holder))
    }

    /// The maximum time to hold the lock. After that, the lock counts as lost and an async block is
    /// dropped. Blocking code keeps running. By default there is no limit. See
    /// [`LeaseRequest::max_hold`].
    pub fn max_hold(self, limit: Duration) -> Self {
        Self(self.0.max_hold(limit))
    }

    /// Waits for the lock, runs the block, and releases the lock. If the lock is lost, the block's
    /// future is dropped. In a manual scope, an error or a panic abandons the lock, so other
    /// callers wait for an operator. After [`LeaseHandle::keep`], the lock is left to expire.
    ///
    /// # Errors
    /// [`LockError`]. The block's own error wins over a lost lock.
    ///
    /// # Dropping the future
    /// A waiter leaves the queue, and a grant that is on its way is withdrawn. A running block is
    /// dropped, and the lock ends in the background as after an error. If a task or a thread still has
    /// a [`LeaseHandle`] of the lock, the lease runs out instead.
    pub async fn run<T, E, F, R>(self, block: F) -> Result<T, LockError<E>>
    where
        F: FnOnce(LeaseHandle) -> R,
        R: Future<Output = Result<T, E>>,
    {
        let (_ticket, lease) = Box::pin(self.acquire::<E>()).await?;
        let handle = lease.handle();
        let ended = handle.run(async { block(handle.clone()).await }).await;
        drop(handle);
        Box::pin(unlock(lease, ended)).await
    }

    /// A close waits for the ticket, so it must outlive the lease.
    pub(crate) async fn acquire<E>(self) -> Result<(Ticket, Lease), LockError<E>> {
        let shared = Arc::clone(&self.0.client.shared);
        // It outlives the acquire, so that a close also waits for the withdrawal.
        let mut ticket = shared.background.call();
        if shared.background.refuses_locks() {
            drop(ticket);
            // A loop that ignores the error must not keep the close from running.
            tokio::task::yield_now().await;
            return Err(LockError::Closed);
        }
        let leased = tokio::select! {
            biased;
            _ = ticket.changed() => None,
            leased = self.0.acquire() => Some(leased),
        };
        let Leased::Held(mut lease) = leased.ok_or(LockError::Closed)?? else {
            return Err(LockError::Completed);
        };
        lease.end_on_drop(Cause::CutOff);
        Ok((shared.background.block(), lease))
    }
}

/// Ends a lock after its block. Resumes the block's panic.
pub(crate) async fn unlock<T, E>(
    lease: Lease,
    ended: Ended<Result<T, E>>,
) -> Result<T, LockError<E>> {
    match (ended, lease.why_lost()) {
        (Ended::Returned(Err(error)), _) => {
            lease.end_or_expire(Cause::Failed).await;
            Err(LockError::Action(error))
        }
        (Ended::Panicked(panic), _) => {
            lease.end_or_expire(Cause::Failed).await;
            resume_unwind(panic);
        }
        (Ended::Lost(lost), _) | (_, Some(lost)) => {
            lease.end_lost().await;
            Err(LockError::LeaseLost(lost))
        }
        (Ended::Returned(Ok(value)), None) if lease.hold.held.is_kept() => {
            lease.end_or_expire(Cause::Unsure).await;
            Ok(value)
        }
        (Ended::Returned(Ok(value)), None) => match lease.release().await {
            Ok(ReleaseOutcome::LeaseLost(lost)) => Err(LockError::LeaseLost(Lost::Taken(lost))),
            // The whole block ran under the lock. A failed release is retried in the background.
            Ok(_) | Err(_) => Ok(value),
        },
    }
}
