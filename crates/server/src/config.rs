//! The settings of a node. They come from flags, `TENURE_*` variables, a TOML file and defaults, in
//! this order. The keys in the file are the names of the flags.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroUsize};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tenure_state_machine::access::{CredentialId, Principal};
use tenure_state_machine::restore::check_floor;
use tenure_state_machine::{ClusterVersion, Versions};

use anyhow::{Context as _, anyhow, bail, ensure};
use serde::Deserialize;
use tenure_api::{NEXT_ID, NodeAddress};
use tenure_network::Profile;
use tenure_state_machine::placement::Region;

use crate::cli::http;
use crate::otlp::Collector;
use crate::tls::TlsFiles;

/// Flags of `tenure server`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Example, the first of three nodes:
  tenure server --id 1 --http 127.0.0.1:7601 --rpc 127.0.0.1:7701 --data-dir ./1 \\
    --bootstrap 1=127.0.0.1:7601,127.0.0.1:7701 \\
    --bootstrap 2=127.0.0.1:7602,127.0.0.1:7702 \\
    --bootstrap 3=127.0.0.1:7603,127.0.0.1:7703")]
pub(crate) struct Args {
    /// A TOML file with any of these settings; flags and variables override it
    #[arg(long, env = "TENURE_CONFIG", value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
    /// Stop when standard input closes, for a parent process
    #[arg(long, hide = true)]
    exit_with_parent: bool,
    /// Behave like an older build that knows cluster versions only up to this one, to test an
    /// upgrade
    #[arg(long, hide = true, value_name = "VERSION", value_parser = clap::value_parser!(u16).range(1..=i64::from(ClusterVersion::NEWEST.0)))]
    pretend_version: Option<u16>,
}

