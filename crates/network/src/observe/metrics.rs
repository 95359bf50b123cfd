//! The metrics of a node. A test writes `docs/reference/metrics.md` from them.

use std::fmt::Debug;
use std::num::NonZeroU128;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::exemplar::HistogramWithExemplars;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;
use tenure_api::handshake::Build;
use tenure_api::health::Health;
use tenure_api::history::{OutcomeClass, Vitals};
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::{Quotas, Via};
use tenure_storage::{LogCounters, StateCounters, StateStats};
use tenure_transport::tls::NotAfter;

use crate::observe::exposition::Format;
use crate::observe::names::class;
use crate::observe::quotas::Rejections;
use crate::observe::spans::Span;
use crate::observe::store;
use crate::observe::tally::{Counts, Tally};

const PREFIX: &str = "tenure";

/// The process that a node runs in.
pub trait Process: Debug + Send + Sync {
    /// What the process uses now. May block for some milliseconds.
    fn usage(&self) -> ProcessUsage;
}

/// What a process uses. Zero where the system does not say it.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProcessUsage {
    /// The time since its start.
    pub uptime: Duration,
    /// The CPU time of all its threads.
    pub cpu: Duration,
    /// The process's resident memory, in bytes.
    pub resident_bytes: u64,
    /// The process's open file descriptors.
    pub open_fds: u64,
    /// The limit for those.
    pub max_fds: u64,
    /// Log lines that it has dropped.
    pub dropped_log_lines: u64,
    /// Traced requests that have not reached the collector.
    pub dropped_traces: u64,
}

/// The counters of one node.
#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    operations: Family<Operation, Counter>,
    /// By [`Via`]. This and the next are arrays, so that a request looks up no labels for them.
    answers: [Counter; 3],
    /// By [`OutcomeClass`].
    latencies: [Latency; OutcomeClass::ALL.len()],
    tally: Tally,
    steals: Counter,
    leases_lost: Counter,
    slow: Counter,
    commands_per_entry: Histogram,
    oversized: Family<Label<String>, Counter>,
    pub(crate) quota_rejections: Rejections,
    /// Leader changes that this node has seen.
    pub(crate) leader_changes: Counter,
    pub(crate) purged_unfinished: Counter,
    /// Requests that this node has forwarded to the leader.
    pub(crate) forwarded: Counter,
    /// Forwarded requests that this node has answered from its own apply.
    pub(crate) early_answers: Counter,
}

type Label<V = &'static str> = [(&'static str, V); 1];
type Latency = HistogramWithExemplars<Label<TraceId>>;

#[derive(Debug, Clone, PartialEq, Eq, Hash, prometheus_client::encoding::EncodeLabelSet)]
struct Operation {
    operation: &'static str,
    outcome: &'static str,
}

#[derive(Debug)]
struct TraceId(NonZeroU128);

impl EncodeLabelValue for TraceId {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> std::fmt::Result {
        std::fmt::Write::write_fmt(encoder, format_args!("{:032x}", self.0))
    }
}

/// The state of a node at the moment of a scrape.
#[derive(Debug, Clone, Default)]
pub(crate) struct GaugeValues {
    pub(crate) vitals: Vitals,
    pub(crate) waiters_limit: u64,
    pub(crate) first_index: u64,
    pub(crate) last_index: u64,
    pub(crate) committed_index: u64,
    pub(crate) snapshot_index: u64,
    pub(crate) min_free_disk: u64,
    pub(crate) clock_ms: u64,
    pub(crate) present_ms: u64,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    pub(crate) has_leader: bool,
    pub(crate) voters: u64,
    pub(crate) voters_heard: u64,
    pub(crate) cluster_version: u64,
    /// The ids of other members, and for how many milliseconds each has been silent.
    pub(crate) silent_ms: Vec<(u64, u64)>,
    pub(crate) health: Option<Health>,
    pub(crate) split_peers: u64,
    /// Infinite if this node has written no backup.
    pub(crate) backup_age_seconds: f64,
    /// None for a node without certificates.
    pub(crate) not_after: Option<NotAfter>,
    pub(crate) store: Option<StateStats>,
    pub(crate) quotas: Quotas,
    pub(crate) process: ProcessUsage,
}

