//! The HTTP port: its connections, and their places.
//!
//! The routes are in [`crate::listeners::http::routes`]. The api crate defines the bodies of requests and
//! answers.

mod answers;
mod guard;
mod hangup;
pub(crate) mod routes;

use std::convert::Infallible;
use std::future::poll_fn;
use std::io::{self, Cursor};
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;
use std::time::Duration;

use hyper::StatusCode;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tenure_api::body::HTTP_HEAD_BYTES;
use tenure_api::gateway::UPGRADE_PATH;
use tenure_api::{Refusal, Response};
use tenure_transport::{Listener, Socket};
use tokio::io::AsyncReadExt as _;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::listeners::app::App;
use crate::listeners::connection_limits::{Place, Port, Role};
use crate::listeners::http::answers::send;
use crate::listeners::http::guard::guard;
use crate::listeners::http::hangup::Incoming;
use crate::listeners::http::routes::Routes;
use crate::listeners::{rpc, socket};
use crate::request::origin::{Authority, Origin};
use crate::router::logins::Login;

/// Time for the handshake of TLS.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time for the head of a request to arrive. Also the longest pause between two requests.
const HEAD: Duration = Duration::from_secs(30);
/// Time for requests in flight to end when the node stops.
const DRAIN: Duration = Duration::from_secs(10);
/// A hangup does not drop these requests. A batch watches for one itself, once its body is read.
const COMPLETING: [&str; 3] = ["/v1/complete", "/v1/complete_all", "/v1/batch"];

/// Accepts connections until the node drains, then waits for requests in flight.
pub(crate) async fn listen(
    listener: Box<dyn Listener>,
    port: Arc<Port>,
    app: Arc<App>,
    native: Arc<rpc::Service>,
) {
    let router = Routes::new(&app);
    let mut connections = JoinSet::new();
    while let Some((socket, peer, place)) = socket::accept(&*listener, &port, &native.drain).await {
        let (app, router, native) = (Arc::clone(&app), router.clone(), Arc::clone(&native));
        connections.spawn(async move {
            let served = async {
                let accepted = timeout(HANDSHAKE, app.security.accept_http(socket)).await??;
                let served = serve(accepted, peer.ip(), &app, router, &native.drain, &place).await;
                let Some(upgraded) = served.map_err(io::Error::other)? else { return Ok(()) };
                // Boxed, so that other connections do not hold its memory.
                Box::pin(rpc::serve_upgraded(upgraded, peer.ip(), &native, &place)).await
            };
            match place.run_until_evicted(served).await {
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::debug!(%peer, %error, "connection closed"),
                None => tracing::debug!(%peer, "connection evicted to admit a new one"),
            }
        });
        while connections.try_join_next().is_some() {}
    }
    let drained = async { while connections.join_next().await.is_some() {} };
    if timeout(DRAIN, drained).await.is_err() {
        tracing::warn!("some HTTP requests did not end in time");
    }
}

/// Returns the connection if it goes on in the native protocol.
async fn serve(
    (socket, is_node): (Socket, bool),
    from: IpAddr,
    app: &App,
    router: Routes,
    drain: &CancellationToken,
    place: &Place,
) -> hyper::Result<Option<Socket>> {
    let is_upgraded = &AtomicBool::new(false);
    let may_complete = &AtomicBool::new(false);
    let incoming = Incoming::new(socket.read);
    let mut http = http1::Builder::new();
    // Otherwise hyper drops a request that arrives together with the end of its connection.
    http.half_close(true);
    http.timer(TokioTimer::new()).header_read_timeout(HEAD).max_buf_size(HTTP_HEAD_BYTES);
    // The buffer's limit alone passes a larger head that arrives in one read.
    http.max_header_size(HTTP_HEAD_BYTES);
    let service = service_fn(|mut request: hyper::Request<hyper::body::Incoming>| {
        let mut origin = Origin::of(request.headers(), from, app);
        if is_node {
            origin.authority = Authority::Full;
        }
        let login = Login::new(&app.logins, from, origin.authority);
        let is_authenticated = login.as_ref().is_none_or(Login::is_authenticated);
        place.note_caller(login.as_ref().and_then(Login::principal));
        let begun = begin(place, &mut request, is_authenticated);
        place.check_operator(|| login.as_ref().is_none_or(Login::operates));
        request.extensions_mut().insert(origin);
        may_complete.store(COMPLETING.contains(&request.uri().path()), Ordering::Relaxed);
        if request.uri().path() == "/v1/batch" {
            request.extensions_mut().insert(incoming.clone());
        }
        let router = &router;
        async move {
            let response = match begun {
                // Boxed, so that an idle connection does not hold the memory of a request.
                Ok(_place) => {
                    Box::pin(guard(app, request.map(axum::body::Body::new), router)).await
                }
                Err(refusal) => send(Response::refused(&refusal)),
            };
            may_complete.store(false, Ordering::Relaxed);
            is_upgraded
                .store(response.status() == StatusCode::SWITCHING_PROTOCOLS, Ordering::Relaxed);
            Ok::<_, Infallible>(response)
        }
    });
    let socket = TokioIo::new(tokio::io::join(incoming.clone(), socket.write));
    let mut connection = http.serve_connection(socket, service);
    let served = async {
        tokio::select! {
            ended = &mut connection => return ended,
            () = drain.cancelled() => std::pin::Pin::new(&mut connection).graceful_shutdown(),
        }
        (&mut connection).await
    };
    until_hangup(served, &incoming, may_complete).await?;
    Ok(is_upgraded.load(Ordering::Relaxed).then(|| {
        let parts = connection.into_parts();
        let (read, write) = parts.io.into_inner().into_inner();
        Socket::new(Cursor::new(parts.read_buf).chain(read), write)
    }))
}

async fn until_hangup(
    served: impl Future<Output = hyper::Result<()>>,
    incoming: &Incoming,
    may_complete: &AtomicBool,
) -> hyper::Result<()> {
    let mut ended = pin!(incoming.ended());
    // Only `served` changes the flag, and this is polled after it.
    let ended = poll_fn(|context| match may_complete.load(Ordering::Relaxed) {
        true => Poll::Pending,
        false => ended.as_mut().poll(context),
    });
    tokio::select! {
        biased;
        served = served => served,
        // The request in flight is dropped. If it was waiting, it leaves its queue.
        () = ended => Ok(()),
    }
}

/// Gives the connection a place for this kind of request. Health checks, upgrades and the files of the
/// console need none, because they take no work.
fn begin(
    place: &Place,
    request: &mut hyper::Request<hyper::body::Incoming>,
    is_authenticated: bool,
) -> Result<Option<OwnedSemaphorePermit>, Refusal> {
    let path = request.uri().path();
    let role = match path {
        "/livez" | "/readyz" | "/stopz" | UPGRADE_PATH => return Ok(None),
        path if path.starts_with("/console") => return Ok(None),
        "/metrics" | "/v1/backup" | "/v1/backup/confirm" => Role::Operator,
        path if path.starts_with("/v1/cluster") || path.starts_with("/v1/credentials") => {
            Role::Operator
        }
        _ => Role::Client,
    };
    let holds = ["/v1/complete", "/v1/extend", "/v1/release", "/v1/abandon", "/v1/withdraw"]
        .contains(&path.trim_end_matches("_all"));
    match place.take(role, is_authenticated) {
        Err(_) if holds => {}
        Err(refusal) if path == "/v1/batch" => {
            drop(request.extensions_mut().insert(routes::NoPlace(refusal)))
        }
        taken => taken?,
    }
    Ok(place.requests().try_acquire_owned().ok())
}
