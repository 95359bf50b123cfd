//! Keeps a lease through an outage, for a handler whose work continues even if it is dropped.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt as _;
use tenure_client::defaults::HEARTBEATS;
use tenure_client::{Ended, ExtendOutcome, Lease, Lost};
use tenure_state_machine::Extend;
use tokio::time::sleep;
use tracing::warn;

use crate::settings::Settings;

/// Pause after a heartbeat that was refused or got no response.
const PAUSE: Duration = Duration::from_millis(100);

/// Like [`tenure_client::LeaseHandle::run`], but only the cluster's refusal of the token stops the
/// handler.
pub(crate) async fn run<T>(
    settings: &Settings,
    lease: &Lease,
    handler: impl Future<Output = T>,
) -> Ended<T> {
    tokio::select! {
        biased;
        // After a panic, the handler is not polled again.
        ended = AssertUnwindSafe(handler).catch_unwind() => {
            ended.map_or_else(Ended::Panicked, Ended::Returned)
        }
        lost = renew(settings, lease) => Ended::Lost(lost),
    }
}

/// Keeps the lease while a response is sent, which no loss can stop any more.
pub(crate) async fn renewing<T>(
    settings: &Settings,
    lease: &Lease,
    sending: impl Future<Output = T>,
) -> T {
    let renewals = async {
        renew(settings, lease).await;
        std::future::pending().await
    };
    tokio::select! {
        biased;
        sent = sending => sent,
        never = renewals, if settings.survives_outage => never,
    }
}

/// Takes over the heartbeats when the client has given up. Returns when the record is lost for certain.
async fn renew(settings: &Settings, lease: &Lease) -> Lost {
    let lost = lease.lost().await;
    if lost != Lost::Expired {
        return lost;
    }
    let (name, token) = (lease.name(), lease.token());
    warn!(record = %name, %token, "no heartbeat has succeeded in time, but the request continues");
    let interval = settings.lease / HEARTBEATS;
    // A silent node must not use up the lease that is left when the cluster returns.
    let client = settings.client.with_timeout(interval);
    let lease_ms = u64::try_from(settings.lease.as_millis()).unwrap_or(u64::MAX);
    loop {
        let extend = Extend { name: name.clone(), token, lease_ms, not_after_ms: None };
        match client.extend(extend).await {
            Ok((ExtendOutcome::Extended { .. }, _)) => sleep(interval).await,
            Ok((ExtendOutcome::LeaseLost(lost), _)) => return Lost::Taken(lost),
            Ok(_) | Err(_) => sleep(PAUSE).await,
        }
    }
}