impl Metrics {
    pub(crate) fn new(log: &LogCounters, state: &StateCounters, build: &Build) -> Self {
        let mut r = Registry::with_prefix(PREFIX);
        let builds = Family::<_, Gauge>::default();
        let labels =
            [("version", build.build.clone()), ("max_cluster_version", build.max.to_string())];
        builds.get_or_create(&labels).set(1);
        r.register("build_info", "Always 1; the labels identify the build", builds);
        let operations = Family::<_, Counter>::default();
        // An alert watches these. Prometheus sees no increase in a series that begins at 1.
        for operation in ["acquire", "acquire_all"] {
            operations.get_or_create(&Operation { operation, outcome: "expired" }).inc_by(0);
        }
        r.register("operations", "Requests, by outcome", operations.clone());
        let answers = Family::<Label, Counter>::default();
        r.register("answers", "Responses, by where they were decided", answers.clone());
        // From 0.1 ms to 6.6 s.
        let latency = || Latency::new(exponential_buckets(100e-6, 2.0, 17));
        let latencies = Family::<Label, Latency>::new_with_constructor(latency);
        let help = "Request latency, excluding waits, with exemplars";
        r.register("request_seconds", help, latencies.clone());
        let commands_per_entry = Histogram::new(exponential_buckets(1.0, 2.0, 9));
        r.register("commands_per_entry", "Commands per log entry", commands_per_entry.clone());
        let oversized = Family::<Label<String>, Counter>::default();
        let help = "Results that the leader has not kept, by the entry of `max_result_size`";
        r.register("oversized_results", help, oversized.clone());
        register_storage(&mut r, log, state);
        let mut counter = |name, help| {
            let counter = Counter::default();
            r.register(name, help, counter.clone());
            counter
        };
        Self {
            operations,
            answers: [Via::Leader, Via::Forwarded, Via::Local]
                .map(|via| answers.get_or_create_owned(&[("via", via.name())])),
            latencies: OutcomeClass::ALL
                .map(|class| latencies.get_or_create_owned(&[("class", class.name())])),
            tally: Tally::default(),
            steals: counter("steals", "Expired leases taken over"),
            leases_lost: counter("leases_lost", "Requests refused with lease_lost"),
            slow: counter("slow_requests", "Requests with a latency over `slow_ms`"),
            commands_per_entry,
            oversized,
            quota_rejections: Rejections::default(),
            leader_changes: counter("leader_changes", "Leader changes seen"),
            purged_unfinished: counter(
                "purged_unfinished",
                "Records whose TTL expired while in progress",
            ),
            forwarded: counter("forwarded", "Requests forwarded to the leader"),
            early_answers: counter(
                "early_answers",
                "Forwarded requests served locally before the leader responded",
            ),
            registry: r,
        }
    }

    /// Counts a proposed log entry, by its number of commands.
    pub(crate) fn entry_proposed(&self, commands: usize) {
        self.commands_per_entry.observe(f64::from(u32::try_from(commands).unwrap_or(u32::MAX)));
    }

    /// Counts results that exceed the maximum size for these scopes.
    pub(crate) fn count_oversized(&self, scope: &ScopePattern, results: u64) {
        self.oversized.get_or_create(&[("scope", scope.to_string())]).inc_by(results);
    }

    /// Counts a request. A refused one has no `via`.
    pub(crate) fn answered(&self, via: Option<Via>, is_slow: bool) {
        if let Some(answers) = via.and_then(|via| self.answers.get(via as usize)) {
            answers.inc();
        }
        if is_slow {
            self.slow.inc();
        }
    }

    /// Counts the outcome of a request, or of one command in a batch.
    pub(crate) fn count(
        &self,
        operation: &'static str,
        outcome: &'static str,
        latency: Duration,
        span: Option<&Span>,
    ) {
        self.operations.get_or_create(&Operation { operation, outcome }).inc();
        let class = class(outcome);
        self.tally.add(class, latency);
        if let Some(latencies) = self.latencies.get(class as usize) {
            let exemplar = span.map(|span| [("trace_id", TraceId(span.own.trace_id))]);
            latencies.observe(latency.as_secs_f64(), exemplar, None);
        }
        if class == OutcomeClass::Stolen {
            self.steals.inc();
        } else if class == OutcomeClass::LeaseLost {
            self.leases_lost.inc();
        }
    }

    /// All answers of this node so far.
    pub(crate) fn counts(&self) -> Counts {
        self.tally.counts(self.slow.get())
    }

    /// How many new records the clients of this node were granted so far.
    pub(crate) fn granted(&self) -> u64 {
        let granted = Operation { operation: "acquire", outcome: "acquired" };
        self.operations.get(&granted).map_or(0, |counter| counter.get())
    }

    /// All metrics as text, with their current values.
    pub(crate) fn render(&self, values: &GaugeValues, format: Format) -> String {
        let mut moment = Registry::with_prefix(PREFIX);
        values.register_numbers(&mut moment);
        values.register_others(&mut moment);
        values.register_health(&mut moment);
        values.store.iter().for_each(|stats| store::register(stats, &mut moment));
        self.quota_rejections.register(&values.quotas, &mut moment);
        values.process.register(&mut moment);
        let mut text = String::new();
        if format.write(&mut text, &self.registry, &moment).is_err() {
            // Writing to a string does not fail. If it did, an empty page would look like a healthy
            // node.
            tracing::error!("the metrics could not be written");
        }
        text
    }
}

