//! Hands a request to its route.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::header::ALLOW;
use axum::http::{Method, StatusCode};
use axum::response::Response as AxumResponse;
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use tenure_api::Response;

use super::{acquire, batch, check_encoding, complete, extend, router};
use crate::listeners::answers::{method_not_allowed, send};
use crate::listeners::app::App;
use crate::request::origin::Origin;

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
        match (request.method() == Method::POST).then(|| request.uri().path()) {
            Some("/v1/acquire") => acquire(app(), origin, request.into_body()).await,
            Some("/v1/complete") => complete(app(), origin, request.into_body()).await,
            Some("/v1/extend") => extend(app(), origin, request.into_body()).await,
            Some("/v1/batch") => batch(app(), origin, request).await,
            _ => {
                let Ok(response) = self.router.call(request).await;
                if response.status() == StatusCode::METHOD_NOT_ALLOWED {
                    return method_not_allowed(response.headers().get(ALLOW).cloned());
                }
                response
            }
        }
    }
}
