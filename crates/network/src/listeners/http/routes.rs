//! The routes of the HTTP API.

mod cluster;
mod console;
mod credentials;
mod dispatch;
mod find;
mod history;
mod leases;
mod listings;
mod locks;
mod member;
mod native;
mod quotas;
mod replays;
mod stop;

use std::convert::Infallible;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, RawQuery, Request, State};
use axum::http::header::{ACCEPT, VARY};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::Response as AxumResponse;
use axum::routing::{get, post, put};
use futures_util::future::OptionFuture;
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::{Body as _, Frame};
use percent_encoding::percent_decode_str;
use tenure_api::body::{self, HTTP_BODY_BYTES};
use tenure_api::erase::EraseRequest;
use tenure_api::extension::Detail;
use tenure_api::frame::{Ask, Reply};
use tenure_api::{Refusal, Response, query};
use tenure_state_machine::access::{ClusterVerb, Need, Verb};
use tenure_state_machine::{Attempt, ClusterVersion, Command, Name};
use tokio::time::{Instant, timeout};

use crate::listeners::app::App;
use crate::listeners::http::answers::{plain, send, send_held};
use crate::listeners::http::hangup::Incoming;
use crate::observe::exposition::Format;
use crate::request::admitted::Admitted;
use crate::request::budget::{GrowingReservation, Priority, Reservations};
use crate::request::operation::{Completes, Rules};
use crate::request::origin::Origin;
use crate::request::undecided::Undecided;
use crate::request::weight;
use crate::router::Answered;

pub(crate) use dispatch::Routes;

/// Time for a body to arrive.
const BODY: Duration = Duration::from_secs(30);
/// Bytes of a body that need no reservation. Every command without a payload fits.
const FREE: usize = 8 * 1024;
/// HTTP requests have no time budget of their own. This is longer than all limits of the node.
const NO_BUDGET: Duration = Duration::from_secs(24 * 60 * 60);

/// The first cluster version with a secret for names in logs.
const NAME_KEY_SINCE: ClusterVersion = ClusterVersion(3);

type Shared = State<Arc<App>>;

/// Noted with a batch whose connection has got no place. It gets this refusal, unless it comes from
/// holders.
#[derive(Clone)]
pub(super) struct NoPlace(pub(super) Refusal);

const TIMED_OUT: HeaderName = HeaderName::from_static("x-tenure-timed-out");

/// An encoded answer, and the memory that it takes until it is written.
struct EncodedResponse {
    response: Response,
    reservations: Reservations,
    is_timeout: bool,
}

impl From<Response> for EncodedResponse {
    fn from(response: Response) -> Self {
        Self { response, reservations: Reservations::default(), is_timeout: false }
    }
}