/// The settings from one source. None means that the source does not set it.
#[derive(Debug, Default, PartialEq, clap::Args, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Settings {
    /// The node's id: a whole number from 1, never used before in the cluster; or auto: then a node
    /// with an empty data directory gets the next free id when it joins
    #[arg(long, env = "TENURE_ID", value_parser = given_id)]
    id: Option<GivenId>,
    /// Address for HTTP: the node listens there, and others connect to it
    #[arg(long, env = "TENURE_HTTP", value_name = "HOST:PORT")]
    http: Option<String>,
    /// Address for peers and native clients: the node listens there, and others connect to it
    #[arg(long, env = "TENURE_RPC", value_name = "HOST:PORT")]
    rpc: Option<String>,
    /// Listen for HTTP on this address, if others reach the node at another one [default: --http]
    #[arg(long, env = "TENURE_BIND_HTTP", value_name = "HOST:PORT")]
    #[serde(alias = "bind-http")]
    bind_http: Option<String>,
    /// Listen for peers and native clients on this address [default: --rpc]
    #[arg(long, env = "TENURE_BIND_RPC", value_name = "HOST:PORT")]
    #[serde(alias = "bind-rpc")]
    bind_rpc: Option<String>,
    /// Directory for the node's log and state
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR")]
    #[serde(alias = "data-dir")]
    data_dir: Option<PathBuf>,
    /// One of the first nodes; repeat it for each, with the same list on all of them; ignored if
    /// the node has a log
    #[arg(
        long,
        env = "TENURE_BOOTSTRAP",
        value_name = "ID=HTTP,RPC",
        value_delimiter = ' ',
        conflicts_with = "join"
    )]
    bootstrap: Vec<String>,
    /// With --bootstrap: the largest token that any sink remembers from an earlier cluster. All
    /// tokens of the new one are larger. Give the same to all first nodes
    #[arg(long, env = "TENURE_TOKEN_FLOOR", value_name = "N")]
    #[serde(alias = "token-floor")]
    token_floor: Option<u64>,
    /// Join the cluster of this member as a learner; ignored if the node has a log
    #[arg(long, env = "TENURE_JOIN", value_name = "URL")]
    join: Option<String>,
    /// Where another member is, if the cluster does not know it, because too many have moved at
    /// once; repeat it for each. Start the node without it when `cluster status` shows the addresses
    #[arg(long, env = "TENURE_PEER", value_name = "ID=HTTP,RPC", value_delimiter = ' ')]
    peer: Vec<String>,
    /// The cluster's id [default: a hash of the bootstrap list]
    #[arg(long, env = "TENURE_CLUSTER_ID", value_name = "ID")]
    #[serde(alias = "cluster-id")]
    cluster_id: Option<String>,
    /// The node's region, like eu-west: clients of this region ask it first, and `tenure cluster
    /// prefer` says in which region the leader should be
    #[arg(long, env = "TENURE_REGION", value_name = "NAME")]
    region: Option<Region>,
    /// Timing for the distance between the nodes, the same on all: lan for round trips up to 50 ms;
    /// wan up to 300 ms (the next three settings become 400, 1500, 3000); auto measures [default: lan]
    #[arg(long, env = "TENURE_PROFILE", value_name = "lan|wan|auto")]
    profile: Option<Profile>,
    /// Interval of the leader's heartbeats [default: 100]
    #[arg(long, env = "TENURE_HEARTBEAT_MS", value_name = "MS")]
    #[serde(alias = "heartbeat-ms")]
    heartbeat_ms: Option<u64>,
    /// Shortest time without a heartbeat before a follower starts an election [default: 500]
    #[arg(long, env = "TENURE_ELECTION_MIN_MS", value_name = "MS")]
    #[serde(alias = "election-min-ms")]
    election_min_ms: Option<u64>,
    /// Longest time without a heartbeat before a follower starts an election [default: 1000]
    #[arg(long, env = "TENURE_ELECTION_MAX_MS", value_name = "MS")]
    #[serde(alias = "election-max-ms")]
    election_max_ms: Option<u64>,
    /// Number of log entries between two snapshots [default: 50000]
    #[arg(long, env = "TENURE_SNAPSHOT_ENTRIES", value_name = "N")]
    #[serde(alias = "snapshot-entries")]
    snapshot_entries: Option<u64>,
    /// How often the leader purges expired records; 0 means never [default: 1000]
    #[arg(long, env = "TENURE_PURGE_INTERVAL_MS", value_name = "MS")]
    #[serde(alias = "purge-interval-ms")]
    purge_interval_ms: Option<u64>,
    /// Time limit for a request, not counting its wait [default: 3000]
    #[arg(long, env = "TENURE_REQUEST_TIMEOUT_MS", value_name = "MS")]
    #[serde(alias = "request-timeout-ms")]
    request_timeout_ms: Option<u64>,
    /// How long this node answers duplicates by itself after it has heard the leader's time; 0 means
    /// never [default: 10000]
    #[arg(long, env = "TENURE_LOCAL_REPLAY_MS", value_name = "MS")]
    #[serde(alias = "local-replay-ms")]
    local_replay_ms: Option<u64>,
    /// Most requests that wait for a record at the same time [default: 100000]
    #[arg(long, env = "TENURE_MAX_WAITERS", value_name = "N")]
    #[serde(alias = "max-waiters")]
    max_waiters: Option<usize>,
    /// Most connections on each port; less if the limit of open files is low [default: 11600]
    #[arg(long, env = "TENURE_MAX_CONNECTIONS", value_name = "N")]
    #[serde(alias = "max-connections")]
    max_connections: Option<usize>,
    /// Most connections of clients from one address, on each port; 0 means no limit [default: 0]
    #[arg(long, env = "TENURE_CONNECTIONS_PER_ADDRESS", value_name = "N")]
    #[serde(alias = "connections-per-address")]
    connections_per_address: Option<usize>,
    /// Most requests of one credential at this node in a second. Heartbeats, completes, releases and
    /// operators are never refused for it; 0 means no limit [default: 0]
    #[arg(long, env = "TENURE_CREDENTIAL_RATE", value_name = "N")]
    #[serde(alias = "credential-rate")]
    credential_rate: Option<u32>,
    /// Number of threads that serve requests; 0 means one for each processor [default: 0]
    #[arg(long, env = "TENURE_WORKER_THREADS", value_name = "N")]
    #[serde(alias = "worker-threads")]
    worker_threads: Option<usize>,
    /// Additional host names that HTTP clients may use for this node; IP addresses, localhost and
    /// the node's own name are always allowed
    #[arg(long, env = "TENURE_HOSTS", value_name = "NAME,..", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Free disk space below which acquires and completes are refused [default: 256]
    #[arg(long, env = "TENURE_MIN_FREE_DISK_MB", value_name = "MB")]
    #[serde(alias = "min-free-disk-mb")]
    min_free_disk_mb: Option<u64>,
    /// The node's certificate, in PEM; with it, both ports speak TLS alone, and every client needs a
    /// credential. `tenure init` makes all that is needed
    #[arg(long, env = "TENURE_TLS_CERT", value_name = "FILE")]
    #[serde(alias = "tls-cert")]
    tls_cert: Option<PathBuf>,
    /// The key of the node's certificate, in PEM; only its owner may be able to read it
    #[arg(long, env = "TENURE_TLS_KEY", value_name = "FILE")]
    #[serde(alias = "tls-key")]
    tls_key: Option<PathBuf>,
    /// The CAs that sign the nodes' certificates, in PEM. All three files are read again when they
    /// change, and on SIGHUP
    #[arg(long, env = "TENURE_TLS_CA", value_name = "FILE")]
    #[serde(alias = "tls-ca")]
    tls_ca: Option<PathBuf>,
    /// HTTP clients also need a certificate that one of these CAs has signed, in PEM. That includes
    /// probes; `tenure cluster` and its like then need a proxy, or a node without this setting
    #[arg(long, env = "TENURE_HTTP_CLIENT_CA", value_name = "FILE")]
    #[serde(alias = "http-client-ca")]
    http_client_ca: Option<PathBuf>,
    /// The id of a first admin credential and the SHA-256 of its secret; it counts only while the
    /// cluster has no credential
    #[arg(long, env = "TENURE_FIRST_ADMIN", value_name = "ID:SHA256")]
    #[serde(alias = "first-admin")]
    first_admin: Option<String>,
    /// Show the metrics of a node with a certificate without a credential, too. On a loopback address
    /// they always are
    #[arg(long, env = "TENURE_METRICS_OPEN")]
    #[serde(alias = "metrics-open")]
    metrics_open: bool,
    /// Allow addresses other than loopback without TLS: then everybody who reaches a port can read
    /// and change every record
    #[arg(long, env = "TENURE_INSECURE")]
    insecure: bool,
    /// A socket through which root and the node's user get an admin credential when all are lost;
    /// only with a certificate [default: /run/tenure/admin.sock, if that folder exists]
    #[arg(long, env = "TENURE_ADMIN_SOCKET", value_name = "PATH")]
    #[serde(alias = "admin-socket")]
    admin_socket: Option<PathBuf>,
    /// A file for the audit: one JSON line for each refused caller and each change by an operator
    /// [default: none]
    #[arg(long, env = "TENURE_AUDIT_LOG", value_name = "FILE")]
    #[serde(alias = "audit-log")]
    audit_log: Option<PathBuf>,
    /// Log a request that takes longer, not counting its wait, with where its time went; at most one
    /// line a second; 0 means never [default: 500]
    #[arg(long, env = "TENURE_SLOW_MS", value_name = "MS")]
    #[serde(alias = "slow-ms")]
    slow_ms: Option<u64>,
    /// Send traces to this OpenTelemetry collector, by OTLP over HTTP, like http://localhost:4318. A
    /// request is traced if its caller has sampled it [default: no traces]
    #[arg(long, env = "TENURE_OTLP_ENDPOINT", value_name = "URL")]
    #[serde(alias = "otlp-endpoint")]
    otlp_endpoint: Option<String>,
    /// Also trace one in N of the requests that come without a trace; 0 means none [default: 0]
    #[arg(long, env = "TENURE_TRACE_ONE_IN", value_name = "N")]
    #[serde(alias = "trace-one-in")]
    trace_one_in: Option<u32>,
    /// Log level, or a filter like tenure_network=debug,info [default: info]
    #[arg(long, env = "TENURE_LOG_LEVEL", value_name = "LEVEL")]
    #[serde(alias = "log-level")]
    log_level: Option<String>,
    /// Format of log lines [default: text]
    #[arg(long, env = "TENURE_LOG_FORMAT", value_enum, hide_default_value = true)]
    #[serde(alias = "log-format")]
    log_format: Option<LogFormat>,
}

