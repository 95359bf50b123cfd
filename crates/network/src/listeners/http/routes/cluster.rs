//! The routes that show and change the cluster itself.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, RawQuery, State};
use axum::http::header::{CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response as AxumResponse};
use tenure_api::frame::{Ask, Change, Consistency};
use tenure_api::gateway::CONFIRM_HEADER;
use tenure_api::health::Finding;
use tenure_api::{
    ClusterReport, Fields, Measurements, Refusal, Response, SILENT_MS, Scrubbed, body, query,
};
use tenure_state_machine::access::{ClusterVerb, Need};

use super::{NO_BUDGET, Shared, allow, answer, ask, borrowed, invalid, observe, pairs, read};
use crate::listeners::app::App;
use crate::listeners::http::answers::send;
use crate::maintenance::scrub;
use crate::membership::creation;
use crate::request::budget::Priority;
use crate::request::origin::Origin;

/// The header with this node's RPC address.
const RPC: HeaderName = HeaderName::from_static("x-tenure-rpc");

/// Time for a majority to confirm the leader. An election fits into it.
const CONFIRM: Duration = Duration::from_millis(SILENT_MS);

pub(super) async fn status(
    State(app): Shared,
    origin: Origin,
    RawQuery(query): RawQuery,
) -> AxumResponse {
    let answered = async {
        observe(&app, origin)?;
        // This route has always ignored parameters that it does not know.
        let mut pairs = pairs(query.as_deref());
        pairs.retain(|(name, _)| name == "consistency");
        if !pairs.is_empty() && query::consistency(borrowed(&pairs))? == Consistency::Linearizable {
            // The smallest request that needs a read index.
            app.router.ask(Ask::Grants, CONFIRM, origin).await?;
            app.board.wait_for_verdict().await;
        }
        let mut status = app.members.status();
        // In Raft a follower hears only its leader. But it asks all members for their reports.
        for member in &mut status.members {
            member.silent_ms = member.silent_ms.or_else(|| app.recorder.silent_ms(member.id));
        }
        let others = status.members.iter().map(|member| member.id).filter(|id| *id != status.id);
        let ms = |id| u32::try_from(app.measured.round_trip(id)?.as_millis()).ok();
        let round_trips = others.filter_map(|id| Some((id, ms(id)?))).collect();
        // A leader also counts as full while its majority has no space.
        let is_full = app.router.gate.disk_full.is_full();
        let mut measured =
            Measurements::new(round_trips, Vec::from_iter(is_full.then_some(status.id)));
        measured.health = app.board.health();
        match &mut measured.health {
            Some(health) => health.findings.extend(hold(&app)),
            None if app.creation.is_awaited() => measured.findings.push(creation::finding()),
            None => measured.findings.extend(app.board.causes().into_iter().chain(hold(&app))),
        }
        measured.warnings = app.board.warnings();
        measured.max_result_size =
            Some(app.router.result_limits.by_scope()).filter(|sizes| !sizes.is_empty());
        let report = ClusterReport::new(status, &app.state.placement(), app.config.insecure);
        Ok(Response::cluster(&report, &measured))
    };
    let mut response = answer(answered.await);
    // A worker may not see the cluster, but has to find the port for native clients.
    if response.status() == StatusCode::FORBIDDEN
        && let Ok(rpc) = HeaderValue::from_str(&app.config.address.rpc)
    {
        response.headers_mut().insert(RPC, rpc);
    }
    response
}

/// The hold after a restore or a recovery, while it lasts.
fn hold(app: &App) -> Option<Finding> {
    let present_ms = app.time.estimate_ms().unwrap_or(0).max(app.state.applied().clock_ms);
    let left_ms = app.state.held_until_ms().map_or(0, |ms| ms.saturating_sub(present_ms));
    let (place, left_ms) = if left_ms > 0 {
        (String::new(), left_ms)
    } else {
        let holds = app.state.scope_holds()?;
        let (scope, left_ms) = holds.left(present_ms).max_by_key(|(_, left_ms)| *left_ms)?;
        (format!(" in the scope {scope:?}"), left_ms)
    };
    let reason = format!(
        "the cluster was restored or recovered, and grants no lease{place} for another {} s",
        left_ms.div_ceil(1000)
    );
    let advice = "wait until the hold ends; stored results are replayed meanwhile";
    Some(Finding::new(None, reason, advice.to_owned()))
}

/// Lets the first nodes begin a new cluster. This node judges the caller, because there is no leader.
pub(super) async fn create(State(app): Shared, origin: Origin) -> AxumResponse {
    let answered = async {
        let allowed =
            app.router.gate.check(Some(&Need::Cluster(ClusterVerb::Admin)), origin.authority);
        let audit = &app.router.audit;
        allowed.inspect_err(|refusal| audit.denied(&origin, "create_cluster", refusal))?;
        app.creation.request(app.config.request_timeout).await?;
        audit.note(&origin, "create_cluster", None, Ok(None));
        Ok(Response::ok(&BTreeMap::from([("outcome", "created")])))
    };
    answer(answered.await)
}

pub(super) async fn add_member(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let node = body::member(&read(&app, origin, body, Priority::Other).await?)?;
        ask(&app, origin, Ask::Change(Change::Add(node))).await
    };
    answer(answered.await)
}

