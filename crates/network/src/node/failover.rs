//! Connects the replacement of a lost leader with the requests that this node forwards.
//!
//! A follower dials each candidate, and closes its connections to a suspected leader once that is
//! replaced. Otherwise forwarded requests would wait for a new connection, or for their timeout.

use std::sync::Arc;

use crate::listeners::app::App;
use crate::node::Node;
use crate::raft::deposed::Deposed;
use crate::raft::leader_watch::Watch;

impl Node {
    pub(super) fn spawn_for_failover(&self) {
        let App { raft, members, router, config, .. } = &*self.shared;
        let peers = (raft.clone(), members.dialler.clone());
        if let Some(watch) = Watch::new(peers, router.stopping.clone(), config) {
            let router = Arc::clone(router);
            self.spawn(watch.run(move |leader| router.forwarder.give_up(leader)));
        }
        let deposed = Deposed {
            raft: raft.clone(),
            dialler: members.dialler.clone(),
            stopping: router.stopping.clone(),
            heartbeat: config.heartbeat,
            election_min: config.election_min,
        };
        self.spawn(deposed.run());
        self.spawn(dial_candidates(Arc::clone(&self.shared)));
    }
}

/// Dials each node that may be about to lead. That takes about as long as its election.
async fn dial_candidates(app: Arc<App>) {
    let dialler = &app.members.dialler;
    let mut candidate = dialler.leadership.watch_candidate();
    while candidate.changed().await.is_ok() {
        let (id, members) = (*candidate.borrow_and_update(), app.state.membership());
        if let Some(member) = members.get_node(&id) {
            app.router.forwarder.prepare(&dialler.identity.addresses.of(id, member));
        }
    }
}
