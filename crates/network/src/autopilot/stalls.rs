//! Notices messages to other members that get no response, so that their links are probed at once.
//! A stall with another cause costs only a few probes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use tenure_api::ClusterStatus;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Clones share their subscribers.
#[derive(Debug, Clone)]
pub(crate) struct Stalls {
    /// A message has stalled if it has no response after this time.
    limit: Duration,
    reports: watch::Sender<()>,
}

impl Stalls {
    pub(super) fn new(limit: Duration) -> Self {
        Self { limit, reports: watch::Sender::default() }
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<()> {
        self.reports.subscribe()
    }

    /// Runs beside a request, and reports a stall unless it is dropped in time after its own wait.
    pub(crate) async fn watch_request(&self, waits_until: Option<Instant>) -> Infallible {
        sleep_until(waits_until.unwrap_or_else(Instant::now) + self.limit).await;
        self.reports.send_replace(());
        std::future::pending().await
    }
}

/// For each member that lacks entries, its matched index, and since when that is unchanged.
#[derive(Debug, Default)]
pub(super) struct Replication(BTreeMap<u64, (Option<u64>, Instant)>);

impl Replication {
    /// Reports a stall if a member responds to this leader's heartbeats, but acknowledges no entries.
    pub(super) fn check(&mut self, status: &ClusterStatus, stalls: &Stalls) {
        let behind = status.members.iter().filter(|member| {
            let responds =
                member.silent_ms.is_some_and(|ms| Duration::from_millis(ms) < stalls.limit);
            responds && member.matched_index < Some(status.last_index)
        });
        let since = behind.map(|member| {
            let unchanged = self.0.get(&member.id).filter(|(at, _)| *at == member.matched_index);
            (member.id, unchanged.copied().unwrap_or((member.matched_index, Instant::now())))
        });
        self.0 = since.collect();
        if self.0.values().any(|(_, since)| since.elapsed() >= stalls.limit) {
            stalls.reports.send_replace(());
        }
    }
}
