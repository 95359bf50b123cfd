//! Runs a handler under its lease, in its own task, and records its response.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use http::response::Parts;
use http::{Method, Request, Response, StatusCode};
use http_body::Body;
use tenure_client::{Blocked, Cause, Ended, Lease, Payload};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tower_service::Service;
use tracing::{Instrument as _, debug, warn};

use crate::body::{Gathered, ReplyBody, gather};
use crate::outage;
use crate::problem::Problem;
use crate::settings::{RetryIf, Settings, guarded};
use crate::site::Site;
use crate::status;
use crate::stored::{self, NotKept};

/// The name of the response header that is `false` if the response could not be stored in time. A
/// retry may then run the handler again.
pub const IDEMPOTENCY_RECORDED: HeaderName = HeaderName::from_static("idempotency-recorded");

/// With one of these headers, the web server in front supplies the body.
const SENDFILE: [&str; 3] = ["x-sendfile", "x-accel-redirect", "x-lighttpd-send-file"];

/// The result of a handler.
enum Returned<R, E> {
    /// A response that is recorded, with its payload.
    Kept(Response<ReplyBody<R>>, Option<Arc<Payload>>),
    /// A response or an error after which the request may run again.
    Unstored(Result<Response<ReplyBody<R>>, E>, Cause),
}

/// The message to the request's own future.
type Answer<R, E> = Result<Result<Response<ReplyBody<R>>, E>, Box<dyn Any + Send>>;

/// Runs the handler and returns its response. If this future is dropped, the handler goes on, and
/// its response is recorded. If the handler panics, the panic is resumed here.
pub(crate) async fn run<S, B, R>(
    settings: Arc<Settings>,
    service: S,
    request: Request<B>,
    lease: Lease,
    permit: OwnedSemaphorePermit,
) -> Result<Response<ReplyBody<R>>, S::Error>
where
    S: Service<Request<B>, Response = Response<R>> + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    B: Send + 'static,
    R: Body<Data = Bytes> + Send + 'static,
    R::Error: Send,
{
    let (answer, answered) = oneshot::channel();
    let shared = Arc::clone(&settings);
    let handling = async move {
        let _permit = permit;
        conclude(&shared, service, request, lease, answer).await;
    };
    // The handler's log lines belong to the request, as without this layer.
    tokio::spawn(handling.in_current_span());
    match answered.await {
        Ok(Ok(answer)) => answer,
        Ok(Err(panic)) => resume_unwind(panic),
        // The runtime has ended, and with it the handler's task.
        Err(_) => Ok(stopped(&settings)),
    }
}

async fn conclude<S, B, R>(
    settings: &Settings,
    service: S,
    request: Request<B>,
    mut lease: Lease,
    mut answer: oneshot::Sender<Answer<R, S::Error>>,
) where
    S: Service<Request<B>, Response = Response<R>>,
    R: Body<Data = Bytes> + Send + 'static,
{
    if answer.is_closed() {
        return end(lease, Cause::NotBegun).await;
    }
    // The runtime may end while the handler runs.
    lease.end_on_drop(Cause::CutOff);
    let mut ended = tokio::select! {
        biased;
        ended = Box::pin(act(settings, service, request, &lease)) => ended,
        () = disconnected(&mut answer, settings.disconnect_timeout) => {
            return warn!(record = %lease.name(), "a handler was stopped by disconnect_timeout");
        }
    };
    if let Some(blocked) = lease.blocked() {
        ended = overrule(settings, ended, &blocked);
    }
    // The request's future may be gone. Then the answer is dropped.
    match ended {
        Ended::Returned(Returned::Kept(mut response, payload)) => {
            let Some(mut watch) = response.body_mut().watch() else {
                let recorded = record(settings, &lease, payload).await;
                return drop(answer.send(Ok(Ok(marked(response, recorded)))));
            };
            drop(answer.send(Ok(Ok(response))));
            lease.end_on_drop(Cause::Unsure);
            let sending = watch.until_whole(settings.disconnect_timeout.unwrap_or(settings.lease));
            match Box::pin(outage::renewing(settings, &lease, sending)).await {
                Ok(()) => _ = record(settings, &lease, payload).await,
                Err(cause) => end(lease, cause).await,
            }
        }
        Ended::Returned(Returned::Unstored(returned, cause)) => {
            end(lease, settings.chosen(cause)).await;
            let _ = answer.send(Ok(returned));
        }
        Ended::Panicked(panic) => {
            end(lease, settings.chosen(Cause::Failed)).await;
            let _ = answer.send(Err(panic));
        }
        Ended::Lost(lost) => {
            warn!(record = %lease.name(), token = %lease.token(), %lost, "a handler was stopped");
            let _ = answer.send(Ok(Ok(stopped(settings))));
        }
    }
}