/// The id of a node in its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(untagged)]
enum GivenId {
    Number(u64),
    Word(IdWord),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum IdWord {
    /// The node has the id of its data directory. With an empty one it gets the next free id.
    Auto,
}

fn given_id(text: &str) -> Result<GivenId, String> {
    if text == "auto" {
        return Ok(GivenId::Word(IdWord::Auto));
    }
    text.parse().map(GivenId::Number).map_err(|_| "must be a whole number, or auto".to_owned())
}

/// The folder of the service's sockets. The package makes it.
const RUN: &str = "/run/tenure";
/// The configuration of the service, in packages.
const SERVICE: &str = "/etc/tenure/tenure.toml";
/// Most connections on each port, unless the settings say otherwise.
pub(crate) const MAX_CONNECTIONS: usize = 11_600;
/// Free disk space below which acquires and completes are refused, unless the settings say otherwise.
pub(crate) const MIN_FREE_DISK_BYTES: u64 = 256 * MIB;
const MIB: u64 = 1024 * 1024;
/// The file name of the socket for operators.
pub(crate) const ADMIN_SOCKET: &str = "admin.sock";

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object in each line.
    Json,
}

/// How a node without a log enters a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Entrance {
    /// As one of these first nodes. The list may lack this node, or have it at other addresses.
    Bootstrap(Vec<NodeAddress>),
    /// By asking this member to add it. The value is the member's HTTP address, host:port.
    Join(String),
    /// The same, with the RPC addresses of members.
    Members(Vec<String>),
    /// Not at all: the node must have a log.
    None,
}

