//! The settings as flags, variables or a file give them. They are read and merged here, and not
//! checked yet.
//!
//! clap puts flags over variables, and [`Settings::over`] puts both over the file. A library for layers
//! would lose the line of a wrong key. It would also mix `join` of one source with `bootstrap` of another.

use std::path::{Path, PathBuf};

use serde::{Deserialize, Deserializer};
use tenure_network::Profile;
use tenure_state_machine::placement::Region;

use crate::cli::input;
use crate::node::audit::is_stdout;
use crate::node::memory::Memory;

/// The settings from one source. None means that the source does not set it.
#[derive(Debug, Default, PartialEq, clap::Args, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct Settings {
    /// Node ID: a positive integer not used before in the cluster, or auto to get the next free ID
    /// on joining
    #[arg(long, env = "TENURE_ID", value_parser = given_id)]
    #[serde(deserialize_with = "id_in_file")]
    pub(super) id: Option<GivenId>,
    /// HTTP address to listen on and advertise
    #[arg(long, env = "TENURE_HTTP", value_name = "HOST:PORT")]
    pub(super) http: Option<String>,
    /// RPC address to listen on and advertise, for peers and native clients
    #[arg(long, env = "TENURE_RPC", value_name = "HOST:PORT")]
    pub(super) rpc: Option<String>,
    /// HTTP listen address, if it differs from the advertised one [default: --http]
    #[arg(long, env = "TENURE_BIND_HTTP", value_name = "HOST:PORT")]
    #[serde(alias = "bind-http")]
    pub(super) bind_http: Option<String>,
    /// RPC listen address, if it differs from the advertised one [default: --rpc]
    #[arg(long, env = "TENURE_BIND_RPC", value_name = "HOST:PORT")]
    #[serde(alias = "bind-rpc")]
    pub(super) bind_rpc: Option<String>,
    /// Directory for the node's log and state
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR")]
    #[serde(alias = "data-dir")]
    pub(super) data_dir: Option<PathBuf>,
    /// An initial member; repeat for each, with the same list on every node. Ignored if the node
    /// has a log
    #[arg(long, env = "TENURE_BOOTSTRAP", value_name = "ID=HTTP,RPC", conflicts_with = "join")]
    #[serde(deserialize_with = "input::texts")]
    pub(super) bootstrap: Vec<String>,
    /// With --bootstrap: issue only fencing tokens above N, the highest from an earlier cluster.
    /// Use the same value on all initial members
    #[arg(long, env = "TENURE_TOKEN_FLOOR", value_name = "N")]
    #[serde(alias = "token-floor")]
    pub(super) token_floor: Option<u64>,
    /// Join this member's cluster as a learner. Ignored if the node has a log
    #[arg(long, env = "TENURE_JOIN", value_name = "URL")]
    pub(super) join: Option<String>,
    /// Override a member's addresses after too many members moved at once; repeat for each. Remove
    /// it once `cluster status` shows the new addresses
    #[arg(long, env = "TENURE_PEER", value_name = "ID=HTTP,RPC")]
    #[serde(deserialize_with = "input::texts")]
    pub(super) peer: Vec<String>,
    /// Cluster ID [default: a hash of the bootstrap list]
    #[arg(long, env = "TENURE_CLUSTER_ID", value_name = "ID")]
    #[serde(alias = "cluster-id")]
    pub(super) cluster_id: Option<String>,
    /// Region of the node, such as eu-west. Used by clients in that region and by `tenure cluster
    /// prefer`
    #[arg(long, env = "TENURE_REGION", value_name = "NAME")]
    pub(super) region: Option<Region>,
    /// Timing preset, the same on all nodes: lan for round trips up to 50 ms, wan for up to 300 ms
    /// (the next three settings become 400, 1500 and 3000), or auto to measure [default: lan]
    #[arg(long, env = "TENURE_PROFILE", value_name = "lan|wan|auto")]
    pub(super) profile: Option<Profile>,
    /// Interval between the leader's heartbeats [default: 100]
    #[arg(long, env = "TENURE_HEARTBEAT_MS", value_name = "MS")]
    #[serde(alias = "heartbeat-ms")]
    pub(super) heartbeat_ms: Option<u64>,
    /// Minimum election timeout [default: 500]
    #[arg(long, env = "TENURE_ELECTION_MIN_MS", value_name = "MS")]
    #[serde(alias = "election-min-ms")]
    pub(super) election_min_ms: Option<u64>,
    /// Maximum election timeout [default: 1000]
    #[arg(long, env = "TENURE_ELECTION_MAX_MS", value_name = "MS")]
    #[serde(alias = "election-max-ms")]
    pub(super) election_max_ms: Option<u64>,
    /// Log entries between snapshots [default: 50000]
    #[arg(long, env = "TENURE_SNAPSHOT_ENTRIES", value_name = "N")]
    #[serde(alias = "snapshot-entries")]
    pub(super) snapshot_entries: Option<u64>,
    /// Interval between purges of expired records; 0 disables them [default: 1000]
    #[arg(long, env = "TENURE_PURGE_INTERVAL_MS", value_name = "MS")]
    #[serde(alias = "purge-interval-ms")]
    pub(super) purge_interval_ms: Option<u64>,
    /// Interval at which an idle leader writes cluster time to the log; 0 disables it [default:
    /// 2000]
    #[arg(long, env = "TENURE_IDLE_TICK_MS", value_name = "MS")]
    #[serde(alias = "idle-tick-ms")]
    pub(super) idle_tick_ms: Option<u64>,
    /// Request timeout, excluding any wait [default: 3000]
    #[arg(long, env = "TENURE_REQUEST_TIMEOUT_MS", value_name = "MS")]
    #[serde(alias = "request-timeout-ms")]
    pub(super) request_timeout_ms: Option<u64>,
    /// How long the node serves duplicates locally after it last received the leader's time; 0
    /// disables it [default: 10000]
    #[arg(long, env = "TENURE_LOCAL_REPLAY_MS", value_name = "MS")]
    #[serde(alias = "local-replay-ms")]
    pub(super) local_replay_ms: Option<u64>,
    /// Maximum requests waiting for records [default: 100000]
    #[arg(long, env = "TENURE_MAX_WAITERS", value_name = "N")]
    #[serde(alias = "max-waiters")]
    pub(super) max_waiters: Option<usize>,
    /// Maximum connections per port; reduced if the open file limit is low [default: 11600]
    #[arg(long, env = "TENURE_MAX_CONNECTIONS", value_name = "N")]
    #[serde(alias = "max-connections")]
    pub(super) max_connections: Option<usize>,
    /// Maximum client connections per IP address and port; 0 means unlimited [default: 0]
    #[arg(long, env = "TENURE_CONNECTIONS_PER_ADDRESS", value_name = "N")]
    #[serde(alias = "connections-per-address")]
    pub(super) connections_per_address: Option<usize>,
    /// Maximum requests per second per credential on this node; 0 means unlimited. Heartbeats,
    /// lease endings and operators are exempt [default: 0]
    #[arg(long, env = "TENURE_CREDENTIAL_RATE", value_name = "N")]
    #[serde(alias = "credential-rate")]
    pub(super) credential_rate: Option<u32>,
    /// Maximum result size in a scope, such as `team-a/*=64KiB`; at least 4KiB. A final `*` makes a
    /// prefix, and the longest match applies. A larger result completes its record, but is not kept
    #[arg(long, env = "TENURE_MAX_RESULT_SIZE", value_name = "SCOPE=SIZE,..")]
    #[serde(alias = "max-result-size", deserialize_with = "input::texts")]
    pub(super) max_result_size: Vec<String>,
    /// Threads that serve requests; 0 means one per CPU [default: 0]
    #[arg(long, env = "TENURE_WORKER_THREADS", value_name = "N")]
    #[serde(alias = "worker-threads")]
    pub(super) worker_threads: Option<usize>,
    /// Additional host names that HTTP clients may use. IP addresses, localhost, the node's own
    /// name and the names in its certificate are always allowed
    #[arg(long, env = "TENURE_HOSTS", value_name = "NAME,..")]
    #[serde(deserialize_with = "input::texts")]
    pub(super) hosts: Vec<String>,
    /// Minimum free disk space. Below it, a leader transfers leadership, or else refuses acquires,
    /// heartbeats, completes and new credentials [default: 256]
    #[arg(long, env = "TENURE_MIN_FREE_DISK_MB", value_name = "MB")]
    #[serde(alias = "min-free-disk-mb")]
    pub(super) min_free_disk_mb: Option<u64>,
    /// Memory budget of the process, such as 8GiB; at least 256MiB [default: 2GiB, or 75% of the
    /// container's or machine's memory if that is less]
    #[arg(long, env = "TENURE_MEMORY", value_name = "SIZE")]
    pub(super) memory: Option<Memory>,
    /// Target number of voters. Until it is reached, the leader promotes healthy learners that also
    /// have this setting
    #[arg(long, env = "TENURE_VOTERS", value_name = "N")]
    pub(super) voters: Option<u32>,
    /// Node certificate, in PEM (see `tenure init`). Requires TLS on both ports, and a credential
    /// from every client
    #[arg(long, env = "TENURE_TLS_CERT", value_name = "FILE")]
    #[serde(alias = "tls-cert")]
    pub(super) tls_cert: Option<PathBuf>,
    /// Private key of the certificate, in PEM; must be readable only by its owner
    #[arg(long, env = "TENURE_TLS_KEY", value_name = "FILE")]
    #[serde(alias = "tls-key")]
    pub(super) tls_key: Option<PathBuf>,
    /// CAs that sign node certificates, in PEM. All three TLS files are reloaded on change and on
    /// SIGHUP
    #[arg(long, env = "TENURE_TLS_CA", value_name = "FILE")]
    #[serde(alias = "tls-ca")]
    pub(super) tls_ca: Option<PathBuf>,
    /// Require HTTP clients, including probes, to present a certificate from one of these CAs
    /// (mTLS), in PEM. Commands such as `tenure cluster` then need a proxy, or a node without this
    /// setting
    #[arg(long, env = "TENURE_HTTP_CLIENT_CA", value_name = "FILE")]
    #[serde(alias = "http-client-ca")]
    pub(super) http_client_ca: Option<PathBuf>,
    /// ID and secret hash of the first admin credential; used only while the cluster has no
    /// credentials
    #[arg(long, env = "TENURE_FIRST_ADMIN", value_name = "ID:SHA256")]
    #[serde(alias = "first-admin")]
    pub(super) first_admin: Option<String>,
    /// Serve metrics without a credential on a TLS node. On a loopback address, they need none
    /// anyway [default: false]
    #[arg(
        long,
        env = "TENURE_METRICS_OPEN",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = input::switch
    )]
    #[serde(alias = "metrics-open", deserialize_with = "switch_in_file")]
    pub(super) metrics_open: Option<bool>,
    /// Allow non-loopback addresses without TLS. Anyone who can connect can read and change every
    /// record [default: false]
    #[arg(
        long,
        env = "TENURE_INSECURE",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = input::switch
    )]
    #[serde(deserialize_with = "switch_in_file")]
    pub(super) insecure: Option<bool>,
    /// Socket for `tenure admin-credential`, usable by root and the node's user; requires TLS
    /// [default: /run/tenure/admin.sock, if its directory exists]
    #[arg(long, env = "TENURE_ADMIN_SOCKET", value_name = "PATH")]
    #[serde(alias = "admin-socket")]
    pub(super) admin_socket: Option<PathBuf>,
    /// Audit log file, or - for standard output, with one JSON line per refused caller and per
    /// operator change [default: none]
    #[arg(long, env = "TENURE_AUDIT_LOG", value_name = "FILE")]
    #[serde(alias = "audit-log")]
    pub(super) audit_log: Option<PathBuf>,
    /// Log a timing breakdown of requests slower than this, excluding any wait; at most one per
    /// second. 0 disables it [default: 500]
    #[arg(long, env = "TENURE_SLOW_MS", value_name = "MS")]
    #[serde(alias = "slow-ms")]
    pub(super) slow_ms: Option<u64>,
    /// OpenTelemetry collector (OTLP over HTTP), such as http://localhost:4318. Requests that the
    /// caller sampled are traced [default: no traces]
    #[arg(long, env = "TENURE_OTLP_ENDPOINT", value_name = "URL")]
    #[serde(alias = "otlp-endpoint")]
    pub(super) otlp_endpoint: Option<String>,
    /// Also trace one in N requests that have no trace context; 0 means none [default: 0]
    #[arg(long, env = "TENURE_TRACE_ONE_IN", value_name = "N")]
    #[serde(alias = "trace-one-in")]
    pub(super) trace_one_in: Option<u32>,
    /// Log level (error, warn, info, debug, trace or off), or a filter such as
    /// tenure_network=debug,warn [default: info]
    #[arg(long, env = "TENURE_LOG_LEVEL", value_name = "LEVEL")]
    #[serde(alias = "log-level")]
    pub(super) log_level: Option<String>,
    /// Log format [default: text]
    #[arg(long, env = "TENURE_LOG_FORMAT", value_enum, hide_default_value = true)]
    #[serde(alias = "log-format")]
    pub(super) log_format: Option<LogFormat>,
}

