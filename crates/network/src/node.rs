//! Puts the parts of a node together, and starts and stops them in the right order.

mod enter;
mod joint;
mod leaderless;
mod log_size;
mod moved;
mod peers;
mod silent;
mod slow_disk;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::async_runtime::WatchReceiver;
use tenure_storage::{Disk, FailStop, Member, Raft, StateStore, Storage};
use tenure_transport::Dialler;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clock::Clock;
use crate::config::{Config, Profile};
use crate::error::StartError;
use crate::leader::LeaderService;
use crate::leader::cluster_time::LeaderTime;
use crate::leader::first_admin;
use crate::leader::propose::Proposer;
use crate::leader::purge;
use crate::leader::queue::Waiters;
use crate::leader::quotas;
use crate::leader::rates::Rates;
use crate::leader::read_index::ReadIndex;
use crate::listeners::app::App;
use crate::listeners::backups::Backups;
use crate::listeners::history::Recorder;
use crate::listeners::http;
use crate::listeners::receive::PeerService;
use crate::listeners::rpc;
use crate::local_replay::bound::Bound;
use crate::local_replay::ticks::Ticks;
use crate::membership::changes::Members;
use crate::node::peers::{keep_spares, recheck_members};
use crate::observe::metrics::{Metrics, Process};
use crate::observe::spans::Tracing;
use crate::raft::addresses::Addresses;
use crate::raft::identity::Identity;
use crate::raft::roles::{self, Follow, HeardLeader, Roles};
use crate::raft::send::{Network, PeerDialler};
use crate::raft::sites::Site;
use crate::raft::vitals::Reporter;
use crate::regions::probes::{Measured, Probes};
use crate::regions::{prefer, timing};
use crate::request::budget::Budget;
use crate::request::usage::Usage;
use crate::router::Router;
use crate::router::audit::{Audit, AuditLog};
use crate::router::forward::Forwarder;
use crate::router::logins::Logins;
use crate::router::lost_admin::LostAdmin;
use crate::router::monitor::Monitor;
use crate::security::Security;
use tenure_transport::Listener;

/// Longest time for which a leader that stops still refuses requests after its transfer.
const AFTER_TRANSFER: Duration = Duration::from_secs(1);

/// Timeout for a connection to a peer.
const DIAL: Duration = Duration::from_secs(1);
/// The same over long links. TCP, TLS, the greetings and a first question take a round trip each.
const DIAL_FAR: Duration = Duration::from_secs(2);
/// A peer that has not answered an append for this many election timeouts is dialled again.
const ELECTIONS_TO_ANSWER: u32 = 5;
/// Time between two checks of the free disk space.
const DISK_CHECK: Duration = Duration::from_secs(1);
/// Pause before a check is repeated.
const RETRY: Duration = Duration::from_millis(100);
/// Time for requests in flight to end when the node stops.
const DRAIN: Duration = Duration::from_secs(10);

