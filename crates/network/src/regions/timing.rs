//! The profile `auto`: heartbeats and elections follow the measured round trips.
//!
//! The timers of openraft are fixed at the start. So they are set to the limits. A leader sends more
//! heartbeats than they ask for, and a follower keeps elections off until its own timeout has passed.

use std::sync::Arc;

use tenure_storage::Raft;
use tokio::time::sleep;

use crate::election::control;
use crate::election::timeout::{Confirmed, HEARTBEATS, election_timeout, has_passed};
use crate::raft::send::PeerDialler;
use crate::regions::probes::Measured;

pub(crate) async fn run(raft: Raft, dialler: PeerDialler, measured: Arc<Measured>) {
    let PeerDialler { time, identity, .. } = dialler;
    let mut confirmed = Confirmed::default();
    loop {
        let latest = election_timeout(measured.to_quorum(raft.voter_ids()));
        let leaders_message = time.last_message().filter(|_| time.present().is_none());
        let timeout = confirmed.update(latest, leaders_message);
        if time.present().is_some() && raft.trigger().heartbeat().await.is_err() {
            return;
        }
        let is_silent = has_passed(timeout, time.silence());
        control::enable_elections(&raft, is_silent && identity.is_active());
        sleep(timeout / HEARTBEATS).await;
    }
}
