//! A request of a covered route: its sender, the layer, and what the upstream's answer means for the
//! lease.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use prometheus_client::metrics::histogram::Histogram;
use tenure_client::{Cause, Client, ClientTls, Invalid, LeaseHandle};
use tenure_idempotency::{
    IDEMPOTENCY_KEY, IDEMPOTENT_REPLAYED, IdempotencyLayer, Idempotent, Refusal,
};
use tokio::time::{Instant, timeout_at};
use tower_layer::Layer as _;
use tower_service::Service;

use crate::body::{Body, Deadline};
use crate::fields;
use crate::metrics::Metrics;
use crate::principal::Authenticator;
use crate::problem::Problem;
use crate::settings::{Mode, Route};
use crate::upstream::Upstream;
use crate::webhook::Webhook;

/// Time for the body of a request to arrive.
const BODY: Duration = Duration::from_secs(30);
/// Longest time limit of the upstream.
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The principal of a request, and the key of a delivery. The layer finds them in its extensions.
#[derive(Debug, Clone)]
struct Sender(String);
#[derive(Debug, Clone)]
struct DeliveryId(String);

/// Marks a response of the upstream to this very request, and has the deadline of its body.
#[derive(Debug, Clone)]
struct Ran(Deadline);

#[derive(Debug)]
enum Gate {
    Key(Box<Authenticator>),
    Webhook(Webhook),
}

/// A route that is ready for requests.
#[derive(Debug)]
pub(crate) struct Covered {
    /// The route's path: its label in metrics, and the principal of its deliveries.
    path: String,
    gate: Gate,
    is_optional: bool,
    pub(crate) layer: IdempotencyLayer,
    service: Idempotent<Forward>,
}

impl Covered {
    pub(crate) fn new(
        route: Route,
        path: String,
        client: Client,
        upstream: Upstream,
        tls: Option<&ClientTls>,
        metrics: &Metrics,
    ) -> Result<Self, Invalid> {
        if route.timeout.is_zero() || route.timeout > TIMEOUT_MAX {
            return Err(Invalid::argument("timeout", "must be 1 ms to 24 h"));
        }
        let sender = |parts: &Parts| parts.extensions.get().map(|Sender(name)| name.clone());
        let builder = IdempotencyLayer::builder(client, route.service, sender)
            .methods(route.methods)
            .lease(route.lease)
            .ttl(route.ttl)
            .wait(route.wait)
            .request_limit(route.max_body)
            .running_limit(route.max_running);
        let (gate, builder) = match route.mode {
            Mode::Key(principal) => {
                (Gate::Key(Box::new(Authenticator::new(principal, tls)?)), builder)
            }
            Mode::Webhook(webhook) => {
                let id = |parts: &Parts| parts.extensions.get().map(|DeliveryId(id)| id.clone());
                // Senders change the body between retries, so all deliveries with one id are the same.
                let builder = builder.key(id).fingerprint(|_, _| Vec::new());
                (Gate::Webhook(webhook), builder.stores(|status| status.is_success()))
            }
        };
        let layer = builder.build().map_err(as_setting)?;
        let seconds = metrics.upstream_seconds(&path);
        let service = layer.layer(Forward { upstream, timeout: route.timeout, seconds });
        Ok(Self { path, gate, is_optional: route.is_optional, layer, service })
    }

    /// Whether a request with these fields is left out after all.
    pub(crate) fn lets_pass(&self, fields: &HeaderMap) -> bool {
        self.is_optional
            && matches!(self.gate, Gate::Key(_))
            && !fields.contains_key(IDEMPOTENCY_KEY)
    }

    pub(crate) async fn answer(&self, request: Request<Body>, metrics: &Metrics) -> Response<Body> {
        let request = request.map(|body| body.until(Instant::now() + BODY));
        let response = match &self.gate {
            Gate::Key(authenticator) => self.keyed(authenticator, request).await,
            Gate::Webhook(webhook) => self.delivery(webhook, request).await,
        };
        let response = response.unwrap_or_else(|refused| refused);
        let outcome = match response.extensions().get::<Refusal>() {
            Some(refusal) => refusal.code,
            None if response.extensions().get::<Ran>().is_some() => "ran",
            None if response.headers().contains_key(IDEMPOTENT_REPLAYED) => "replayed",
            None => "auth_refused",
        };
        metrics.answered(&self.path, outcome);
        response
    }

