//! Finds a *split*: a second cluster with this one's ID and CA, but another incarnation.
//!
//! A node dials the members that are silent, and its expected peers while voters are missing. It dials
//! as a client: a peer's handshake would be refused, because two founders can have the same node ID.
//! A client's handshake also stops no node. Only the operator knows which cluster to keep.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tenure_api::health::Finding;
use tenure_state_machine::Incarnation;
use tokio::time::{Instant, sleep};

use super::board::Board;
use crate::config::Config;
use crate::membership::enter;
use crate::raft::net::WRONG_PEER;
use crate::raft::send::PeerDialler;

/// Election timeouts between two searches.
const PAUSE: u32 = 2;
/// A split is reported for this long after its last response, so that it outlasts a restart.
const REPORTED_FOR: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(crate) struct Splits {
    expected_peers: Vec<String>,
    voters: usize,
    /// By RPC address. A silent one stays, and is dialled again: silence does not show that it is gone.
    found: Mutex<BTreeMap<String, Split>>,
    /// The expected peers that were logged as being no RPC port of this cluster.
    misconfigured: Mutex<BTreeSet<String>>,
}

#[derive(Debug)]
struct Split {
    finding: Finding,
    seen: Instant,
}

impl Split {
    fn is_reported(&self) -> bool {
        self.seen.elapsed() < REPORTED_FOR
    }
}

impl Splits {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            expected_peers: config.expected_peers.clone(),
            voters: config.voters.map_or(0, |voters| voters.get() as usize),
            found: Mutex::default(),
            misconfigured: Mutex::default(),
        }
    }

    /// One for each address at which the other cluster has responded lately.
    pub(crate) fn findings(&self) -> Vec<Finding> {
        let found = self.found.lock();
        found.values().filter(|it| it.is_reported()).map(|it| it.finding.clone()).collect()
    }

    fn add(&self, address: String, finding: Finding) {
        let split = Split { finding: finding.clone(), seen: Instant::now() };
        let before = self.found.lock().insert(address, split);
        if !before.is_some_and(|before| before.is_reported()) {
            tracing::error!("{}; {}", finding.reason, finding.advice);
        }
    }

    fn remove(&self, address: &str) {
        if self.found.lock().remove(address).is_some() {
            tracing::info!(address, "the other cluster has left this address");
        }
    }
}

/// Never returns.
pub(crate) async fn run(board: Arc<Board>, dialler: PeerDialler) {
    loop {
        sleep(board.election() * PAUSE).await;
        let Some(own) = dialler.identity.state.founding() else { continue };
        let checks = suspects(&board, &dialler).into_iter().map(|(address, member)| {
            check(&board.splits, &dialler, own.incarnation, address, member)
        });
        join_all(checks).await;
    }
}

/// The addresses to dial, each with the silent member that should be there.
fn suspects(board: &Board, dialler: &PeerDialler) -> BTreeMap<String, Option<u64>> {
    let (splits, members) = (&board.splits, dialler.identity.state.membership());
    let mut addresses = Vec::from_iter(splits.found.lock().keys().cloned());
    if members.voter_ids().count() < splits.voters {
        addresses.extend_from_slice(&splits.expected_peers);
    }
    let mut suspects = BTreeMap::from_iter(addresses.into_iter().map(|address| (address, None)));
    let silent = members.nodes().filter(|(id, _)| board.report_of(**id).is_none());
    suspects.extend(silent.map(|(id, member)| (member.rpc.clone(), Some(*id))));
    suspects
}

async fn check(
    splits: &Splits,
    PeerDialler { net, identity, timeout, .. }: &PeerDialler,
    own: Incarnation,
    address: String,
    member: Option<u64>,
) {
    let cluster_id = Some(identity.cluster_id.clone());
    let connection = match enter::connect(net, &address, cluster_id, *timeout).await {
        Ok(connection) => connection,
        Err(error) => {
            let is_wrong = error.kind() == WRONG_PEER && splits.expected_peers.contains(&address);
            if is_wrong && splits.misconfigured.lock().insert(address.clone()) {
                tracing::warn!(address, %error, "an expected peer is not an RPC port of this cluster");
            }
            return;
        }
    };
    match connection.incarnation().filter(|other| *other != own) {
        Some(other) => {
            let finding = Finding::split(member, &address, own, other);
            splits.add(address, finding);
        }
        None => splits.remove(&address),
    }
}
