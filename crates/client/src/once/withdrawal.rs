//! Cleans up after an acquire that was given up with an unknown outcome (CL12).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_state_machine::{Acquire, Attempt, Name};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::debug;

use crate::call::client::{Client, SEND_WAIT_MAX};
use crate::call::error::CallError;
use crate::lease::background::CLOSE_LIMIT;

/// A withdrawal gets at least this long, however short the timeout of its call was.
const SHORTEST_LIMIT: Duration = Duration::from_secs(1);

/// An attempt that the client has drawn itself, so that nobody else can resume it. If it is dropped
/// while one of its sends may have committed, it is withdrawn in the background.
pub(crate) struct OwnAttempt {
    withdrawal: Option<Withdrawal>,
    /// See [`Client::tracked`].
    pub(crate) in_doubt: Arc<AtomicBool>,
    /// For how long a send can still take the record.
    lifetime: Duration,
    runtime: Handle,
}

#[derive(Clone)]
struct Withdrawal {
    client: Client,
    name: Name,
    attempt: Attempt,
    limit: u16,
}

impl OwnAttempt {
    pub(crate) fn new(client: &Client, acquire: &Acquire, limit: u16, wait: Duration) -> Self {
        let (name, attempt) = (acquire.name.clone(), acquire.attempt.clone());
        Self {
            withdrawal: Some(Withdrawal { client: client.behind(), name, attempt, limit }),
            in_doubt: Arc::default(),
            lifetime: wait.min(SEND_WAIT_MAX) + client.timeout(),
            runtime: Handle::current(),
        }
    }

    /// There is nothing to withdraw: a guard has the lease, or the record is complete.
    pub(crate) fn resolved(mut self) {
        self.withdrawal = None;
    }
}

impl Drop for OwnAttempt {
    fn drop(&mut self) {
        let withdrawal = self.withdrawal.take().filter(|_| self.in_doubt.load(Ordering::Relaxed));
        let Some(withdrawal) = withdrawal else { return };
        let (client, lifetime) = (withdrawal.client.clone(), self.lifetime);
        client.spawn(&self.runtime, async move {
            let expired_at = Instant::now() + lifetime;
            // After a refusal, as by an older cluster, the lease expires.
            if withdrawal.send().await {
                // A delayed request may arrive after the withdrawal. `close` does not wait for this.
                tokio::spawn(async move {
                    sleep_until(expired_at).await;
                    withdrawal.send().await
                });
            }
        });
    }
}

impl Withdrawal {
    /// Returns false if the cluster has refused it.
    async fn send(&self) -> bool {
        let Self { client, name, attempt, limit } = self;
        let deadline = Instant::now() + client.timeout().clamp(SHORTEST_LIMIT, CLOSE_LIMIT);
        let Ok(_permit) = timeout_at(deadline, client.shared.withdrawals.acquire()).await else {
            return true;
        };
        let client = client.with_timeout(deadline.saturating_duration_since(Instant::now()));
        let Err(error) = client.withdraw(name, attempt, *limit).await else { return true };
        debug!(record = %name, %error, "could not withdraw an attempt");
        !matches!(error, CallError::Refused(_))
    }
}
