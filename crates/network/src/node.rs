//! Starts and stops the [`parts`] of a node and its [`tasks`] in the right order.

mod enter;
mod failover;
mod joint;
mod leaderless;
mod moved;
mod parts;
mod peers;
mod revocations;
mod tasks;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use tenure_api::health::Health;
use tenure_storage::{Disk, FailStop, Member, Raft, StateStore, Storage};
use tenure_transport::{Dialler, Listener};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::config::Config;
use crate::error::StartError;
use crate::leader::read_index::ReadIndex;
use crate::listeners::app::App;
use crate::listeners::connection_limits::Port;
use crate::listeners::{http, rpc};
use crate::node::parts::Core;
use crate::observe::metrics::Process;
use crate::observe::spans::Tracing;
use crate::raft::roles::{self, HeardLeader, Roles};
use crate::router::audit::AuditLog;
use crate::router::lost_admin::LostAdmin;
use crate::security::Security;

/// Longest time for which a leader that stops still refuses requests after its transfer.
const AFTER_TRANSFER: Duration = Duration::from_secs(1);

/// Time for requests in flight to end when the node stops.
const DRAIN: Duration = Duration::from_secs(10);

/// How a node without a log becomes a member of a cluster.
#[derive(Debug, Clone, Default)]
pub enum JoinMode {
    /// The node joins nothing, so it must already have a log.
    #[default]
    None,
    /// The node is one of these first members. It asks all the others before it starts.
    Bootstrap(BTreeMap<u64, Member>),
    /// The node joins a running cluster as a learner, if the leader allows it. The list has the RPC
    /// addresses of one or more members. Any member forwards the request to the leader.
    Join(Vec<String>),
}

/// Everything that a node needs to start.
#[derive(Debug)]
pub struct Setup {
    /// The opened data directory.
    pub storage: Storage,
    /// The disk and the path of the data directory, to check the free space.
    pub disk: (Disk, PathBuf),
    /// The settings.
    pub config: Config,
    /// The monotonic clock.
    pub clock: Arc<dyn Clock>,
    /// Opens connections to other nodes. They are encrypted if `security` says so.
    pub net: Arc<dyn Dialler>,
    /// How the node protects its ports.
    pub security: Security,
    /// The opened RPC port.
    pub rpc: Box<dyn Listener>,
    /// The opened HTTP port. None for a node without the HTTP API.
    pub http: Option<Box<dyn Listener>>,
    /// How the node becomes a member if it has no log.
    pub admission: JoinMode,
    /// Keeps the audit. None for a node without one.
    pub audit: Option<Arc<dyn AuditLog>>,
    /// The process, for the metrics. None for a node that shares it with others.
    pub process: Option<Arc<dyn Process>>,
    /// None for a node without traces.
    pub tracing: Option<Tracing>,
}

/// A running node.
#[derive(Debug)]
pub struct Node {
    raft: Raft,
    fail: FailStop,
    shared: Arc<App>,
    /// Cancelled to close client connections after their requests are answered.
    drain: CancellationToken,
    clients: TaskTracker,
    /// Cancelled to stop all other tasks at once.
    cancel: CancellationToken,
    tasks: TaskTracker,
    /// Dropped last, so that no other process opens the data directory before that.
    _lock: tenure_storage::DirLock,
}

