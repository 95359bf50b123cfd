//! Cleans up after an acquire that had a send with an unknown outcome.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_state_machine::{Acquire, Attempt, Name};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep_until, timeout_at};
use tracing::{debug, warn};

use crate::call::client::{Client, SEND_WAIT_MAX};
use crate::call::error::CallError;
use crate::lease::background::Ticket;

/// A withdrawal gets at least this long, however short the timeout of its call was.
const SHORTEST_LIMIT: Duration = Duration::from_secs(1);
/// A withdrawal gets at most this long, unless a close would wait longer.
const LONGEST_LIMIT: Duration = Duration::from_secs(5);
/// Allows for the error in the client's estimate of cluster time.
const SLACK: Duration = Duration::from_secs(1);

/// An attempt that the client has drawn itself, so that nobody else can resume it. If it is dropped
/// while one of its sends may have committed, it is withdrawn in the background.
pub(crate) struct OwnAttempt {
    withdrawal: Option<Withdrawal>,
    /// See [`Client::tracked`].
    pub(crate) in_doubt: Arc<AtomicBool>,
    runtime: Handle,
}

#[derive(Debug, Clone)]
pub(crate) struct Withdrawal {
    client: Client,
    name: Name,
    attempt: Attempt,
    limit: u16,
    /// For how long a send can still take the record.
    lifetime: Duration,
    /// No send of the attempt is later than this.
    sent_by: Instant,
}

impl OwnAttempt {
    pub(crate) fn new(client: &Client, acquire: &Acquire, limit: u16, wait: Duration) -> Self {
        let (name, attempt) = (acquire.name.clone(), acquire.attempt.clone());
        let lifetime = wait.min(SEND_WAIT_MAX) + client.timeout();
        Self {
            withdrawal: Some(Withdrawal {
                client: client.behind(),
                name,
                attempt,
                limit,
                lifetime,
                sent_by: Instant::now(),
            }),
            in_doubt: Arc::default(),
            runtime: Handle::current(),
        }
    }

    /// Leaves the withdrawal to the caller.
    pub(crate) fn deferred(mut self) -> Option<Withdrawal> {
        self.withdrawal.take().map(|it| Withdrawal { sent_by: Instant::now(), ..it })
    }
}

impl Drop for OwnAttempt {
    fn drop(&mut self) {
        let withdrawal = self.withdrawal.take().filter(|_| self.in_doubt.load(Ordering::Relaxed));
        if let Some(withdrawal) = withdrawal {
            withdrawal.start(&self.runtime);
        }
    }
}

impl Withdrawal {
    /// Whether a send of the attempt may still arrive after a result has expired. The result was
    /// stored after `sent_at`, with `ttl` left.
    pub(crate) fn outlasts(&self, sent_at: Instant, ttl: Duration) -> bool {
        self.lifetime.saturating_add(SLACK).saturating_sub(sent_at.duration_since(self.sent_by))
            > ttl
    }

    /// Sends it in the background.
    pub(crate) fn start(self, callers: &Handle) {
        let shared = &self.client.shared;
        let (ticket, runtime) =
            (shared.background.withdrawal(), shared.lease_manager.runtime(callers));
        runtime.spawn(async move {
            let expired_at = Instant::now() + self.lifetime;
            // After a refusal, the lease expires.
            if self.send(Some(ticket)).await {
                // A delayed request may arrive after the withdrawal. `close` does not wait for this.
                let repeat = Self { client: self.client.dormant(), ..self };
                sleep_until(expired_at).await;
                repeat.send(None).await;
                repeat.client.disconnect_if_dropped();
            }
        });
    }

    /// Returns false if the cluster has refused it.
    async fn send(&self, ticket: Option<Ticket>) -> bool {
        let Self { client, name, attempt, limit, .. } = self;
        let longest = LONGEST_LIMIT.max(client.shared.close_timeout);
        let deadline = Instant::now() + client.timeout().clamp(SHORTEST_LIMIT, longest);
        let Ok(_permit) = timeout_at(deadline, client.shared.withdrawals.acquire()).await else {
            return true;
        };
        let client = client.with_timeout(deadline.saturating_duration_since(Instant::now()));
        let Err(error) = client.withdraw(name, attempt, *limit).await else { return true };
        if ticket.is_some_and(|ticket| ticket.has_changed().unwrap_or(false)) {
            warn!(record = %name, %error, "could not withdraw an attempt before closing");
        } else {
            debug!(record = %name, %error, "could not withdraw an attempt");
        }
        !matches!(error, CallError::Refused(_))
    }
}