fn router(app: Arc<App>) -> Router {
    let record = "/v1/scopes/{scope}/keys/{key}";
    Router::new()
        .route("/v1/acquire", post(acquire))
        .route("/v1/complete", post(complete))
        .route("/v1/release", post(release))
        .route("/v1/abandon", post(abandon))
        .route("/v1/extend", post(extend))
        .route("/v1/acquire_slot", post(locks::acquire_slot))
        .route("/v1/withdraw", post(locks::withdraw))
        .route("/v1/holder", post(locks::holder))
        .route("/v1/acquire_all", post(all))
        .route("/v1/complete_all", post(all))
        .route("/v1/release_all", post(all))
        .route("/v1/abandon_all", post(all))
        .route("/v1/extend_all", post(all))
        .route("/v1/policies", get(leases::policies).post(policy))
        .route("/v1/hand_over", post(leases::hand_over))
        .route("/v1/force_release", post(leases::force_release))
        .route("/v1/force_complete", post(leases::force_complete))
        .route("/v1/wait", post(wait))
        .route("/v1/purge", post(purge))
        .route("/v1/erase", post(erase))
        .route("/v1/batch", post(batch))
        .route("/v1/replays", post(replays::find))
        .route("/v1/native", get(native::upgrade))
        .route("/v1/log-name", post(log_name))
        .route(record, get(get_record))
        .route(&format!("{record}/payload"), get(get_payload))
        .route(&format!("{record}/history"), get(history::of_record))
        .route("/v1/scopes/{scope}/keys", get(listings::of_scope))
        .route("/v1/find", get(find::by_key))
        .route("/v1/records", get(listings::of_all_scopes))
        .route("/v1/cluster", get(cluster::status))
        .route("/v1/cluster/create", post(cluster::create))
        .route("/v1/cluster/history", get(history::of_cluster))
        .route("/v1/cluster/time", get(history::cluster_time))
        .route("/v1/cluster/members", post(cluster::add_member))
        .route("/v1/cluster/members/{id}/address", post(cluster::relocate))
        .route("/v1/cluster/members/{id}/promote", post(cluster::promote))
        .route("/v1/cluster/members/{id}", axum::routing::delete(cluster::remove))
        .route("/v1/cluster/transfer", post(cluster::transfer))
        .route("/v1/cluster/prefer", post(cluster::prefer))
        .route("/v1/cluster/finalize", post(cluster::finalize))
        .route("/v1/cluster/snapshot", post(cluster::snapshot))
        .route("/v1/cluster/scrub", post(cluster::scrub))
        .route("/v1/credentials", get(credentials::list).post(credentials::create))
        .route("/v1/credentials/{id}", put(credentials::declare).delete(credentials::revoke))
        .route("/v1/credentials/{id}/rotate", post(credentials::rotate))
        .route("/v1/grants", get(credentials::grants))
        .route("/v1/quotas", get(quotas::list).post(quotas::set).delete(quotas::remove))
        .route("/v1/backup", get(cluster::backup))
        .route("/v1/backup/confirm", post(cluster::confirm_backup))
        // HAProxy asks with OPTIONS, unless it is told another method.
        .route("/livez", get(livez).options(livez))
        .route("/readyz", get(readyz).options(readyz))
        .route("/stopz", get(stop::check))
        .route("/metrics", get(metrics))
        .route("/openapi.json", get(openapi))
        .merge(console::router())
        .fallback(async || send(Response::not_found()))
        .with_state(app)
}

/// Checks that each `%` begins an escape, and that the decoded text is UTF-8. The decoders that run
/// later would accept a `%` without an escape.
fn check_encoding(uri: &Uri) -> Result<(), Refusal> {
    for text in [uri.path(), uri.query().unwrap_or_default()] {
        let is_escape = |rest: &str| {
            rest.get(..2).is_some_and(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
        };
        let is_escaped = text.split('%').skip(1).all(is_escape);
        if !is_escaped || percent_decode_str(text).decode_utf8().is_err() {
            return Err(invalid(None, "the path or the query is not percent-encoded UTF-8"));
        }
    }
    Ok(())
}

/// Marks the response for a [`Refusal::NoLeader`], so that [`Routes`] can name its cause.
#[derive(Clone)]
struct NoLeader;

fn answer(answered: Result<impl Into<EncodedResponse>, Refusal>) -> AxumResponse {
    if let Err(refusal @ Refusal::NoLeader) = &answered {
        let mut response = send(Response::refused(refusal));
        response.extensions_mut().insert(NoLeader);
        return response;
    }
    let encoded = answered.map_or_else(|refusal| Response::refused(&refusal).into(), Into::into);
    let mut response = send_held(encoded.response, encoded.reservations);
    if encoded.is_timeout {
        response.headers_mut().insert(TIMED_OUT, HeaderValue::from_static("true"));
    }
    response
}

fn fresh_attempt() -> Attempt {
    // `Uuid::new_v4` would make a system call for each acquire of a batch. A node never forks.
    let id = uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
    // A UUID is within all limits of an attempt.
    Attempt::new(id).unwrap_or_else(|_| unreachable!())
}

fn invalid(field: Option<&str>, reason: &str) -> Refusal {
    let field = field.map(str::to_owned);
    Refusal::InvalidArgument { field, reason: reason.to_owned() }
}

/// A whole body, and its memory reservation.
struct ReceivedBody {
    bytes: Vec<u8>,
    reservation: GrowingReservation,
}

impl Deref for ReceivedBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads the whole body, within the limits on size, time and memory.
async fn read(
    app: &App,
    origin: Origin,
    body: Body,
    priority: Priority,
) -> Result<ReceivedBody, Refusal> {
    let received = timeout(BODY, collect(app, origin, body, priority)).await;
    received.unwrap_or_else(|_| Err(invalid(None, "the body did not arrive in time")))
}

/// Reads the commands of a batch. Decoding them is expensive, so large batches take turns.
async fn read_batch(
    app: &App,
    origin: Origin,
    body: Body,
    priority: Priority,
) -> Result<Vec<Result<Command, Refusal>>, Refusal> {
    let received = read(app, origin, body, priority).await?;
    app.router.budget.decoders.wait(received.len()).await;
    body::batch(&received, fresh_attempt)
}

/// A large body waits for a reservation. Until then, the rest of it stays in the socket.
async fn collect(
    app: &App,
    origin: Origin,
    body: Body,
    priority: Priority,
) -> Result<ReceivedBody, Refusal> {
    let mut body = Limited::new(body, HTTP_BODY_BYTES);
    let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    let most = announced.unwrap_or(HTTP_BODY_BYTES).min(HTTP_BODY_BYTES);
    let mut received =
        ReceivedBody { bytes: Vec::new(), reservation: GrowingReservation::default() };
    while let Some(frame) = body.frame().await {
        let data = match frame.map(Frame::into_data) {
            Ok(Ok(data)) => data,
            // This API has no trailers.
            Ok(Err(_)) => continue,
            Err(error) if error.is::<LengthLimitError>() => {
                let limit = u64::try_from(HTTP_BODY_BYTES).unwrap_or(u64::MAX);
                // Only one byte more than the limit was read, so the real size is not known.
                return Err(Refusal::PayloadTooLarge { limit, size: limit + 1 });
            }
            Err(_) => return Err(invalid(None, "the body is incomplete")),
        };
        let size = received.bytes.len() + data.len();
        if size > FREE {
            let deadline = Instant::now() + app.config.request_timeout;
            let arriving = &app.router.budget.arriving;
            let owner = app.router.gate.owner(origin.authority);
            arriving.grow(&mut received.reservation, size, most, priority, owner, deadline).await?;
        }
        received.bytes.extend_from_slice(&data);
    }
    Ok(received)
}

impl FromRequestParts<Arc<App>> for Origin {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &Arc<App>) -> Result<Self, Infallible> {
        Ok(Self::noted(&parts.extensions))
    }
}