/// Returns when the client has been gone for `timeout`.
async fn disconnected<T>(answer: &mut oneshot::Sender<T>, timeout: Option<Duration>) {
    let Some(timeout) = timeout else { return std::future::pending().await };
    answer.closed().await;
    tokio::time::sleep(timeout).await;
}

/// A receipt has not committed. So nothing is stored, and no response may pass for a final one.
fn overrule<R, E>(
    settings: &Settings,
    ended: Ended<Returned<R, E>>,
    blocked: &Blocked,
) -> Ended<Returned<R, E>> {
    let response = match (blocked, ended) {
        (Blocked::Mismatch { .. }, _) => Problem::KeyReused.response(settings),
        (Blocked::InProgress, _) => {
            let retry_after_s = settings.retry_after_s(Duration::ZERO);
            Problem::InProgress { retry_after_s }.response(settings)
        }
        (_, Ended::Returned(Returned::Kept(own, _) | Returned::Unstored(Ok(own), _)))
            if own.status().is_server_error() =>
        {
            own
        }
        (_, Ended::Returned(Returned::Kept(..) | Returned::Unstored(Ok(_), _))) => {
            warn!(%blocked, "a handler ignored a receipt error: responding with 500");
            let mut failure = Response::new(ReplyBody::whole(Bytes::new()));
            *failure.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
            failure
        }
        (_, failed) => return failed,
    };
    Ended::Returned(Returned::Unstored(Ok(response), Cause::CutOff))
}

/// If the cluster does not answer in time, the client goes on behind the response.
async fn record(settings: &Settings, lease: &Lease, payload: Option<Arc<Payload>>) -> bool {
    let completed = if settings.returns_early && !payload.as_deref().is_none_or(stored::is_mark) {
        lease.complete_early(payload, None).await
    } else {
        lease.complete(payload).await.map(drop)
    };
    let recorded = completed.inspect_err(|error| {
        warn!(record = %lease.name(), token = %lease.token(), %error, "the request ran, but its response is not recorded");
    });
    recorded.is_ok()
}

fn stopped<R>(settings: &Settings) -> Response<ReplyBody<R>> {
    Problem::LeaseLost { retry_after_s: settings.retry_after_s(Duration::MAX) }.response(settings)
}

pub(crate) async fn end(lease: Lease, cause: Cause) {
    let (name, token) = (lease.name().clone(), lease.token());
    if let Err(error) = lease.end(cause).await {
        debug!(record = %name, %token, %error, "could not end the lease; it will expire");
    }
}

/// Runs the handler until its response is there, or until the lease is lost. If the lease is lost,
/// the handler is dropped.
async fn act<S, B, R>(
    settings: &Settings,
    mut service: S,
    request: Request<B>,
    lease: &Lease,
) -> Ended<Returned<R, S::Error>>
where
    S: Service<Request<B>, Response = Response<R>>,
    R: Body<Data = Bytes>,
{
    let handle = lease.handle();
    let (mut parts, body) = request.into_parts();
    parts.extensions.insert(handle.clone());
    let (is_head, site) = (parts.method == Method::HEAD, Site::of(&parts));
    let handled = async {
        let mut response = match service.call(Request::from_parts(parts, body)).await {
            Ok(response) => response,
            Err(error) => return Returned::Unstored(Err(error), Cause::Failed),
        };
        // The layer cannot see the error that a handler has rendered, only that there was one.
        if handle.met_obstacle() && matches!(response.status().as_u16(), 409 | 423) {
            response.extensions_mut().get_or_insert(Cause::CutOff);
        }
        judge(settings, response, is_head, &site).await
    };
    if settings.survives_outage {
        return Box::pin(outage::run(settings, lease, handled)).await;
    }
    handle.run(handled).await
}

