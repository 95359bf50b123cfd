//! What each HTTP request must pass before its route: no foreign web page may send it, and its
//! caller may not try credentials without end.

use std::net::IpAddr;
use std::time::Duration;

use axum::extract::Request;
use axum::http::header::{AUTHORIZATION, EXPECT, HOST, ORIGIN};
use axum::http::{Extensions, HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::Response as AxumResponse;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Body as _;
use tenure_api::body::HTTP_BODY_BYTES;
use tenure_api::gateway::UPGRADE_PATH;
use tenure_api::{Refusal, Response, TraceParent};
use tenure_state_machine::access::{ClusterVerb, Need};
use tokio::time::timeout;

use crate::listeners::app::App;
use crate::listeners::http::answers::send;
use crate::listeners::http::routes::Routes;
use crate::listeners::native::intake::UNAUTHENTICATED;
use crate::request::origin::{Authority, Origin, Reach};
use crate::router::logins::Login;

/// Largest body that is read before the caller's credential has counted, in bytes.
const UNAUTHENTICATED_BYTES: u64 = UNAUTHENTICATED as u64;
/// Time for the rest of a refused request to arrive.
const DISCARD: Duration = Duration::from_secs(2);
/// A client forbids forwarding with this header.
const NO_FORWARD: &str = "x-no-forward";
/// The header with the HTTP address of the leader.
const LEADER: HeaderName = HeaderName::from_static("x-tenure-leader");
/// The header with the region of this node.
const REGION: HeaderName = HeaderName::from_static("x-tenure-region");
/// The header with the caller's span in a request, and with this node's span in an answer.
const TRACE: HeaderName = HeaderName::from_static(TraceParent::HEADER);
/// With this header a browser says which page has caused a request.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

impl Origin {
    /// The origin of an HTTP request with these headers.
    pub(super) fn of(headers: &HeaderMap, from: IpAddr, app: &App) -> Self {
        let forbids = headers.get(NO_FORWARD).is_some_and(|value| value.as_bytes() == b"1");
        let reach = if forbids { Reach::ThisNode } else { Reach::Cluster };
        let parent = headers.get(TRACE).and_then(|value| TraceParent::read(value.as_bytes()));
        let span = app.router.monitor.sample(parent, false);
        let authority = app.security.authority(headers.get(AUTHORIZATION));
        Self { reach, authority, from: Some(from), span }
    }

    /// The origin that the port has noted with a request.
    pub(super) fn noted(noted: &Extensions) -> Self {
        let (reach, authority) = (Reach::ThisNode, Authority::Client(None));
        noted.get().copied().unwrap_or(Self { reach, authority, from: None, span: None })
    }
}

/// Refuses requests that a web page of another site may have sent. Adds the address of the leader
/// and the region of this node to each answer.
pub(crate) async fn guard(app: &App, request: Request, next: &Routes) -> AxumResponse {
    let span = Origin::noted(request.extensions()).span;
    let is_known = |name: &str| {
        app.config.hosts.iter().any(|known| known.eq_ignore_ascii_case(name))
            || app.security.has_name(name)
    };
    let detail = forbidden(request.headers(), is_known).or_else(|| other_site(&request));
    let mut response = match detail {
        // Load balancers send any Host. The answer has no data, and does not name the leader then.
        Some(_) if ["/livez", "/readyz", "/stopz"].contains(&request.uri().path()) => {
            return next.run(request).await;
        }
        Some(detail) => send(Response::forbidden(detail)),
        None => log_in(app, request, next).await,
    };
    if let Some(Ok(span)) = span.map(|span| HeaderValue::try_from(span.own.to_string())) {
        response.headers_mut().insert(TRACE, span);
    }
    let leader = match app.router.named_leader() {
        Some(leader) => Some(leader.http),
        None => app.time.present().map(|_| app.config.address.http.clone()),
    };
    if let Some(leader) = leader.and_then(|leader| HeaderValue::from_str(&leader).ok()) {
        response.headers_mut().insert(LEADER, leader);
    }
    if let Some(region) = &app.config.region
        && let Ok(region) = HeaderValue::from_str(region.as_str())
    {
        response.headers_mut().insert(REGION, region);
    }
    response
}

/// Answers a request unless its caller has to pause after failed logins.
async fn log_in(app: &App, request: Request, next: &Routes) -> AxumResponse {
    let Origin { authority, from, .. } = Origin::noted(request.extensions());
    let from = from.unwrap_or(IpAddr::from([0, 0, 0, 0]));
    let path = request.uri().path();
    // After an upgrade the credential comes in the handshake, and each request is checked.
    let is_guarded = (path.starts_with("/v1/") && path != UPGRADE_PATH)
        || (path == "/metrics" && !app.config.open_metrics);
    let login = Login::new(&app.logins, from, authority);
    let Some(login) = login.filter(|_| is_guarded) else {
        return next.run(request).await;
    };
    let is_small =
        request.body().size_hint().upper().is_some_and(|bytes| bytes <= UNAUTHENTICATED_BYTES);
    let need = cluster_need(path);
    let may_use =
        || login.is_authenticated() && app.router.gate.check(need.as_ref(), authority).is_ok();
    // A large body is read only for a caller whose credential counts, and allows the route.
    let checked = if is_small || may_use() {
        login.check()
    } else {
        app.router.authenticate_for(&login, need).await
    };
    if let Err(refusal) = checked {
        if refusal == Refusal::Unauthenticated {
            login.failed();
        }
        discard(request).await;
        return send(Response::refused(&refusal));
    }
    let response = next.run(request).await;
    if response.status() == StatusCode::UNAUTHORIZED {
        login.failed();
    }
    response
}

/// The permission for a route that has a body, if it does not depend on that body.
fn cluster_need(path: &str) -> Option<Need<'static>> {
    Some(Need::Cluster(match path.split('/').nth(2)? {
        "credentials" | "backup" => ClusterVerb::Admin,
        "cluster" | "quotas" | "policies" | "purge" => ClusterVerb::Operate,
        _ => return None,
    }))
}

