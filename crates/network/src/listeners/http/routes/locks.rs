//! The routes for semaphores, for withdrawing an attempt, and for observing a holder.

use axum::body::Body;
use axum::extract::State;
use axum::response::Response as AxumResponse;
use tenure_api::extension::Extension;
use tenure_api::frame::Ask;
use tenure_api::{Refusal, locks};

use super::{NO_BUDGET, Shared, answer, read, respond};
use crate::listeners::app::App;
use crate::request::budget::Priority;
use crate::request::origin::Origin;

type Parse = fn(&[u8]) -> Result<(Ask, Extension), Refusal>;

pub(super) async fn acquire_slot(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    run(&app, origin, body, Priority::Other, locks::acquire_slot).await
}

pub(super) async fn withdraw(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    run(&app, origin, body, Priority::Holder, locks::withdraw).await
}

pub(super) async fn holder(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    run(&app, origin, body, Priority::Other, locks::holder).await
}

async fn run(
    app: &App,
    origin: Origin,
    body: Body,
    priority: Priority,
    parse: Parse,
) -> AxumResponse {
    let answered = async {
        let (ask, extension) = parse(&read(app, origin, body, priority).await?)?;
        let Some(name) = ask.name().cloned() else { unreachable!("each names one record") };
        let admitted = app.router.admit_extended(ask, Some(extension), NO_BUDGET, origin)?;
        respond(app, admitted, move |reply, details| locks::response(&name, &reply, &details)).await
    };
    answer(answered.await)
}
