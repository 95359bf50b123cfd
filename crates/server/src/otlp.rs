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

use anyhow::{Context as _, ensure};
use hyper::Uri;
use tenure_client::ClientTls;
use tenure_network::{Exporter, TracedRequest};
use tenure_storage::Identity;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::cli::access::Keys;
use crate::cli::http;
use crate::process::ThisProcess;

/// Most requests in the queue: about 3 MiB.
const QUEUE: usize = 4096;
/// Most requests in one post: about 400 KiB.
const BATCH: usize = 512;
/// Pause after a batch that was not full.
const GATHER: Duration = Duration::from_millis(200);
/// Time for the collector's answer.
const ANSWER: Duration = Duration::from_secs(5);

/// Where a collector takes traces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Collector {
    tls: Option<ClientTls>,
    /// host:port.
    address: String,
    path: String,
}

impl FromStr for Collector {
    type Err = anyhow::Error;

    /// The error does not repeat the text, which may have a password.
    fn from_str(text: &str) -> anyhow::Result<Self> {
        const FORM: &str =
            "otlp_endpoint must be like http://localhost:4318, without user or query";
        let url: Uri = text.parse().context(FORM)?;
        let (scheme, authority) = url.scheme_str().zip(url.authority()).context(FORM)?;
        ensure!(["http", "https"].contains(&scheme) && !text.contains(['@', '?']), FORM);
        let tls = (scheme == "https").then(|| ClientTls::new(None)).transpose()?;
        let (host, port) = (authority.host(), authority.port_u16());
        ensure!(!host.is_empty() && (port.is_some() || authority == host), FORM);
        let address = format!("{host}:{}", port.unwrap_or(if tls.is_some() { 443 } else { 80 }));
        let base = url.path().trim_end_matches('/').trim_end_matches("/v1/traces");
        Ok(Self { tls, address, path: format!("{base}/v1/traces") })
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
            let posted = self.post(encode::request(&resource, &batch)).await;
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

    async fn post(&self, body: Vec<u8>) -> anyhow::Result<()> {
        let Self { tls, address, path } = self;
        let client = http::Client::new(Keys { tls: tls.clone(), credential: None });
        let body = ("application/x-protobuf", body.into());
        let status =
            client.request_with(address, hyper::Method::POST, path, body, ANSWER).await?.status;
        ensure!((200..300).contains(&status), "{address} answers {status}");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_a_base_or_the_whole_path() {
        let read = |text: &str| text.parse().ok().map(|it: Collector| it.address + &it.path);
        assert_eq!(read("http://[::1]:4318/").unwrap(), "[::1]:4318/v1/traces");
        assert_eq!(read("http://a/otlp/v1/traces").unwrap(), "a:80/otlp/v1/traces");
        for wrong in
            ["", "a:4318", "grpc://a:4317", "http://u:p@a", "http://a:99999", "http://a/?b"]
        {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