/// How a node without a log becomes a member of a cluster.
#[derive(Debug, Clone, Default)]
pub enum Admission {
    /// It does not. The node must already have a log.
    #[default]
    None,
    /// It is one of these first members. It asks all the others before it starts.
    Bootstrap(BTreeMap<u64, Member>),
    /// It joins a running cluster as a learner, if the leader allows it. The list has the RPC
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
    pub admission: Admission,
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
    /// after it was admitted.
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
        let Setup { net, admission, audit, process, tracing, .. } = setup;
        let net = security.dialler(net);
        let (address, addresses) = (config.address.clone(), Addresses::new(config.peers.clone()));
        let site =
            Site { region: config.region.clone(), profile: Some(config.profile.name().to_owned()) };
        let own = Arc::new(Identity::new(&storage, disk.1.clone(), address, addresses, site));
        let Storage { identity, log, state, fail, lock, .. } = storage;
        let time = Arc::new(LeaderTime::new(Arc::clone(&clock)));
        let bound = Arc::new(Bound::new(clock, config.local_replay));
        let waiters = Waiters::new(config.max_waiters, Arc::clone(&time));
        state.set_observer(Arc::clone(&waiters) as Arc<_>);
        let metrics = Metrics::new(&log.counters(), &state.counters(), &own.build);
        let metrics = Arc::new(metrics);
        let dialler = PeerDialler {
            identity: Arc::clone(&own),
            time: Arc::clone(&time),
            waiters: Arc::clone(&waiters),
            net: Arc::clone(&net),
            timeout: if config.profile == Profile::Lan { DIAL } else { DIAL_FAR },
            answer_within: config.election_max * ELECTIONS_TO_ANSWER,
            heartbeat_within: config.election_min,
            spares: Arc::default(),
        };
        let raft = start_raft(&identity, &config, &dialler, &log, &state).await?;
        let (roles_out, roles) = watch::channel(Roles::default());
        let proposer =
            Proposer::start(raft.clone(), Arc::clone(&time), Arc::clone(&metrics), log.times());
        let disk_full = Arc::new(AtomicBool::new(false));
        let (read_index, rounds) =
            ReadIndex::new(raft.clone(), state.clone(), config.request_timeout);
        let members = Members {
            raft: raft.clone(),
            state: state.clone(),
            read_index: read_index.clone(),
            proposer: proposer.clone(),
            dialler: dialler.clone(),
            silent: config.silent(),
            election_timeout: config.election_max,
            joining: Arc::default(),
            leaving: Arc::default(),
        };
        let router = Arc::new(Router {
            leader: Arc::new(LeaderService {
                state: state.clone(),
                read_index,
                time: Arc::clone(&time),
                proposer: proposer.clone(),
                waiters: Arc::clone(&waiters),
                disk_full: Arc::clone(&disk_full),
                first_admin: security.first_admin(),
                rates: Rates::default(),
                quota_set: tokio::sync::Notify::new(),
            }),
            bound: Arc::clone(&bound),
            members: members.clone(),
            forwarder: Forwarder::new(Arc::clone(&own), net, DIAL),
            roles,
            monitor: Monitor {
                metrics: Arc::clone(&metrics),
                times: log.times(),
                tracing,
                slow: config.slow,
                last_line: parking_lot::Mutex::default(),
            },
            audit: Audit {
                log: audit,
                node: identity.node_id,
                state: state.clone(),
                time: Arc::clone(&time),
                refusals: parking_lot::Mutex::default(),
            },
            request_timeout: config.request_timeout,
            stopping: CancellationToken::new(),
            budget: Budget::new(config.memory),
            usage: Arc::new(Usage::new(config.credential_rate)),
        });
        let logins = Arc::new(Logins::new(Arc::clone(&router.leader), Arc::clone(&router.usage)));
        let shared = Arc::new(App {
            router: Arc::clone(&router),
            members,
            metrics: Arc::clone(&metrics),
            reporter: Arc::new(Reporter {
                metrics: Arc::clone(&metrics),
                waiters: Arc::clone(&waiters),
                state: state.clone(),
                log: log.clone(),
                security: security.clone(),
                disk: disk.clone(),
                from_disk: parking_lot::Mutex::default(),
            }),
            recorder: Arc::new(Recorder::new(time.unix_ms())),
            process,
            searching: Arc::default(),
            state: state.clone(),
            raft: raft.clone(),
            log: log.clone(),
            time: Arc::clone(&time),
            config: config.clone(),
            security: security.clone(),
            logins: Arc::clone(&logins),
            recovered: AtomicBool::new(false),
            hashing: Arc::default(),
            backups: Backups::new(&router, &log, &own),
        });
        let (heard, heard_leader) = watch::channel(HeardLeader::default());
        let measured = Arc::<Measured>::default();
        let peers = PeerService {
            measured: Arc::clone(&measured),
            reporter: Arc::clone(&shared.reporter),
            disk_full,
            raft: raft.clone(),
            state: state.clone(),
            time: Arc::clone(&time),
            identity: Arc::clone(&own),
            proposer: proposer.clone(),
            answer_within: dialler.answer_within,
            heard,
        };
        let (drain, clients) = (CancellationToken::new(), TaskTracker::new());
        let service = Arc::new(rpc::Service {
            identity: own,
            security,
            logins,
            places: config.places,
            router,
            peers,
            drain: drain.clone(),
            clients: clients.clone(),
        });
        let node = Self {
            raft: raft.clone(),
            fail,
            shared: Arc::clone(&shared),
            drain,
            clients,
            cancel: CancellationToken::new(),
            tasks: TaskTracker::new(),
            _lock: lock,
        };
        node.spawn(roles::follow(Follow {
            raft: raft.clone(),
            time: time.clone(),
            waiters,
            metrics,
            roles: roles_out,
            proposer: proposer.clone(),
            identity: Arc::clone(&dialler.identity),
            heard: heard_leader,
            token_floor: config.token_floor,
        }));
        node.spawn(rounds.run());
        node.spawn_upkeep(disk);
        node.spawn_for_regions(measured);
        node.tasks.spawn(rpc::listen(rpc, service, node.cancel.clone()));
        if let Some(http) = http {
            node.clients.spawn(http::listen(http, shared, node.drain.clone()));
        }
        let entered = tokio::select! {
            biased;
            reason = node.fail.raised() => Err(StartError::Disk(reason)),
            entered = node.enter(&dialler, admission) => entered,
        };
        match entered {
            Ok(()) => Ok(node),
            Err(error) => {
                node.stop().await;
                Err(error)
            }
        }
    }

    fn spawn_upkeep(&self, disk: (Disk, PathBuf)) {
        let App { router, members, state, raft, log, time, config, .. } = &*self.shared;
        let (leader, proposer) = (&router.leader, members.proposer.clone());
        self.spawn(first_admin::run(Arc::clone(leader)));
        self.spawn(quotas::count(Arc::clone(leader)));
        self.spawn(purge::run(state.clone(), Arc::clone(time), proposer, config.purge_interval));
        self.spawn(log_size::run(raft.clone(), log.clone(), Arc::clone(&leader.disk_full)));
        self.spawn(watch_disk(disk, config.min_free_disk, Arc::clone(&leader.disk_full)));
        self.spawn(slow_disk::run(log.clone(), members.clone(), config.clone()));
        self.spawn(joint::run(members.clone()));
        self.spawn(recover(Arc::clone(&self.shared)));
        self.spawn(leaderless::run(Arc::clone(&self.shared)));
        self.spawn(silent::run(Arc::clone(&self.shared)));
        self.spawn(recheck_members(raft.clone(), members.dialler.clone()));
    }

    fn spawn_for_regions(&self, measured: Arc<Measured>) {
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
        if config.profile == Profile::Auto || config.region.is_some() {
            let (metrics, heartbeat) = (Arc::clone(metrics), config.heartbeat);
            self.spawn(Probes { dialler, metrics, measured, bound, heartbeat }.run());
        }
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Makes admin credentials for users of this machine. Only for those who can read the node's
    /// key.
    #[must_use]
    pub fn lost_admin(&self) -> LostAdmin {
        LostAdmin(Arc::clone(&self.shared.router))
    }

    /// Returns when the node cannot go on, with the reason.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        self.failure().boxed()
    }

    /// Returns when this node has learned that it was removed from the cluster (D9).
    pub fn removed(&self) -> BoxFuture<'_, ()> {
        self.shared.members.dialler.identity.removed.cancelled().boxed()
    }

    async fn failure(&self) -> String {
        // These metrics change rarely, and end when Raft ends. The full metrics change with every
        // entry.
        let mut server = self.raft.server_metrics();
        let raft = async {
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
            self.shared.router.stopping.cancel();
            let election = self.shared.config.election_min;
            if self.shared.members.transfer_to_any(election).await {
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

async fn start_raft(
    identity: &tenure_storage::Identity,
    config: &Config,
    dialler: &PeerDialler,
    log: &tenure_storage::LogStore,
    state: &StateStore,
) -> Result<Raft, StartError> {
    let failed = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
    let raft = config.raft(&identity.cluster_id).validate().map_err(|error| failed(&error))?;
    let network = Network(dialler.clone());
    Raft::new(identity.node_id, Arc::new(raft), network, log.clone(), state.clone())
        .await
        .map_err(|error| failed(&error))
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