/// All settings of a node, checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Config {
    /// Id, and the addresses at which others reach the node. With [`NEXT_ID`] the node has the id of
    /// its data directory, or gets one from its cluster.
    pub(crate) node: NodeAddress,
    /// Members that are not where the cluster's log says.
    pub(crate) peers: Vec<NodeAddress>,
    /// The address on which it listens for HTTP.
    pub(crate) bind_http: String,
    /// The address on which it listens for frames.
    pub(crate) bind_rpc: String,
    /// Directory for its log and state.
    pub(crate) data_dir: PathBuf,
    /// How it enters a cluster if it has no log.
    pub(crate) entrance: Entrance,
    /// All tokens of a cluster that this node begins are larger than this one.
    pub(crate) token_floor: u64,
    /// The cluster's id, if one is given.
    pub(crate) cluster_id: Option<String>,
    /// The node's region, if it has one.
    pub(crate) region: Option<Region>,
    /// Gives the defaults of the next three settings.
    pub(crate) profile: Profile,
    /// Interval of the leader's heartbeats.
    pub(crate) heartbeat: Duration,
    /// Shortest election timeout. It is longer than a heartbeat interval.
    pub(crate) election_min: Duration,
    /// Longest election timeout. It is longer than the shortest one.
    pub(crate) election_max: Duration,
    /// Number of log entries between two snapshots, at least 1.
    pub(crate) snapshot_entries: u64,
    /// How often the leader purges. Zero means never.
    pub(crate) purge_interval: Duration,
    /// Time limit for a request, not counting its wait.
    pub(crate) request_timeout: Duration,
    /// How long this node answers duplicates by itself. Zero means never.
    pub(crate) local_replay: Duration,
    /// Most requests that wait for a record at the same time.
    pub(crate) max_waiters: usize,
    /// Most connections on each port, at least 64.
    pub(crate) max_connections: usize,
    /// Most connections of clients from one address.
    pub(crate) connections_per_address: Option<NonZeroUsize>,
    /// Most requests of one credential in a second.
    pub(crate) credential_rate: Option<NonZeroU32>,
    /// Number of threads that serve requests, at most 1024. 0 means one for each processor.
    pub(crate) worker_threads: usize,
    /// Allowed host names for HTTP, besides IP addresses and localhost. The node's own is included.
    pub(crate) hosts: Vec<String>,
    /// Free disk space, in bytes, below which acquires and completes are refused.
    pub(crate) min_free_disk_bytes: u64,
    /// The node's certificate. None means that nothing is encrypted, and that clients need no
    /// credential.
    pub(crate) tls: Option<TlsFiles>,
    /// The first admin credential. Only with `tls`.
    pub(crate) first_admin: Option<Principal>,
    /// Whether metrics need no credential, whatever the address.
    pub(crate) metrics_open: bool,
    /// Whether addresses other than loopback are allowed without TLS.
    pub(crate) insecure: bool,
    /// The socket for operators on this machine. Only with `tls`.
    pub(crate) admin_socket: Option<PathBuf>,
    /// The file for the audit, if there is one.
    pub(crate) audit_log: Option<PathBuf>,
    /// A request with this latency is logged. Zero means never.
    pub(crate) slow: Duration,
    /// Where traces go, if there are any.
    pub(crate) collector: Option<Collector>,
    /// One in so many requests without a trace begins one.
    pub(crate) trace_one_in: Option<NonZeroU32>,
    /// A filter of tracing-subscriber.
    pub(crate) log_level: String,
    /// How log lines look.
    pub(crate) log_format: LogFormat,
    /// Whether to stop when standard input closes.
    pub(crate) exit_with_parent: bool,
    /// The cluster versions that the node can run.
    pub(crate) versions: Versions,
}

impl Args {
    /// The same settings. If there are none at all, those of this machine's service. None if it has no
    /// service, either.
    pub(crate) fn or_service(self) -> Option<Self> {
        if self.config.is_some() || self.settings != Settings::default() {
            return Some(self);
        }
        let service = PathBuf::from(SERVICE);
        service.exists().then_some(Self { config: Some(service), ..self })
    }

    /// Merges flags, variables and the file, if one is given, and checks the result.
    pub(crate) fn resolve(self) -> anyhow::Result<Config> {
        let file = self.config.as_deref().map(read).transpose()?.unwrap_or_default();
        let mut config = self.settings.over(file).check(self.exit_with_parent)?;
        if let (None, Some(tls)) = (&config.cluster_id, &config.tls) {
            config.cluster_id = Some(tls.cluster_id()?);
        }
        let max = self.pretend_version.unwrap_or(config.versions.max);
        Ok(Config { versions: Versions { max, ..config.versions }, ..config })
    }
}

fn read(path: &Path) -> anyhow::Result<Settings> {
    let text =
        std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))?;
    let settings: Settings = toml::from_str(&text).map_err(|mut error| {
        let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
        let line = before.matches('\n').count() + 1;
        // This may be the file of a client. The parser would show the line with its credential.
        error.set_input(None);
        let reason = error.to_string().trim_end().replace('\n', " ");
        anyhow!("{} is not a configuration: line {line}: {reason}", path.display())
    })?;
    Ok(settings.within(&Homes::of(path)))
}

/// Where relative paths in a configuration begin.
#[derive(Debug, PartialEq, Eq)]
struct Homes {
    /// Those of files that a node reads.
    reads: PathBuf,
    /// Those of files that it writes.
    writes: PathBuf,
    /// That of its socket.
    socket: PathBuf,
}

impl Homes {
    /// The folder of the configuration is the home of all. But a program writes nothing into `/etc`: a
    /// node whose configuration is in `/etc/NAME` has its data in `/var/lib/NAME`, and its socket in
    /// `/run/NAME`. So a folder of `tenure init` can be copied to `/etc/tenure` as it is.
    fn of(configuration: &Path) -> Self {
        let folder = configuration.parent().unwrap_or(Path::new(""));
        let absolute = std::path::absolute(configuration).unwrap_or_default();
        let name = absolute.parent().and_then(|folder| folder.strip_prefix("/etc").ok());
        let beside = |root: &str| match name {
            Some(name) if !name.as_os_str().is_empty() => Path::new(root).join(name),
            _ => folder.to_owned(),
        };
        Self { reads: folder.to_owned(), writes: beside("/var/lib"), socket: beside("/run") }
    }
}