    async fn keyed(
        &self,
        authenticator: &Authenticator,
        request: Request<Body>,
    ) -> Result<Response<Body>, Response<Body>> {
        let (mut parts, body) = request.into_parts();
        if let Some(principal) = authenticator.identify(&parts).await? {
            parts.extensions.insert(Sender(principal));
        }
        Ok(self.run_once(Request::from_parts(parts, body)).await)
    }

    async fn delivery(
        &self,
        webhook: &Webhook,
        request: Request<Body>,
    ) -> Result<Response<Body>, Response<Body>> {
        let (mut parts, body) = request.into_parts();
        let body = self
            .layer
            .read_body(body)
            .await
            .map_err(|refusal| refusal.into_response().map(Body::from))?;
        let id = webhook.verify(&parts.headers, &body).map_err(Problem::response)?;
        self.layer.name_of(&self.path, &id).map_err(|_| Problem::DeliveryIdMissing.response())?;
        parts.extensions.insert(Sender(self.path.clone()));
        parts.extensions.insert(DeliveryId(id));
        let response = self.run_once(Request::from_parts(parts, body.into())).await;
        let is_done = response.extensions().get::<Refusal>().is_some_and(Refusal::is_done);
        Ok(if is_done { acknowledgement() } else { response })
    }

    async fn run_once(&self, request: Request<Body>) -> Response<Body> {
        let Ok(response) = self.service.clone().call(request).await;
        // What is left is too large to be stored, so nobody could have it if it were cut off.
        if let Some(Ran(deadline)) = response.extensions().get() {
            deadline.lift();
        }
        response.map(Body::new)
    }
}

/// An error of the layer, with the name that a route has for the setting.
fn as_setting(invalid: Invalid) -> Invalid {
    let Invalid::Argument { field, reason } = invalid else { return invalid };
    let field = field.trim_end_matches("_ms").replace("running_limit", "max_running");
    Invalid::argument(field, reason)
}

/// A sender needs no stored response, and would retry a refusal for days.
fn acknowledgement() -> Response<Body> {
    let mut response = Response::new(Body::from(Bytes::new()));
    response.headers_mut().insert(IDEMPOTENT_REPLAYED, HeaderValue::from_static("true"));
    response
}

/// The handler below the layer.
#[derive(Debug, Clone)]
struct Forward {
    upstream: Upstream,
    timeout: Duration,
    seconds: Histogram,
}

impl Forward {
    async fn run(self, mut request: Request<Body>) -> Response<Body> {
        if let Some(lease) = request.extensions_mut().remove::<LeaseHandle>() {
            fields::add_lease(request.headers_mut(), &lease);
        }
        let began = Instant::now();
        let deadline = began + self.timeout;
        let sent = timeout_at(deadline, self.upstream.send(request)).await;
        let sent = sent.unwrap_or(Err(Problem::UpstreamTimeout));
        self.seconds.observe(began.elapsed().as_secs_f64());
        let cause = cause(sent.as_ref().map(Response::status).map_err(|problem| *problem));
        let deadline = Deadline::from(deadline);
        let mut response = sent.map_or_else(Problem::response, |response| {
            response.map(|body| body.until(deadline.clone()))
        });
        response.extensions_mut().insert(Ran(deadline));
        if let Some(cause) = cause {
            response.extensions_mut().insert(cause);
        }
        response
    }
}

/// Why the lease ends, where the proxy knows more than the status tells the layer (PX4).
fn cause(answer: Result<StatusCode, Problem>) -> Option<Cause> {
    match answer {
        // The upstream authorizes behind the proxy, so its 403 is like a 401.
        Ok(StatusCode::FORBIDDEN) | Err(Problem::UpstreamUnreachable) => Some(Cause::NotBegun),
        Ok(StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT) | Err(_) => Some(Cause::Unsure),
        Ok(_) => None,
    }
}

impl Service<Request<Body>> for Forward {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let forward = self.clone();
        Box::pin(async move { Ok(forward.run(request).await) })
    }
}
