//! Hands a request to its route.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::{ALLOW, CONNECTION, CONTENT_LENGTH};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response as AxumResponse;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use tenure_api::Response;
use tenure_state_machine::access::Principal;

use super::{acquire, batch, check_encoding, complete, extend, member, router};
use crate::listeners::app::App;
use crate::listeners::http::answers::{method_not_allowed, send};
use crate::request::origin::{Authority, Origin, Reach};
use crate::security::Security;

/// All routes of a node.
#[derive(Debug, Clone)]
pub(crate) struct Routes {
    app: Arc<App>,
    router: TowerToHyperService<Router>,
}

impl Routes {
    pub(crate) fn new(app: &Arc<App>) -> Self {
        Self { app: Arc::clone(app), router: TowerToHyperService::new(router(Arc::clone(app))) }
    }

    /// The frequent commands go straight to their handlers, because axum's router clones and boxes
    /// several services for each request. Its errors are answered in the format of this API.
    pub(crate) async fn run(&self, request: Request) -> AxumResponse {
        if let Err(refusal) = check_encoding(request.uri()) {
            return send(Response::refused(&refusal));
        }
        let (app, origin) = (|| State(Arc::clone(&self.app)), Origin::noted(request.extensions()));
        let response = match (request.method() == Method::POST).then(|| request.uri().path()) {
            Some("/v1/acquire") => acquire(app(), origin, request.into_body()).await,
            Some("/v1/complete") => complete(app(), origin, request.into_body()).await,
            Some("/v1/extend") => extend(app(), origin, request.into_body()).await,
            Some("/v1/batch") => batch(app(), origin, request).await,
            _ => match member::need(request.method(), request.uri().path()) {
                Some(need) => {
                    Box::pin(member::answer(&self.app, need, request, |request| {
                        self.route(request)
                    }))
                    .await
                }
                None => self.route(request).await,
            },
        };
        self.with_cause(response)
    }

    fn with_cause(&self, mut response: AxumResponse) -> AxumResponse {
        let has_no_leader = response.extensions_mut().remove::<super::NoLeader>().is_some();
        let is_unknown = response.status() == StatusCode::GATEWAY_TIMEOUT;
        let cause = has_no_leader.then(|| self.app.router.no_leader_cause()).flatten();
        // Behind a TCP load balancer, the client's pool would use this connection for the retry.
        if cause.is_some() || ((has_no_leader || is_unknown) && self.app.router.is_cut_off()) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        if let Some(cause) = cause {
            *response.body_mut() = Response::refused_for(cause).body.into();
            response.headers_mut().remove(CONTENT_LENGTH);
        }
        response
    }

    /// Answers a request that another node has relayed. None if its route is not one for that.
    pub(crate) async fn run_relayed(
        &self,
        mut request: Request,
        client: Option<Principal>,
        from: Option<IpAddr>,
    ) -> Option<AxumResponse> {
        member::need(request.method(), request.uri().path())?;
        let authority = match self.app.security {
            Security::Open => Authority::Open,
            Security::Secured { .. } => Authority::Client(client),
        };
        let origin = Origin {
            reach: Reach::Cluster,
            authority,
            from,
            ..Origin::noted(request.extensions())
        };
        request.extensions_mut().insert(origin);
        Some(self.route(request).await)
    }

    async fn route(&self, request: Request) -> AxumResponse {
        let Ok(response) = self.router.call(request).await;
        if response.status() == StatusCode::METHOD_NOT_ALLOWED {
            return method_not_allowed(response.headers().get(ALLOW).cloned());
        }
        response
    }
}