/// Reads the body of a refused request and forgets it. If the connection were closed before that,
/// TCP would reset it, and a client that still sends would not see the refusal. A client that waits
/// for the permission to send has sent nothing.
async fn discard(request: Request) {
    if request.headers().contains_key(EXPECT) {
        return;
    }
    let mut body = Limited::new(request.into_body(), HTTP_BODY_BYTES);
    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
    drop(timeout(DISCARD, rest).await);
}

/// Why a request may come from a foreign web page. None if it cannot. A browser sends the `Origin`
/// of the page and the `Host` that the page has called. A page of another site has another origin.
/// If it has pointed its own host name at this node (DNS rebinding), that name is not one of this
/// node's hosts. A request without a `Host` is not a browser's.
fn forbidden(headers: &HeaderMap, is_known: impl Fn(&str) -> bool) -> Option<&'static str> {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    if headers.contains_key(HOST) && !host.is_some_and(|host| is_own_host(host, is_known)) {
        return Some("the Host is not an IP address, not localhost, and not configured in --hosts");
    }
    let origin = headers.get(ORIGIN)?;
    let own = host.zip(origin.to_str().ok()).is_some_and(|(host, origin)| {
        let origin = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
        origin.is_some_and(|origin| origin.eq_ignore_ascii_case(host))
    });
    (!own).then_some("the Origin is not this node's own")
}

/// A browser sends no `Origin` for images, scripts and links. Other sites may link to the console,
/// whose files have no data.
fn other_site(request: &Request) -> Option<&'static str> {
    let site = request.headers().get(FETCH_SITE)?;
    let is_console = ["/console", "/console/"].contains(&request.uri().path());
    let is_allowed = site == "same-origin" || site == "none" || is_console;
    (!is_allowed)
        .then_some("Sec-Fetch-Site says that a page of another origin has sent the request")
}

fn is_own_host(host: &str, is_known: impl Fn(&str) -> bool) -> bool {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || is_known(name)
        || name.strip_suffix('.').is_some_and(is_known)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(host: &str, origin: Option<&str>) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().unwrap());
        if let Some(origin) = origin {
            headers.insert(ORIGIN, origin.parse().unwrap());
        }
        headers
    }

    #[test]
    fn a_web_page_of_another_origin_cannot_use_a_node() {
        let is_known = |name: &str| name.eq_ignore_ascii_case("tenure.internal");
        let allowed = |host: &str, origin| forbidden(&headers(host, origin), is_known).is_none();
        assert!(allowed("127.0.0.1:7601", None));
        assert!(allowed("[::1]:7601", None));
        assert!(allowed("localhost", None));
        assert!(allowed("Tenure.Internal:80", None));
        assert!(allowed("tenure.internal.:80", None));
        assert!(allowed("127.0.0.1:7601", Some("http://127.0.0.1:7601")));
        assert!(!allowed("127.0.0.1:7601", Some("http://127.0.0.1:8000")));
        assert!(!allowed("127.0.0.1:7601", Some("null")));
        assert!(!allowed("evil.example:7601", None));
        assert!(!allowed("127.0.0.1.evil.example", None));
        let mut no_host = HeaderMap::new();
        assert!(forbidden(&no_host, is_known).is_none());
        no_host.insert(ORIGIN, "http://127.0.0.1:7601".parse().unwrap());
        assert!(forbidden(&no_host, is_known).is_some());
    }
}
