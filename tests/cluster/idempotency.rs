//! Tests of the idempotency layer in an axum service, over real HTTP, while clients, handlers or
//! the cluster fail.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn, map_request};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, post};
use axum::{Extension, Router};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::unfold;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure_client::{Client, Event, LeaseHandle, Leased, ManualBootTime, Observer, Payload};
use tenure_idempotency::{ANONYMOUS, IdempotencyBuilder, IdempotencyLayer};
use tenure_tests::{Answered, Cluster, End, Http, LIMIT, Options, eventually, steady, within};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::AbortHandle;
use tracing::{Instrument as _, Span, info_span};
use tracing_subscriber::util::SubscriberInitExt as _;

const TABLE: &str = include_str!("../../crates/idempotency/tests/cases.json");
const KEY: (&str, &str) = ("idempotency-key", "\"k\"");
const ADA: (&str, &str) = ("x-account", "ada");

/// A handler that counts its runs. With a gate, each run waits until the gate opens.
#[derive(Debug, Clone, Default)]
struct Handler {
    begun: Arc<AtomicUsize>,
    /// Runs that reached their end.
    ended: Arc<AtomicUsize>,
    gate: Option<Arc<Semaphore>>,
}

impl Handler {
    fn gated() -> Self {
        Self { gate: Some(Arc::new(Semaphore::new(0))), ..Self::default() }
    }

    fn open(&self) {
        self.gate.as_ref().unwrap().add_permits(1000);
    }

    /// Returns the number of earlier runs.
    async fn run(&self) -> usize {
        let number = self.begun.fetch_add(1, Ordering::SeqCst);
        if let Some(gate) = &self.gate {
            gate.acquire().await.unwrap().forget();
        }
        self.ended.fetch_add(1, Ordering::SeqCst);
        number
    }

    fn begun(&self) -> usize {
        self.begun.load(Ordering::SeqCst)
    }

    async fn until_begun(&self, count: usize) {
        eventually("the handler has begun", async || (self.begun() == count).then_some(())).await;
    }

    /// Answers 201 with the run's number, a cookie, and two header fields of the same name.
    fn pays(&self) -> Router {
        let handler = self.clone();
        let pay = move |body: String| async move {
            let number = handler.run().await;
            let headers = [("location", format!("/payments/{number}"))];
            let more = [("x-note", "a"), ("set-cookie", "session=secret")];
            let mut response =
                (StatusCode::CREATED, headers, more, format!("{number}: {body}")).into_response();
            response.headers_mut().append("x-note", "b".parse().unwrap());
            response
        };
        Router::new().route("/payments", post(pay))
    }
}

/// A service on loopback. It stops when it is dropped.
struct Service {
    http: Http,
    layer: IdempotencyLayer,
    task: AbortHandle,
}

impl Drop for Service {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Service {
    async fn start(client: Client, router: Router) -> Self {
        Self::start_with(client, router, |builder| builder).await
    }

    async fn start_with(
        client: Client,
        router: Router,
        set: impl FnOnce(IdempotencyBuilder) -> IdempotencyBuilder,
    ) -> Self {
        let account = |parts: &Parts| {
            if parts.headers.contains_key("x-anonymous") {
                return Some(ANONYMOUS.into());
            }
            let account = parts.headers.get("x-account")?.to_str().ok()?;
            Some(account.to_owned())
        };
        let layer = set(IdempotencyLayer::builder(client, "payments", account)).build().unwrap();
        Self::start_behind(layer.clone(), router.layer(layer).layer(map_request(own_host))).await
    }

    async fn start_behind(layer: IdempotencyLayer, router: Router) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = Http::at(listener.local_addr().unwrap());
        let task = tokio::spawn(async move { axum::serve(listener, router).await.unwrap() });
        Self { http, layer, task: task.abort_handle() }
    }

    /// Posts the same request each time, with the same key and account. None if the connection
    /// broke.
    async fn try_post(&self, body: &str) -> Option<Answered> {
        self.http.ask(Method::POST, "/payments", &[KEY, ADA], body.to_owned()).await
    }

    async fn post(&self, body: &str) -> Answered {
        self.try_post(body).await.expect("an answer")
    }