fn register_storage(r: &mut Registry, log: &LogCounters, state: &StateCounters) {
    r.register("log_syncs", "Log syncs", log.syncs.clone());
    r.register("log_entries", "Log entries written", log.entries.clone());
    r.register("log_bytes", "Bytes of log entries written", log.bytes.clone());
    r.register("log_sync_seconds", "Time to write and sync a log batch", log.seconds.clone());
    r.register("apply_entries", "Log entries applied", state.entries.clone());
    r.register("apply_commands", "Commands applied", state.commands.clone());
    r.register("apply_seconds", "Time to apply a batch of entries", state.seconds.clone());
    r.register("snapshots_built", "Snapshots built", state.snapshots_built.clone());
    r.register(
        "snapshots_installed",
        "Snapshots received and installed",
        state.snapshots_installed.clone(),
    );
}

impl GaugeValues {
    fn register_numbers(&self, r: &mut Registry) {
        for (name, value, help) in [
            ("waiters", self.vitals.waiters, "Requests waiting for a record"),
            ("waiters_limit", self.waiters_limit, "Maximum waiting requests: `max_waiters`"),
            (
                "purge_backlog",
                self.vitals.purge_backlog,
                "Records due for purging, up to 100000; 0 on a follower",
            ),
            ("log_first_index", self.first_index, "First retained log index"),
            ("log_last_index", self.last_index, "Last log index"),
            (
                "log_size_bytes",
                self.vitals.log_bytes,
                "Size of the commands in the log, to within a few MiB",
            ),
            ("committed_index", self.committed_index, "Last committed log index"),
            ("applied_index", self.vitals.applied_index, "Last applied log index"),
            ("snapshot_index", self.snapshot_index, "Last index of the snapshot"),
            ("snapshot_size_bytes", self.vitals.snapshot_bytes, "Size of the newest snapshot"),
            (
                "disk_min_free_bytes",
                self.min_free_disk,
                "Free space below which a leader refuses acquires, extends, completes and new credentials",
            ),
            ("clock_ms", self.clock_ms, "Cluster time; advances only with writes"),
            ("present_ms", self.present_ms, "Estimate of the leader's current time"),
            ("term", self.term, "The node's Raft term"),
            ("leads", self.leads.into(), "Whether the node is the leader"),
            (
                "has_leader",
                self.has_leader.into(),
                "Whether the node is in contact with a leader or, as the leader, a majority",
            ),
            ("voters", self.voters, "Voting members"),
            (
                "voters_heard",
                self.voters_heard,
                "Voters heard from in the last 3 s; complete only on the leader",
            ),
            ("cluster_version", self.cluster_version, "Active cluster version"),
        ] {
            r.register(name, help, ConstGauge::new(value));
        }
    }

    fn register_health(&self, r: &mut Registry) {
        let conditions = Family::<_, Gauge>::default();
        let lags = Family::<Label<u64>, Gauge<f64, AtomicU64>>::default();
        for member in self.health.iter().flat_map(|health| &health.members) {
            let (id, condition) = (member.id.to_string(), member.condition.name().to_owned());
            conditions.get_or_create(&[("member", id), ("condition", condition)]).set(1);
            let lag = Duration::from_millis(member.lag_ms).as_secs_f64();
            lags.get_or_create(&[("member", member.id)]).set(lag);
        }
        r.register(
            "member_condition",
            "Always 1; each member's health status, according to the leader",
            conditions,
        );
        let help = "Age of the oldest committed entry that a member lacks";
        r.register("member_lag_seconds", help, lags);
        let is_degraded = self.health.as_ref().is_some_and(|health| !health.findings.is_empty());
        let help = "Whether the health status has any finding, other than the hold after a restore";
        r.register("degraded", help, ConstGauge::new(u64::from(is_degraded)));
        let help = "Addresses at which a second cluster with the same ID responds";
        r.register("split_peers", help, ConstGauge::new(self.split_peers));
    }