/// Decides what is stored of a response. For that, its body is read up to the limit.
async fn judge<R: Body<Data = Bytes>, E>(
    settings: &Settings,
    response: Response<R>,
    is_head: bool,
    site: &Site,
) -> Returned<R, E> {
    let (mut head, body) = response.into_parts();
    let mark = |why| stored::mark(head.status, why, site);
    let asks_again = |asks: &RetryIf| guarded(|| asks(&head)).unwrap_or(true);
    let by_head = status::retry_cause(&head, &[]);
    let given = head.extensions.get::<Cause>().copied().or_else(|| {
        settings
            .retry_if
            .as_deref()
            .is_some_and(asks_again)
            .then(|| by_head.unwrap_or(Cause::CutOff))
    });
    // The inner `None` if the user's function has panicked.
    let by_status = settings.stores.as_ref().map(|stores| guarded(|| stores(head.status)));
    let needs_body = by_status.unwrap_or(Some(by_head.is_none())) != Some(false)
        || settings.stores_if.is_some()
        || status::may_be_refusal(&head);
    if !settings.buffers_unstored && (given.is_some() || !needs_body) {
        let response = Response::from_parts(head, ReplyBody::through(body));
        return Returned::Unstored(Ok(response), given.or(by_head).unwrap_or(Cause::Failed));
    }
    let announced = content_length(&head).filter(|_| !is_head);
    let gathered =
        AssertUnwindSafe(gather(body, announced, settings.response_limit)).catch_unwind();
    let (whole, body) = match gathered.await.unwrap_or(Gathered::Broken) {
        Gathered::Whole(bytes, body) => (Some(Response::from_parts(head.clone(), bytes)), body),
        Gathered::Over(body) => (None, body),
        Gathered::Absent if SENDFILE.iter().any(|name| head.headers.contains_key(*name)) => {
            // hyper would break the connection, and that server sets the length itself.
            head.headers.remove(CONTENT_LENGTH);
            (Some(Response::from_parts(head.clone(), Bytes::new())), ReplyBody::whole(Bytes::new()))
        }
        Gathered::Absent | Gathered::Broken => {
            return Returned::Unstored(
                Ok(Problem::ResponseBroken.response(settings)),
                Cause::CutOff,
            );
        }
    };
    let cause = given.or(by_head).or_else(|| status::retry_cause(&head, whole.as_ref()?.body()));
    let stores = match (&settings.stores_if, &whole) {
        _ if given.is_some() => Some(false),
        (Some(stores), Some(whole)) => guarded(|| stores(whole)),
        _ => by_status.unwrap_or(Some(cause.is_none())),
    };
    let payload = match (stores, whole) {
        (Some(false), _) => {
            let response = Response::from_parts(head, body);
            return Returned::Unstored(Ok(response), cause.unwrap_or(Cause::Failed));
        }
        (None, _) => mark(NotKept::HookFailed),
        (Some(true), None) => mark(NotKept::BodyTooLarge),
        (Some(true), Some(whole)) => match stripped(settings, whole) {
            Some((head, bytes)) => stored::write(&head, bytes.into(), &settings.left_out, site),
            None => mark(NotKept::HookFailed),
        },
    };
    Returned::Kept(Response::from_parts(head, body), payload)
}

/// The announced length of the body, if the status allows one.
fn content_length(head: &Parts) -> Option<u64> {
    let has_body = !matches!(head.status.as_u16(), ..200 | 204 | 304);
    head.headers.get(CONTENT_LENGTH).filter(|_| has_body)?.to_str().ok()?.parse().ok()
}

/// `None` if the user's function has panicked: what it should have removed must not be stored.
fn stripped(settings: &Settings, mut response: Response<Bytes>) -> Option<(Parts, Bytes)> {
    if let Some(strip) = &settings.strip {
        guarded(|| strip(&mut response))?;
    }
    Some(response.into_parts())
}

fn marked<R>(mut response: Response<ReplyBody<R>>, recorded: bool) -> Response<ReplyBody<R>> {
    if !recorded {
        let no = HeaderValue::from_static("false");
        response.headers_mut().insert(IDEMPOTENCY_RECORDED, no);
    }
    response
}
