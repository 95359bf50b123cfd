//! Follows which node leads, and acts when that changes.

use std::sync::Arc;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use tenure_api::NodeAddress;
use tenure_storage::{Raft, TypeConfig};
use tokio::sync::watch;

use crate::election::Leadership;
use crate::leader::propose::Proposer;
use crate::leader::waiters::Waiters;
use crate::observe::metrics::Metrics;
use crate::raft::identity::{self, Identity};
use crate::time::cluster_time::LeaderTime;

/// The leader, as far as this node knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Roles {
    /// The leader, if it is known and is another node.
    pub(crate) other_leader: Option<NodeAddress>,
    /// Whether this node can answer requests as leader: it leads, it is anchored, and its cluster
    /// has an incarnation.
    pub(crate) serves: bool,
}

/// The latest leader that has sent this node a message, and its term.
///
/// Raft names the leader only after it has saved its vote. While the disk hangs, it cannot: a
/// leader would go on serving, and hold its waiters, though another node has long taken over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct HeardLeader {
    pub(crate) term: u64,
    pub(crate) id: u64,
}

/// The state for tracking which node leads.
pub(crate) struct Follow {
    pub(crate) raft: Raft,
    pub(crate) time: Arc<LeaderTime>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) roles: watch::Sender<Roles>,
    pub(crate) proposer: Proposer,
    pub(crate) identity: Arc<Identity>,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) heard: watch::Receiver<HeardLeader>,
    /// See [`Config::token_floor`](crate::Config::token_floor).
    pub(crate) token_floor: u64,
}

/// The metrics that decide the roles. The others change with every message from the leader.
fn role_inputs(metrics: &RaftServerMetrics<TypeConfig>) -> impl PartialEq + use<> {
    (metrics.vote, metrics.state, metrics.current_leader, *metrics.membership_config.log_id())
}

/// Follows Raft, and ends when Raft ends. When this node becomes leader, it anchors the leader's
/// time. When it is deposed, it ends that time and hands back its waiters. It publishes each change
/// in `roles`.
pub(crate) async fn follow(with: Follow) {
    let Follow { raft, time, waiters, metrics, roles, proposer, identity, .. } = with;
    let Follow { leadership, mut heard, token_floor, .. } = with;
    let mut server = raft.server_metrics();
    let state = &identity.state;
    let mut applied = state.watch_applied();
    let mut last_leader: Option<NodeAddress> = None;
    loop {
        let heard_leader = *heard.borrow_and_update();
        let (leads, term, leader, seen) = {
            let now = server.borrow_watched();
            let is_behind = heard_leader.term > now.vote.leader_id.term;
            let leads = now.state == ServerState::Leader && !is_behind;
            // Raft has the new term one sync before it names that term's leader.
            let heard_id =
                (heard_leader.term >= now.vote.leader_id.term).then_some(heard_leader.id);
            let id = if is_behind { heard_id } else { now.current_leader.or(heard_id) };
            if now.vote.leader_id.voted_for == identity.node_id {
                leadership.reasons.stands(now.vote.leader_id.term, last_leader.is_some());
            }
            if id.is_some() {
                leadership.candidacy.settle(heard_leader.term.max(now.vote.leader_id.term));
            }
            identity.addresses.learn(&now.membership_config);
            let member = id.and_then(|id| {
                let member = now.membership_config.membership().get_node(&id)?;
                Some(identity.addresses.of(id, member))
            });
            (leads, now.vote.leader_id.term, member, role_inputs(&now))
        };
        let at = *applied.borrow_and_update();
        // A term has only one leader. So an applied entry of this term is this node's own.
        if leads && at.term == term {
            time.anchor(at);
        } else if !leads {
            time.step_down();
        }
        let is_anchored = time.present().is_some_and(|present| leads && present.term == term);
        // No answers before the incarnation is committed.
        let serves = is_anchored && state.founding().is_some();
        if leader.is_some() && leader != last_leader {
            metrics.leader_changes.inc();
            let term = term.max(heard_leader.term);
            tracing::info!(leader = leader.as_ref().map(|leader| leader.id), term, "leader");
            last_leader.clone_from(&leader);
        }
        let needs_incarnation = is_anchored && !serves;
        let now = Roles { other_leader: leader.filter(|_| !leads), serves };
        let changed = roles.send_if_modified(|roles| {
            let changed = *roles != now;
            *roles = now;
            changed
        });
        if changed && !serves {
            waiters.wake_all();
        }
        // Every applied entry would wake this loop, so it watches them only until this node can
        // answer requests.
        tokio::select! {
            changed = server.wait_until(|now| role_inputs(now) != seen) => if changed.is_err() { break },
            changed = applied.changed(), if leads && !serves => if changed.is_err() { break },
            Ok(()) = heard.changed() => {}
            () = identity::propose_incarnation(&proposer, &identity, token_floor), if needs_incarnation => {}
        }
    }
    time.step_down();
    roles.send_replace(Roles::default());
    waiters.wake_all();
}
