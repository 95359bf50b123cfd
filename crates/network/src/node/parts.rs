//! Builds the parts of a node from its storage and its settings.

use std::path::PathBuf;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_scheduler::FreshTokens;
use tenure_storage::{AppliedEntry, Disk, EntryObserver, LogStore, Raft, StateStore, Storage};
use tenure_transport::Dialler;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::autopilot::board::Board;
use crate::clock::Clock;
use crate::config::{Config, Profile};
use crate::election::Leadership;
use crate::error::StartError;
use crate::leader::LeaderService;
use crate::leader::formation::Formation;
use crate::leader::full_disk::FullDisk;
use crate::leader::gate::Gate;
use crate::leader::load::Loader;
use crate::leader::offers::Offers;
use crate::leader::propose::{self, Proposer};
use crate::leader::read_index::ReadIndex;
use crate::leader::schedule::Schedule;
use crate::leader::waiters::Waiters;
use crate::listeners::app::App;
use crate::listeners::http::routes::Routes;
use crate::listeners::peers::PeerHost;
use crate::local_replay::bound::Bound;
use crate::maintenance::backups::Backups;
use crate::maintenance::dates::Dates;
use crate::maintenance::history::Recorder;
use crate::maintenance::scrub::Scrubs;
use crate::membership::changes::Members;
use crate::observe::metrics::{Metrics, Process};
use crate::observe::outcomes::Outcomes;
use crate::observe::spans::Tracing;
use crate::raft::addresses::Addresses;
use crate::raft::identity::Identity;
use crate::raft::net::MemberNet;
use crate::raft::receive::PeerService;
use crate::raft::roles::{Follow, HeardLeader, Roles};
use crate::raft::send::{Network, PeerDialler};
use crate::raft::sites::Site;
use crate::raft::vitals::Reporter;
use crate::regions::probes::Measured;
use crate::request::budget::Budget;
use crate::request::usage::Usage;
use crate::router::Router;
use crate::router::audit::{Audit, AuditLog};
use crate::router::early::Early;
use crate::router::forward::Forwarder;
use crate::router::logins::Logins;
use crate::router::monitor::Monitor;
use crate::router::oversized::ResultLimits;
use crate::security::Security;
use crate::time::calendar::Calendar;
use crate::time::cluster_time::LeaderTime;

/// Timeout for a connection to a peer.
const DIAL: Duration = Duration::from_secs(1);
/// Timeout for a connection to a peer over long links. TCP, TLS, the handshakes and a first question
/// take a round trip each.
const DIAL_FAR: Duration = Duration::from_secs(2);
/// A peer that has not answered an append for this many election timeouts is dialled again.
const ELECTIONS_TO_ANSWER: u32 = 5;

/// Raft, and what all other parts share.
pub(super) struct Core {
    pub(super) config: Config,
    security: Security,
    disk: (Disk, PathBuf),
    log: LogStore,
    pub(super) state: StateStore,
    time: Arc<LeaderTime>,
    bound: Arc<Bound>,
    waiters: Arc<Waiters>,
    gate: Arc<Gate>,
    fresh_tokens: Arc<Mutex<FreshTokens>>,
    metrics: Arc<Metrics>,
    outcomes: Arc<Outcomes>,
    pub(super) dialler: PeerDialler,
    pub(super) raft: Raft,
    pub(super) offers: Arc<Offers>,
    proposer: Proposer,
    board: Arc<Board>,
}

