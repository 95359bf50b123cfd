//! The metrics of a node, in the format of Prometheus.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Change, Decided, Reply, Waited};
use tenure_state_machine::access::AccessChange;
use tenure_state_machine::quota::{QuotaChange, QuotaDone};
use tenure_state_machine::{Answer, Command, Via};
use tenure_storage::{LogCounters, StateCounters};
use tenure_transport::tls::NotAfter;

/// All metrics of one node. Their names start with `tenure_`.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    operations: Family<Operation, Counter>,
    answers: Family<Answered, Counter>,
    steals: Counter,
    leases_lost: Counter,
    commands_per_entry: Histogram,
    /// Leader changes that this node has seen.
    pub(crate) leader_changes: Counter,
    /// Requests that this node has forwarded to the leader.
    pub(crate) forwarded: Counter,
    dropped_log_lines: Counter,
    /// The counter in the process, from which `dropped_log_lines` is set.
    dropped_so_far: Arc<AtomicU64>,
    gauges: Gauges,
}

/// Values that are read only when the metrics are requested.
#[derive(Debug, Default)]
struct Gauges {
    waiters: Unsigned,
    purge_backlog: Unsigned,
    first_index: Unsigned,
    last_index: Unsigned,
    committed_index: Unsigned,
    applied_index: Unsigned,
    snapshot_index: Unsigned,
    clock_ms: Unsigned,
    term: Unsigned,
    leads: Unsigned,
    silence: Family<Peer, Gauge<f64, AtomicU64>>,
    backup_age_seconds: Gauge<f64, AtomicU64>,
    tls_not_after_seconds: Family<Certificate, Gauge>,
}

type Unsigned = Gauge<u64, AtomicU64>;

/// The state of a node at one moment, for the gauges.
#[derive(Debug, Clone, Default)]
pub(crate) struct GaugeValues {
    pub(crate) waiters: u64,
    pub(crate) purge_backlog: u64,
    pub(crate) first_index: u64,
    pub(crate) last_index: u64,
    pub(crate) committed_index: u64,
    pub(crate) applied_index: u64,
    pub(crate) snapshot_index: u64,
    pub(crate) clock_ms: u64,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    /// The ids of other members, and for how many milliseconds each has been silent.
    pub(crate) silent_ms: Vec<(u64, u64)>,
    /// Infinite if this node has written no backup.
    pub(crate) backup_age_seconds: f64,
    /// None for a node without certificates.
    pub(crate) not_after: Option<NotAfter>,
}

/// Another member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Peer {
    peer: u64,
}

/// A certificate that the node uses: `node` or `ca`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Certificate {
    certificate: Label,
}

/// A kind of request and its outcome.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Operation {
    operation: Label,
    outcome: Label,
}