impl Settings {
    /// The same settings, with relative paths taken from `homes`.
    fn within(mut self, homes: &Homes) -> Self {
        let Self {
            data_dir,
            tls_cert,
            tls_key,
            tls_ca,
            http_client_ca,
            admin_socket,
            audit_log,
            ..
        } = &mut self;
        for (home, paths) in [
            (&homes.reads, vec![tls_cert, tls_key, tls_ca, http_client_ca]),
            (&homes.writes, vec![data_dir, audit_log]),
            (&homes.socket, vec![admin_socket]),
        ] {
            for path in paths.into_iter().flatten() {
                *path = home.join(&*path);
            }
        }
        self
    }

    /// Takes each setting from `self`, or else from `below`. `bootstrap` and `join` count as one
    /// setting.
    fn over(self, below: Self) -> Self {
        let enters = !self.bootstrap.is_empty() || self.join.is_some();
        let (bootstrap, join) =
            if enters { (self.bootstrap, self.join) } else { (below.bootstrap, below.join) };
        Self {
            id: self.id.or(below.id),
            http: self.http.or(below.http),
            rpc: self.rpc.or(below.rpc),
            bind_http: self.bind_http.or(below.bind_http),
            bind_rpc: self.bind_rpc.or(below.bind_rpc),
            data_dir: self.data_dir.or(below.data_dir),
            bootstrap,
            join,
            peer: if self.peer.is_empty() { below.peer } else { self.peer },
            token_floor: self.token_floor.or(below.token_floor),
            cluster_id: self.cluster_id.or(below.cluster_id),
            region: self.region.or(below.region),
            profile: self.profile.or(below.profile),
            heartbeat_ms: self.heartbeat_ms.or(below.heartbeat_ms),
            election_min_ms: self.election_min_ms.or(below.election_min_ms),
            election_max_ms: self.election_max_ms.or(below.election_max_ms),
            snapshot_entries: self.snapshot_entries.or(below.snapshot_entries),
            purge_interval_ms: self.purge_interval_ms.or(below.purge_interval_ms),
            request_timeout_ms: self.request_timeout_ms.or(below.request_timeout_ms),
            local_replay_ms: self.local_replay_ms.or(below.local_replay_ms),
            max_waiters: self.max_waiters.or(below.max_waiters),
            max_connections: self.max_connections.or(below.max_connections),
            connections_per_address: self.connections_per_address.or(below.connections_per_address),
            credential_rate: self.credential_rate.or(below.credential_rate),
            worker_threads: self.worker_threads.or(below.worker_threads),
            hosts: if self.hosts.is_empty() { below.hosts } else { self.hosts },
            min_free_disk_mb: self.min_free_disk_mb.or(below.min_free_disk_mb),
            tls_cert: self.tls_cert.or(below.tls_cert),
            tls_key: self.tls_key.or(below.tls_key),
            tls_ca: self.tls_ca.or(below.tls_ca),
            http_client_ca: self.http_client_ca.or(below.http_client_ca),
            first_admin: self.first_admin.or(below.first_admin),
            metrics_open: self.metrics_open || below.metrics_open,
            insecure: self.insecure || below.insecure,
            admin_socket: self.admin_socket.or(below.admin_socket),
            audit_log: self.audit_log.or(below.audit_log),
            slow_ms: self.slow_ms.or(below.slow_ms),
            otlp_endpoint: self.otlp_endpoint.or(below.otlp_endpoint),
            trace_one_in: self.trace_one_in.or(below.trace_one_in),
            log_level: self.log_level.or(below.log_level),
            log_format: self.log_format.or(below.log_format),
        }
    }

