//! The background tasks of a node.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_storage::Disk;
use tokio::time::sleep;

use crate::config::Profile;
use crate::leader::{first_admin, purge, quotas};
use crate::listeners::app::App;
use crate::listeners::scrub;
use crate::local_replay::ticks::Ticks;
use crate::node::peers::{keep_spares, recheck_members};
use crate::node::{Node, joint, leaderless, log_size, silent, slow_disk};
use crate::regions::probes::{Measured, Probes};
use crate::regions::{prefer, timing};

/// Time between two checks of the free disk space.
const DISK_CHECK: Duration = Duration::from_secs(1);
/// Pause before a check is repeated.
const RETRY: Duration = Duration::from_millis(100);

impl Node {
    pub(super) fn spawn_upkeep(&self, disk: (Disk, PathBuf)) {
        let App { router, members, state, raft, log, time, config, .. } = &*self.shared;
        let (leader, proposer) = (&router.leader, members.proposer.clone());
        self.spawn(first_admin::run(Arc::clone(leader)));
        self.spawn(quotas::count(Arc::clone(leader)));
        self.spawn(purge::run(state.clone(), Arc::clone(time), proposer, config.purge_interval));
        self.spawn(log_size::run(raft.clone(), log.clone(), Arc::clone(&leader.disk_full)));
        let (files, dir) = disk.clone();
        self.spawn(scrub::run(Arc::clone(&self.shared), move || files.free_bytes(&dir)));
        self.spawn(watch_disk(disk, config.min_free_disk, Arc::clone(&leader.disk_full)));
        self.spawn(slow_disk::run(log.clone(), members.clone(), config.clone()));
        self.spawn(joint::run(members.clone()));
        self.spawn(recover(Arc::clone(&self.shared)));
        self.spawn(leaderless::run(Arc::clone(&self.shared)));
        self.spawn(silent::run(Arc::clone(&self.shared)));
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
        self.spawn(prefer::run(members.clone(), Arc::clone(&measured)));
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

/// Marks the node as ready once it has applied everything that was committed before its start.
async fn recover(shared: Arc<App>) {
    loop {
        let recovered = shared.raft.wait_for_recovery(Some(Duration::from_secs(1))).await;
        if recovered.is_ok() {
            shared.recovered.store(true, Ordering::Relaxed);
            return;
        }
        sleep(RETRY).await;
    }
}

async fn watch_disk(disk: (Disk, PathBuf), min_free: u64, full: Arc<AtomicBool>) {
    let (disk, dir) = disk;
    loop {
        match disk.free_bytes(&dir) {
            Ok(free) => {
                let is_full = free < min_free;
                if full.swap(is_full, Ordering::Relaxed) != is_full {
                    tracing::warn!(free, min_free, is_full, "free disk space");
                }
            }
            Err(error) => tracing::warn!(%error, "the free disk space could not be read"),
        }
        sleep(DISK_CHECK).await;
    }
}
