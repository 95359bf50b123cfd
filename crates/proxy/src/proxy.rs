//! A proxy from its start to its drain, and the way of a request through it.

use std::sync::Arc;
use std::time::Duration;

use http::header::HOST;
use http::{HeaderValue, Method, Request, Response};
use parking_lot::{Mutex, RwLock};
use tenure_client::{Client, Invalid};
use tenure_idempotency::IdempotencyLayer;
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::admin;
use crate::body::Body;
use crate::covered::Covered;
use crate::fields::{self, Caller};
use crate::listen::{self, CallerTls, Slot};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::routes::{self, Pattern};
use crate::settings::{Route, Settings};
use crate::upstream::Upstream;

/// Time for connections to end by themselves in a drain. Streams may never do so.
const GRACE: Duration = Duration::from_secs(10);
/// Time to send the responses of the last covered requests.
const FLUSH: Duration = Duration::from_secs(1);

/// A reverse proxy before one upstream. Clones share everything.
#[derive(Debug, Clone)]
pub struct Proxy {
    table: Arc<RwLock<Arc<Table>>>,
    /// Also those from before a reload, whose requests may still run.
    layers: Arc<Mutex<Vec<IdempotencyLayer>>>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) drain: Arc<CancellationToken>,
}

/// What is made of the settings.
#[derive(Debug)]
struct Table {
    upstream: Upstream,
    tls: Option<CallerTls>,
    routes: Vec<(Pattern, Covered)>,
}

impl Table {
    fn new(settings: Settings, client: &Client, metrics: &Metrics) -> Result<Self, Invalid> {
        if settings.upstream.path != "/" {
            return Err(Invalid::argument(
                "upstream",
                "must have no path: paths are not rewritten",
            ));
        }
        let upstream_tls = settings.upstream_tls.as_ref();
        let upstream = Upstream::new(settings.upstream, upstream_tls)?;
        let mut routes: Vec<(Pattern, Covered)> = Vec::new();
        let mut add = |route: Route| {
            let pattern = Pattern::new(&route.methods, &route.path)?;
            if routes.iter().any(|(other, _)| other.collides_with(&pattern)) {
                let reason = format!("{:?} has two routes for one method", route.path);
                return Err(Invalid::argument("path", reason));
            }
            let (path, client, upstream) = (pattern.path(), client.clone(), upstream.clone());
            let covered = Covered::new(route, path, client, upstream, upstream_tls, metrics)?;
            routes.push((pattern, covered));
            Ok(())
        };
        for mut route in settings.routes {
            let label = route.label.take();
            add(route).map_err(|why| match label {
                Some(label) => Invalid::argument(label, why.to_string()),
                None => why,
            })?;
        }
        Ok(Self { upstream, tls: settings.tls, routes })
    }

    fn layers(&self) -> impl Iterator<Item = IdempotencyLayer> {
        self.routes.iter().map(|(_, covered)| covered.layer.clone())
    }
}

impl Proxy {
    /// Checks the settings. It connects to nothing yet.
    ///
    /// # Errors
    /// [`Invalid`], which names the setting.
    pub fn new(client: &Client, settings: Settings) -> Result<Self, Invalid> {
        let metrics = Metrics::new();
        let table = Table::new(settings, client, &metrics)?;
        Ok(Self {
            layers: Arc::new(Mutex::new(table.layers().collect())),
            table: Arc::new(RwLock::new(Arc::new(table))),
            metrics: Arc::new(metrics),
            drain: Arc::default(),
        })
    }

    /// Uses another client and other settings for later requests.
    ///
    /// # Errors
    /// As [`Proxy::new`]. Then the old settings stay.
    pub fn reload(&self, client: &Client, settings: Settings) -> Result<(), Invalid> {
        let table = Table::new(settings, client, &self.metrics)?;
        self.layers.lock().extend(table.layers());
        *self.table.write() = Arc::new(table);
        Ok(())
    }

    /// Serves at most `connections` callers, and probes and metrics on `admin`. After `stop` it takes
    /// no more, and returns when the covered requests have ended and are recorded.
    ///
    /// # Dropping
    /// Covered requests may run again.
    pub async fn serve(
        &self,
        callers: TcpListener,
        connections: usize,
        admin: Option<TcpListener>,
        stop: impl Future<Output = ()>,
    ) {
        let _admin = admin.map(|listener| {
            let served =
                admin::listen(listener, Arc::clone(&self.metrics), self.drain.child_token());
            AbortOnDropHandle::new(tokio::spawn(served))
        });
        let open = TaskTracker::new();
        tokio::select! {
            never = listen::listen(callers, connections, self, &open) => match never {},
            () = stop => {}
        }
        self.drain.cancel();
        open.close();
        let _ = timeout(GRACE, open.wait()).await;
        let layers = self.layers.lock().clone();
        for layer in layers {
            layer.drain().await;
        }
        let _ = timeout(FLUSH, open.wait()).await;
    }

    pub(crate) fn tls(&self) -> Option<CallerTls> {
        self.table.read().tls.clone()
    }

    pub(crate) async fn answer(
        &self,
        request: Request<Body>,
        caller: Caller,
        slot: Arc<Slot>,
    ) -> Response<Body> {
        let table = Arc::clone(&self.table.read());
        let answered = self.route(&table, request, caller, slot).await;
        answered.unwrap_or_else(Problem::response)
    }

    async fn route(
        &self,
        table: &Table,
        mut request: Request<Body>,
        caller: Caller,
        slot: Arc<Slot>,
    ) -> Result<Response<Body>, Problem> {
        let target = request.uri().path_and_query().filter(|_| request.method() != Method::CONNECT);
        let target = target.ok_or(Problem::TargetInvalid)?.clone();
        // The host of an absolute target replaces the field (RFC 9112 section 3.2.2).
        if let Some(Ok(host)) =
            request.uri().authority().map(|host| HeaderValue::from_str(host.as_str()))
        {
            request.headers_mut().insert(HOST, host);
        }
        *request.uri_mut() = target.into();
        let upgrade = fields::inbound(request.headers_mut(), caller);
        let found = routes::find(&table.routes, request.method(), request.uri().path())?;
        if let Some((pattern, covered)) = found
            && let Some(method) = pattern.method(request.method())
            && !covered.lets_pass(request.headers())
        {
            *request.method_mut() = method.clone();
            return Ok(Box::pin(covered.answer(request, &self.metrics)).await);
        }
        self.metrics.passed.inc();
        match upgrade {
            Some(protocol) => Box::pin(table.upstream.upgrade(request, protocol, slot)).await,
            None => table.upstream.send(request).await,
        }
    }
}
