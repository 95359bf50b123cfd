//! Sends the spans of a node to an OpenTelemetry collector, by OTLP over HTTP.
//!
//! Traced requests wait in a bounded queue, and one task posts them in batches. If the collector is
//! slow or gone, they are dropped and counted. They are not sent again, and the last ones are lost
//! when the node stops.

mod encode;

use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use tenure_network::{Exporter, TracedRequest};
use tenure_storage::Identity;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::cli::url::Url;
use crate::node::process::ThisProcess;

/// Most requests in the queue: about 3 MiB.
const QUEUE: usize = 4096;
/// Most requests in one post: about 400 KiB.
const BATCH: usize = 512;
/// Pause after a batch that was not full.
const GATHER: Duration = Duration::from_millis(200);

/// Where a collector takes traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Collector(Url);

impl FromStr for Collector {
    type Err = anyhow::Error;

    /// Reads the base URL, or the one with `/v1/traces`.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        let mut url: Url = text.parse().context("otlp_endpoint")?;
        if !url.path.contains("/v1/traces") {
            url.path = format!("{}/v1/traces", url.path.trim_end_matches('/'));
        }
        Ok(Self(url))
    }
}

/// A request, and its end as the time since 1970.
type Ended = (TracedRequest, Duration);

#[derive(Debug)]
struct Queue {
    requests: mpsc::Sender<Ended>,
    process: Arc<ThisProcess>,
}

impl Exporter for Queue {
    fn take(&self, request: TracedRequest) {
        #[expect(
            clippy::disallowed_methods,
            reason = "spans are shown beside those of other machines"
        )]
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        if self.requests.try_send((request, now)).is_err() {
            self.process.dropped_traces.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Collector {
    /// Starts the task that posts. It ends when the exporter is dropped.
    pub(crate) fn start(self, node: &Identity, process: &Arc<ThisProcess>) -> Arc<dyn Exporter> {
        let (requests, queued) = mpsc::channel(QUEUE);
        tokio::spawn(self.post_all(queued, encode::resource(node), Arc::clone(process)));
        Arc::new(Queue { requests, process: Arc::clone(process) })
    }

    async fn post_all(
        self,
        mut queued: mpsc::Receiver<Ended>,
        resource: Vec<u8>,
        process: Arc<ThisProcess>,
    ) {
        let (mut batch, mut has_failed) = (Vec::new(), false);
        while queued.recv_many(&mut batch, BATCH).await > 0 {
            let posted =
                self.0.post("application/x-protobuf", encode::request(&resource, &batch)).await;
            match (&posted, has_failed) {
                (Err(error), false) => tracing::warn!("traces are dropped: {error:#}"),
                (Ok(()), true) => tracing::info!("the collector takes traces again"),
                _ => {}
            }
            has_failed = posted.is_err();
            if has_failed {
                process.dropped_traces.fetch_add(batch.len() as u64, Ordering::Relaxed);
            }
            if has_failed || batch.len() < BATCH {
                sleep(GATHER).await;
            }
            batch.clear();
        }
    }
}