/// Which node knew an answer.
#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct Answered {
    via: Label,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Label(&'static str);

impl EncodeLabelValue for Label {
    fn encode(
        &self,
        encoder: &mut prometheus_client::encoding::LabelValueEncoder<'_>,
    ) -> Result<(), std::fmt::Error> {
        EncodeLabelValue::encode(&self.0, encoder)
    }
}

impl Metrics {
    pub(crate) fn new(
        log: &LogCounters,
        state: &StateCounters,
        dropped_log_lines: Arc<AtomicU64>,
    ) -> Self {
        let mut registry = Registry::with_prefix("tenure");
        let metrics = Self {
            operations: Family::default(),
            answers: Family::default(),
            steals: Counter::default(),
            leases_lost: Counter::default(),
            commands_per_entry: Histogram::new(exponential_buckets(1.0, 2.0, 9)),
            leader_changes: Counter::default(),
            forwarded: Counter::default(),
            dropped_log_lines: Counter::default(),
            dropped_so_far: dropped_log_lines,
            gauges: Gauges::default(),
            registry: Registry::default(),
        };
        let r = &mut registry;
        r.register("operations", "Answered requests by outcome", metrics.operations.clone());
        r.register("answers", "Answers by the node that knew them", metrics.answers.clone());
        r.register("steals", "Expired leases taken over", metrics.steals.clone());
        r.register("leases_lost", "Tokens refused as lost", metrics.leases_lost.clone());
        r.register(
            "commands_per_entry",
            "Commands that share a log entry",
            metrics.commands_per_entry.clone(),
        );
        r.register("leader_changes", "Leaders seen", metrics.leader_changes.clone());
        r.register("forwarded", "Requests sent on to the leader", metrics.forwarded.clone());
        r.register(
            "dropped_log_lines",
            "Lines of the process's log that nothing read in time",
            metrics.dropped_log_lines.clone(),
        );
        r.register("log_syncs", "Synced batches of the log", log.syncs.clone());
        r.register("log_entries", "Log entries written", log.entries.clone());
        r.register("log_bytes", "Bytes of log entries written", log.bytes.clone());
        r.register("log_sync_seconds", "Writing and syncing a batch", log.seconds.clone());
        r.register("apply_entries", "Log entries applied", state.entries.clone());
        r.register("apply_commands", "Commands applied", state.commands.clone());
        r.register("apply_seconds", "Applying a batch of entries", state.seconds.clone());
        r.register("snapshots_built", "Snapshots built", state.snapshots_built.clone());
        r.register(
            "snapshots_installed",
            "Snapshots received and installed",
            state.snapshots_installed.clone(),
        );
        metrics.gauges.register(r);
        Self { registry, ..metrics }
    }

    /// Counts a proposed log entry, by its number of commands.
    pub(crate) fn entry_proposed(&self, commands: usize) {
        self.commands_per_entry.observe(f64::from(u32::try_from(commands).unwrap_or(u32::MAX)));
    }

    /// Counts an answer that is no refusal. Only the node that the client has asked counts it.
    pub(crate) fn answered_via(&self, via: Via) {
        self.answers.get_or_create(&Answered { via: Label(via.name()) }).inc();
    }

    /// Counts an answered request. Only the node that the client has asked counts it.
    pub(crate) fn answered(&self, ask: &Ask, reply: Result<&Reply, &Refusal>) {
        match (ask, reply) {
            (Ask::Batch(commands), Ok(Reply::Batch(results))) => {
                for (command, result) in commands.iter().zip(results) {
                    self.command_answered(command_name(command), result.as_ref());
                }
            }
            (_, Ok(Reply::Answer(decided))) => self.command_answered(ask_name(ask), Ok(decided)),
            (_, Ok(reply)) => self.count(ask_name(ask), reply_name(reply)),
            (_, Err(refused)) => self.count(ask_name(ask), refusal(refused)),
        }
    }

    /// Counts an answered command. Only the node that the client has asked counts it.
    pub(crate) fn command_answered(
        &self,
        operation: &'static str,
        outcome: Result<&Decided, &Refusal>,
    ) {
        self.count(operation, outcome.map_or_else(refusal, |decided| self.decided(decided)));
    }

    /// How many new records the clients of this node were granted so far.
    pub(crate) fn granted(&self) -> u64 {
        let granted = Operation { operation: Label("acquire"), outcome: Label("acquired") };
        self.operations.get(&granted).map_or(0, |counter| counter.get())
    }

    fn count(&self, operation: &'static str, outcome: &'static str) {
        let operation = Operation { operation: Label(operation), outcome: Label(outcome) };
        self.operations.get_or_create(&operation).inc();
    }

    fn decided(&self, decided: &Decided) -> &'static str {
        match &decided.answer {
            Answer::Acquired { resumed: true, .. } => "resumed",
            Answer::Acquired { took_over: Some(_), .. } => {
                self.steals.inc();
                "stolen"
            }
            Answer::Acquired { .. } => "acquired",
            Answer::Replay(_) => "replay",
            Answer::InProgress { .. } => "in_progress",
            Answer::FingerprintMismatch { .. } => "fingerprint_mismatch",
            Answer::Completed(_) => "completed",
            Answer::AlreadyComplete(_) => "already_complete",
            Answer::Released => "released",
            Answer::Extended { .. } => "extended",
            Answer::LeaseLost(_) => {
                self.leases_lost.inc();
                "lease_lost"
            }
            Answer::Purged { .. } => "purged",
            Answer::Erased { .. } => "erased",
            Answer::TooLate => "too_late",
            Answer::Noted => "noted",
            Answer::Access(Ok(_)) => "ok",
            Answer::Access(Err(_)) => "refused",
            Answer::QuotaExceeded(_) => "quota_exceeded",
            Answer::Quota(QuotaDone::Set | QuotaDone::Removed) => "ok",
            Answer::Quota(QuotaDone::Absent | QuotaDone::Full) => "refused",
        }
    }

    /// All metrics as text, with their current values.
    pub(crate) fn render(&self, values: GaugeValues) -> String {
        self.gauges.set(values);
        let dropped = self.dropped_so_far.load(Ordering::Relaxed);
        self.dropped_log_lines.inner().store(dropped, Ordering::Relaxed);
        let mut text = String::new();
        if encode(&mut text, &self.registry).is_err() {
            // Writing to a string does not fail. If it did, an empty page would look like a healthy
            // node.
            tracing::error!("the metrics could not be written");
        }
        text
    }
}