    fn check(self, exit_with_parent: bool) -> anyhow::Result<Config> {
        let id = self.id.context("--id is needed")?;
        ensure!(id != GivenId::Number(0), "--id must be 1 or more");
        let http = address("--http", &self.http.context("--http is needed")?)?;
        let rpc = address("--rpc", &self.rpc.context("--rpc is needed")?)?;
        let mut hosts = self.hosts;
        hosts.extend(http.rsplit_once(':').map(|(host, _)| host.to_owned()));
        let bind = |flag, given: Option<String>, told: &String| {
            given.map_or_else(|| Ok(told.clone()), |given| address(flag, &given))
        };
        let bind_http = bind("--bind-http", self.bind_http, &http)?;
        let bind_rpc = bind("--bind-rpc", self.bind_rpc, &rpc)?;
        let data_dir = self.data_dir.context("--data-dir is needed")?;
        let entrance = match (self.bootstrap.is_empty(), self.join) {
            (false, Some(_)) => bail!("--bootstrap and --join exclude each other"),
            (false, None) => Entrance::Bootstrap(nodes("--bootstrap", &self.bootstrap)?),
            (true, Some(url)) => Entrance::Join(address("--join", http::host_port(&url))?),
            (true, None) => Entrance::None,
        };
        let id = match id {
            GivenId::Number(id) => id,
            GivenId::Word(IdWord::Auto) => listed(&entrance, &http, &rpc),
        };
        let node = NodeAddress { id, http, rpc };
        let peers = nodes("--peer", &self.peer)?;
        let token_floor = self.token_floor.unwrap_or(0);
        check_floor(token_floor).context("token_floor")?;
        let profile = self.profile.unwrap_or_default();
        let [heartbeat_ms, election_min_ms, election_max_ms] = profile.timing_ms();
        let heartbeat_ms = self.heartbeat_ms.unwrap_or(heartbeat_ms);
        let election_min_ms = self.election_min_ms.unwrap_or(election_min_ms);
        let election_max_ms = self.election_max_ms.unwrap_or(election_max_ms);
        ensure!(heartbeat_ms > 0, "heartbeat_ms must be 1 or more");
        ensure!(heartbeat_ms < election_min_ms, "heartbeat_ms must be less than election_min_ms");
        ensure!(
            election_min_ms < election_max_ms,
            "election_min_ms must be less than election_max_ms"
        );
        let snapshot_entries = self.snapshot_entries.unwrap_or(50_000);
        ensure!(snapshot_entries > 0, "snapshot_entries must be 1 or more");
        let request_timeout_ms = self.request_timeout_ms.unwrap_or(3000);
        ensure!(request_timeout_ms > 0, "request_timeout_ms must be 1 or more");
        let max_connections = self.max_connections.unwrap_or(MAX_CONNECTIONS);
        ensure!(max_connections >= 64, "max_connections must be 64 or more");
        let worker_threads = self.worker_threads.unwrap_or(0);
        ensure!(worker_threads <= 1024, "worker_threads must be 1024 or less");
        let purge_interval_ms = self.purge_interval_ms.unwrap_or(1000);
        let tls = match (self.tls_cert, self.tls_key, self.tls_ca) {
            (Some(certificate), Some(key), Some(ca)) => {
                Some(TlsFiles { certificate, key, ca, http_client_ca: self.http_client_ca })
            }
            (None, None, None) if self.http_client_ca.is_some() => {
                bail!("http_client_ca needs tls_cert")
            }
            (None, None, None) => None,
            _ => bail!("tls_cert, tls_key and tls_ca are needed together, or none of them"),
        };
        ensure!(tls.is_some() || self.first_admin.is_none(), "first_admin needs tls_cert");
        ensure!(tls.is_none() || !self.insecure, "insecure and tls_cert exclude each other");
        let collector = self.otlp_endpoint.map(|url| url.parse()).transpose()?;
        let trace_one_in = self.trace_one_in.and_then(NonZeroU32::new);
        ensure!(collector.is_some() || trace_one_in.is_none(), "trace_one_in needs otlp_endpoint");
        let run = || Some(PathBuf::from(RUN)).filter(|run| run.is_dir());
        let admin_socket = self.admin_socket.or_else(|| Some(run()?.join(ADMIN_SOCKET)));
        let admin_socket = admin_socket.filter(|_| tls.is_some());
        Ok(Config {
            node,
            peers,
            bind_http,
            bind_rpc,
            data_dir,
            entrance,
            token_floor,
            cluster_id: self.cluster_id,
            region: self.region,
            profile,
            heartbeat: Duration::from_millis(heartbeat_ms),
            election_min: Duration::from_millis(election_min_ms),
            election_max: Duration::from_millis(election_max_ms),
            snapshot_entries,
            purge_interval: Duration::from_millis(purge_interval_ms),
            request_timeout: Duration::from_millis(request_timeout_ms),
            local_replay: Duration::from_millis(self.local_replay_ms.unwrap_or(10_000)),
            max_waiters: self.max_waiters.unwrap_or(100_000),
            max_connections,
            connections_per_address: self.connections_per_address.and_then(NonZeroUsize::new),
            credential_rate: self.credential_rate.and_then(NonZeroU32::new),
            worker_threads,
            hosts,
            min_free_disk_bytes: self
                .min_free_disk_mb
                .map_or(MIN_FREE_DISK_BYTES, |least| least.saturating_mul(MIB)),
            tls,
            first_admin: self.first_admin.as_deref().map(first_admin).transpose()?,
            metrics_open: self.metrics_open,
            insecure: self.insecure,
            admin_socket,
            audit_log: self.audit_log,
            slow: Duration::from_millis(self.slow_ms.unwrap_or(500)),
            collector,
            trace_one_in,
            log_level: self.log_level.unwrap_or_else(|| "info".to_owned()),
            log_format: self.log_format.unwrap_or_default(),
            exit_with_parent,
            versions: Versions::CLUSTER,
        })
    }
}

/// A first admin credential, as it stands in a configuration: ID:SHA256.
pub(crate) fn first_admin_text(admin: &Principal) -> String {
    let hash: String = admin.hash.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("{}:{hash}", admin.id)
}