pub(super) async fn relocate(
    State(app): Shared,
    origin: Origin,
    Path(id): Path<String>,
    body: Body,
) -> AxumResponse {
    let answered = async {
        let node = body::address_of(
            body::node_id(&id)?,
            &read(&app, origin, body, Priority::Other).await?,
        )?;
        allow(&app, origin, "add_member", Need::Cluster(ClusterVerb::Operate)).await?;
        // The leader would add an unknown node.
        if !app.members.status().members.iter().any(|member| member.id == node.id) {
            return Err(invalid(Some("id"), "is not a member of this cluster"));
        }
        ask(&app, origin, Ask::Change(Change::Add(node))).await
    };
    answer(answered.await)
}

pub(super) async fn transfer(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let to = body::transfer(&read(&app, origin, body, Priority::Other).await?)?;
        ask(&app, origin, Ask::Change(Change::Transfer { to })).await
    };
    answer(answered.await)
}

pub(super) async fn prefer(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let prefer = body::prefer(&read(&app, origin, body, Priority::Other).await?)?;
        app.router.ask(Ask::Change(Change::Prefer(prefer.clone())), NO_BUDGET, origin).await?;
        Ok(Response::preferred(&prefer))
    };
    answer(answered.await)
}

pub(super) async fn promote(
    State(app): Shared,
    origin: Origin,
    Path(id): Path<String>,
    RawQuery(query): RawQuery,
) -> AxumResponse {
    let answered = async {
        let id = body::node_id(&id)?;
        let now = query::now(borrowed(&pairs(query.as_deref())))?;
        ask(&app, origin, Ask::Change(Change::Promote { id, now })).await
    };
    answer(answered.await)
}

pub(super) async fn remove(
    State(app): Shared,
    origin: Origin,
    Path(id): Path<String>,
) -> AxumResponse {
    let answered = async {
        let id = body::node_id(&id)?;
        ask(&app, origin, Ask::Change(Change::Remove { id })).await
    };
    answer(answered.await)
}

pub(super) async fn finalize(State(app): Shared, origin: Origin) -> AxumResponse {
    answer(ask(&app, origin, Ask::Change(Change::Finalize)).await)
}

pub(super) async fn snapshot(State(app): Shared, origin: Origin) -> AxumResponse {
    let answered = async {
        allow(&app, origin, "snapshot", Need::Cluster(ClusterVerb::Operate)).await?;
        Ok(Response::snapshot(&app.snapshot().await?))
    };
    answer(answered.await)
}

pub(super) async fn scrub(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let index = body::scrub(&read(&app, origin, body, Priority::Other).await?)?;
        allow(&app, origin, "scrub", Need::Cluster(ClusterVerb::Operate)).await?;
        let done = scrub::request(&app.scrubs, &origin, index).await?;
        let (disk, dir) = app.board.disk.clone();
        let copies = app.state.blocking(move |_| Ok(disk.recovery_copies(&dir))).await;
        let copies = copies.iter().flatten().map(|copy| copy.display().to_string()).collect();
        Ok(Response::ok(&Scrubbed { id: app.members.dialler.identity.node_id, done, copies }))
    };
    answer(answered.await)
}

/// Streams a backup. It has an end of its own, and so has the body: an answer that was cut off cannot
/// be taken for a whole one. It has every payload, and the hash of every credential.
pub(super) async fn backup(
    State(app): Shared,
    RawQuery(query): RawQuery,
    origin: Origin,
    headers: HeaderMap,
) -> AxumResponse {
    let will_confirm = headers.get(CONFIRM_HEADER).is_some_and(|value| value == "1");
    let started = async {
        let consistency = query::consistency(borrowed(&pairs(query.as_deref())))?;
        let is_stale = consistency == Consistency::Stale;
        // Only a leader knows that a credential is not revoked. Without one, a caller needs a node's
        // certificate.
        allow(&app, origin, "backup", Need::Cluster(ClusterVerb::Admin)).await?;
        let (parts, clock_ms) = app.backups.write(is_stale, will_confirm).await?;
        app.router.audit.note(&origin, "backup", is_stale.then(|| "stale".to_owned()), Ok(None));
        Ok::<_, Refusal>((parts, (will_confirm && !is_stale).then_some(clock_ms)))
    };
    match started.await {
        Ok((parts, clock_ms)) => (
            clock_ms.map(|clock_ms| [(CONFIRM_HEADER, clock_ms)]),
            [(CONTENT_TYPE, "application/octet-stream"), (X_CONTENT_TYPE_OPTIONS, "nosniff")],
            Body::from_stream(parts),
        )
            .into_response(),
        Err(refusal) => send(Response::refused(&refusal)),
    }
}

/// Only the caller knows whether a backup has reached its disk.
pub(super) async fn confirm_backup(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let body = read(&app, origin, body, Priority::Other).await?;
        let mut fields = Fields::read(&body)?;
        let clock_ms = fields.need_number("clock_ms")?;
        fields.finish()?;
        allow(&app, origin, "backup", Need::Cluster(ClusterVerb::Admin)).await?;
        app.backups.confirm(clock_ms)?;
        Ok(Response::ok(&BTreeMap::from([("clock_ms", clock_ms)])))
    };
    answer(answered.await)
}
