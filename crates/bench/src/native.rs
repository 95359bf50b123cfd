//! Tenure over its native protocol, through the Rust client.

use std::sync::Arc;
use std::time::Duration;

use anyhow::bail;
use tenure_client::{AcquireOutcome, Client, CompleteOutcome, ExtendOutcome, new_acquire};
use tenure_state_machine::{Acquire, Complete, Extend, Name, Payload, Token};

use crate::orders;
use crate::payloads::Payloads;
use crate::system::{Acquired, Expiring, LEASE_MS, SCOPE, System};

/// Tenure over its native protocol. All clients of a load can share one, because it has many
/// requests in flight on each connection.
#[derive(Debug)]
pub struct Native {
    client: Client,
    payloads: Payloads,
}

impl Native {
    /// Sends commands through `client`. Completes records with one of `payloads`.
    #[must_use]
    pub fn new(client: Client, payloads: Payloads) -> Self {
        Self { client, payloads }
    }

    async fn complete_with(
        &self,
        key: &str,
        token: Token,
        payload: Arc<Payload>,
        ttl_ms: Option<u64>,
    ) -> anyhow::Result<()> {
        let (name, payload) = (Name::new(SCOPE, key)?, Some(payload));
        let complete = Complete { name, token, ttl_ms, payload, not_after_ms: None };
        match self.client.complete(complete).await? {
            (CompleteOutcome::Completed(_) | CompleteOutcome::AlreadyComplete(_), _) => Ok(()),
            (other, _) => bail!("unexpected response to a complete: {other:?}"),
        }
    }
}

impl System for Native {
    type Held = Token;

    async fn acquire(&self, key: &str) -> anyhow::Result<Acquired<Token>> {
        let name = Name::new(SCOPE, key)?;
        let ttl_ms = self.payloads.ttl().as_millis().try_into()?;
        let acquire = Acquire { lease_ms: LEASE_MS, ttl_ms, ..new_acquire(name) };
        match self.client.acquire(acquire, Duration::ZERO).await? {
            (AcquireOutcome::Acquired { token, .. }, _) => Ok(Acquired::Held(token)),
            (AcquireOutcome::Replay(replay), _) => {
                Ok(Acquired::Replayed(replay.payload.map_or(0, |payload| payload.body().len())))
            }
            (other, _) => bail!("unexpected answer to an acquire: {other:?}"),
        }
    }

    async fn complete(&self, key: &str, token: Token) -> anyhow::Result<()> {
        self.complete_with(key, token, self.payloads.any(), None).await
    }

    async fn extend(&self, key: &str, token: &mut Token) -> anyhow::Result<()> {
        let name = Name::new(SCOPE, key)?;
        let extend = Extend { name, token: *token, lease_ms: LEASE_MS, not_after_ms: None };
        match self.client.extend(extend).await? {
            (ExtendOutcome::Extended { .. }, _) => Ok(()),
            (other, _) => bail!("unexpected answer to an extend: {other:?}"),
        }
    }
}

impl Expiring for Native {
    async fn store(
        &self,
        key: &str,
        token: Token,
        result: Vec<u8>,
        ttl: Duration,
    ) -> anyhow::Result<()> {
        let ttl_ms = Some(ttl.as_millis().try_into()?);
        self.complete_with(key, token, orders::payload(result)?, ttl_ms).await
    }
}
