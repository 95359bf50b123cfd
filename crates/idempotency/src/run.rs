//! Runs a handler under its lease, in its own task, and records its response.

use std::any::Any;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http::header::{HeaderName, HeaderValue};
use http::{Request, Response};
use http_body::Body;
use tenure_client::defaults::RECORD_WITHIN_MS;
use tenure_client::{CompleteError, Ended, Lease, Payload};
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tower_service::Service;
use tracing::{Instrument as _, warn};

use crate::body::{Gathered, ReplyBody, gather};
use crate::problem::Problem;
use crate::settings::Settings;
use crate::stored::{self, NotKept};

/// The response header field that is `false` if a response could not be recorded in time. Its
/// request may then run again.
pub const IDEMPOTENCY_RECORDED: HeaderName = HeaderName::from_static("idempotency-recorded");

/// How long the layer tries to record a response. If it takes longer than the client's timeout, the
/// response is sent meanwhile.
const RECORD_WITHIN: Duration = Duration::from_millis(RECORD_WITHIN_MS);

/// The result of a handler.
enum Returned<R, E> {
    /// A response that is recorded, with its payload.
    Kept(Response<ReplyBody<R>>, Option<Arc<Payload>>),
    /// A response or an error after which the record is released.
    Released(Result<Response<ReplyBody<R>>, E>),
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
    let retry_after_s = settings.retry_after_s(Duration::MAX);
    let handling = async move {
        let _permit = permit;
        conclude(&settings, service, request, lease, answer).await;
    };
    // The handler's log lines belong to the request, as without this layer.
    tokio::spawn(handling.in_current_span());
    match answered.await {
        Ok(Ok(answer)) => answer,
        Ok(Err(panic)) => resume_unwind(panic),
        // The runtime has ended, and with it the handler's task.
        Err(_) => Ok(Problem::LeaseLost { retry_after_s }.response()),
    }
}

async fn conclude<S, B, R>(
    settings: &Settings,
    service: S,
    request: Request<B>,
    mut lease: Lease,
    answer: oneshot::Sender<Answer<R, S::Error>>,
) where
    S: Service<Request<B>, Response = Response<R>>,
    R: Body<Data = Bytes>,
{
    // The request's future may be gone. Then the answer is dropped.
    match Box::pin(act(settings, service, request, &mut lease)).await {
        Ended::Returned(Returned::Kept(response, payload)) => {
            record(&lease, payload, |recorded| {
                let _ = answer.send(Ok(Ok(marked(response, recorded))));
            })
            .await;
        }
        Ended::Returned(Returned::Released(returned)) => {
            give_up(lease).await;
            let _ = answer.send(Ok(returned));
        }
        Ended::Panicked(panic) => {
            give_up(lease).await;
            let _ = answer.send(Err(panic));
        }
        Ended::Lost(lost) => {
            warn!(record = %lease.name(), token = %lease.token(), %lost, "a handler was stopped");
            let retry_after_s = settings.retry_after_s(Duration::MAX);
            let _ = answer.send(Ok(Ok(Problem::LeaseLost { retry_after_s }.response())));
        }
    }
}

/// A handler that has failed may have had its effect. In a manual scope an operator decides that.
async fn give_up(mut lease: Lease) {
    if lease.is_manual() {
        lease.expire_on_drop();
    } else {
        lease.give_up().await;
    }
}

/// Runs the handler until its response is there, or until the lease is lost. The response's body is
/// read up to its limit. If the lease is lost, the handler is dropped.
async fn act<S, B, R>(
    settings: &Settings,
    mut service: S,
    mut request: Request<B>,
    lease: &mut Lease,
) -> Ended<Returned<R, S::Error>>
where
    S: Service<Request<B>, Response = Response<R>>,
    R: Body<Data = Bytes>,
{
    let handle = lease.handle();
    request.extensions_mut().insert(handle.clone());
    let handled = async {
        let response = match service.call(request).await {
            Ok(response) if (settings.stores)(response.status()) => response,
            returned => {
                return Returned::Released(
                    returned.map(|response| response.map(ReplyBody::through)),
                );
            }
        };
        // The handler has run. From here on, its request must not run again at once.
        lease.expire_on_drop();
        let (head, body) = response.into_parts();
        let gathered = AssertUnwindSafe(gather(body, settings.response_limit)).catch_unwind();
        match gathered.await.unwrap_or(Gathered::Broken) {
            Gathered::Whole(bytes, body) => {
                let payload = stored::write(&head, bytes, &settings.left_out);
                Returned::Kept(Response::from_parts(head, body), payload)
            }
            Gathered::Over(body) => {
                let payload = stored::mark(head.status, NotKept::BodyTooLarge);
                Returned::Kept(Response::from_parts(head, body), payload)
            }
            Gathered::Broken => {
                let payload = stored::mark(head.status, NotKept::BodyBroken);
                Returned::Kept(Problem::ResponseBroken.response(), payload)
            }
        }
    };
    handle.run(handled).await
}

/// Records a response. Calls `notify` when this is done, or takes longer than the client's timeout.
async fn record(lease: &Lease, payload: Option<Arc<Payload>>, notify: impl FnOnce(bool)) {
    let mut notify = Some(notify);
    let (name, token) = (lease.name(), lease.token());
    let delayed = |error: &CompleteError| {
        warn!(record = %name, %token, %error, "run, and not recorded so far");
        if let Some(notify) = notify.take() {
            notify(false);
        }
    };
    let recorded = lease.record(payload, RECORD_WITHIN, delayed).await;
    if let Err(error) = &recorded {
        warn!(record = %name, %token, %error, "run, and never recorded: it may run again");
    }
    if let Some(notify) = notify {
        notify(recorded.is_ok());
    }
}

fn marked<R>(mut response: Response<ReplyBody<R>>, recorded: bool) -> Response<ReplyBody<R>> {
    if !recorded {
        let no = HeaderValue::from_static("false");
        response.headers_mut().insert(IDEMPOTENCY_RECORDED, no);
    }
    response
}