fn first_admin(text: &str) -> anyhow::Result<Principal> {
    let form = || "first_admin must be the id of a credential, a colon, and 64 hex digits";
    let (id, hex) = text.split_once(':').with_context(form)?;
    let id = CredentialId::new(id).with_context(form)?;
    let mut hash = [0; 32];
    ensure!(
        hex.len() == 2 * hash.len() && hex.bytes().all(|digit| digit.is_ascii_hexdigit()),
        form()
    );
    for (place, byte) in hash.iter_mut().enumerate() {
        let digits = hex.get(2 * place..2 * place + 2).with_context(form)?;
        *byte = u8::from_str_radix(digits, 16).with_context(form)?;
    }
    Ok(Principal { id, hash })
}

/// The id of a node that does not say it: the one that it has in the list of first nodes.
fn listed(entrance: &Entrance, http: &str, rpc: &str) -> u64 {
    let Entrance::Bootstrap(nodes) = entrance else { return NEXT_ID };
    let this = nodes.iter().find(|node| node.http == http && node.rpc == rpc);
    this.map_or(NEXT_ID, |node| node.id)
}

/// The list of a flag, sorted by id.
fn nodes(flag: &str, texts: &[String]) -> anyhow::Result<Vec<NodeAddress>> {
    let mut nodes = Vec::new();
    let mut ids = BTreeSet::new();
    for text in texts.iter().map(|text| text.trim()).filter(|text| !text.is_empty()) {
        let node = first_node(text).with_context(|| format!("{flag} {text}"))?;
        ensure!(ids.insert(node.id), "{flag} names node {} twice", node.id);
        nodes.push(node);
    }
    nodes.sort_by_key(|node| node.id);
    Ok(nodes)
}

/// Reads ID=HTTP,RPC.
pub(crate) fn first_node(text: &str) -> anyhow::Result<NodeAddress> {
    let parts = text.split_once('=').and_then(|(id, rest)| Some((id, rest.split_once(',')?)));
    let (id, (http, rpc)) = parts.context("must be ID=HTTP,RPC")?;
    let id: u64 = id.parse().context("the id must be a whole number")?;
    ensure!(id > 0, "the id must be 1 or more");
    Ok(NodeAddress { id, http: address("HTTP", http)?, rpc: address("RPC", rpc)? })
}

