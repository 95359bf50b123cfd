//! Prevents the elections that a busy machine causes by pausing the test's own process.

use tenure_storage::Raft;
use tokio_util::task::AbortOnDropHandle;

use super::Cluster;
use crate::harness::until::eventually;

impl Cluster {
    /// Keeps the current leader until it stops or gives up its leadership, or until a link gets a fault.
    /// From then on, the nodes hold elections as usual.
    pub async fn keep_leader(&mut self) {
        let nodes: Vec<_> = self.ids().into_iter().map(|id| self.node(id)).collect();
        let rafts: Vec<_> = nodes.iter().map(|node| node.raft().clone()).collect();
        let leader = eventually("all nodes follow one leader", async || {
            let id = self.leader().await;
            allow_elections(&rafts, false);
            // An election may have begun just before.
            let is_steady =
                nodes.iter().all(|node| node.status().leader.is_some_and(|it| it.id == id));
            allow_elections(&rafts, !is_steady);
            is_steady.then(|| self.node(id).raft().clone())
        })
        .await;
        let link_fault = self.links.next_change();
        self.keeper = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let metrics = leader.wait(None);
            tokio::select! {
                () = link_fault => {}
                _ = metrics.metrics(|it| !it.state.is_leader(), "the leadership ends") => {}
            }
            allow_elections(&rafts, true);
        })));
    }
}

fn allow_elections(rafts: &[Raft], allow: bool) {
    rafts.iter().for_each(|raft| raft.runtime_config().elect(allow));
}
