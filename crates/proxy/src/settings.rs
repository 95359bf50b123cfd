//! What a proxy is told.

use std::time::Duration;

use http::Method;
use tenure_client::ClientTls;
use tenure_client::defaults::{LEASE_MS, TTL_MS};
use tenure_idempotency::{REQUEST_BYTES, RUNNING};

use crate::listen::CallerTls;
use crate::principal::Principal;
use crate::upstream::Url;
use crate::webhook::Webhook;

/// Senders of webhooks retry for about three days.
const WEBHOOK_TTL: Duration = Duration::from_secs(7 * 24 * 60 * 60);
/// A sender gives a delivery ten seconds or more.
const WEBHOOK_WAIT: Duration = Duration::from_secs(8);

/// The settings of a [`Proxy`](crate::Proxy).
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Settings {
    /// The service behind the proxy.
    pub upstream: Url,
    /// The CAs of an upstream or an authentication service with `https`. By default those of the
    /// machine.
    pub upstream_tls: Option<ClientTls>,
    /// The certificate that callers are shown. Without one they speak plain HTTP.
    pub tls: Option<CallerTls>,
    /// The requests that run once. The longest path that matches counts.
    pub routes: Vec<Route>,
}

impl Settings {
    /// Settings without TLS.
    #[must_use]
    pub fn new(upstream: Url, routes: Vec<Route>) -> Self {
        Self { upstream, upstream_tls: None, tls: None, routes }
    }
}

/// Where the key of a request comes from.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Mode {
    /// From its `Idempotency-Key`. Each principal has its own keys.
    Key(Principal),
    /// From a signed delivery.
    Webhook(Webhook),
}

/// Requests that run once.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Route {
    /// What the errors of its settings begin with, such as `route 2`.
    pub label: Option<String>,
    /// The start of their records' scopes.
    pub service: String,
    /// Where their keys come from.
    pub mode: Mode,
    /// Their methods.
    pub methods: Vec<Method>,
    /// The first segments of their paths.
    pub path: String,
    /// Whether a request without an `Idempotency-Key` passes through, instead of being refused.
    pub is_optional: bool,
    /// How long a retry waits after this process has died, or after an unknown outcome.
    pub lease: Duration,
    /// How long a response is kept.
    pub ttl: Duration,
    /// How long a duplicate waits for the first response.
    pub wait: Duration,
    /// Time for the upstream's whole response.
    pub timeout: Duration,
    /// Largest body of a request, in bytes.
    pub max_body: usize,
    /// Most requests that run or wait at a time.
    pub max_running: u32,
}

impl Route {
    /// A route for all paths, with the defaults of its mode.
    #[must_use]
    pub fn new(service: String, mode: Mode) -> Self {
        let (methods, ttl, wait) = match mode {
            Mode::Key(_) => {
                (vec![Method::POST, Method::PATCH], Duration::from_millis(TTL_MS), Duration::ZERO)
            }
            Mode::Webhook(_) => {
                (vec![Method::POST, Method::PUT, Method::PATCH], WEBHOOK_TTL, WEBHOOK_WAIT)
            }
        };
        Self {
            label: None,
            service,
            mode,
            methods,
            path: "/".to_owned(),
            is_optional: false,
            lease: Duration::from_millis(LEASE_MS),
            ttl,
            wait,
            timeout: Duration::from_secs(60),
            max_body: REQUEST_BYTES,
            max_running: RUNNING,
        }
    }
}
