//! The routes with which an operator ends the lease of a holder.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::response::Response as AxumResponse;
use tenure_api::frame::Ask;
use tenure_api::{Refusal, Response, body};
use tenure_state_machine::access::{ClusterVerb, Need};
use tenure_state_machine::{Command, Release};

use super::{NO_BUDGET, Shared, allow, answer, read};
use crate::listeners::app::App;
use crate::request::budget::Priority;
use crate::request::origin::{Authority, Origin};
use crate::router::catch_up::catch_up;

pub(super) async fn force_release(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    answer(force(app, origin, body, "force_release", Command::Release).await)
}

pub(super) async fn hand_over(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    answer(force(app, origin, body, "hand_over", Command::HandOver).await)
}

/// The steal policies.
pub(super) async fn policies(State(app): Shared, origin: Origin) -> AxumResponse {
    let answered = async {
        allow(&app, origin, "list_policies", Need::Cluster(ClusterVerb::Operate)).await?;
        catch_up(&app.router).await?;
        Ok(Response::policies(&app.state.policies()))
    };
    answer(answered.await)
}

/// The body names the token that the operator has seen, so a later holder is never hit.
async fn force(
    app: Arc<App>,
    origin: Origin,
    body: Body,
    what: &'static str,
    command: fn(Release) -> Command,
) -> Result<Response, Refusal> {
    let (release, reason) = body::with_reason(&read(&app, body, Priority::Other).await?)?;
    allow(&app, origin, what, Need::Cluster(ClusterVerb::Operate)).await?;
    // In a task of its own, so that a caller cannot avoid the audit by hanging up.
    let forced = tokio::spawn(async move {
        let name = release.name.clone();
        let ask = Ask::Command { command: command(release), wait_ms: 0 };
        // An operator need not be allowed to run actions in the scope.
        let as_node = Origin { authority: Authority::Full, ..origin };
        let answered = app.router.ask(ask, NO_BUDGET, as_node).await;
        let reply = answered.map(|answered| answered.reply.via(answered.via));
        app.router.audit.forced(&origin, what, &name, reason, reply.as_ref());
        Ok(Response::reply(&reply?, ""))
    });
    forced.await.unwrap_or(Err(Refusal::OutcomeUnknown))
}