impl Gauges {
    fn register(&self, r: &mut Registry) {
        r.register("waiters", "Requests that wait for a record", self.waiters.clone());
        r.register(
            "purge_backlog",
            "Records due for purging, counted to 100000",
            self.purge_backlog.clone(),
        );
        r.register("log_first_index", "First kept log index", self.first_index.clone());
        r.register("log_last_index", "Last log index", self.last_index.clone());
        r.register("committed_index", "Last committed log index", self.committed_index.clone());
        r.register("applied_index", "Last applied log index", self.applied_index.clone());
        r.register("snapshot_index", "Last index of the snapshot", self.snapshot_index.clone());
        r.register("clock_ms", "The cluster clock, in milliseconds", self.clock_ms.clone());
        r.register("term", "The node's Raft term", self.term.clone());
        r.register("leads", "Whether the node leads", self.leads.clone());
        r.register(
            "peer_silence_seconds",
            "Time since the node has heard a peer; a follower hears its leader only",
            self.silence.clone(),
        );
        r.register(
            "backup_age_seconds",
            "Age of the last backup that this node has written; infinite if it wrote none",
            self.backup_age_seconds.clone(),
        );
        r.register(
            "tls_not_after_seconds",
            "Until when a certificate is valid, in seconds since 1970",
            self.tls_not_after_seconds.clone(),
        );
    }

    fn set(&self, values: GaugeValues) {
        self.waiters.set(values.waiters);
        self.purge_backlog.set(values.purge_backlog);
        self.first_index.set(values.first_index);
        self.last_index.set(values.last_index);
        self.committed_index.set(values.committed_index);
        self.applied_index.set(values.applied_index);
        self.snapshot_index.set(values.snapshot_index);
        self.clock_ms.set(values.clock_ms);
        self.term.set(values.term);
        self.leads.set(u64::from(values.leads));
        // What this node no longer hears of is not shown with its last value.
        self.silence.clear();
        for (peer, silent_ms) in values.silent_ms {
            let silence = Duration::from_millis(silent_ms).as_secs_f64();
            self.silence.get_or_create(&Peer { peer }).set(silence);
        }
        self.backup_age_seconds.set(values.backup_age_seconds);
        if let Some(NotAfter { certificate, ca }) = values.not_after {
            for (name, until) in [("node", certificate), ("ca", ca)] {
                let certificate = Certificate { certificate: Label(name) };
                self.tls_not_after_seconds.get_or_create(&certificate).set(until);
            }
        }
    }
}

/// The name of a command in the metrics.
pub(crate) fn command_name(command: &Command) -> &'static str {
    match command {
        Command::Acquire(_) => "acquire",
        Command::Complete(_) => "complete",
        Command::Release(_) => "release",
        Command::Extend(_) => "extend",
        Command::Purge(_) => "purge",
        Command::Erase(_) | Command::EraseMany(_) => "erase",
        Command::Incarnation(_) => "incarnation",
        Command::SetVersion(_) => "set_version",
        Command::Access(change) => match change {
            AccessChange::Create(_) => "create_credential",
            AccessChange::Revoke(_) => "revoke_credential",
            AccessChange::Rotate { .. } => "rotate_credential",
        },
        Command::SkipTokens(_) => "skip_tokens",
        Command::NameKey(_) => "name_key",
        Command::Place(_) => "place",
        Command::Quota(QuotaChange::Set { .. }) => "set_quota",
        Command::Quota(QuotaChange::Remove(_)) => "remove_quota",
        Command::CountRecords(_) => "count_records",
    }
}

/// The name of a request in the metrics.
pub(crate) fn ask_name(ask: &Ask) -> &'static str {
    match ask {
        Ask::Command { command, .. } => command_name(command),
        Ask::Batch(_) => "batch",
        Ask::Get { .. } => "get",
        Ask::Wait { .. } => "wait",
        Ask::List(_) | Ask::Records(_) => "list",
        Ask::Grants => "grants",
        Ask::Erase(_) => "erase",
        Ask::Quotas => "list_quotas",
        Ask::Change(change) => match change {
            Change::Add(_) => "add_member",
            Change::Join(_) => "join",
            Change::Promote { .. } => "promote_member",
            Change::Remove { .. } => "remove_member",
            Change::Transfer { .. } => "transfer",
            Change::Finalize => "finalize",
            Change::Prefer(_) => "prefer",
        },
        Ask::Credentials => "list_credentials",
    }
}

fn reply_name(reply: &Reply) -> &'static str {
    match reply {
        Reply::Record { view: None, .. } => "absent",
        Reply::Record { view: Some(_), .. } => "found",
        Reply::Waited { waited, .. } => match waited {
            Waited::Complete(_) => "complete",
            Waited::Absent => "absent",
            Waited::LeaseExpired => "lease_expired",
            Waited::TimedOut { .. } => "timeout",
        },
        Reply::Erased(_) => "erased",
        Reply::Answer(_)
        | Reply::Batch(_)
        | Reply::List { .. }
        | Reply::Changed(_)
        | Reply::Credentials { .. }
        | Reply::Grants(_)
        | Reply::Records { .. }
        | Reply::Quotas { .. }
        | Reply::Local(_) => "ok",
    }
}

fn refusal(refusal: &Refusal) -> &'static str {
    refusal.code().row().code
}
