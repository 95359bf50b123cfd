//! `tenure server`: runs one node until it stops.
//!
//! Exit codes: 0 after a signal, 2 if the configuration is wrong, and 1 if the node cannot start or
//! has to stop. A node stops when it can no longer trust itself: after a disk error, a fatal Raft
//! error, or any panic. It then logs one line with the reason.
//!
//! A node that was asked to stop and cannot, because its disk hangs, ends after 20 seconds.

pub(crate) mod admin_socket;
pub(crate) mod audit;
pub(crate) mod config;
pub(crate) mod entrance;
pub(crate) mod identify;
pub(crate) mod join;
pub(crate) mod log;
pub(crate) mod lost_admin;
pub(crate) mod notify;
pub(crate) mod otlp;
pub(crate) mod process;
pub(crate) mod tls;

use std::io::{Read as _, Write as _};
use std::net::ToSocketAddrs as _;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tenure_transport::Tcp;

use anyhow::{Context as _, bail, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_api::NEXT_ID;
use tenure_network::clock::RealClock;
use tenure_network::{Admission, AuditLog, Node, Places, Security, Setup, Tracing};
use tenure_state_machine::seeded;
use tenure_storage::{Disk, OpenError, Storage};
use tokio::net::TcpListener;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing_subscriber::EnvFilter;

use crate::node::admin_socket::AdminSocket;
use crate::node::audit::AuditFile;
use crate::node::config::{Args, Config, LogFormat, Misconfigured};
use crate::node::entrance::{entrance, member};
use crate::node::log::Log;
use crate::node::notify::{READY, STOPPING, notify};
use crate::node::process::ThisProcess;
use crate::node::tls::watch;

/// Only errors of openraft are logged by default. The module `management` is off: its errors are
/// about operators' commands that come too early, and the operator gets them as the answer.
/// `stream_append` reports every stop of Raft as an error, also a clean one.
const OPENRAFT: &str =
    "openraft=error,openraft::raft::api::management=off,openraft::raft::stream_append=off";
/// File descriptors that are used if there is no limit.
const DESCRIPTORS_MAX: usize = 1 << 20;
/// Descriptors are divided into eighths: three for the connections of each port, one for the files
/// of the databases, and one for the rest (connections to other nodes, logs, snapshots in
/// transfer).
const EIGHTHS: usize = 8;
/// Exit code for a wrong configuration. It is also clap's code for wrong usage.
const USAGE: u8 = 2;
/// A file in the data directory of a node that has served with a certificate.
const SECURED: &str = "secured";
const SECURED_TEXT: &str =
    "This node has served with a certificate. Without one, it does not start.\n";
/// Time limit for tasks that still run after the node has stopped.
const END_WITHIN: Duration = Duration::from_secs(3);
/// Time limit for a node that was asked to stop. It drains its requests for up to 10 s of this.
const STOP_WITHIN: Duration = Duration::from_secs(20);

/// Runs a node until a signal stops it.
///
/// # Errors
/// When the log cannot be started. All later errors are logged, and are in the exit code.
pub(crate) fn run(args: Args) -> anyhow::Result<ExitCode> {
    let checked = args.resolve().and_then(|config| {
        let (filter, security) = (log_filter(&config)?, security(&config)?);
        Ok((config, filter, security))
    });
    let (config, filter, security) = match checked {
        Ok(checked) => checked,
        Err(error) => {
            // An exit code of its own, because a restart by a supervisor cannot help here.
            let _ = writeln!(std::io::stderr(), "tenure: {error:#}");
            return Ok(ExitCode::from(USAGE));
        }
    };
    let log = Log::start("log", std::io::stderr()).context("cannot start the log")?;
    trace(filter, config.log_format, &log);
    let process = ThisProcess::new(Arc::clone(&log));
    process.end_on_panic();
    let ended = run_node(config, security, &process);
    // The last line also goes through the log, so that it cannot block on a reader that is gone.
    if let Err(error) = &ended {
        let _ = (&*log).write_all(format!("tenure: {error:#}\n").as_bytes());
    }
    log.flush();
    Ok(match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) if error.is::<Misconfigured>() => ExitCode::from(USAGE),
        Err(_) => ExitCode::FAILURE,
    })
}

