//! The routes that show what happened lately. The node that is asked answers them itself.

use std::io;
use std::sync::Arc;

use axum::extract::{RawQuery, State};
use axum::response::Response as AxumResponse;
use serde::Serialize;
use tenure_api::{Cause, Refusal, Response, query};
use tenure_state_machine::access::{Need, Verb};
use tenure_storage::StateStore;
use tokio::time::{Instant, timeout};

use super::{EncodedResponse, NamePath, Shared, allow, answer, borrowed, name, observe, pairs};
use crate::listeners::app::App;
use crate::observe::record;
use crate::request::budget::{MemoryReservation, overloaded};
use crate::request::origin::Origin;
use crate::request::undecided::internal;
use crate::router::catch_up::catch_up;

/// More than a sample takes as JSON, in bytes.
const SAMPLE_BYTES: usize = 1024;

pub(super) async fn of_cluster(
    State(app): Shared,
    RawQuery(query): RawQuery,
    origin: Origin,
) -> AxumResponse {
    let answered = async {
        observe(&app, origin)?;
        let after_ms = query::only_number("after_ms", borrowed(&pairs(query.as_deref())))?;
        let history = app.recorder.after(after_ms.unwrap_or(0));
        let weight = history.samples.len() * SAMPLE_BYTES;
        let reservations = reserve(&app, origin, weight)?;
        let response = app.router.encode(weight, move || Response::ok(&history)).await?;
        Ok(EncodedResponse { reservations, ..response.into() })
    };
    answer(answered.await)
}

/// Needs `list`, because it shows what a listing shows: holders and tokens, and no payloads.
pub(super) async fn of_record(
    State(app): Shared,
    path: NamePath,
    RawQuery(query): RawQuery,
    origin: Origin,
) -> AxumResponse {
    let answered = async {
        let name = name(path)?;
        let before = query::only_number("before", borrowed(&pairs(query.as_deref())))?;
        allow(&app, origin, "history", Need::Scope(name.scope(), Verb::List)).await?;
        catch_up(&app.router).await?;
        let (dates, dated) = (app.dates.agreed().await.ok(), Instant::now());
        let (log, outcomes) = (app.log.clone(), Arc::clone(&app.outcomes));
        let page = move |state: &StateStore| {
            let before = before.unwrap_or(u64::MAX).min(state.applied().index + 1);
            let age_ms = |ms| {
                let (lags, now_ms) = dates.as_ref()?;
                lags.age_ms(now_ms + u64::try_from(dated.elapsed().as_millis()).ok()?, ms)
            };
            Ok(Response::ok(&record::search(&log, &outcomes, &name, before, age_ms)?))
        };
        search(&app, origin, page).await
    };
    answer(answered.await)
}

#[derive(Serialize)]
struct ClusterTime {
    earliest_ms: u64,
    latest_ms: u64,
}

/// The cluster time of a moment in the past. Any credential may ask.
pub(super) async fn cluster_time(
    State(app): Shared,
    RawQuery(query): RawQuery,
    origin: Origin,
) -> AxumResponse {
    let answered = async {
        let arrived = Instant::now();
        let age_ms = query::only_number("age_ms", borrowed(&pairs(query.as_deref())))?;
        let checked = app.router.gate.check(None, origin.authority);
        checked.inspect_err(|refusal| app.router.audit.denied(&origin, "cluster_time", refusal))?;
        app.router.charge(&origin)?;
        catch_up(&app.router).await?;
        let (lags, now_ms) = app.dates.agreed().await?;
        let waited_ms = u64::try_from(arrived.elapsed().as_millis()).unwrap_or(u64::MAX);
        let (earliest_ms, latest_ms) =
            lags.since(now_ms, age_ms.unwrap_or(0).saturating_add(waited_ms));
        Ok(Response::ok(&ClusterTime { earliest_ms, latest_ms }))
    };
    answer(answered.await)
}

/// Runs one page of a search, once this node has all that was acknowledged. One runs at a time.
pub(super) async fn search(
    app: &App,
    origin: Origin,
    page: impl FnOnce(&StateStore) -> io::Result<Response> + Send + 'static,
) -> Result<EncodedResponse, Refusal> {
    catch_up(&app.router).await?;
    let turn = timeout(app.config.request_timeout, Arc::clone(&app.searching).lock_owned()).await;
    let turn = turn.map_err(|_| Refusal::from(Cause::SearchRunning))?;
    let found = app.state.blocking(move |state| {
        let _turn = turn;
        page(state)
    });
    let response = found.await.map_err(|error| internal(&error))?;
    Ok(EncodedResponse {
        reservations: reserve(app, origin, response.body.len())?,
        ..response.into()
    })
}

fn reserve(app: &App, origin: Origin, bytes: usize) -> Result<[MemoryReservation; 2], Refusal> {
    let owner = app.router.gate.owner(origin.authority);
    let reservation = app.router.budget.answers.try_take(bytes, owner);
    let reservation =
        reservation.ok_or_else(|| overloaded("not enough memory for the response"))?;
    Ok([MemoryReservation::default(), reservation])
}
