//! Acquires that wait for one record during a measurement.

use std::time::Duration;

use anyhow::bail;
use tenure_api::frame::IN_FLIGHT;
use tenure_client::{AcquireOutcome, Client, Config, new_acquire};
use tenure_state_machine::{Acquire, Name, Release, Token, limits};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::system::{SCOPE, fresh_key};

/// Waiters that share a client. They use half of the requests that a connection can have in flight.
const EACH: usize = IN_FLIGHT / 2;
/// Pause of a waiter after an error.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// Waiters for a record that is held. They wait until [`Waiters::stop`], or until this is dropped.
#[derive(Debug)]
pub struct Waiters {
    holder: Client,
    name: Name,
    token: Token,
    waiting: JoinSet<()>,
}

impl Waiters {
    /// Acquires a record and starts `number` waiters for it. A waiter begins again when its wait is
    /// over. When this returns, their first requests are on the way.
    ///
    /// # Errors
    /// When the record cannot be acquired.
    pub async fn start(config: &Config, number: u32) -> anyhow::Result<Self> {
        let holder = Client::new(config.clone())?;
        let name = Name::new(SCOPE, &fresh_key())?;
        let lease_ms = limits::LEASE_MAX_MS;
        let acquire = Acquire { lease_ms, ..new_acquire(name.clone()) };
        let acquired = holder.acquire(acquire, Duration::ZERO).await?.0;
        let AcquireOutcome::Acquired { token, .. } = acquired else {
            bail!("unexpected answer to an acquire of a fresh key: {acquired:?}");
        };
        let mut waiting = JoinSet::new();
        let mut client = holder.clone();
        for place in 0..usize::try_from(number)? {
            if place % EACH == 0 {
                client = Client::new(config.clone())?;
            }
            waiting.spawn(wait(client.clone(), name.clone()));
        }
        Ok(Self { holder, name, token, waiting })
    }

    /// Ends the waits, then releases the record.
    ///
    /// # Errors
    /// When the cluster does not answer the release.
    pub async fn stop(mut self) -> anyhow::Result<()> {
        self.waiting.shutdown().await;
        let release = Release { name: self.name, token: self.token, not_after_ms: None };
        self.holder.release(release).await?;
        Ok(())
    }
}

/// Waits again and again, and ignores errors. A cluster in trouble shows errors in the load too.
async fn wait(client: Client, name: Name) {
    let longest = Duration::from_millis(limits::WAIT_MAX_MS);
    let acquire = new_acquire(name);
    loop {
        if client.acquire(acquire.clone(), longest).await.is_err() {
            sleep(ERROR_PAUSE).await;
        }
    }
}