/// Checks that the caller may see this node, by what the node itself knows.
fn observe(app: &App, origin: Origin) -> Result<(), Refusal> {
    let need = Need::Cluster(ClusterVerb::Observe);
    let checked = app.router.gate.check(Some(&need), origin.authority);
    checked.inspect_err(|refusal| app.router.audit.denied(&origin, "observe", refusal))
}

async fn encode(
    app: &App,
    answered: Answered,
    encode: impl FnOnce(Reply) -> Response + Send + 'static,
) -> Result<EncodedResponse, Refusal> {
    let Answered { reply, via, reservations, .. } = answered;
    let response = app.router.encode(weight::reply(&reply), move || encode(reply.via(via))).await?;
    Ok(EncodedResponse { reservations, ..response.into() })
}

/// Runs a request, and encodes its reply. Its completes count even if the future is never polled.
fn respond(
    app: &App,
    admitted: Admitted,
    response: impl FnOnce(Reply, Vec<Detail>) -> Response + Send + 'static,
) -> impl Future<Output = Result<EncodedResponse, Refusal>> {
    let (deadline, answered) = (admitted.deadlines.answer, app.router.run(admitted));
    async move {
        let mut answered = match answered.await {
            Err(refusal) if app.router.is_timeout(&refusal, deadline) => {
                let unknown = Response::refused(&refusal).into();
                return Ok(EncodedResponse { is_timeout: true, ..unknown });
            }
            answered => answered?,
        };
        let details = std::mem::take(&mut answered.details);
        encode(app, answered, |reply| response(reply, details)).await
    }
}

async fn ask(app: &App, origin: Origin, ask: Ask) -> Result<EncodedResponse, Refusal> {
    let admitted = app.router.admit(ask, NO_BUDGET, origin)?;
    respond(app, admitted, |reply, details| Response::reply_with(&reply, &details)).await
}

async fn command(app: &App, origin: Origin, command: Command) -> Result<EncodedResponse, Refusal> {
    ask(app, origin, Ask::Command { command, wait_ms: 0 }).await
}