fn address(what: &str, text: &str) -> anyhow::Result<String> {
    let port = text.rsplit_once(':').filter(|(host, _)| !host.is_empty()).map(|(_, port)| port);
    let port: Option<u16> = port.and_then(|port| port.parse().ok());
    ensure!(port.is_some(), "{what} must be host:port, not {text:?}");
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: u64) -> NodeAddress {
        let (http, rpc) = (format!("127.0.0.1:760{id}"), format!("127.0.0.1:770{id}"));
        NodeAddress { id, http, rpc }
    }

    fn settings(toml: &str) -> Settings {
        toml::from_str(toml).unwrap()
    }

    const LEAST: &str = "id = 1\nhttp = '127.0.0.1:7601'\nrpc = '127.0.0.1:7701'\ndata_dir = 'd'\n";

    #[test]
    fn flags_go_before_the_file_and_the_file_before_defaults() {
        let file = settings(&format!("{LEAST}heartbeat_ms = 7\nelection-min-ms = 600\n"));
        let flags = Settings { heartbeat_ms: Some(50), ..Settings::default() };
        let config = flags.over(file).check(false).unwrap();
        assert_eq!(config.heartbeat, Duration::from_millis(50));
        assert_eq!(config.election_min, Duration::from_millis(600));
        assert_eq!(config.election_max, Duration::from_millis(1000));
        assert_eq!(config.purge_interval, Duration::from_millis(1000));
        assert_eq!(config.hosts, ["127.0.0.1"]);
        assert_eq!(config.min_free_disk_bytes, 256 * 1024 * 1024);
        assert_eq!(config.node, node(1));
        assert_eq!(config.entrance, Entrance::None);
    }

    #[test]
    fn paths_in_the_file_are_relative_to_it_and_those_of_flags_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("tenure.toml");
        let tls = "tls_cert = 'node.crt'\ntls_key = '/keys/node.key'\ntls_ca = 'ca.crt'\n";
        std::fs::write(&path, format!("{LEAST}{tls}")).unwrap();
        let flags = Settings { tls_ca: Some("b/ca.crt".into()), ..Settings::default() };
        let config = flags.over(read(&path).unwrap()).check(false).unwrap();
        assert_eq!(config.data_dir, directory.path().join("d"));
        let expected = TlsFiles {
            certificate: directory.path().join("node.crt"),
            key: "/keys/node.key".into(),
            ca: "b/ca.crt".into(),
            http_client_ca: None,
        };
        assert_eq!(config.tls, Some(expected));
    }

    #[test]
    fn the_file_of_a_client_is_refused_without_its_credential() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("client.toml");
        std::fs::write(&path, "\ncredential = 'tnr_a_b'\n").unwrap();
        let error = format!("{:#}", read(&path).map(drop).unwrap_err());
        assert!(error.contains("line 2") && !error.contains("tnr_a_b"), "{error}");
    }

    #[test]
    fn a_configuration_in_etc_keeps_what_is_written_elsewhere() {
        let homes = |reads: &str, writes: &str, socket: &str| Homes {
            reads: reads.into(),
            writes: writes.into(),
            socket: socket.into(),
        };
        for (configuration, expected) in [
            ("/etc/tenure/tenure.toml", homes("/etc/tenure", "/var/lib/tenure", "/run/tenure")),
            ("/etc/a/b/c.toml", homes("/etc/a/b", "/var/lib/a/b", "/run/a/b")),
            ("/etc/tenure.toml", homes("/etc", "/etc", "/etc")),
            ("/srv/etc/tenure.toml", homes("/srv/etc", "/srv/etc", "/srv/etc")),
            ("tenure.toml", homes("", "", "")),
        ] {
            assert_eq!(Homes::of(Path::new(configuration)), expected);
        }
        let toml = format!("{LEAST}admin_socket = 'admin.sock'\ntls_ca = 'ca.crt'\n");
        let homes = Homes::of(Path::new("/etc/tenure/tenure.toml"));
        let settings = settings(&toml).within(&homes);
        assert_eq!(settings.data_dir, Some("/var/lib/tenure/d".into()));
        assert_eq!(settings.admin_socket, Some("/run/tenure/admin.sock".into()));
        assert_eq!(settings.tls_ca, Some("/etc/tenure/ca.crt".into()));
    }

    #[test]
    fn an_entrance_flag_replaces_the_one_in_the_file() {
        for scheme in ["", "http://", "https://"] {
            let file = settings(&format!("{LEAST}join = '{scheme}127.0.0.1:7602/'\n"));
            let config = Settings::default().over(file).check(false).unwrap();
            assert_eq!(config.entrance, Entrance::Join("127.0.0.1:7602".to_owned()));
        }

        let file = settings(&format!("{LEAST}join = 'http://127.0.0.1:7602'\n"));
        let bootstrap = vec!["1=127.0.0.1:7601,127.0.0.1:7701".to_owned()];
        let flags = Settings { bootstrap, ..Settings::default() };
        let config = flags.over(file).check(false).unwrap();
        assert_eq!(config.entrance, Entrance::Bootstrap(vec![node(1)]));
    }

    #[test]
    fn an_id_may_be_left_to_the_bootstrap_list_or_to_the_cluster() {
        let auto = LEAST.replace("id = 1", "id = 'auto'");
        let id = |more: &str| {
            let config = settings(&format!("{auto}{more}")).check(false).unwrap();
            (config.node.id, config.peers.len())
        };
        assert_eq!(id("join = 'http://127.0.0.1:7602'\n"), (NEXT_ID, 0));
        assert_eq!(id("peer = ['2=a:1,b:2', '3=a:3,b:4']\n"), (NEXT_ID, 2));
        let first = "'9=127.0.0.1:7609,127.0.0.1:7709'";
        let own = "'7=127.0.0.1:7601,127.0.0.1:7701'";
        assert_eq!(id(&format!("bootstrap = [{first}, {own}]\n")), (7, 0));
        assert_eq!(id(&format!("bootstrap = [{first}]\n")), (NEXT_ID, 0));
    }

    #[test]
    fn the_bootstrap_list_is_sorted() {
        let list = |ids: &[u64]| -> Vec<String> {
            let text = |node: NodeAddress| format!("{}={},{}", node.id, node.http, node.rpc);
            ids.iter().map(|id| text(node(*id))).collect()
        };
        assert_eq!(nodes("--bootstrap", &list(&[3, 1, 2])).unwrap(), [node(1), node(2), node(3)]);
        assert!(nodes("--bootstrap", &list(&[1, 1])).is_err());
        for wrong in ["", "1", "1=a:1", "x=a:1,b:2", "0=a:1,b:2", "1=a,b:2", "1=a:1,b:99999"] {
            assert!(first_node(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn invalid_settings_are_refused() {
        for wrong in [
            "heartbeat_ms = 0",
            "heartbeat_ms = 500",
            "election_min_ms = 1000",
            "snapshot_entries = 0",
            "request_timeout_ms = 0",
            "worker_threads = 2000",
            "max_connections = 10",
            "tls_cert = 'a'",
            "first_admin = 'a:b'",
            "first_admin = 'a:b'\ntls_cert = 'a'\ntls_key = 'b'\ntls_ca = 'c'",
            "insecure = true\ntls_cert = 'a'\ntls_key = 'b'\ntls_ca = 'c'",
            "token_floor = 9007199254740991",
            "bootstrap = ['1=127.0.0.1:7601,127.0.0.1:7701']\njoin = 'http://a:1'",
        ] {
            let settings = settings(&format!("{LEAST}{wrong}\n"));
            assert!(settings.check(false).is_err(), "{wrong}");
        }
        for wrong in ["hartbeat_ms = 5", "id = -1", "id = 'one'", "log_format = 'xml'"] {
            assert!(toml::from_str::<Settings>(wrong).is_err(), "{wrong}");
        }
        assert!(Settings::default().check(false).is_err());
    }
}