fn run_node(config: Config, security: Security, process: &Arc<ThisProcess>) -> anyhow::Result<()> {
    warn_of_seeded_bug()?;
    if config.tls.is_some() {
        // A core dump would have the node's key, and the credentials of its callers.
        let none = Rlimit { current: Some(0), ..getrlimit(Resource::Core) };
        setrlimit(Resource::Core, none).context("cannot turn off core dumps")?;
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if config.worker_threads > 0 {
        runtime.worker_threads(config.worker_threads);
    }
    let runtime = runtime.enable_all().build().context("cannot start a runtime")?;
    let ended = runtime.block_on(serve(config, security, process));
    // All important data is on disk. But a thread that still uses RocksDB when the process ends
    // makes it abort, because its static data is gone. This was seen after a failed sync.
    runtime.shutdown_timeout(END_WITHIN);
    ended
}

/// Raises the limit of file descriptors to its maximum, and returns it. The default is low only
/// because of programs that use `select`.
fn raise_descriptors() -> usize {
    let limit = getrlimit(Resource::Nofile);
    // If this is not allowed, the old limit stays.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    descriptors(getrlimit(Resource::Nofile).current)
}

/// The file descriptors that a limit allows. None means no limit.
pub(crate) fn descriptors(limit: Option<u64>) -> usize {
    limit.and_then(|most| usize::try_from(most).ok()).unwrap_or(DESCRIPTORS_MAX)
}

/// The connection limit of each port with `descriptors` file descriptors. It is at most `wanted`.
pub(crate) fn connections(wanted: usize, descriptors: usize) -> usize {
    wanted.min(descriptors / EIGHTHS * 3)
}

/// The number of file descriptors that `connections` connections on each port need.
pub(crate) fn descriptors_for(connections: usize) -> usize {
    connections.div_ceil(3) * EIGHTHS
}

fn log_filter(config: &Config) -> anyhow::Result<EnvFilter> {
    EnvFilter::try_new(format!("{OPENRAFT},{}", config.log_level))
        .with_context(|| format!("log_level {:?} is no filter", config.log_level))
}

fn trace(filter: EnvFilter, format: LogFormat, log: &Arc<Log>) {
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(Arc::clone(log));
    match format {
        LogFormat::Text => lines.with_ansi(false).init(),
        LogFormat::Json => lines.json().init(),
    }
}

/// Warns at the start if the node has a seeded bug.
fn warn_of_seeded_bug() -> anyhow::Result<()> {
    if let Some(bug) = seeded::planted()? {
        tracing::warn!(bug, "THIS NODE HAS A SEEDED BUG: it is wrong on purpose, for tests alone");
    }
    Ok(())
}

async fn serve(
    config: Config,
    security: Security,
    process: &Arc<ThisProcess>,
) -> anyhow::Result<()> {
    check_loopback(&config)?;
    let mut ends = ends(config.exit_with_parent)?;
    if let (Some(files), Security::Secured { tls, .. }) = (&config.tls, &security) {
        tokio::spawn(watch(files.clone(), tls.clone(), hangups()?));
    }
    let node = tokio::select! {
        started = start(&config, &security, process) => started?,
        _ = ends.recv() => {
            notify(STOPPING);
            return Ok(());
        }
    };
    let admin_socket = config.admin_socket.as_deref().and_then(|path| offer_admin(path, &node));
    let id = node.status().id;
    tracing::info!(id, http = config.node.http, rpc = config.node.rpc, "serving");
    match run_until_end(&node, &mut ends).await {
        End::Failed(reason) => bail!("node {id} stops: {reason}"),
        End::Removed => tracing::info!(
            "node {id} was removed from the cluster, and stops for good. {} is not needed any more",
            config.data_dir.display()
        ),
        End::Asked => tracing::info!("stopping; a second signal ends it at once"),
    }
    notify(STOPPING);
    process.end_after(STOP_WITHIN);
    if let Some(serving) = admin_socket {
        serving.abort();
    }
    tokio::select! {
        () = node.shutdown() => {}
        _ = ends.recv() => {
            tracing::warn!("stopped without draining");
            process.end_after(END_WITHIN);
        }
    }
    Ok(())
}

/// Opens the socket for operators on this machine. A node without it serves its clients as well.
fn offer_admin(path: &Path, node: &Node) -> Option<JoinHandle<()>> {
    match AdminSocket::open(path) {
        Ok(socket) => Some(tokio::spawn(socket.serve(node.lost_admin()))),
        Err(error) => {
            let path = path.display();
            tracing::warn!(%error, %path, "there is no admin socket: name another --admin-socket");
            None
        }
    }
}

/// Why a node stops.
enum End {
    /// It cannot go on, for this reason.
    Failed(String),
    /// It is no member any more.
    Removed,
    /// By a signal.
    Asked,
}

/// Returns when the node has to stop.
async fn run_until_end(node: &Node, ends: &mut mpsc::Receiver<()>) -> End {
    tokio::select! {
        reason = node.failed() => End::Failed(reason),
        () = node.removed() => End::Removed,
        _ = ends.recv() => End::Asked,
    }
}

/// The node's certificate and the first admin credential, if its configuration names any.
fn security(config: &Config) -> anyhow::Result<Security> {
    let Some(files) = &config.tls else { return Ok(Security::Open) };
    let cluster_id =
        config.cluster_id.as_deref().context("the node's certificate names no cluster")?;
    let tls = files.load(cluster_id)?;
    // The node's own certificate only gives a warning: a reload mends that without a restart.
    let [_, ca] = files.ends(&tls);
    let (file, until, command) = (ca.file.display(), &ca.until, ca.command);
    ensure!(!ca.is_over(), "the CA in {file} expired on {until}: see `{command} --help`");
    Ok(Security::Secured { tls, first_admin: config.first_admin })
}

/// Fails if the node would listen beyond loopback without TLS, unless `--insecure` allows it.
fn check_loopback(config: &Config) -> anyhow::Result<()> {
    if config.tls.is_some() {
        return Ok(());
    }
    if config.insecure {
        tracing::warn!(
            "INSECURE: nothing is encrypted, and everybody who reaches a port of this node can read \
             and change every record"
        );
        return Ok(());
    }
    for (flag, address) in [("--http", &config.bind_http), ("--rpc", &config.bind_rpc)] {
        let mut resolved =
            address.to_socket_addrs().with_context(|| format!("{flag} {address}"))?;
        let loopback = resolved.all(|address| address.ip().is_loopback());
        ensure!(
            loopback,
            Misconfigured(format!(
                "{flag} {address} is not a loopback address, and the node has no certificate: everybody \
             who reaches it could read and change every record. `tenure init` makes a secured \
             cluster; --insecure allows this one"
            ))
        );
    }
    Ok(())
}

/// SIGHUP, which does not end a node with a certificate: it asks for new files to be read.
fn hangups() -> anyhow::Result<Signal> {
    signal(SignalKind::hangup()).context("cannot watch signals")
}

/// A channel that gets one message for each request to stop.
pub(crate) fn ends(exit_with_parent: bool) -> anyhow::Result<mpsc::Receiver<()>> {
    let (sender, ends) = mpsc::channel(4);
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        let mut signals = signal(kind).context("cannot watch signals")?;
        let sender = sender.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                if sender.send(()).await.is_err() {
                    return;
                }
            }
        });
    }
    if exit_with_parent {
        std::thread::spawn(move || {
            let mut sink = [0; 256];
            let mut input = std::io::stdin();
            while matches!(input.read(&mut sink), Ok(read) if read > 0) {}
            // If the receiver is gone, the node is stopping already.
            let _gone = sender.blocking_send(());
        });
    }
    Ok(ends)
}

