//! Finds links that drop large packets, by exchanging full segments now and then.
//!
//! A probe covers both directions, so only the member with the lower id sends it. It has a connection of
//! its own, because a dropped segment blocks everything behind it.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::board::Board;
use super::link::Link;
use crate::health::probed::link_finding;
use crate::raft::connection::PeerConnection;
use crate::raft::envelope::PROBE_PROTOCOL;
use crate::raft::send::PeerDialler;

/// Election timeouts between two probes.
const PAUSE: u32 = 2;
/// The same on a link that has failed. The other side notices only late that a blocked connection has
/// ended, so they would add up there.
const PAUSE_AFTER_FAILURE: u32 = 5;
/// A link has failed after this many stalled probes without a passed one.
const STALLS: u32 = 3;

/// What the probes of one link have shown.
#[derive(Debug, Default)]
pub(super) struct Probes {
    has_passed: bool,
    stalls: u32,
}

impl Probes {
    /// None while that is not known.
    pub(super) fn pass(&self) -> Option<bool> {
        (self.has_passed || self.stalls >= STALLS).then_some(self.has_passed)
    }
}

/// Probes the link to a member. Never returns.
pub(super) async fn run(board: &Board, dialler: &PeerDialler, id: u64) {
    let (own, election) = (dialler.identity.node_id, board.election());
    let silence = election.max(dialler.timeout);
    let (mut connection, mut pause) = (None, election);
    loop {
        sleep(std::mem::replace(&mut pause, election * PAUSE)).await;
        // A probe would add to the load of a link whose polls are slow, and prove nothing.
        let is_due = |link: &Link| link.protocol >= PROBE_PROTOCOL && link.is_quick(silence);
        if own > id || !board.links.lock().get(&id).is_some_and(is_due) {
            continue;
        }
        let began = Instant::now();
        let probed = probe(dialler, id, &mut connection, silence).await;

        let mut links = board.links.lock();
        let Some(link) = links.get_mut(&id) else { continue };
        let had_failed = link.probes.pass() == Some(false);
        let is_stalled = probed.as_ref().is_err_and(|it| it.kind() == io::ErrorKind::TimedOut)
            && link.is_quick(began.elapsed());
        let stalls = link.probes.stalls.saturating_add(is_stalled.into());
        link.probes = match probed {
            Ok(()) => Probes { has_passed: true, stalls: 0 },
            Err(_) => Probes { has_passed: false, stalls },
        };
        let has_failed = link.probes.pass() == Some(false);
        drop(links);
        if has_failed {
            pause = election * PAUSE_AFTER_FAILURE;
        } else if is_stalled {
            pause = Duration::ZERO;
        }
        if has_failed && !had_failed {
            let finding = link_finding((own, id));
            tracing::warn!(node = id, "{}; {}", finding.reason, finding.advice);
        } else if had_failed && !has_failed {
            tracing::info!(node = id, "the link to a member carries large packets again");
        }
    }
}

/// Keeps the connection if the probe passes. A dial can stall, too: a TLS handshake has large packets.
async fn probe(
    dialler: &PeerDialler,
    id: u64,
    kept: &mut Option<PeerConnection>,
    silence: Duration,
) -> io::Result<()> {
    let mut connection = match kept.take() {
        Some(connection) => connection,
        None => {
            let address = dialler.identity.addresses.rpc(id);
            dialler.dial(id, &address.ok_or(io::ErrorKind::AddrNotAvailable)?).await?
        }
    };
    if connection.protocol < PROBE_PROTOCOL {
        return Err(io::ErrorKind::Unsupported.into());
    }
    connection.probe(silence).await?;
    *kept = Some(connection);
    Ok(())
}
