//! A webhook's delivery on its way in, and its acknowledgement on the way out.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tenure_idempotency::{IDEMPOTENT_REPLAYED, IdempotencyLayer, REQUEST_BYTES, Refusal};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::warn;

use crate::body::Body;
use crate::problem::Problem;
use crate::webhook::Webhook;

/// Most bodies of a route that are read at a time and may exceed [`REQUEST_BYTES`]. Anybody can send
/// them, because the signature is verified afterwards.
const LARGE_BODIES: usize = 32;
/// Most refusals that a route logs in a second. The metrics count them all.
const WARNINGS: u32 = 10;

/// Marks the proxy's response to Slack's check of its certificate.
#[derive(Debug, Clone)]
pub(crate) struct SslCheck;

/// Reads and verifies the deliveries of a route.
#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) webhook: Webhook,
    route: String,
    large_bodies: Option<Semaphore>,
    /// The start of the current second, and the refusals in it.
    warned: Mutex<(Instant, u32)>,
}

impl Receiver {
    pub(crate) fn new(webhook: Webhook, route: String, max_body: usize) -> Self {
        let large_bodies = (max_body > REQUEST_BYTES).then(|| Semaphore::new(LARGE_BODIES));
        Self { webhook, route, large_bodies, warned: Mutex::new((Instant::now(), 0)) }
    }

    /// The id and the body of a valid delivery. The error is the answer for its sender.
    pub(crate) async fn receive(
        &self,
        layer: &IdempotencyLayer,
        fields: &HeaderMap,
        body: Body,
    ) -> Result<(String, Bytes), Response<Body>> {
        let is_small = body.size_hint().upper().is_some_and(|size| size <= REQUEST_BYTES as u64);
        let _permit = match &self.large_bodies {
            Some(large_bodies) if !is_small => large_bodies.acquire().await.ok(),
            _ => None,
        };
        let body = layer.read_body(body).await.map_err(|refusal| self.refuse(refusal))?;
        let id = self.webhook.verify(fields, &body).and_then(|id| {
            layer.name_of(&self.route, &id).map_err(|_| Problem::DeliveryIdMissing)?;
            Ok(id)
        });
        if id.is_err() && self.webhook.is_ssl_check(&body) {
            let mut response = Response::new(Body::from(Bytes::new()));
            response.extensions_mut().insert(SslCheck);
            return Err(response);
        }
        Ok((id.map_err(|problem| self.refuse(problem.refusal()))?, body))
    }

    /// Only the sender sees a refusal, so a wrong secret would otherwise go unnoticed.
    pub(crate) fn refuse(&self, refusal: Refusal) -> Response<Body> {
        let (since, count) = &mut *self.warned.lock();
        if since.elapsed() >= Duration::from_secs(1) {
            (*since, *count) = (Instant::now(), 0);
        }
        if *count < WARNINGS {
            *count += 1;
            warn!(route = self.route, code = refusal.code, detail = %refusal.detail, "webhook delivery refused");
        }
        refusal.into_response().map(Body::from)
    }
}

/// The layer's response as the answer to a sender, who takes the head of a 2xx for the
/// acknowledgement. So a body that is too large to be stored is read to its end first, and left out.
pub(crate) async fn acknowledge(response: Response<Body>) -> Response<Body> {
    let mut empty = Response::new(Body::from(Bytes::new()));
    // A sender needs no stored response, and would retry a refusal for days.
    if response.extensions().get::<Refusal>().is_some_and(Refusal::is_done) {
        empty.headers_mut().insert(IDEMPOTENT_REPLAYED, HeaderValue::from_static("true"));
        return empty;
    }
    let is_streamed = response.body().size_hint().lower() > REQUEST_BYTES as u64
        && !response.headers().contains_key(IDEMPOTENT_REPLAYED);
    if !is_streamed || !response.status().is_success() {
        return response;
    }
    let (head, mut body) = response.into_parts();
    while let Some(frame) = body.frame().await {
        if frame.is_err() {
            return Problem::UpstreamBroke.response();
        }
    }
    *empty.status_mut() = head.status;
    *empty.extensions_mut() = head.extensions;
    empty
}