/// Starts the node. If it has lost its disk, and another id was set aside for it, it starts with that.
async fn start(
    config: &Config,
    security: &Security,
    process: &Arc<ThisProcess>,
) -> anyhow::Result<Node> {
    let refused = match start_as(config, security, process).await {
        Err(error) if identify::may_be_replaced(&error) => error,
        started => return started,
    };
    match identify::as_replacement(config, security).await? {
        Some(config) => start_as(&config, security, process).await,
        None => Err(refused),
    }
}

async fn start_as(
    config: &Config,
    security: &Security,
    process: &Arc<ThisProcess>,
) -> anyhow::Result<Node> {
    let descriptors = raise_descriptors();
    let listen = |address: String| async move {
        TcpListener::bind(&address).await.with_context(|| format!("cannot listen on {address}"))
    };
    let rpc = listen(config.bind_rpc.clone()).await?;
    let http = listen(config.bind_http.clone()).await?;
    let is_local = http.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let open_metrics = config.metrics_open || is_local;
    let is_reached = !is_local || !rpc.local_addr().is_ok_and(|address| address.ip().is_loopback());
    let insecure = config.insecure && is_reached;
    let audit = match &config.audit_log {
        Some(path) => {
            let file = AuditFile::open(path)
                .with_context(|| format!("cannot write the audit to {}", path.display()))?;
            Some(Arc::new(file) as Arc<dyn AuditLog>)
        }
        None => None,
    };
    let disk = Disk::real_with(descriptors / EIGHTHS);
    let (storage, admission) = enter(&disk, config, security).await?;
    check_secured(config, &storage)?;
    let exporter = config.collector.clone().map(|it| it.start(&storage.identity, process));
    let setup = Setup {
        storage,
        disk: (disk, config.data_dir.clone()),
        config: tenure_network::Config { open_metrics, insecure, ..network(config, descriptors) },
        clock: Arc::new(RealClock::default()),
        net: Arc::new(Tcp),
        rpc: Box::new(rpc),
        http: Some(Box::new(http)),
        admission,
        audit,
        process: Some(Arc::clone(process) as Arc<_>),
        tracing: exporter.map(|exporter| Tracing { exporter, one_in: config.trace_one_in }),
        security: security.clone(),
    };
    // The ports are open. The node may wait for the other first ones from here on, which are perhaps
    // started after this one.
    notify(READY);
    Ok(Node::start(setup).await?)
}

