//! The connections of callers: their limits, TLS, and their end.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use http::header::CONNECTION;
use http::{HeaderValue, Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use prometheus_client::metrics::gauge::Gauge;
use socket2::{SockRef, TcpKeepalive};
use tenure_idempotency::IDEMPOTENCY_KEY;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;
use tracing::{debug, warn};

use crate::body::Body;
use crate::cors::CrossOrigin;
use crate::fields::Caller;
use crate::problem::Problem;
use crate::shared::Shared;
use crate::table::Way;
use crate::target::{Escaping, HEAD_BYTES};
use crate::tls::CallerTls;

/// Time for the handshake of TLS, and for a connection over the limit to get its refusal.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Time for the head of a request, and the longest pause between two. Load balancers keep an idle
/// connection for a minute, and should be the ones who close it.
const HEAD: Duration = Duration::from_secs(75);
/// Most connections over the limit that are being told so. Further ones are closed.
const REFUSALS: usize = 128;
/// Pause after a connection could not be accepted, as for want of descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// What the requests of a connection share. A tunnel keeps it after its upgrade.
#[derive(Debug)]
struct Connection {
    proxy: Arc<Shared>,
    caller: Caller,
    /// Without one, the first request is refused.
    slot: Option<Slot>,
}

/// Counts a connection against the limit, and makes a drain wait for it.
#[derive(Debug)]
struct Slot {
    _permit: OwnedSemaphorePermit,
    _drain: TaskTrackerToken,
    open: Gauge,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.open.dec();
    }
}

pub(crate) async fn accept(listener: &TcpListener) -> (TcpStream, SocketAddr) {
    loop {
        match listener.accept().await {
            Ok(accepted) => return accepted,
            Err(error) => warn!(%error, "a connection cannot be accepted"),
        }
        sleep(PAUSE).await;
    }
}

/// Serves callers until it is dropped. Their connections go on in `connections`.
pub(crate) async fn listen(
    listener: TcpListener,
    limit: usize,
    proxy: &Arc<Shared>,
    connections: &TaskTracker,
) -> Infallible {
    let slots = Arc::new(Semaphore::new(limit.min(Semaphore::MAX_PERMITS)));
    let refusals = Arc::new(Semaphore::new(REFUSALS));
    loop {
        let (stream, peer) = accept(&listener).await;
        let proxy = Arc::clone(proxy);
        if let Ok(permit) = Arc::clone(&slots).try_acquire_owned() {
            let open = proxy.metrics.connections.clone();
            open.inc();
            let slot = Slot { _permit: permit, _drain: connections.token(), open };
            tokio::spawn(connect(stream, peer, proxy, Some(slot)));
            continue;
        }
        proxy.metrics.refused_connections.inc();
        if let Ok(permit) = Arc::clone(&refusals).try_acquire_owned() {
            connections.spawn(async move {
                let _permit = permit;
                let _ = timeout(HANDSHAKE, connect(stream, peer, proxy, None)).await;
            });
        }
    }
}

async fn connect(stream: TcpStream, peer: SocketAddr, proxy: Arc<Shared>, slot: Option<Slot>) {
    // Without it, small answers are only slower.
    let _ = stream.set_nodelay(true);
    // A quiet stream has no time limit, so a caller that has vanished would keep its slot.
    let _ = SockRef::from(&stream).set_tcp_keepalive(&TcpKeepalive::new().with_time(HEAD));
    let tls = proxy.table().tls.clone();
    let connection = Connection { proxy, caller: Caller::new(peer.ip(), tls.is_some()), slot };
    let Some(CallerTls(config)) = tls else {
        return Box::pin(serve(stream, connection)).await;
    };
    let accepted = timeout(HANDSHAKE, Box::pin(TlsAcceptor::from(config).accept(stream))).await;
    match accepted.unwrap_or_else(|late| Err(late.into())) {
        Ok(stream) => Box::pin(serve(stream, connection)).await,
        Err(error) => debug!(%peer, %error, "a handshake has failed"),
    }
}

async fn answer(
    connection: Arc<Connection>,
    mut request: Request<Body>,
) -> Result<Response<Body>, Infallible> {
    let Connection { proxy, caller, slot } = &*connection;
    let (table, metrics) = (proxy.table(), &proxy.metrics);
    let way = match slot {
        Some(_) => table.route(&mut request, caller),
        None => Err(Problem::TooManyConnections),
    };
    let cross_origin = match &way {
        Ok(Way::Covered(covered, _)) => CrossOrigin::of(&request, &covered.key_header),
        _ => CrossOrigin::of(&request, &IDEMPOTENCY_KEY),
    };
    // The larger futures are boxed, because this one is moved for each request.
    let sent = match way {
        Ok(Way::Covered(covered, others)) => {
            Ok(Box::pin(covered.answer(request, &others, metrics)).await)
        }
        Ok(Way::Upgrade(protocol)) => {
            metrics.passed.inc();
            Box::pin(table.upstream.upgrade(request, protocol, Arc::clone(&connection))).await
        }
        Ok(Way::Through) => {
            metrics.passed.inc();
            table.upstream.send(request).await
        }
        Err(problem) => Err(problem),
    };
    let mut response = sent.unwrap_or_else(Problem::response);
    if let Some(cross_origin) = cross_origin {
        cross_origin.allow(&mut response);
    }
    // Callers move to another proxy before this one closes their idle connections.
    if slot.is_none() || proxy.is_unready.load(Ordering::Relaxed) {
        response.headers_mut().entry(CONNECTION).or_insert(HeaderValue::from_static("close"));
    }
    Ok(response)
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static, shared: Connection) {
    let (drain, peer) = (shared.proxy.drain.child_token(), shared.caller.address);
    let shared = Arc::new(shared);
    let (stream, raw_targets) = Escaping::new(stream);
    let service = service_fn(move |mut request: Request<Incoming>| {
        raw_targets.attach(&mut request);
        answer(Arc::clone(&shared), request.map(Body::of_caller))
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(HEAD).max_buf_size(HEAD_BYTES);
    // The buffer's limit alone passes a larger head that arrives in one read.
    http.max_header_size(HEAD_BYTES);
    let mut connection = pin!(http.serve_connection(TokioIo::new(stream), service).with_upgrades());
    let ended = tokio::select! {
        biased;
        ended = &mut connection => ended,
        () = drain.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        debug!(%peer, %error, "connection closed");
    }
}
