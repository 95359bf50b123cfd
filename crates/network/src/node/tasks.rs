//! The background tasks of a node.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use openraft::async_runtime::WatchReceiver;

use crate::autopilot::{self, Autopilot};
use crate::config::Profile;
use crate::jobs::{first_admin, idle, purge, quotas};
use crate::listeners::app::App;
use crate::local_replay::ticks::Ticks;
use crate::maintenance::scrub;
use crate::node::peers::{keep_spares, recheck_members};
use crate::node::{Node, joint, leaderless};
use crate::regions::probes::{Measured, Probes};
use crate::regions::{publish, timing};

impl Node {
    pub(super) fn spawn_upkeep(&self) {
        let App { router, members, state, raft, log, time, config, board, .. } = &*self.shared;
        let gate = &router.gate;
        let proposer = || members.proposer.clone();
        self.spawn(first_admin::run(Arc::clone(gate), proposer()));
        self.spawn(quotas::count(Arc::clone(&router.leader), Arc::clone(gate), proposer()));
        self.spawn(purge::run(state.clone(), Arc::clone(time), proposer(), config.purge_interval));
        self.spawn(idle::run(Arc::clone(gate), proposer(), config.idle_tick));
        self.spawn(Arc::clone(&self.shared.calendar).run());
        self.spawn(scrub::run(Arc::clone(&self.shared.scrubs)));
        // A sweep would meet the damage, and stop the node again.
        if !board.report().is_damaged {
            self.spawn(state.clone().maintain(config.min_free_disk));
        }
        let autopilot = Autopilot {
            board: Arc::clone(board),
            members: members.clone(),
            log: log.clone(),
            measured: Arc::clone(&self.shared.measured),
            roles: router.roles.clone(),
            disk_full: Arc::clone(&gate.disk_full),
        };
        self.spawn(autopilot.run());
        let interval = config.snapshot_entries;
        self.spawn(autopilot::log::run(Arc::clone(board), members.clone(), log.clone(), interval));
        self.spawn(joint::run(members.clone()));
        self.spawn(recover(Arc::clone(&self.shared), log.last().map(|last| last.index)));
        self.spawn(leaderless::run(Arc::clone(&self.shared)));
        self.spawn(recheck_members(raft.clone(), members.dialler.clone()));
    }

    pub(super) fn spawn_for_regions(&self, measured: Arc<Measured>) {
        let App { router, members, metrics, state, raft, config, .. } = &*self.shared;
        let (bound, dialler) = (Arc::clone(&router.bound), members.dialler.clone());
        let ticks = Ticks {
            state: state.clone(),
            dialler: dialler.clone(),
            proposer: members.proposer.clone(),
            roles: router.roles.clone(),
            bound: Arc::clone(&bound),
        };
        self.spawn(ticks.run());
        self.spawn(publish::run(members.clone()));
        if config.profile != Profile::Lan {
            self.spawn(keep_spares(raft.clone(), dialler.clone()));
        }
        if config.profile == Profile::Auto {
            self.spawn(timing::run(raft.clone(), dialler.clone(), Arc::clone(&measured)));
        }
        if config.profile != Profile::Lan || config.region.is_some() {
            let (metrics, heartbeat) = (Arc::clone(metrics), config.heartbeat);
            let proposer = members.proposer.clone();
            self.spawn(Probes { dialler, metrics, measured, bound, proposer, heartbeat }.run());
        }
    }

    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = task => {}
            }
        });
    }
}

/// Marks the node as ready once it has applied everything that was committed before its start, when
/// its log ended at `last`. openraft's own wait for that follows the end of the log, and under load the
/// commit index of a follower never gets there.
async fn recover(shared: Arc<App>, last: Option<u64>) {
    let (mut metrics, mut target) = (shared.raft.metrics(), None);
    loop {
        let applied = {
            let now = metrics.borrow_watched();
            let committed = now.cluster_committed.map(|id| id.index);
            // A leader may have truncated the log.
            target = target.or(committed.filter(|_| committed >= last.min(now.last_log_index)));
            now.last_applied.map(|id| id.index)
        };
        if target.is_some() && applied >= target {
            return shared.recovered.store(true, Ordering::Relaxed);
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}
