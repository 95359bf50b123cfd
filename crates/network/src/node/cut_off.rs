//! Finds out that this voter is cut off from a leader that the other regions still follow.
//!
//! It then refuses requests at once, so that its clients go to another region. In an election or an
//! outage it holds them instead, because no other node could serve them either. What tells the two
//! apart is that another voter still applies entries.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::listeners::app::App;
use crate::raft::messages::{PeerAnswer, PeerMessage};

/// The minimum time without an append or a verdict before this node asks the other voters.
const SILENCE: Duration = Duration::from_millis(1500);
/// How long the progress of another voter counts. An idle leader commits every three seconds.
const MEMORY: Duration = Duration::from_secs(5);
/// The time between two checks, and between two reports of a voter.
const PAUSE: Duration = Duration::from_millis(100);

/// What the other voters have reported during one silence.
#[derive(Debug, Default)]
struct Evidence {
    /// When a voter had last applied more entries than in its previous report.
    progress_at: Option<Instant>,
    /// When the leader that this node knows has last responded. Forwarding then still works.
    leader_at: Option<Instant>,
}

pub(crate) async fn run(app: Arc<App>) {
    let limit = SILENCE.max(app.config.heartbeat * 3);
    let mut led_at = Instant::now();
    loop {
        sleep(PAUSE).await;
        if app.members.leads() {
            led_at = Instant::now();
        }
        if led_at.elapsed() >= limit && is_unheard(&app, limit) {
            let evidence = Mutex::default();
            let voters =
                app.raft.voter_ids().filter(|id| *id != app.members.dialler.identity.node_id);
            let polls =
                join_all(Vec::from_iter(voters).into_iter().map(|id| poll(&app, id, &evidence)));
            tokio::select! {
                biased;
                () = judge(&app, limit, &evidence) => {}
                _ = polls => {}
            }
            set(&app, false);
        }
    }
}

fn is_unheard(app: &App, limit: Duration) -> bool {
    let dialler = &app.members.dialler;
    dialler.time.silence().is_none_or(|silence| silence >= limit)
        && !app.board.has_heard_other_leader(limit)
        && !app.members.leads()
        && dialler.identity.is_active()
        && app.raft.voter_ids().any(|id| id == dialler.identity.node_id)
}

/// Returns when the silence has ended.
async fn judge(app: &App, limit: Duration, evidence: &Mutex<Evidence>) {
    while is_unheard(app, limit) {
        let is_within = |at: Option<Instant>, age| at.is_some_and(|at| at.elapsed() < age);
        let Evidence { progress_at, leader_at } = *evidence.lock();
        set(app, is_within(progress_at, MEMORY) && !is_within(leader_at, limit));
        sleep(PAUSE / 4).await;
    }
}

fn set(app: &App, is_cut_off: bool) {
    let changes = |was: &mut bool| std::mem::replace(was, is_cut_off) != is_cut_off;
    match (app.router.cut_off.send_if_modified(changes), is_cut_off) {
        (false, _) => {}
        (true, true) => {
            tracing::warn!("this node is cut off from the leader, and refuses requests")
        }
        (true, false) => tracing::info!("this node is no longer cut off from the leader"),
    }
}

/// Never returns.
async fn poll(app: &App, id: u64, evidence: &Mutex<Evidence>) {
    loop {
        if let Err(error) = poll_connection(app, id, evidence).await {
            tracing::debug!(id, %error, "a voter sent no report of its progress");
        }
        sleep(SILENCE).await;
    }
}

async fn poll_connection(app: &App, id: u64, evidence: &Mutex<Evidence>) -> io::Result<()> {
    let dialler = &app.members.dialler;
    let address = dialler.identity.addresses.rpc(id).ok_or(io::ErrorKind::AddrNotAvailable)?;
    let mut connection = dialler.dial(id, &address).await?;
    let mut applied = u64::MAX;
    loop {
        let frame = dialler.frame(PeerMessage::Report);
        let PeerAnswer::Reported(report) =
            timeout(dialler.timeout, connection.call(&frame)).await??
        else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let index = report.vitals.applied_index;
        if app.router.roles.borrow().other_leader.as_ref().is_some_and(|leader| leader.id == id) {
            evidence.lock().leader_at = Some(Instant::now());
        } else if index > applied {
            evidence.lock().progress_at = Some(Instant::now());
        }
        applied = index;
        sleep(PAUSE).await;
    }
}
