//! What is made of the settings, and the way of a request through it.

use std::time::Duration;

use http::header::HOST;
use http::{HeaderValue, Method, Request};
use http_body::Body as _;
use tenure_client::{Client, Invalid};
use tokio_util::sync::CancellationToken;

use crate::body::Body;
use crate::covered::Covered;
use crate::fields::{self, Caller};
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::routes::{self, Kind, Pattern};
use crate::settings::{Mode, Route, Settings};
use crate::tls::CallerTls;
use crate::upstream::Upstream;

/// Where a request goes.
pub(crate) enum Way<'a> {
    /// The route that handles it, and other signed routes that the upstream may take it for.
    Covered(&'a Covered, Vec<&'a Covered>),
    /// The request passes through, and asks for this protocol.
    Upgrade(HeaderValue),
    Through,
}

/// The routes and the upstream, until a reload replaces them.
#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) upstream: Upstream,
    pub(crate) tls: Option<CallerTls>,
    pub(crate) drain_delay: Duration,
    /// `None` for a route that passes through.
    routes: Vec<(Pattern, Option<Covered>)>,
    /// Cancelled when it is dropped: then no request can reach its layers any more.
    dropped: CancellationToken,
}

impl Drop for Table {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

impl Table {
    pub(crate) fn new(
        settings: Settings,
        client: &Client,
        metrics: &Metrics,
    ) -> Result<Self, Invalid> {
        if settings.upstream.path != "/" {
            return Err(Invalid::argument(
                "upstream",
                "must have no path: paths are not rewritten",
            ));
        }
        let upstream_tls = settings.upstream_tls.as_ref();
        let upstream = Upstream::new(settings.upstream, upstream_tls)?;
        let mut routes: Vec<(Pattern, Option<Covered>)> = Vec::new();
        let mut add = |route: Route| {
            let kind = match route.mode {
                Mode::Key(_) => Kind::Keyed,
                Mode::Webhook(_) => Kind::Signed,
                Mode::PassThrough => Kind::Exception,
            };
            let pattern = Pattern::new(&route.methods, &route.path, kind)?;
            if routes.iter().any(|(other, _)| other.collides_with(&pattern)) {
                let reason = format!("{:?} has two routes for one method", route.path);
                return Err(Invalid::argument("path", reason));
            }
            let (client, upstream) = (client.clone(), upstream.clone());
            let covered = Covered::new(route, &pattern, client, upstream, upstream_tls, metrics)?;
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
        Ok(Self {
            upstream,
            tls: settings.tls,
            drain_delay: settings.drain_delay,
            routes,
            dropped: CancellationToken::new(),
        })
    }

    /// Makes a request the one for the upstream, and finds its way.
    pub(crate) fn route(
        &self,
        request: &mut Request<Body>,
        caller: &Caller,
    ) -> Result<Way<'_>, Problem> {
        if request.uri().path_and_query().is_none() || request.method() == Method::CONNECT {
            return Err(Problem::TargetInvalid);
        }
        // The host of an absolute target replaces the field (RFC 9112 section 3.2.2).
        if let Some(Ok(host)) =
            request.uri().authority().map(|host| HeaderValue::from_str(host.as_str()))
        {
            request.headers_mut().insert(HOST, host);
        }
        let upgrade = fields::inbound(request.headers_mut(), caller);
        let is_read = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method())
            && request.body().is_end_stream();
        let find = if is_read { routes::find } else { routes::find_guarded };
        let found = find(&self.routes, request.method(), request.uri().path())?;
        if let [(pattern, Some(covered)), others @ ..] = found.as_slice()
            && !covered.lets_pass(request.headers())
        {
            if let Some(method) = pattern.method(request.method()) {
                *request.method_mut() = method.clone();
            }
            let others = others.iter().filter_map(|(_, covered)| covered.as_ref());
            return Ok(Way::Covered(covered, others.collect()));
        }
        Ok(upgrade.map_or(Way::Through, Way::Upgrade))
    }

    /// Ends when the requests of its routes have ended and are recorded. It lets new ones run until
    /// the table is dropped or the proxy is `closed`.
    pub(crate) fn drain(&self, closed: CancellationToken) -> impl Future<Output = ()> + use<> {
        let layers: Vec<_> = self
            .routes
            .iter()
            .filter_map(|(_, covered)| Some(covered.as_ref()?.layer.clone()))
            .collect();
        let dropped = self.dropped.clone();
        async move {
            closed.run_until_cancelled(dropped.cancelled()).await;
            for layer in layers {
                layer.drain().await;
            }
        }
    }
}