async fn acquire(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    answer(
        async {
            // The body's memory is released before the wait.
            let (acquire, wait_ms) =
                body::acquire(&read(&app, origin, body, Priority::Other).await?, fresh_attempt)?;
            let command = Command::Acquire(acquire);
            ask(&app, origin, Ask::Command { command, wait_ms }).await
        }
        .await,
    )
}

/// Defines handlers for commands whose body has nothing but the command.
macro_rules! commands {
    ($($handler:ident: $read:ident => $command:path, $priority:ident);*) => {$(
        async fn $handler(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
            let answered = async {
                let parsed = body::$read(&read(&app, origin, body, Priority::$priority).await?)?;
                command(&app, origin, $command(parsed)).await
            };
            answer(answered.await)
        }
    )*};
}
commands!(
    complete: complete => Command::Complete, Holder;
    release: release => Command::Release, Holder;
    abandon: release => Command::Abandon, Holder;
    extend: extend => Command::Extend, Holder;
    purge: purge => Command::Purge, Other;
    policy: policy => std::convert::identity, Other
);

/// The commands on several records.
async fn all(State(app): Shared, uri: Uri, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let name = uri.path().trim_start_matches("/v1/");
        let priority = if name == "acquire_all" { Priority::Other } else { Priority::Holder };
        let parsed = body::all(name, &read(&app, origin, body, priority).await?, fresh_attempt)?;
        command(&app, origin, parsed).await
    };
    answer(answered.await)
}

async fn erase(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let request = EraseRequest::read(&read(&app, origin, body, Priority::Other).await?)?;
        // Not `ask`, whose response to a timeout advises a retry.
        let answered = app.router.ask(Ask::Erase(request), NO_BUDGET, origin).await?;
        encode(&app, answered, |reply| Response::reply_with(&reply, &[])).await
    };
    answer(answered.await.or_else(|refusal| Ok(Response::refused_erase(&refusal).into())))
}

async fn wait(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let (name, timeout_ms) = body::wait(&read(&app, origin, body, Priority::Other).await?)?;
        ask(&app, origin, Ask::Wait { name, timeout_ms }).await
    };
    answer(answered.await)
}

/// How the logs of this cluster name a record. Says nothing about whether the record exists.
async fn log_name(State(app): Shared, origin: Origin, body: Body) -> AxumResponse {
    let answered = async {
        let name = body::name(&read(&app, origin, body, Priority::Other).await?)?;
        let gate = &app.router.gate;
        // Either verb will do. This node only chooses which one the leader checks.
        let [list, get] = [Verb::List, Verb::Read].map(|verb| Need::Scope(name.scope(), verb));
        let need = if gate.check(Some(&list), origin.authority).is_ok() { list } else { get };
        allow(&app, origin, "log_name", need).await?;
        gate.check_needs(NAME_KEY_SINCE).map_err(Undecided::refusal)?;
        let name_key = app.state.name_key().ok_or(Refusal::NoLeader)?;
        Ok(Response::log_name(&name_key.log_name(&name)))
    };
    answer(answered.await)
}

/// Only its body tells whether a batch comes from holders. Until it is read, it counts as theirs.
async fn batch(State(app): Shared, origin: Origin, request: Request) -> AxumResponse {
    let answered = async {
        let (mut head, body) = request.into_parts();
        let parsed = read_batch(&app, origin, body, Priority::Holder).await?;
        let mut valid = Vec::with_capacity(parsed.len());
        let sort = |command: Result<_, _>| command.map(|command| valid.push(command)).err();
        let invalid: Vec<Option<Refusal>> = parsed.into_iter().map(sort).collect();
        if let Some(NoPlace(refusal)) = head.extensions.remove()
            && Rules::of_batch(&valid).priority == Priority::Other
        {
            return Err(refusal);
        }
        let response = |reply, details| Response::partial_batch(invalid, reply, details);
        if valid.is_empty() {
            let deadline = Instant::now() + app.config.request_timeout;
            let allowed = app.router.authorize(None, origin.authority, deadline).await;
            allowed.inspect_err(|refusal| app.router.audit.denied(&origin, "batch", refusal))?;
            return Ok(response(Reply::Batch(Vec::new()), Vec::new()).into());
        }
        let admitted = app.router.admit(Ask::Batch(valid), NO_BUDGET, origin)?;
        let may_shrink = Completes::of(&admitted.ask) != Completes::All;
        let hangup = OptionFuture::from(head.extensions.get().map(Incoming::ended));
        tokio::select! {
            biased;
            Some(()) = hangup, if may_shrink => Err(Refusal::OutcomeUnknown),
            encoded = respond(&app, admitted, response) => encoded,
        }
    };
    answer(answered.await)
}

