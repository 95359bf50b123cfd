//! What the proxy counts.

use prometheus_client::encoding::{EncodeLabelSet, prometheus_text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfRoute {
    route: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct OfAnswer {
    route: String,
    outcome: &'static str,
}

#[derive(Debug)]
pub(crate) struct Metrics {
    registry: Registry,
    requests: Family<OfAnswer, Counter>,
    upstream_seconds: Family<OfRoute, Histogram, fn() -> Histogram>,
    pub(crate) passed: Counter,
    pub(crate) connections: Gauge,
    pub(crate) refused_connections: Counter,
}

impl Metrics {
    pub(crate) fn new() -> Self {
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(0.001, 2.0, 17));
        let mut metrics = Self {
            registry: Registry::with_prefix("tenure_proxy"),
            requests: Family::default(),
            upstream_seconds: Family::new_with_constructor(histogram),
            passed: Counter::default(),
            connections: Gauge::default(),
            refused_connections: Counter::default(),
        };
        let Self { registry, requests, upstream_seconds, passed, connections, refused_connections } =
            &mut metrics;
        registry.register(
            "requests",
            "Deduplicated requests, by outcome: ran, replayed, or an error code",
            requests.clone(),
        );
        registry.register(
            "upstream_seconds",
            "Time to the upstream's first response byte, for deduplicated requests",
            upstream_seconds.clone(),
        );
        registry.register("passed", "Requests forwarded without deduplication", passed.clone());
        registry.register("connections", "Open connections of callers", connections.clone());
        registry.register(
            "refused_connections",
            "Connections over the limit",
            refused_connections.clone(),
        );
        metrics
    }

    pub(crate) fn answered(&self, route: &str, outcome: &'static str) {
        self.requests.get_or_create(&OfAnswer { route: label(route), outcome }).inc();
    }

    pub(crate) fn upstream_seconds(&self, route: &str) -> Histogram {
        self.upstream_seconds.get_or_create(&OfRoute { route: label(route) }).clone()
    }

    /// In Prometheus's text format, which every scraper reads.
    pub(crate) fn render(&self) -> String {
        let mut rendered = String::new();
        // A write to a string does not fail.
        let _ = prometheus_text::encode(&mut rendered, &self.registry);
        rendered
    }
}

/// The encoder does not escape the value of a label.
fn label(route: &str) -> String {
    route.replace(['"', '\\', '\n'], "_")
}