impl Core {
    pub(super) async fn start(
        storage: &Storage,
        disk: (Disk, PathBuf),
        config: Config,
        clock: Arc<dyn Clock>,
        security: Security,
        net: Arc<dyn Dialler>,
    ) -> Result<Self, StartError> {
        let net = Arc::new(MemberNet::new(net, security.clone()));
        let (address, addresses) = (config.address.clone(), Addresses::new(config.peers.clone()));
        let site =
            Site { region: config.region.clone(), profile: Some(config.profile.name().to_owned()) };
        let own =
            Arc::new(Identity::new(storage, disk.clone(), address, addresses, site, config.build));
        let (identity, log, state) =
            (&storage.identity, storage.log.clone(), storage.state.clone());
        let time = Arc::new(LeaderTime::new(Arc::clone(&clock)).with_cap(config.time_cap()));
        time.applied(state.applied().clock_ms);
        let board = Arc::new(Board::new(storage, disk.clone(), &config));
        // A read of a damaged record would stop the node again.
        let local_replay =
            if board.report().is_damaged { Duration::ZERO } else { config.local_replay };
        let bound = Arc::new(Bound::new(clock, local_replay));
        let metrics = Metrics::new(&log.counters(), &state.counters(), &own.build);
        let metrics = Arc::new(metrics);
        let logged_through = log.last().map_or(0, |last| last.index);
        let outcomes = Arc::new(Outcomes::new(logged_through, metrics.purged_unfinished.clone()));
        let fresh_tokens = Arc::default();
        state.set_entry_observer(Arc::new(EntryObservers(
            Arc::clone(&outcomes),
            Arc::clone(&fresh_tokens),
        )));
        let schedule = Schedule::new(config.request_timeout);
        let waiters = Waiters::new(config.max_waiters, Arc::clone(&schedule), Arc::clone(&time));
        state.set_observer(Arc::clone(&waiters) as Arc<_>);
        let term = log.reached().map_or(0, |reached| reached.term);
        let dialler = PeerDialler {
            identity: own,
            time: Arc::clone(&time),
            net,
            timeout: if config.profile == Profile::Lan { DIAL } else { DIAL_FAR },
            answer_within: config.election_max * ELECTIONS_TO_ANSWER,
            heartbeat_within: config.election_min,
            spares: Arc::default(),
            streams: Arc::default(),
            leadership: Arc::new(Leadership::new(&config, term)),
            waiters: Arc::clone(&waiters),
        };
        let raft = start_raft(identity, &config, &dialler, &log, &state).await?;
        let offers = Arc::new(Offers::new(raft.clone(), log.clone(), Arc::clone(&storage.seen)));
        let gate = Arc::new(Gate {
            state: state.clone(),
            time: Arc::clone(&time),
            disk_full: Arc::new(FullDisk::new(&state, &time, !config.expire_in_outages)),
            formation: Formation::new(&config),
            first_admin: security.first_admin(),
        });
        let proposer = Proposer::start(propose::Task {
            raft: raft.clone(),
            gate: Arc::clone(&gate),
            schedule,
            offers: Arc::clone(&offers),
            metrics: Arc::clone(&metrics),
            times: log.times(),
        });
        Ok(Self {
            config,
            security,
            disk,
            log,
            state,
            time,
            bound,
            waiters,
            gate,
            fresh_tokens,
            metrics,
            outcomes,
            dialler,
            raft,
            offers,
            proposer,
            board,
        })
    }

    pub(super) fn router(
        &self,
        read_index: ReadIndex,
        roles: watch::Receiver<Roles>,
        audit: Option<Arc<dyn AuditLog>>,
        tracing: Option<Tracing>,
    ) -> Arc<Router> {
        let Self { config, log, state, time, bound, waiters, .. } = self;
        let Self { metrics, dialler, raft, proposer, .. } = self;
        let members = Members {
            raft: raft.clone(),
            state: state.clone(),
            read_index: read_index.clone(),
            proposer: proposer.clone(),
            dialler: dialler.clone(),
            silent: config.silent(),
            heartbeat: config.heartbeat,
            election_timeout: config.election_max,
            joining: Arc::default(),
            leaving: Arc::default(),
            topology: Arc::default(),
            verdict: Arc::default(),
            added: Arc::default(),
        };
        Arc::new(Router {
            leader: Arc::new(LeaderService::new(
                Arc::clone(&self.gate),
                read_index,
                proposer.clone(),
                Arc::clone(waiters),
                Arc::clone(&self.fresh_tokens),
            )),
            state: state.clone(),
            gate: Arc::clone(&self.gate),
            loader: Loader::new(Arc::clone(&self.gate)),
            waiters: Arc::clone(waiters),
            bound: Arc::clone(bound),
            is_damaged: self.board.report().is_damaged,
            members,
            forwarder: Forwarder::new(
                Arc::clone(&dialler.identity),
                Arc::clone(&dialler.net),
                DIAL,
                Early::new(raft.clone(), Arc::clone(&dialler.identity), Arc::clone(metrics)),
            ),
            board: Arc::clone(&self.board),
            roles,
            spans_regions: config.spans_regions(),
            monitor: Monitor {
                metrics: Arc::clone(metrics),
                times: log.times(),
                tracing,
                slow: config.slow,
                last_line: Mutex::default(),
            },
            audit: Audit {
                log: audit,
                node: dialler.identity.node_id,
                state: state.clone(),
                time: Arc::clone(time),
                refusals: Mutex::default(),
                endings: Mutex::default(),
            },
            request_timeout: config.request_timeout,
            stopping: CancellationToken::new(),
            stopping_since: OnceLock::new(),
            stopped: CancellationToken::new(),
            clients: TaskTracker::new(),
            budget: Budget::new(config.memory),
            usage: Arc::new(Usage::new(config.credential_rate)),
            result_limits: ResultLimits::new(config.max_result_sizes.clone(), metrics),
        })
    }