    /// Calls [`Self::try_post`], in the background.
    fn posts(&self, body: &'static str) -> tokio::task::JoinHandle<Option<Answered>> {
        let http = self.http.clone();
        tokio::spawn(async move {
            http.ask(Method::POST, "/payments", &[KEY, ADA], body.to_owned()).await
        })
    }

    /// Posts until the answer is a replay.
    async fn until_replayed(&self, body: &str) -> Answered {
        eventually("it is replayed", async || Some(self.post(body).await).filter(is_replayed)).await
    }
}

/// The test's client sends its address as `Host`, before the one that a test has set.
async fn own_host(mut request: Request) -> Request {
    let last = request.headers().get_all("host").iter().next_back().cloned();
    if let Some(last) = last {
        request.headers_mut().insert("host", last);
    }
    request
}

fn is_replayed(answered: &Answered) -> bool {
    answered.headers.get("idempotent-replayed").is_some_and(|value| value == "true")
}

/// Checks a problem response and returns its body.
#[track_caller]
fn problem(answered: &Answered, status: u16, code: &str, outcome: &str) -> serde_json::Value {
    let problem = answered.json();
    assert_eq!((answered.status, &problem["code"]), (status, &code.into()), "{answered:?}");
    assert_eq!(answered.headers["content-type"], "application/problem+json");
    assert_eq!(problem["type"], format!("urn:tenure:problem:{code}"));
    assert_eq!(problem["status"], status);
    assert_eq!(problem["outcome"], outcome);
    let is_retryable = problem["retryable"].as_bool().unwrap();
    let says_when = answered.headers.contains_key("retry-after");
    assert!(is_retryable || !says_when, "{answered:?}");
    problem
}

/// A client with a short timeout.
fn hasty(cluster: &Cluster) -> Client {
    cluster.client().with_timeout(Duration::from_millis(700))
}

fn cut_off(cluster: &Cluster) {
    cluster.ids().into_iter().for_each(|id| cluster.links.cut(End::Client, End::Node(id)));
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_on_two_instances_run_the_handler_once_and_get_the_same_bytes() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::gated();
    let start =
        || Service::start_with(cluster.client(), handler.pays(), |builder| builder.wait(LIMIT));
    let services = [start().await, start().await];
    let calls: Vec<_> = (0..20).map(|number| services[number % 2].posts("500")).collect();
    let leader = cluster.leader().await;
    cluster.waiters(leader, 19).await;
    handler.open();
    let answers: Vec<Answered> =
        join_all(calls).await.into_iter().map(|answer| answer.unwrap().unwrap()).collect();
    assert_eq!(handler.begun(), 1);
    assert_eq!(answers.iter().filter(|answer| is_replayed(answer)).count(), 19);
    for answer in answers.iter().chain([&services[0].post("500").await]) {
        assert_eq!((answer.status, answer.text.as_str()), (201, "0: 500"));
        assert_eq!(answer.headers["location"], "/payments/0");
        assert_eq!(answer.headers["content-type"], "text/plain; charset=utf-8");
        let notes: Vec<_> = answer.headers.get_all("x-note").into_iter().collect();
        assert_eq!(notes, ["a", "b"]);
        let has_cookie = answer.headers.contains_key("set-cookie");
        assert_eq!(has_cookie, !is_replayed(answer), "a cookie is for the first one alone");
    }
}

/// A handler or an inner layer may change the request. The fingerprint is still that of the
/// original.
#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_an_inner_layer_changes_keeps_its_fingerprint() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::default();
    let change = from_fn(async |request: Request, next: Next| {
        let (mut parts, _) = request.into_parts();
        parts.headers.clear();
        next.run(Request::from_parts(parts, Body::from("changed"))).await
    });
    let service = Service::start(cluster.client(), handler.pays().layer(change)).await;
    let answers = [service.post("500").await, service.post("500").await];
    assert_eq!(answers.each_ref().map(|answer| answer.text.as_str()), ["0: changed"; 2]);
    assert_eq!(answers.each_ref().map(is_replayed), [false, true]);
    assert_eq!(handler.begun(), 1);
    problem(&service.post("changed").await, 422, "key_reused", "refused");
}