/// The pairs of a query string, percent-decoded. [`check_encoding`] has shown that they are UTF-8.
fn pairs(query: Option<&str>) -> Vec<(String, String)> {
    form_urlencoded::parse(query.unwrap_or_default().as_bytes()).into_owned().collect()
}

fn borrowed(pairs: &[(String, String)]) -> impl Iterator<Item = (&str, &str)> {
    pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
}

type NamePath = Result<Path<(String, String)>, PathRejection>;

fn name(path: NamePath) -> Result<Name, Refusal> {
    let Path((scope, key)) = path.map_err(|_| invalid(None, "the path is not UTF-8"))?;
    Ok(Name::of_record(&scope, &key)?)
}

async fn read_record(
    app: &App,
    origin: Origin,
    path: NamePath,
    query: Option<String>,
) -> Result<Answered, Refusal> {
    let name = name(path)?;
    let pairs = pairs(query.as_deref());
    let consistency = query::consistency(borrowed(&pairs))?;
    app.router.ask(Ask::Get { name, consistency }, NO_BUDGET, origin).await
}

async fn get_record(
    State(app): Shared,
    path: NamePath,
    RawQuery(query): RawQuery,
    origin: Origin,
) -> AxumResponse {
    let answered = async {
        let read = read_record(&app, origin, path, query).await?;
        encode(&app, read, |reply| Response::reply(&reply, "")).await
    };
    answer(answered.await)
}

async fn get_payload(
    State(app): Shared,
    path: NamePath,
    RawQuery(query): RawQuery,
    origin: Origin,
) -> AxumResponse {
    let answered = async {
        let read = read_record(&app, origin, path, query).await?;
        let payload = |reply| {
            let Reply::Record { view, at } = &reply else { return Response::reply(&reply, "") };
            Response::payload(view.as_ref(), *at)
        };
        encode(&app, read, payload).await
    };
    answer(answered.await)
}

/// Lets the leader decide whether the caller may do something on this node.
async fn allow(
    app: &App,
    origin: Origin,
    what: &'static str,
    need: Need<'_>,
) -> Result<(), Refusal> {
    // Requests about the cluster are those of operators and of monitoring.
    if let Need::Scope(..) = need {
        app.router.charge(&origin)?;
    }
    let deadline = Instant::now() + app.config.request_timeout;
    let allowed = app.router.authorize(Some(need), origin.authority, deadline).await;
    allowed.inspect_err(|refusal| app.router.audit.denied(&origin, what, refusal))
}

/// Whether the process runs. Never needs a quorum.
async fn livez() -> AxumResponse {
    plain(StatusCode::OK, "text/plain", "ok\n".to_owned())
}

/// Whether the node has applied all entries from before its start, and knows a leader that answers.
async fn readyz(State(app): Shared) -> AxumResponse {
    match app.unready() {
        None => plain(StatusCode::OK, "text/plain", "ready\n".to_owned()),
        Some(why) => plain(StatusCode::SERVICE_UNAVAILABLE, "text/plain", format!("{why}\n")),
    }
}

async fn metrics(
    State(app): Shared,
    origin: Origin,
    headers: axum::http::HeaderMap,
) -> AxumResponse {
    if !app.config.open_metrics
        && let Err(refusal) = observe(&app, origin)
    {
        return send(Response::refused(&refusal));
    }
    let accept = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let format = Format::accepted(accept);
    let text = app.metrics.render(&app.gauge_values().await, format);
    let mut response = plain(StatusCode::OK, format.media_type(), text);
    response.headers_mut().insert(VARY, ACCEPT.into());
    response
}

async fn openapi() -> AxumResponse {
    plain(StatusCode::OK, "application/json", tenure_api::OPENAPI.to_owned())
}