/// The id of a node in its settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum GivenId {
    Number(u64),
    /// The node has the id of its data directory. With an empty one it gets the next free id.
    Auto,
}

fn given_id(text: &str) -> Result<GivenId, String> {
    if text.eq_ignore_ascii_case("auto") {
        return Ok(GivenId::Auto);
    }
    text.parse().map(GivenId::Number).map_err(|_| "must be a whole number, or auto".to_owned())
}

fn id_in_file<'de, D: Deserializer<'de>>(toml: D) -> Result<Option<GivenId>, D::Error> {
    input::or_text(toml, given_id)
}

fn switch_in_file<'de, D: Deserializer<'de>>(toml: D) -> Result<Option<bool>, D::Error> {
    input::or_text(toml, input::switch)
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum LogFormat {
    /// Plain text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

pub(super) fn read(path: &Path) -> anyhow::Result<Settings> {
    let settings: Settings = input::read_toml(path).map_err(anyhow::Error::msg)?;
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
        let audit_file =
            if audit_log.as_deref().is_some_and(is_stdout) { &mut None } else { audit_log };
        for (home, paths) in [
            (&homes.reads, vec![tls_cert, tls_key, tls_ca, http_client_ca]),
            (&homes.writes, vec![data_dir, audit_file]),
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
    pub(super) fn over(self, below: Self) -> Self {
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
            idle_tick_ms: self.idle_tick_ms.or(below.idle_tick_ms),
            request_timeout_ms: self.request_timeout_ms.or(below.request_timeout_ms),
            local_replay_ms: self.local_replay_ms.or(below.local_replay_ms),
            max_waiters: self.max_waiters.or(below.max_waiters),
            max_connections: self.max_connections.or(below.max_connections),
            connections_per_address: self.connections_per_address.or(below.connections_per_address),
            credential_rate: self.credential_rate.or(below.credential_rate),
            max_result_size: if self.max_result_size.is_empty() {
                below.max_result_size
            } else {
                self.max_result_size
            },
            worker_threads: self.worker_threads.or(below.worker_threads),
            hosts: if self.hosts.is_empty() { below.hosts } else { self.hosts },
            memory: self.memory.or(below.memory),
            voters: self.voters.or(below.voters),
            min_free_disk_mb: self.min_free_disk_mb.or(below.min_free_disk_mb),
            tls_cert: self.tls_cert.or(below.tls_cert),
            tls_key: self.tls_key.or(below.tls_key),
            tls_ca: self.tls_ca.or(below.tls_ca),
            http_client_ca: self.http_client_ca.or(below.http_client_ca),
            first_admin: self.first_admin.or(below.first_admin),
            metrics_open: self.metrics_open.or(below.metrics_open),
            insecure: self.insecure.or(below.insecure),
            admin_socket: self.admin_socket.or(below.admin_socket),
            audit_log: self.audit_log.or(below.audit_log),
            slow_ms: self.slow_ms.or(below.slow_ms),
            otlp_endpoint: self.otlp_endpoint.or(below.otlp_endpoint),
            trace_one_in: self.trace_one_in.or(below.trace_one_in),
            log_level: self.log_level.or(below.log_level),
            log_format: self.log_format.or(below.log_format),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_of_a_client_is_refused_without_its_credential() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("client.toml");
        std::fs::write(&path, "\ncredential = 'tnr_a_b'\n").unwrap();
        let error = format!("{:#}", read(&path).map(drop).unwrap_err());
        assert!(error.contains("line 2") && !error.contains("tnr_a_b"), "{error}");
    }

    #[test]
    fn a_misspelled_key_names_the_nearest_one() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (wrong, right) in [("hartbeat-ms", "heartbeat_ms"), ("DataDir", "data_dir")] {
            std::fs::write(&file, format!("{wrong} = 5")).unwrap();
            let error = read(file.path()).unwrap_err().to_string();
            assert!(error.ends_with(&format!("`{wrong}`: did you mean `{right}`?")), "{error}");
        }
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
        let text = "data_dir = 'd'\nadmin_socket = 'admin.sock'\ntls_ca = 'ca.crt'\n";
        let homes = Homes::of(Path::new("/etc/tenure/tenure.toml"));
        let settings = toml::from_str::<Settings>(text).unwrap().within(&homes);
        assert_eq!(settings.data_dir, Some("/var/lib/tenure/d".into()));
        assert_eq!(settings.admin_socket, Some("/run/tenure/admin.sock".into()));
        assert_eq!(settings.tls_ca, Some("/etc/tenure/ca.crt".into()));
    }
}