    fn register_others(&self, r: &mut Registry) {
        if let Some(free) = self.vitals.disk_free_bytes {
            r.register(
                "disk_free_bytes",
                "Free space for the data directory; less if inodes are scarce",
                ConstGauge::new(free),
            );
        }
        let silence = Family::<Label<u64>, Gauge<f64, AtomicU64>>::default();
        for (peer, ms) in &self.silent_ms {
            silence.get_or_create(&[("peer", *peer)]).set(Duration::from_millis(*ms).as_secs_f64());
        }
        let help = "Time since the last message from a peer; followers track only the leader";
        r.register("peer_silence_seconds", help, silence);
        let help = "Age of the last backup that this node has written; infinite if it wrote none";
        r.register("backup_age_seconds", help, ConstGauge::new(self.backup_age_seconds));
        if let Some(NotAfter { certificate, ca }) = self.not_after {
            let ends = Family::<Label, Gauge>::default();
            for (name, until) in [("node", certificate), ("ca", ca)] {
                ends.get_or_create(&[("certificate", name)]).set(until);
            }
            r.register(
                "tls_not_after_seconds",
                "Certificate expiry as Unix time; `ca` is the earliest in the chain",
                ends,
            );
        }
    }
}

impl ProcessUsage {
    fn register(&self, r: &mut Registry) {
        let (cpu, uptime) = (self.cpu.as_secs_f64(), self.uptime.as_secs());
        r.register("process_cpu_seconds", "CPU time of all threads", ConstCounter::new(cpu));
        for (name, value, help) in [
            ("process_uptime_seconds", uptime, "Process uptime"),
            ("process_resident_memory_bytes", self.resident_bytes, "Resident memory"),
            ("process_open_fds", self.open_fds, "Open file descriptors"),
            ("process_max_fds", self.max_fds, "File descriptor limit"),
        ] {
            r.register(name, help, ConstGauge::new(value));
        }
        for (name, value, help) in [
            (
                "dropped_log_lines",
                self.dropped_log_lines,
                "Log lines dropped because their reader was too slow",
            ),
            ("dropped_traces", self.dropped_traces, "Traces not delivered to the collector"),
        ] {
            r.register(name, help, ConstCounter::new(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use tenure_state_machine::quota::{Quota, QuotaLimits};

    use super::*;

    const HEAD: &str = "# Metrics

<!-- A test in network/src/observe/metrics.rs writes this page. -->

Each node serves Prometheus metrics at `GET /metrics`. [The proxy](../use/proxy.md#run-the-proxy-in-production) and the
[Spring Boot starter](../use/spring.md#health-and-metrics) have their own.

| label | values |
|---|---|
| `condition` | see [Health](../operate/health.md) |
| `via` | `leader`, `forwarded`, `local` |
| `outcome` | the `outcome` of a [response](../use/http.md), or the `code` of an [error](errors.md). Takeovers count as `stolen`, resumed attempts as `resumed`, and `in_progress` with an expired lease as `expired` |
| `class` | `acquired`, `completed`, `replay`, `in_progress`, `stolen`, `lease_lost`, `unavailable`, `other` |

| name and labels | type | meaning |
|---|---|---|";

    /// One row from the lines of a metric: its help, its type, and its first value.
    fn row(metric: &str) -> String {
        let lines: Vec<&str> = metric.lines().collect();
        let (name, help) = lines[0].split_once(' ').unwrap();
        let kind = lines[1].rsplit(' ').next().unwrap();
        let total = if kind == "counter" { "_total" } else { "" };
        let labels = lines[2].split(['{', ',']).filter_map(|pair| Some(pair.split_once('=')?.0));
        let labels = labels.collect::<Vec<_>>().join(",");
        let labels = if labels.is_empty() { labels } else { format!("{{{labels}}}") };
        format!("| `{name}{total}{labels}` | {kind} | {help} |")
    }

    /// After a change, run it with `UPDATE_GOLDENFILES=1`.
    #[test]
    fn the_page_of_metrics_has_those_of_the_code() {
        let metrics = Metrics::new(&Default::default(), &Default::default(), &Build::this());
        metrics.count("acquire", "acquired", Duration::ZERO, None);
        let scope = ScopePattern::Exact("s".to_owned());
        metrics.count_oversized(&scope, 0);
        let limits = QuotaLimits { records: Some(1), per_second: Some(1) };
        let mut health = Health::default();
        health.members.push(Default::default());
        let mut store = StateStats::default();
        store.leases = Some((0, 0));
        let values = GaugeValues {
            store: Some(store),
            quotas: Quotas::from_parts(vec![Quota { scope, limits, counting: None }], Vec::new()),
            health: Some(health),
            vitals: Vitals { disk_free_bytes: Some(1), ..Vitals::default() },
            silent_ms: vec![(2, 0)],
            not_after: Some(NotAfter { certificate: 1, ca: 1 }),
            ..GaugeValues::default()
        };
        let text = metrics.render(&values, Format::OpenMetrics);
        let mut rows: Vec<String> = text.split("# HELP ").skip(1).map(row).collect();
        rows.sort();
        let mut mint = goldenfile::Mint::new("../../docs/reference");
        writeln!(mint.new_goldenfile("metrics.md").unwrap(), "{HEAD}\n{}", rows.join("\n"))
            .unwrap();
    }
}