/// The subscriber is that of this thread, so everything runs in it.
#[tokio::test]
async fn a_handler_runs_in_the_span_of_its_request() {
    let _subscriber = tracing_subscriber::registry().set_default();
    let cluster = Cluster::start(1).await;
    let span = async || Span::current().metadata().map(|span| span.name()).unwrap_or("none");
    let inner = Service::start(cluster.client(), Router::new()).await;
    let traced = from_fn(async |request: Request, next: Next| {
        next.run(request).instrument(info_span!("request")).await
    });
    let router = Router::new().route("/payments", post(span));
    let service =
        Service::start_behind(inner.layer.clone(), router.layer(inner.layer.clone()).layer(traced));
    assert_eq!(service.await.post("500").await.text, "request");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_outlives_the_crash_of_the_leader() {
    let mut cluster = steady(Options::default()).await;
    let handler = Handler::gated();
    let service = Service::start(cluster.client(), handler.pays()).await;
    let first = service.posts("500");
    handler.until_begun(1).await;
    let leader = cluster.leader().await;
    cluster.crash(leader).await;
    handler.open();
    let first = first.await.unwrap().unwrap();
    assert_eq!((first.status, first.text.as_str()), (201, "0: 500"));
    assert!(!first.headers.contains_key("idempotency-recorded"), "{first:?}");
    let replayed = service.post("500").await;
    assert!(is_replayed(&replayed), "{replayed:?}");
    assert_eq!((replayed.text.as_str(), handler.begun()), ("0: 500", 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_over_the_limit_is_sent_and_its_request_never_runs_again() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::default();
    let runs = handler.clone();
    let large = "x".repeat(5000);
    let pay = move || async move {
        runs.run().await;
        // A stream, so its length is not known in advance.
        let chunks = unfold(0, |sent| async move {
            let chunk = Bytes::from("x".repeat(1000));
            (sent < 5).then_some((Ok::<_, Infallible>(chunk), sent + 1))
        });
        (StatusCode::CREATED, Body::from_stream(chunks))
    };
    let router = Router::new().route("/payments", post(pay));
    let service =
        Service::start_with(cluster.client(), router, |builder| builder.response_limit(4999)).await;
    let first = service.post("500").await;
    assert_eq!((first.status, first.text), (201, large));
    for _ in 0..2 {
        let again = problem(&service.post("500").await, 409, "response_not_kept", "refused");
        assert_eq!(again["response_status"], 201);
        assert_eq!(again["retryable"], false);
    }
    assert_eq!(handler.begun(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_response_that_breaks_off_a_retry_runs_and_is_told() {
    let cluster = Cluster::start(1).await;
    let pay = |Extension(lease): Extension<LeaseHandle>, fault: String| async move {
        if lease.may_have_run() {
            return "told".into_response();
        }
        let chunks = futures_util::stream::iter([0, 1]).map(move |number| match &*fault {
            "panic" if number == 1 => panic!("on fire"),
            "cut" if number == 1 => Err(std::io::Error::other("cut")),
            _ => Ok(Bytes::from("part")),
        });
        ([("content-length", "12")], Body::from_stream(chunks)).into_response()
    };
    // With the small limit, the head is sent before the body breaks off.
    for limit in [100, 3] {
        let router = Router::new().route("/payments", post(pay));
        let set = |builder: IdempotencyBuilder| {
            builder.response_limit(limit).wait(LIMIT).header("x-key".parse().unwrap())
        };
        let service = Service::start_with(cluster.client(), router, set).await;
        for fault in ["cut", "panic", "short"] {
            let key = format!("{fault}{limit}");
            let headers = [("x-key", key.as_str()), ADA];
            let post = || service.http.ask(Method::POST, "/payments", &headers, fault.into());
            let first = post().await;
            assert_eq!(first.is_some(), limit == 100, "{key}");
            if let Some(first) = first {
                assert_eq!(problem(&first, 500, "response_broken", "unknown")["retryable"], true);
            }
            assert_eq!(post().await.unwrap().text, "told", "{key}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_endless_response_is_stopped_after_the_disconnect_timeout() {
    let (cluster, handler) = (Cluster::start(1).await, Handler::default());
    let runs = handler.clone();
    let pay = move |Extension(lease): Extension<LeaseHandle>| async move {
        runs.run().await;
        if lease.may_have_run() {
            return Body::from("may have run");
        }
        Body::from_stream(futures_util::stream::pending::<Result<Bytes, Infallible>>())
    };
    let router = Router::new().route("/payments", post(pay));
    let set = |builder: IdempotencyBuilder| builder.disconnect_timeout(Duration::from_millis(1));
    let service = Service::start_with(cluster.client(), router, set).await;
    let mut socket = TcpStream::connect(service.http.address()).await.unwrap();
    let request = "POST /payments HTTP/1.1\r\nidempotency-key: k\r\nx-account: ada\r\n\r\n";
    tokio::io::AsyncWriteExt::write_all(&mut socket, request.as_bytes()).await.unwrap();
    handler.until_begun(1).await;
    problem(&service.post("").await, 409, "in_progress", "refused");
    drop(socket);
    assert_eq!(service.until_replayed("").await.text, "may have run");
}

/// Starts a request whose body the test sends in chunks. Returns the sender of chunks, and the
/// response.
async fn stream_to(
    service: &Service,
    method: Method,
    path: &str,
    headers: &[(&str, &str)],
) -> (mpsc::Sender<Bytes>, tokio::task::JoinHandle<hyper::Response<hyper::body::Incoming>>) {
    let (chunks, sent) = mpsc::channel::<Bytes>(1);
    let body = unfold(sent, |mut sent| async move {
        let chunk = sent.recv().await?;
        Some((Ok::<_, Infallible>(Frame::data(chunk)), sent))
    });
    let socket = TcpStream::connect(service.http.address()).await.unwrap();
    let body = StreamBody::new(Box::pin(body));
    let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.unwrap();
    tokio::spawn(connection);
    let mut request = hyper::Request::builder().method(method).uri(path).header("host", "test");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(body).unwrap();
    let response = tokio::spawn(async move { sender.send_request(request).await.unwrap() });
    (chunks, response)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_over_the_limit_runs_nothing() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::default();
    let service =
        Service::start_with(cluster.client(), handler.pays(), |builder| builder.request_limit(10))
            .await;
    problem(&service.post("12345678901").await, 413, "body_too_large", "refused");
    let (chunks, response) = stream_to(&service, Method::POST, "/payments", &[KEY, ADA]).await;
    for chunk in ["123456", "78901"] {
        chunks.send(Bytes::from(chunk)).await.unwrap();
    }
    // The request is refused before its body has ended.
    assert_eq!(response.await.unwrap().status(), 413);
    drop(chunks);
    assert_eq!(handler.begun(), 0);
    assert_eq!(service.post("1234567890").await.status, 201);
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_are_not_covered_pass_through_chunk_by_chunk() {
    let cluster = steady(Options::default()).await;
    // A request that needed the store would be refused now.
    cut_off(&cluster);
    let echo = any(|request: Request| async move {
        Response::new(Body::from_stream(request.into_body().into_data_stream()))
    });
    let service = Service::start_with(hasty(&cluster), Router::new().route("/", echo), |builder| {
        builder.request_limit(3).response_limit(3).optional()
    })
    .await;
    // A PUT is not covered even with a key. A POST is not covered without one.
    for (method, headers) in [(Method::PUT, &[KEY, ADA][..]), (Method::POST, &[ADA])] {
        let (chunks, response) = stream_to(&service, method, "/", headers).await;
        chunks.send(Bytes::from("chunk 0")).await.unwrap();
        let response = within(LIMIT, "the response begins", response).await.unwrap();
        assert_eq!(response.status(), 200);
        let mut echoed = response.into_body().into_data_stream();
        for number in 0..5 {
            let chunk = within(LIMIT, "a chunk comes back", echoed.next()).await;
            assert_eq!(chunk.unwrap().unwrap(), format!("chunk {number}"));
            chunks.send(Bytes::from(format!("chunk {}", number + 1))).await.unwrap();
        }
        drop(chunks);
        assert_eq!(echoed.next().await.unwrap().unwrap(), "chunk 5");
        assert!(echoed.next().await.is_none());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn without_the_store_nothing_runs() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::default();
    let service = Service::start(hasty(&cluster), handler.pays()).await;
    cut_off(&cluster);
    let unreachable = service.post("500").await;
    problem(&unreachable, 503, "store_unreachable", "refused");
    assert_eq!(unreachable.headers["retry-after"], "1");
    assert_eq!(handler.begun(), 0);
    cluster.links.heal();
    eventually("it is run", async || (service.post("500").await.status == 201).then_some(())).await;
    assert_eq!(handler.begun(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_cannot_be_recorded_is_sent_with_a_mark_and_recorded_later() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::gated();
    let service = Service::start(hasty(&cluster), handler.pays()).await;
    let other = Service::start(cluster.client(), handler.pays()).await;
    let first = service.posts("500");
    handler.until_begun(1).await;
    cut_off(&cluster);
    handler.open();
    let first = first.await.unwrap().unwrap();
    assert_eq!((first.status, first.text.as_str()), (201, "0: 500"));
    assert_eq!(first.headers["idempotency-recorded"], "false");
    // The complete that was already sent is lost.
    cluster.ids().into_iter().for_each(|id| cluster.links.sever(End::Client, End::Node(id)));
    cluster.links.heal();
    let replayed = other.until_replayed("500").await;
    assert_eq!((replayed.text.as_str(), handler.begun()), ("0: 500", 1));
    assert!(!replayed.headers.contains_key("idempotency-recorded"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_whose_lease_is_lost_is_dropped() {
    let cluster = steady(Options::default()).await;
    let clock = ManualBootTime::default();
    let endpoints = cluster.ids().into_iter().map(|id| cluster.address(id).rpc);
    let builder = Client::builder().endpoints(endpoints).timeout(LIMIT);
    let client = builder.clock(Arc::new(clock.clone())).build().unwrap();
    let handler = Handler::gated();
    let short = |builder: IdempotencyBuilder| builder.lease(Duration::from_secs(3));
    let service = Service::start_with(client, handler.pays(), short).await;
    let first = service.posts("500");
    handler.until_begun(1).await;
    clock.advance(Duration::from_secs(60));
    let lost = within(LIMIT, "it is dropped", first).await.unwrap().unwrap();
    problem(&lost, 503, "lease_lost", "unknown");
    assert!(lost.headers.contains_key("retry-after"));
    handler.open();
    let again = eventually("it runs again", async || {
        Some(service.post("500").await).filter(|answer| answer.status == 201)
    })
    .await;
    assert_eq!(again.text, "1: 500");
    assert_eq!(handler.ended.load(Ordering::SeqCst), 1, "the first one was dropped at the gate");
}

#[tokio::test(flavor = "multi_thread")]
async fn handlers_are_bounded_and_drained() {
    let cluster = steady(Options::default()).await;
    let handler = Handler::gated();
    let service =
        Service::start_with(cluster.client(), handler.pays(), |builder| builder.running_limit(1))
            .await;
    let first = service.posts("500");
    handler.until_begun(1).await;
    let headers = [("idempotency-key", "\"other\""), ADA];
    let other = || service.http.ask(Method::POST, "/payments", &headers, "500".into());
    problem(&other().await.unwrap(), 503, "too_many_running", "refused");
    // The handler goes on without its client.
    first.abort();
    let layer = service.layer.clone();
    let drained = tokio::spawn(async move { layer.drain().await });
    problem(&other().await.unwrap(), 503, "too_many_running", "refused");
    assert!(!drained.is_finished(), "a handler runs");
    handler.open();
    within(LIMIT, "it is drained", drained).await.unwrap();
    assert_eq!(handler.ended.load(Ordering::SeqCst), 1);
    problem(&other().await.unwrap(), 503, "shutting_down", "refused");
    let elsewhere = Service::start(cluster.client(), handler.pays()).await;
    assert!(is_replayed(&elsewhere.post("500").await), "it was recorded before");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_handler_has_its_token_and_a_foreign_record_is_no_response() {
    let cluster = steady(Options::default()).await;
    let client = cluster.client();
    let pay =
        |Extension(lease): Extension<LeaseHandle>| async move { lease.token().get().to_string() };
    let router = Router::new().route("/payments", post(pay));
    let service = Service::start(client.clone(), router).await;
    let token: u64 = service.post("500").await.text.parse().unwrap();
    let name = service.layer.name_of("ada", "k").unwrap();
    let consistency = tenure_api::frame::Consistency::Linearizable;
    let (view, _) = client.get(&name, consistency).await.unwrap();
    assert_eq!(view.unwrap().token.get(), token);

    let table: Value = serde_json::from_str(TABLE).unwrap();
    let done = json!({ "problem": table["problems"]["done_without_result"] });
    let unreadable =
        json!({ "problem": { "status": 500, "code": "record_unreadable", "outcome": "refused" } });
    let foreign = Payload::new(None, b"x".to_vec(), [].into()).unwrap();
    for (key, payload, expected) in [("done", None, done), ("foreign", Some(foreign), unreadable)] {
        let name = service.layer.name_of("ada", key).unwrap();
        let leased = client.lease(name.scope(), name.key()).acquire().await.unwrap();
        let Leased::Held(lease) = leased else { panic!("{leased:?}") };
        lease.complete(payload.map(Arc::new)).await.unwrap();
        let headers = [("idempotency-key", key), ADA];
        let answer = service.http.ask(Method::POST, "/payments", &headers, "500".into()).await;
        check_answer(&answer.unwrap(), &expected);
    }
}

/// The middleware of other languages is tested with the same table.
#[tokio::test(flavor = "multi_thread")]
async fn the_layer_answers_as_the_table_for_all_languages_says() {
    let table: Value = serde_json::from_str(TABLE).unwrap();
    for case in table["cases"].as_array().unwrap() {
        let cluster = Cluster::start(1).await;
        // What the handler answers next. Without that it must not run.
        let next = Arc::new(Mutex::new(None));
        let handled = Arc::clone(&next);
        let router = Router::new().fallback(move || {
            let answer: Value = handled.lock().take().expect("a handler runs once");
            async move { response_of(&answer) }
        });
        let service =
            Service::start_with(cluster.client(), router, |builder| set(builder, case)).await;
        for step in case["steps"].as_array().unwrap() {
            *next.lock() = step.get("handler").cloned();
            let answered = ask_as(&service, &step["request"]).await;
            check_answer(&answered, &step["answer"]);
            assert!(next.lock().is_none(), "it must run: {step}");
        }
    }
}

fn set(mut builder: IdempotencyBuilder, case: &Value) -> IdempotencyBuilder {
    let Some(settings) = case["settings"].as_object() else { return builder };
    for (name, value) in settings {
        let limit = || usize::try_from(value.as_u64().unwrap()).unwrap();
        builder = match name.as_str() {
            "strict" => builder.strict(),
            "optional" => builder.optional(),
            "allow_anonymous" => builder.allow_anonymous(),
            "any_host" => builder.any_host(),
            "unstored_headers" => {
                let names = value.as_array().unwrap().iter();
                builder.unstored_headers(names.map(|name| name.as_str().unwrap().parse().unwrap()))
            }
            "request_limit" => builder.request_limit(limit()),
            "response_limit" => builder.response_limit(limit()),
            other => panic!("{other} is no setting"),
        };
    }
    builder
}

/// The header fields of a request or an answer in the table.
fn fields(answer: &Value) -> Vec<(&str, &str)> {
    let fields = answer["headers"].as_array().into_iter().flatten();
    fields.map(|field| (field[0].as_str().unwrap(), field[1].as_str().unwrap())).collect()
}

fn response_of(answer: &Value) -> Response {
    let status = u16::try_from(answer["status"].as_u64().unwrap()).unwrap();
    let mut response = Response::builder().status(status);
    for (name, value) in fields(answer) {
        response = response.header(name, value);
    }
    response.body(Body::from(body_of(answer))).unwrap()
}

fn body_of(answer: &Value) -> Vec<u8> {
    match answer["body_base64"].as_str() {
        Some(encoded) => BASE64_STANDARD.decode(encoded).unwrap(),
        None => answer["body"].as_str().unwrap().into(),
    }
}

/// Sends a request of the table.
async fn ask_as(service: &Service, request: &Value) -> Answered {
    let text =
        |name: &str, default: &'static str| request[name].as_str().unwrap_or(default).to_owned();
    let keys: Vec<&str> = request.get("keys").map_or(vec!["\"k\""], |keys| {
        keys.as_array().unwrap().iter().map(|key| key.as_str().unwrap()).collect()
    });
    let account = text("account", "ada");
    let mut headers: Vec<_> = keys.into_iter().map(|key| ("idempotency-key", key)).collect();
    if request.get("account") != Some(&Value::Null) {
        headers.push(("x-account", &account));
    }
    headers.extend(request.get("anonymous").map(|_| ("x-anonymous", "true")));
    headers.extend(fields(request));
    let (method, path) = (text("method", "POST").parse().unwrap(), text("path", "/payments"));
    service.http.ask(method, &path, &headers, text("body", "500")).await.unwrap()
}

#[track_caller]
fn check_answer(answered: &Answered, expected: &Value) {
    for (name, value) in fields(expected) {
        assert_eq!(answered.headers[name], value, "{answered:?}");
    }
    if let Some(members) = expected["problem"].as_object() {
        let code = members["code"].as_str().unwrap();
        let status = u16::try_from(members["status"].as_u64().unwrap()).unwrap();
        let problem = problem(answered, status, code, members["outcome"].as_str().unwrap());
        for (name, value) in members {
            assert_eq!(&problem[name], value, "{name} of {answered:?}");
        }
        return;
    }
    assert_eq!(u64::from(answered.status), expected["status"], "{answered:?}");
    assert_eq!(answered.text, String::from_utf8_lossy(&body_of(expected)));
    assert_eq!(is_replayed(answered), expected["replayed"]);
    for name in expected["without"].as_array().into_iter().flatten() {
        assert!(!answered.headers.contains_key(name.as_str().unwrap()), "{answered:?}");
    }
}

#[tokio::test]
async fn the_layer_continues_the_trace_of_its_request() {
    let (cluster, collected) = crate::observe::traced(1, 0).await;
    let service = Service::start(cluster.client(), Handler::default().pays()).await;
    let parent = tenure_api::TraceParent::new(7, 8, true).unwrap().to_string();
    let headers = [KEY, ADA, ("traceparent", &parent)];
    service.http.ask(Method::POST, "/payments", &headers, String::new()).await.unwrap();
    let traced: Vec<_> = collected.0.lock().iter().map(|request| request.operation).collect();
    assert!(traced.ends_with(&["acquire", "complete"]), "{traced:?}");
}

#[tokio::test]
async fn only_a_sendfile_header_excuses_a_missing_body() {
    let cluster = Cluster::start(1).await;
    let file = async |header: String| ([("content-length", "100")], [(header, "/a.pdf")], ());
    let service =
        Service::start(cluster.client(), Router::new().route("/payments", post(file))).await;
    problem(&service.post("x-other").await, 500, "response_broken", "unknown");
    for replayed in [false, true] {
        let sent = service.post("x-accel-redirect").await;
        assert_eq!((sent.status, is_replayed(&sent)), (200, replayed));
        assert_eq!(sent.headers["x-accel-redirect"], "/a.pdf");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_requests_and_excluded_paths_pass_through() {
    let cluster = Cluster::start(1).await;
    let handler = Handler::default();
    let router = handler.pays().nest("/auth", handler.pays());
    let set = |builder: IdempotencyBuilder| builder.allow_anonymous().exclude(["/auth/*"]);
    let service = Service::start_with(cluster.client(), router, set).await;
    let post = async |target, headers: &[(&str, &str)]| {
        service.http.ask(Method::POST, target, headers, String::new()).await.unwrap()
    };
    for (target, headers) in [
        ("/payments", &[][..]),
        ("/payments", &[KEY]),
        ("/payments", &[KEY, ("x-account", "")]),
        ("/payments", &[("idempotency-key", "not a key")]),
        ("/auth/payments?a=1", &[KEY, ADA]),
        ("/auth/payments?a=1", &[KEY, ADA]),
        ("/auth/payments", &[ADA]),
    ] {
        let answered = post(target, headers).await;
        assert_eq!((answered.status, is_replayed(&answered)), (201, false), "{target} {headers:?}");
    }
    assert_eq!(handler.begun(), 7);

    problem(&post("/payments", &[ADA]).await, 400, "key_missing", "refused");
    assert!(!is_replayed(&service.post("").await));
    assert!(is_replayed(&service.post("").await));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_with_the_other_trailing_slash_is_a_duplicate() {
    let cluster = Cluster::start(1).await;
    let handler = Handler::gated();
    let service = Service::start(cluster.client(), handler.pays()).await;
    let slashed = async |body: &str| {
        service.http.ask(Method::POST, "/payments/", &[KEY, ADA], body.to_owned()).await.unwrap()
    };
    let first = service.posts("500");
    handler.until_begun(1).await;
    problem(&slashed("500").await, 409, "in_progress", "refused");
    problem(&slashed("600").await, 422, "key_reused", "refused");

    handler.open();
    assert_eq!(first.await.unwrap().unwrap().status, 201);
    let replay = slashed("500").await;
    assert_eq!((replay.status, is_replayed(&replay)), (201, true));
    problem(&slashed("600").await, 422, "key_reused", "refused");
    assert_eq!(handler.begun(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_that_follows_a_busy_key_inside_the_handler_is_not_stored() {
    let cluster = Cluster::start(1).await;
    let client = cluster.client();
    let pay = move |key: String| async move {
        match client.once("stock", &key).run(async |_| Ok::<_, Infallible>(())).await {
            Ok(_) => StatusCode::PAYMENT_REQUIRED,
            Err(_) => StatusCode::CONFLICT,
        }
    };
    let router = Router::new().route("/payments", post(pay));
    let service = Service::start(cluster.client(), router).await;
    let busy = cluster.client().lease("stock", "1").acquire().await.unwrap();
    let Leased::Held(busy) = busy else { panic!("{busy:?}") };
    assert_eq!(service.post("1").await.status, 409);
    busy.release().await.unwrap();
    for replayed in [false, true] {
        let declined = service.post("1").await;
        assert_eq!((declined.status, is_replayed(&declined)), (402, replayed));
    }
}

/// The events of a client, each with its route.
#[derive(Debug, Clone, Default)]
struct RouteEvents(Arc<Mutex<Vec<(String, Event)>>>);

impl Observer for RouteEvents {
    fn happened(&self, scope: &str, event: Event) {
        self.happened_on_route(scope, "", event);
    }

    fn happened_on_route(&self, _: &str, route: &str, event: Event) {
        self.0.lock().push((route.to_owned(), event));
    }
}

#[tokio::test]
async fn the_holder_and_the_events_have_the_routes_template_but_never_its_path() {
    let cluster = steady(Options::default()).await;
    let events = RouteEvents::default();
    let endpoints = [cluster.address(cluster.leader().await).rpc];
    let builder = Client::builder().endpoints(endpoints).holder("web-1").observer(events.clone());
    let client = builder.build().unwrap();
    let asking = client.clone();
    let holder = move |Extension(lease): Extension<LeaseHandle>| async move {
        let consistency = tenure_api::frame::Consistency::Linearizable;
        let (view, _) = asking.get(lease.name(), consistency).await.unwrap();
        assert_ne!(lease.idempotency_key(""), lease.idempotency_key("refund"));
        view.unwrap().holder.as_str().to_owned()
    };
    let carts = Router::new().route("/{id}/pay", post(holder.clone()));
    let service =
        Service::start(client, Router::new().nest("/carts", carts).fallback(holder)).await;
    for (key, path, expected) in [
        ("a", "/carts/secret/pay", "web-1 | POST /carts/{id}/pay 0123abcd"),
        ("a", "/carts/secret/pay", "web-1 | POST /carts/{id}/pay 0123abcd"),
        ("b", "/secret", "web-1 | POST 0123abcd"),
    ] {
        let headers = [("idempotency-key", key), ADA, ("x-request-id", "0123abcd")];
        let answer = service.http.ask(Method::POST, path, &headers, String::new()).await;
        assert_eq!(answer.unwrap().text, expected);
    }
    let route = "/carts/{id}/pay";
    let expected = [(route, Event::Ran), (route, Event::Replayed), ("", Event::Ran)];
    assert_eq!(*events.0.lock(), expected.map(|(route, event)| (route.to_owned(), event)));
}