impl Node {
    /// Starts a node. It opens its ports at once. A node without a log takes part in Raft only
    /// after its checks.
    ///
    /// # Errors
    /// [`StartError`]. The node is stopped before this returns.
    // Boxed, like the other public functions, so that the code of Raft is compiled once in this
    // crate and not again in each crate that starts a node.
    pub fn start(setup: Setup) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::start_parts(setup).boxed()
    }

    async fn start_parts(setup: Setup) -> Result<Self, StartError> {
        let Setup { storage, disk, config, clock, security, rpc, http, .. } = setup;
        let Setup { net, admission: mode, audit, process, tracing, .. } = setup;
        let core = Core::start(&storage, disk, config, clock, security, net).await?;
        let Storage { fail, lock, .. } = storage;
        let (roles_out, roles) = watch::channel(Roles::default());
        let (heard_out, heard) = watch::channel(HeardLeader::default());
        let (read_index, rounds) = ReadIndex::new(
            core.raft.clone(),
            core.state.clone(),
            core.config.request_timeout,
            Arc::clone(&core.offers),
        );
        let router = core.router(read_index, roles, audit, tracing);
        let shared = core.app(&router, process);
        let measured = Arc::clone(&shared.measured);
        let node = Self {
            raft: core.raft.clone(),
            fail,
            shared: Arc::clone(&shared),
            drain: CancellationToken::new(),
            clients: router.clients.clone(),
            cancel: router.stopped.clone(),
            tasks: TaskTracker::new(),
            _lock: lock,
        };
        let service = Arc::new(rpc::Service {
            identity: Arc::clone(&core.dialler.identity),
            security: shared.security.clone(),
            logins: Arc::clone(&shared.logins),
            router,
            peers: core.peers(&shared, &measured, heard_out),
            drain: node.drain.clone(),
        });
        node.spawn(roles::follow(core.follow(roles_out, heard)));
        node.spawn(rounds.run());
        node.spawn(Arc::clone(&service.peers.resumable).expire());
        node.spawn_upkeep();
        node.spawn_for_regions(measured);
        node.spawn_for_failover();
        let ports = [(); 2].map(|()| Port::new(core.config.places));
        node.spawn(revocations::run(Arc::clone(&shared.router), ports.clone()));
        let [rpc_port, http_port] = ports;
        node.tasks.spawn(rpc::listen(rpc, rpc_port, Arc::clone(&service), node.cancel.clone()));
        if let Some(http) = http {
            node.clients.spawn(http::listen(http, http_port, shared, service));
        }
        let entered = tokio::select! {
            biased;
            reason = node.fail.raised() => Err(StartError::Disk(reason)),
            entered = node.enter(&core.dialler, mode) => entered,
        };
        match entered {
            Ok(()) => Ok(node),
            Err(error) => {
                node.stop().await;
                Err(error)
            }
        }
    }

    /// Makes admin credentials for users of this machine. Only for those who can read the node's
    /// key.
    #[must_use]
    pub fn lost_admin(&self) -> LostAdmin {
        LostAdmin(Arc::clone(&self.shared.router))
    }

    /// The leader's verdict on the members. None without a leader.
    #[must_use]
    pub fn health(&self) -> Option<Health> {
        self.shared.board.health()
    }

    /// Returns when the node cannot go on, with the reason.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        self.failure().boxed()
    }

    /// Returns when this node has learned that it was removed from the cluster.
    pub fn removed(&self) -> BoxFuture<'_, ()> {
        self.shared.members.dialler.identity.removed.cancelled().boxed()
    }

    async fn failure(&self) -> String {
        let (mut roles, mut server) =
            (self.shared.router.roles.clone(), self.raft.server_metrics());
        let raft = async {
            // Both end when Raft ends, but the metrics would wake the caller's thread for every entry.
            while roles.changed().await.is_ok() {}
            while server.changed().await.is_ok() {}
            let metrics = self.raft.metrics();
            let state = metrics.borrow_watched().running_state.clone();
            state.map_or_else(|fatal| fatal.to_string(), |()| "Raft has stopped".to_owned())
        };
        tokio::select! {
            biased;
            reason = self.fail.raised() => reason,
            reason = raft => {
                // An error of the disk says more than the error of Raft that follows from it.
                self.fail.reason().map_or(reason, str::to_owned)
            }
        }
    }

    /// Transfers leadership, waits up to 10 seconds for requests in flight, and stops.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        async move {
            // Before the waiters are handed back, so that this node does not forward them again.
            self.shared.router.begin_stopping();
            let election = self.shared.config.election_min;
            if !self.shared.config.idle_tick.is_zero() {
                // The whole cluster may be stopping.
                self.shared.router.leader.refresh_clock(Instant::now() + election).await;
            }
            let verdict = self.shared.board.last_verdict();
            if self.shared.members.transfer_to_any(&verdict, election).await {
                // Followers forward to this node until they know the new leader. They send a refused
                // request again. But if the connection closes, its outcome is unknown to them.
                sleep(election.min(AFTER_TRANSFER)).await;
            }
            self.stop().await;
        }
        .boxed()
    }

    /// Stops the clients first, while Raft can still commit their requests, then all other tasks.
    async fn stop(self) {
        self.drain.cancel();
        self.clients.close();
        if timeout(DRAIN, self.clients.wait()).await.is_err() {
            tracing::warn!("some requests did not end in time");
        }
        self.cancel.cancel();
        if self.raft.shutdown().await.is_err() {
            tracing::warn!("Raft did not stop cleanly");
        }
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Stops everything at once, as in a crash. Nothing is transferred, and no request is answered.
    pub fn crash(self) -> BoxFuture<'static, ()> {
        async move {
            self.cancel.cancel();
            self.drain.cancel();
            drop(self.raft.shutdown().await);
            self.tasks.close();
            self.tasks.wait().await;
        }
        .boxed()
    }

    /// The cluster from the view of this node.
    #[must_use]
    pub fn status(&self) -> tenure_api::ClusterStatus {
        self.shared.members.status()
    }

    /// For tests: the term in which this node leads, and the cluster time in milliseconds with
    /// which it would stamp an entry now. None if it does not lead or is not anchored.
    #[must_use]
    pub fn present(&self) -> Option<(u64, u64)> {
        self.shared.time.present().map(|present| (present.term, present.ms))
    }

    /// For tests: no leader's present is later than this, in milliseconds of cluster time. None if
    /// this node does not know.
    #[must_use]
    pub fn latest_ms(&self) -> Option<u64> {
        self.shared.router.bound.latest_ms()
    }

    /// For tests: the forwarded requests that this node has answered before its leader.
    #[must_use]
    pub fn early_answers(&self) -> u64 {
        self.shared.metrics.early_answers.get()
    }

    /// For tests: the node's Raft.
    #[must_use]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// For tests and tools: the node's state.
    #[must_use]
    pub fn state(&self) -> &StateStore {
        &self.shared.state
    }
}
