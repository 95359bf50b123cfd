//! Finds links that drop large packets, by exchanging full segments now and then.
//!
//! A probe covers both directions, so only the member with the lower id sends it. It has a connection of
//! its own, because a dropped segment blocks everything behind it.
//!
//! Traffic between regions costs money, so probes back off while they pass. The backoff ends when a
//! message [stalls](super::stalls), or a probe fails on any link. The member with the higher id
//! reports a stall by closing the probes' connection.

use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::board::Board;
use crate::health::probed::link_finding;
use crate::raft::connection::PeerConnection;
use crate::raft::send::PeerDialler;

/// Election timeouts between two probes, without backoff.
const PAUSE: u32 = 2;
/// The same on a link that has failed. The other side notices only late that a blocked connection has
/// ended, so they would add up there.
const PAUSE_AFTER_FAILURE: u32 = 5;
/// The same at the maximum backoff.
const MAX_PAUSE: u32 = 30;
/// With backoff, the pause is one part in this many of the time without a sign of trouble.
const BACKOFF_PART: u32 = 4;
/// A link has failed after this many stalled probes without a passed one.
const STALLS: u32 = 3;

/// What the probes of one link have shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ProbeState {
    /// This many probes have stalled since one passed, which is too few to tell.
    Unknown {
        stalls: u32,
    },
    Passing,
    Failing,
}

impl Default for ProbeState {
    fn default() -> Self {
        Self::Unknown { stalls: 0 }
    }
}

/// How one probe has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    /// It has timed out while small messages passed.
    Stalled,
    /// It has failed in a way that says nothing about packet sizes.
    Inconclusive,
}

impl ProbeState {
    fn after(self, outcome: Outcome) -> Self {
        match (self, outcome) {
            (_, Outcome::Passed) => Self::Passing,
            (Self::Passing, _) => Self::default().after(outcome),
            (_, Outcome::Inconclusive) => self,
            (Self::Unknown { stalls }, Outcome::Stalled) if stalls + 1 < STALLS => {
                Self::Unknown { stalls: stalls + 1 }
            }
            (_, Outcome::Stalled) => Self::Failing,
        }
    }
}

/// Probes the link to a member with a higher id, and then never returns.
pub(super) async fn run(board: &Board, dialler: &PeerDialler, id: u64) {
    let (own, election) = (dialler.identity.node_id, board.election());
    if own > id {
        return;
    }
    let silence = election.max(dialler.timeout);
    let (mut stalls, mut failures) = (board.stalls.subscribe(), board.probe_failures.subscribe());
    let (mut connection, mut pause) = (None::<PeerConnection>, election);
    let mut last_trouble = Instant::now();
    loop {
        sleep(std::mem::replace(&mut pause, election * PAUSE)).await;
        let backed_off = (last_trouble.elapsed() / BACKOFF_PART).min(election * MAX_PAUSE);
        let trouble = async {
            let Some(connection) = &mut connection else { return };
            tokio::select! {
                biased;
                _ = stalls.changed() => {}
                _ = failures.changed() => {}
                () = connection.ended() => {}
            }
        };
        if timeout(backed_off.saturating_sub(pause), trouble).await.is_ok() {
            last_trouble = Instant::now();
        }
        // A probe would add to the load of a link whose polls are slow, and prove nothing.
        if !board.links.lock().get(&id).is_some_and(|link| link.is_quick(silence)) {
            last_trouble = Instant::now();
            continue;
        }
        let began = Instant::now();
        let probed = probe(dialler, id, &mut connection, silence).await;

        let mut links = board.links.lock();
        let Some(link) = links.get_mut(&id) else { continue };
        let outcome = match probed.map_err(|error| error.kind()) {
            Ok(()) => Outcome::Passed,
            Err(io::ErrorKind::TimedOut) if link.is_quick(began.elapsed()) => Outcome::Stalled,
            Err(_) => Outcome::Inconclusive,
        };
        let (before, state) = (link.probes, link.probes.after(outcome));
        link.probes = state;
        drop(links);
        announce(board, (own, id), before, state);
        if state == ProbeState::Failing {
            pause = election * PAUSE_AFTER_FAILURE;
        } else if outcome == Outcome::Stalled {
            pause = Duration::ZERO;
        }
    }
}

fn announce(board: &Board, link @ (_, node): (u64, u64), before: ProbeState, now: ProbeState) {
    match (before, now) {
        _ if before == now => {}
        (ProbeState::Passing, _) => board.probe_failures.send_replace(()),
        (_, ProbeState::Failing) => {
            let finding = link_finding(link);
            tracing::warn!(node, "{}; {}", finding.reason, finding.advice);
        }
        (ProbeState::Failing, _) => {
            tracing::info!(node, "the link to a member carries large packets again");
        }
        (ProbeState::Unknown { .. }, _) => {}
    }
}

/// For the member that has just responded to a probe. Returns once a message has stalled, and the sender
/// has evidently backed off.
pub(crate) async fn next_is_overdue(board: &Board) {
    let mut stalls = board.stalls.subscribe();
    sleep(board.election() * PAUSE + board.round * 2).await;
    // The board has the sender.
    drop(stalls.changed().await);
}

/// Keeps the connection if the probe passes. A dial can stall, too: a TLS handshake has large packets.
async fn probe(
    dialler: &PeerDialler,
    id: u64,
    kept: &mut Option<PeerConnection>,
    silence: Duration,
) -> io::Result<()> {
    if let Some(mut connection) = kept.take() {
        match connection.probe(silence).await {
            // The member has closed it, perhaps to ask for this probe.
            Err(error) if error.kind() != io::ErrorKind::TimedOut => {}
            probed => return probed.map(|()| *kept = Some(connection)),
        }
    }
    let address = dialler.identity.addresses.rpc(id).ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut connection = dialler.dial(id, &address).await?;
    connection.probe(silence).await?;
    *kept = Some(connection);
    Ok(())
}
