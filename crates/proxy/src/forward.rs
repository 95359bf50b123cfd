//! Forwards a request that holds its lease, and says what the upstream's answer means for the lease.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::header::LOCATION;
use http::response::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt as _;
use prometheus_client::metrics::histogram::Histogram;
use tenure_client::{Cause, LeaseHandle};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout, timeout_at};
use tower_service::Service;
use tracing::warn;

use crate::body::{Body, Deadline};
use crate::fields;
use crate::problem::Problem;
use crate::upstream::Upstream;

/// For how many timeouts the proxy keeps the connection and the lease. It cannot stop the upstream,
/// so giving up lets a retry run beside the first request.
const TIMEOUTS: u32 = 10;

/// Among the extensions of a request. It sends when the request goes to the upstream, and is dropped
/// at the end of the response.
#[derive(Debug, Clone)]
struct Exchange(mpsc::Sender<()>);

/// Returns a future that ends when the upstream has worked on this request for longer than `limit`.
pub(crate) fn overdue(
    request: &mut Request<Body>,
    limit: Duration,
) -> impl Future<Output = ()> + use<> {
    let (exchange, mut events) = mpsc::channel(1);
    request.extensions_mut().insert(Exchange(exchange));
    async move {
        if events.recv().await.is_none() || timeout(limit, events.recv()).await.is_ok() {
            std::future::pending::<()>().await;
        }
    }
}

/// Marks a response of the upstream to this very request, and has the deadline of its body.
#[derive(Debug, Clone)]
pub(crate) struct Ran(pub(crate) Deadline);

/// The handler below the layer.
#[derive(Debug, Clone)]
pub(crate) struct Forward {
    pub(crate) upstream: Upstream,
    pub(crate) timeout: Duration,
    pub(crate) seconds: Histogram,
}

impl Forward {
    async fn run(self, mut request: Request<Body>) -> Response<Body> {
        let lease = request.extensions_mut().remove::<LeaseHandle>();
        if let Some(lease) = &lease {
            fields::add_lease(request.headers_mut(), lease);
        }
        let exchange = request.extensions_mut().remove::<Exchange>();
        if let Some(Exchange(events)) = &exchange {
            let _ = events.try_send(());
        }
        let began = Instant::now();
        let deadline = began + self.timeout * TIMEOUTS;
        let sent = timeout_at(deadline, self.upstream.send(request)).await;
        let sent = sent.unwrap_or_else(|_| {
            warn!("gave up on the service after {TIMEOUTS} timeouts: a retry runs with Tenure-Took-Over");
            Err(Problem::UpstreamTimeout)
        });
        self.seconds.observe(began.elapsed().as_secs_f64());
        let cause = cause(sent.as_ref().map(Response::status).map_err(|problem| *problem));
        let deadline = Deadline::from(deadline);
        // An upstream whose response breaks off may still run.
        let keep = move |error| {
            let _lives_as_long_as_the_body = &exchange;
            lease.iter().for_each(LeaseHandle::keep);
            error
        };
        let mut response = sent.map_or_else(Problem::response, |response| {
            response.map(|body| Body::new(body.until(deadline.clone()).map_err(keep)))
        });
        response.extensions_mut().insert(Ran(deadline));
        if let Some(cause) = cause {
            response.extensions_mut().insert(cause);
        }
        response
    }
}

/// Why the lease ends, where the proxy knows more than the status tells the layer.
fn cause(answer: Result<StatusCode, Problem>) -> Option<Cause> {
    match answer {
        // The upstream authorizes behind the proxy, so its 403 is like a 401.
        Ok(StatusCode::FORBIDDEN) | Err(Problem::UpstreamUnreachable) => Some(Cause::NotBegun),
        Ok(StatusCode::BAD_GATEWAY | StatusCode::GATEWAY_TIMEOUT) | Err(_) => Some(Cause::Unsure),
        // A server or a supervisor may have written it, after the handler had its effect.
        Ok(status) if status.is_server_error() => Some(Cause::CutOff),
        Ok(_) => None,
    }
}

/// Whether a response redirects to a URL, or to a path on any host, that begins with `prefix`. The
/// prefix may omit the scheme, or the first slash of the path.
pub(crate) fn redirects_to(head: &Parts, prefix: &str) -> bool {
    let Some(location) = head.headers.get(LOCATION) else { return false };
    let location = &*String::from_utf8_lossy(location.as_bytes());
    let host = ["https://", "http://", "//"].iter().find_map(|start| location.strip_prefix(start));
    let path =
        host.map_or(location, |host| host.trim_start_matches(|c| !matches!(c, '/' | '?' | '#')));
    let forms = [Some(location), host, Some(path), path.strip_prefix('/')];
    head.status.is_redirection() && forms.into_iter().flatten().any(|it| it.starts_with(prefix))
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
