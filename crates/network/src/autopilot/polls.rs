//! Asks each other member for its report, once a round. A leader sends its verdict along.
//!
//! Followers ask, too. So each member knows whether its own network is slow, and a new leader has all
//! reports at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver;
use tenure_storage::Raft;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::JoinMap;

use super::board::Board;
use super::link::Link;
use super::probes::{self, ProbeState};
use crate::health::judge::ROUNDS;
use crate::raft::envelope::{Request, Response};
use crate::raft::send::PeerDialler;

/// Most rounds between two dials. Both sides log a refused handshake.
const MAX_BACKOFF: u32 = 16;
/// The pause between polls after a slow one. It takes many polls to tell packet loss from one stall.
const QUICK_PAUSE: Duration = Duration::from_millis(20);

/// Keeps one task for each other member, which also probes the link to it.
pub(crate) async fn run(board: Arc<Board>, raft: Raft, dialler: PeerDialler) {
    let mut polled = JoinMap::new();
    loop {
        let members = raft.server_metrics().borrow_watched().membership_config.clone();
        let is_member = |id: &u64| members.membership().get_node(id).is_some();
        polled.abort_matching(|id| !is_member(id));
        while polled.join_next().now_or_never().flatten().is_some() {}
        board.links.lock().retain(|id, _| is_member(id));
        for (&id, _) in members.nodes() {
            if id != dialler.identity.node_id && !polled.contains_key(&id) {
                let (board, dialler) = (Arc::clone(&board), dialler.clone());
                polled.spawn(id, async move {
                    let poller = Poller { board: &board, dialler: &dialler, id, backoff: 1 };
                    tokio::join!(poller.run(), probes::run(&board, &dialler, id));
                });
            }
        }
        sleep(board.round).await;
    }
}

struct Poller<'a> {
    board: &'a Board,
    dialler: &'a PeerDialler,
    id: u64,
    /// Rounds before the next dial.
    backoff: u32,
}

impl Poller<'_> {
    async fn run(mut self) {
        loop {
            if let Err(error) = self.poll().await {
                tracing::debug!(id = self.id, %error, "a member sent no health report");
                if error.kind() == io::ErrorKind::ConnectionRefused {
                    self.backoff = self.backoff.min(2);
                }
            }
            self.update(Link::failed);
            for rounds in 1..=self.backoff {
                sleep(self.board.round).await;
                // Until the next poll, the link to a member that is back counts as down.
                if rounds >= ROUNDS && self.board.leader_reaches(self.id) {
                    break;
                }
            }
            // A member that has just answered is more likely behind a bad link than gone.
            if self.board.report_of(self.id).is_none() {
                self.backoff = MAX_BACKOFF.min(self.backoff * 2);
                self.update(|link| link.probes = ProbeState::default());
            }
        }
    }

    /// Polls until the connection ends.
    async fn poll(&mut self) -> io::Result<()> {
        let address = self.dialler.identity.addresses.rpc(self.id);
        let address = address.ok_or(io::ErrorKind::AddrNotAvailable)?;
        let mut connection = self.dialler.dial(self.id, &address).await?;
        loop {
            let (published, verdict) = (self.board.published.notified(), self.board.own_verdict());
            // A leader polls after each verdict, so that its last one arrives before a transfer.
            let pause = self.board.round * if verdict.is_some() { 2 } else { 1 };
            self.update(|link| link.asked = Some(Instant::now()));
            let request = Request::Health(verdict);
            let answer = timeout(self.dialler.answer_within, connection.ask(&request)).await??;
            let Response::Health { report, details, had_slow_reads, passes: probed } = answer
            else {
                return Err(io::ErrorKind::InvalidData.into());
            };
            self.update(|link| {
                link.answered(report);
                if link.probed.iter().any(|(to, passed)| *passed && probed.get(to) != Some(&true)) {
                    self.board.probe_failures.send_replace(());
                }
                (link.details, link.probed) = (Some(details), probed);
                link.resigned_with_slow_reads = had_slow_reads;
            });
            self.backoff = 1;
            let pause = if self.board.suspects_network() { QUICK_PAUSE } else { pause };
            drop(timeout(pause, published).await);
        }
    }

    fn update(&self, change: impl FnOnce(&mut Link)) {
        change(self.board.links.lock().entry(self.id).or_default());
    }
}