    pub(super) fn app(&self, router: &Arc<Router>, process: Option<Arc<dyn Process>>) -> Arc<App> {
        let Self { config, security, disk, log, state, time, .. } = self;
        let Self { waiters, metrics, dialler, raft, .. } = self;
        let logins = Arc::new(Logins::new(Arc::clone(&router.gate), Arc::clone(&router.usage)));
        let calendar = Arc::new(Calendar::new(state, log, time));
        Arc::new(App {
            router: Arc::clone(router),
            members: router.members.clone(),
            metrics: Arc::clone(metrics),
            reporter: Arc::new(Reporter {
                metrics: Arc::clone(metrics),
                waiters: Arc::clone(waiters),
                state: state.clone(),
                log: log.clone(),
                security: security.clone(),
                disk: disk.clone(),
                from_disk: Mutex::default(),
            }),
            recorder: Arc::new(Recorder::new(time.unix_ms())),
            measured: Arc::default(),
            board: Arc::clone(&self.board),
            process,
            outcomes: Arc::clone(&self.outcomes),
            searching: Arc::default(),
            state: state.clone(),
            raft: raft.clone(),
            log: log.clone(),
            time: Arc::clone(time),
            config: config.clone(),
            security: security.clone(),
            logins,
            recovered: AtomicBool::new(false),
            creation: Default::default(),
            hashing: Arc::default(),
            backups: Backups::new(router, log, &dialler.identity, &calendar),
            dates: Dates::new(&calendar, time, state, dialler),
            calendar,
            scrubs: Arc::new(Scrubs {
                router: Arc::clone(router),
                raft: raft.clone(),
                log: log.clone(),
                state: state.clone(),
                outcomes: Arc::clone(&self.outcomes),
                wait: config.request_timeout,
                progress: Default::default(),
            }),
        })
    }

    pub(super) fn peers(
        &self,
        app: &Arc<App>,
        measured: &Arc<Measured>,
        heard: watch::Sender<HeardLeader>,
    ) -> PeerService {
        let (board, measured) = (Arc::clone(&self.board), Arc::clone(measured));
        PeerService {
            reporter: Arc::clone(&app.reporter),
            calendar: Arc::clone(&app.calendar),
            resumable: Arc::default(),
            host: Arc::new(PeerHost { board, measured, routes: Routes::new(app) }),
            raft: self.raft.clone(),
            state: self.state.clone(),
            time: Arc::clone(&self.time),
            identity: Arc::clone(&self.dialler.identity),
            proposer: self.proposer.clone(),
            answer_within: self.dialler.answer_within,
            leadership: Arc::clone(&self.dialler.leadership),
            heard,
        }
    }

    pub(super) fn follow(
        &self,
        roles: watch::Sender<Roles>,
        heard: watch::Receiver<HeardLeader>,
    ) -> Follow {
        Follow {
            raft: self.raft.clone(),
            time: Arc::clone(&self.time),
            waiters: Arc::clone(&self.waiters),
            metrics: Arc::clone(&self.metrics),
            roles,
            proposer: self.proposer.clone(),
            identity: Arc::clone(&self.dialler.identity),
            leadership: Arc::clone(&self.dialler.leadership),
            heard,
            token_floor: self.config.token_floor,
        }
    }
}

/// The state takes only one observer.
#[derive(Debug)]
struct EntryObservers(Arc<Outcomes>, Arc<Mutex<FreshTokens>>);

impl EntryObserver for EntryObservers {
    fn applied(&self, applied: &AppliedEntry<'_>) {
        self.0.applied(applied);
        self.1.lock().applied(&applied.answers.answers);
    }
}

async fn start_raft(
    identity: &tenure_storage::Identity,
    config: &Config,
    dialler: &PeerDialler,
    log: &LogStore,
    state: &StateStore,
) -> Result<Raft, StartError> {
    let failed = |error: &dyn std::fmt::Display| StartError::Raft(error.to_string());
    let raft = config.raft(&identity.cluster_id).validate().map_err(|error| failed(&error))?;
    let network = Network(dialler.clone());
    Raft::new(identity.node_id, Arc::new(raft), network, log.with_deferred_reads(), state.clone())
        .await
        .map_err(|error| failed(&error))
}
