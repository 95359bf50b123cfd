//! Who has sent a request with an `Idempotency-Key` (PX3).

use std::time::Duration;

use bytes::Bytes;
use http::header::{EXPECT, HOST, TRANSFER_ENCODING};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode};
use tenure_client::{ClientTls, Invalid};
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use crate::body::Body;
use crate::fields;
use crate::problem::Problem;
use crate::upstream::{Upstream, Url};

/// Time for the authentication service to answer.
const AUTH: Duration = Duration::from_secs(10);
/// The principal of all callers of a single tenant. Records hold its hash.
const EVERYBODY: &str = "single-tenant";

/// How the proxy learns who a caller is. Each principal has its own keys.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Principal {
    /// From this header field, which a gateway in front has set.
    Header(HeaderName),
    /// From this header field in the answer of an authentication service.
    Auth(Url, HeaderName),
    /// All callers are one.
    SingleTenant,
}

/// Marks the refusal of an authentication service.
#[derive(Debug, Clone)]
pub(crate) struct AuthRefusal;

#[derive(Debug)]
pub(crate) struct Authenticator {
    principal: Principal,
    service: Option<Upstream>,
}

impl Authenticator {
    pub(crate) fn new(principal: Principal, tls: Option<&ClientTls>) -> Result<Self, Invalid> {
        let service = match &principal {
            Principal::Auth(url, _) => Some(Upstream::new(url.clone(), tls)?),
            Principal::Header(name) if ["authorization", "cookie"].contains(&name.as_str()) => {
                let reason = format!(
                    "must not be {name}: after a new login, a retry would run again; use auth_url"
                );
                return Err(Invalid::argument("principal_header", reason));
            }
            Principal::Header(_) | Principal::SingleTenant => None,
        };
        Ok(Self { principal, service })
    }

    /// The principal of a request, if it has one. The error is the answer for its caller.
    pub(crate) async fn identify(&self, request: &Parts) -> Result<Option<String>, Response<Body>> {
        let named = |fields: &HeaderMap, name: &HeaderName| {
            fields::only(fields, name.as_str()).map(str::to_owned)
        };
        match (&self.principal, &self.service) {
            (Principal::Header(name), _) => Ok(named(&request.headers, name)),
            (Principal::Auth(url, name), Some(service)) => {
                Ok(named(ask(service, subrequest(url, name, request)).await?.headers(), name))
            }
            (Principal::Auth(..), None) => Ok(None),
            (Principal::SingleTenant, _) => Ok(Some(EVERYBODY.to_owned())),
        }
    }
}

/// A GET with the caller's header fields, as Traefik and Caddy send it to such a service.
fn subrequest(url: &Url, principal: &HeaderName, request: &Parts) -> Request<Body> {
    let mut asked = Request::new(Body::from(Bytes::new()));
    *asked.uri_mut() = url.path.clone().into();
    let is_dropped = |name: &HeaderName| {
        [&HOST, &TRANSFER_ENCODING, &EXPECT, principal].contains(&name)
            || name.as_str().starts_with("content-")
    };
    let kept = request.headers.iter().filter(|(name, _)| !is_dropped(name));
    *asked.headers_mut() = kept.map(|(name, value)| (name.clone(), value.clone())).collect();
    let target = request.uri.path_and_query().map_or("/", |target| target.as_str());
    let host = fields::only(&request.headers, "host").unwrap_or_default();
    let original = [
        ("x-forwarded-method", request.method.as_str()),
        ("x-forwarded-uri", target),
        ("x-forwarded-host", host),
    ];
    for (name, value) in original {
        let value = HeaderValue::from_str(value).unwrap_or(HeaderValue::from_static(""));
        asked.headers_mut().insert(name, value);
    }
    asked
}

async fn ask(service: &Upstream, request: Request<Body>) -> Result<Response<Body>, Response<Body>> {
    let deadline = Instant::now() + AUTH;
    let Ok(Ok(mut answer)) = timeout_at(deadline, service.send(request)).await else {
        return Err(Problem::AuthUnreachable.response());
    };
    match answer.status() {
        status if status.is_success() => Ok(answer),
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN | StatusCode::TOO_MANY_REQUESTS => {
            answer.extensions_mut().insert(AuthRefusal);
            Err(answer.map(|body| body.until(deadline)))
        }
        status => {
            warn!(%status, "the authentication service neither accepted nor refused a request");
            Err(Problem::AuthFailed.response())
        }
    }
}
