//! Disturbances of a cluster during a measurement. Each runs until its window closes.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use hyper::Method;
use tenure_client::{Client, EraseRequest, EraseWhat, PurgeOutcome};
use tenure_state_machine::Purge;
use tokio::time::sleep;

use crate::http::{self, Connection, HttpNode};
use crate::system::SCOPE;

/// Timeout of a snapshot.
const SNAPSHOT_WITHIN: Duration = Duration::from_secs(120);
/// Timeout of a backup. Under load it takes about a minute for each million records.
const BACKUP_WITHIN: Duration = Duration::from_secs(900);
/// How often the backlog is checked. Each check is a purge, and so an entry of the log.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// Asks these nodes in turn for snapshots, without a pause, and never returns. Adds the snapshots to
/// `taken`.
///
/// # Errors
/// When a node does not take a snapshot.
pub async fn snapshots(nodes: &[HttpNode], taken: &AtomicU64) -> anyhow::Result<()> {
    ensure!(!nodes.is_empty(), "there is no node to ask");
    let connect = |node: &HttpNode| Connection::new(node.clone()).with_limit(SNAPSHOT_WITHIN);
    let connections: Vec<_> = nodes.iter().map(connect).collect();
    loop {
        for connection in &connections {
            let answer = connection.ask(Method::POST, "/v1/cluster/snapshot", Bytes::new()).await;
            let (status, body) = answer.context("no snapshot")?;
            if status != 200 {
                bail!("a snapshot was answered {status}: {}", String::from_utf8_lossy(&body));
            }
            taken.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// Waits until the nodes have purged all expired records.
///
/// # Errors
/// When the cluster does not answer.
pub async fn purges(client: &Client) -> anyhow::Result<()> {
    loop {
        sleep(LOOK_EVERY).await;
        let (outcome, _) = client.purge(Purge { limit: 1, not_after_ms: None }).await?;
        if let PurgeOutcome::Purged { more: false, .. } = outcome {
            return Ok(());
        }
    }
}

/// Gets one backup from a follower, if there is one, and drops it.
///
/// # Errors
/// When the node does not write all of it.
pub async fn backup(nodes: &[HttpNode]) -> anyhow::Result<()> {
    let leader = http::leader(nodes).await?;
    let node = nodes.iter().find(|node| **node != leader).unwrap_or(&leader);
    let connection = Connection::new(node.clone()).with_limit(BACKUP_WITHIN);
    connection.download("/v1/backup").await.context("no backup")
}

/// Erases all records that the benchmark has completed so far. Adds their number to `erased`.
///
/// # Errors
/// When the cluster does not answer.
pub async fn erase(client: &Client, erased: &AtomicU64) -> anyhow::Result<()> {
    let what = EraseWhat::Keys { scope: SCOPE.to_owned(), prefix: String::new() };
    let mut request = EraseRequest { what, in_progress: false, from: None, not_after_ms: None };
    while let Some(part) = client.erase_records(request.clone()).await? {
        erased.fetch_add(part.deleted, Ordering::Relaxed);
        request.from = part.next;
        if request.from.is_none() {
            break;
        }
    }
    Ok(())
}