/// Opens the data directory. A node that has a log is a member of its cluster. Otherwise
/// `--bootstrap` and `--join` say how it becomes one.
async fn enter(
    disk: &Disk,
    config: &Config,
    security: &Security,
) -> anyhow::Result<(Storage, Admission)> {
    let dir = &config.data_dir;
    let begun = match open(disk, config, None).await? {
        Ok(storage) => Some(storage),
        Err(OpenError::NoCluster { .. }) => None,
        Err(OpenError::OtherNode { found, .. }) if config.node.id == NEXT_ID => {
            Some(open(disk, &identify::known_as(config, found), None).await??)
        }
        Err(error) => return Err(error.into()),
    };
    let named = match &begun {
        Some(storage) if has_log(storage) => (config.cluster_id.clone(), Admission::None),
        // It has another id than the settings say, and was about to join with that.
        Some(storage) if storage.identity.node_id != config.node.id => {
            (config.cluster_id.clone(), Admission::Join(identify::members(config).await?))
        }
        Some(_) | None => entrance(config).await?,
    };
    let (cluster_id, admission) = named;
    let Some(storage) = begun else {
        let config = identify::with_id(config, security, &cluster_id, &admission).await?;
        return Ok((open(disk, &config, cluster_id).await??, admission));
    };
    let found = &storage.identity.cluster_id;
    if let Some(wanted) = cluster_id.filter(|wanted| wanted != found) {
        ensure!(
            !has_log(&storage),
            OpenError::OtherCluster { dir: dir.clone(), found: found.clone(), wanted }
        );
        bail!(
            "{} was begun for another cluster or with another --bootstrap list, and holds nothing \
             yet: delete it and start again",
            dir.display()
        );
    }
    Ok((storage, admission))
}

/// Fails if the data belong to a secured cluster, and the node would not ask for credentials.
fn check_secured(config: &Config, storage: &Storage) -> anyhow::Result<()> {
    // The credentials may still be in the log alone, so the directory is marked, too.
    let mark = config.data_dir.join(SECURED);
    if config.tls.is_some() {
        return std::fs::write(&mark, SECURED_TEXT).with_context(|| mark.display().to_string());
    }
    let is_secured = mark.exists() || !storage.state.access().is_empty();
    if is_secured && !config.insecure {
        bail!(Misconfigured(format!(
            "{} is from a secured cluster, and the node has no certificate: everybody on this machine \
             could read and change every record. Start it with the configuration that `tenure init` \
             or `tenure cert node` has made; --insecure opens it, to look into a backup for example",
            config.data_dir.display()
        )));
    }
    Ok(())
}

/// Whether the node has ever taken part in its cluster.
fn has_log(storage: &Storage) -> bool {
    storage.log.reached().is_some_and(|reached| reached.term > 0)
}

async fn open(
    disk: &Disk,
    config: &Config,
    cluster_id: Option<String>,
) -> anyhow::Result<Result<Storage, OpenError>> {
    let (disk, dir, id) = (disk.clone(), config.data_dir.clone(), config.node.id);
    let versions = config.versions;
    let opened = tokio::task::spawn_blocking(move || {
        tenure_storage::open_as(&disk, &dir, id, cluster_id.as_deref(), versions)
    });
    opened.await.context("the data directory could not be opened")
}

fn network(config: &Config, descriptors: usize) -> tenure_network::Config {
    tenure_network::Config {
        address: member(&config.node),
        peers: config.peers.iter().map(|node| (node.id, member(node))).collect(),
        region: config.region.clone(),
        profile: config.profile,
        heartbeat: config.heartbeat,
        election_min: config.election_min,
        election_max: config.election_max,
        // Members without a leader call when they stand for election. `tenure dev` need not wait,
        // because its nodes end together.
        alone_after: if config.exit_with_parent { Duration::ZERO } else { config.election_max * 2 },
        snapshot_entries: config.snapshot_entries,
        purge_interval: config.purge_interval,
        request_timeout: config.request_timeout,
        local_replay: config.local_replay,
        max_waiters: config.max_waiters,
        credential_rate: config.credential_rate,
        places: Places {
            per_address: config.connections_per_address,
            ..Places::within(connections(config.max_connections, descriptors))
        },
        min_free_disk: config.min_free_disk_bytes,
        hosts: config.hosts.clone(),
        token_floor: config.token_floor,
        slow: config.slow,
        history: true,
        ..tenure_network::Config::default()
    }
}
