//! Traces, and the histories of the cluster and of a record.

use std::sync::Arc;
use std::time::Duration;

use hyper::Method;
use opentelemetry::Context;
use opentelemetry::trace::{FutureExt as _, SpanContext, TraceContextExt as _, TraceFlags};
use parking_lot::Mutex;
use serde_json::json;
use tenure_api::TraceParent;
use tenure_api::history::{History, OutcomeClass};
use tenure_network::{Exporter, TracedRequest, Tracing};
use tenure_tests::{Cluster, Options, acquire, complete, eventually, extend, steady, token_of};

#[derive(Debug, Default)]
pub(crate) struct Collected(pub(crate) Mutex<Vec<TracedRequest>>);

impl Exporter for Collected {
    fn take(&self, request: TracedRequest) {
        self.0.lock().push(request);
    }
}

pub(crate) async fn traced(nodes: u64, one_in: u32) -> (Cluster, Arc<Collected>) {
    let collected = Arc::<Collected>::default();
    let tracing = Some(Tracing { exporter: collected.clone(), one_in: one_in.try_into().ok() });
    (steady(Options { nodes, tracing, ..Options::default() }).await, collected)
}

#[tokio::test]
async fn the_rust_client_continues_the_current_trace() {
    let (cluster, collected) = traced(1, 0).await;
    let client = cluster.client();
    client.acquire(acquire("untraced"), Duration::ZERO).await.unwrap();
    let span = SpanContext::new(7.into(), 8.into(), TraceFlags::SAMPLED, false, Default::default());
    let context = Context::new().with_remote_span_context(span);
    client.acquire(acquire("k"), Duration::ZERO).with_context(context).await.unwrap();
    let [request] = &collected.0.lock()[..] else { panic!("not one request") };
    assert_eq!((request.span.own.trace_id.get(), request.span.parent.unwrap().get()), (7, 8));
    let stages: Vec<_> = request.stages.iter().map(|stage| stage.name).collect();
    assert_eq!(stages, ["admit", "queue", "propose", "fsync", "commit", "apply"]);
}

#[tokio::test]
async fn no_node_traces_what_the_caller_has_not_sampled() {
    let (cluster, collected) = traced(3, 1).await;
    let http = cluster.http(cluster.followers().await[0]);
    let (path, parent) = ("/v1/scopes/test/keys/k", TraceParent::new(7, 8, false).unwrap());
    http.ask(Method::GET, path, &[("traceparent", &parent.to_string())], String::new()).await;
    assert!(collected.0.lock().is_empty());
    let answer = http.get(path).await.unwrap();
    let [.., leaders, followers] = &collected.0.lock()[..] else { panic!("not two requests") };
    assert_eq!(
        (followers.span.parent, leaders.span.parent),
        (None, Some(followers.span.own.span_id))
    );
    assert_eq!(answer.headers["traceparent"], followers.span.own.to_string());
}

#[tokio::test]
async fn a_follower_has_each_request_of_the_cluster_once_and_keeps_it_without_the_leader() {
    let mut cluster = steady(Options::default()).await;
    let (leader, http) = (cluster.leader().await, cluster.http(cluster.followers().await[0]));
    let until = async |what, members, acquired| {
        eventually(what, async || {
            let history: History =
                serde_json::from_str(&http.get("/v1/cluster/history").await?.text).ok()?;
            let answers =
                history.samples.iter().filter_map(|it| it.outcomes.get(&OutcomeClass::Acquired));
            let sum: u64 = answers.map(|answers| answers.count).sum();
            ((history.members.len(), sum) == (members, acquired)).then_some(())
        })
        .await;
    };
    until("all members report", 3, 0).await;
    for id in cluster.ids() {
        cluster.caller(id).await.acquire(acquire(&id.to_string()), 0).await.unwrap();
    }
    until("all requests are counted", 3, 3).await;
    cluster.crash(leader).await;
    until("the leader is missing", 2, 3).await;
    cluster.restart(leader).await;
    until("it is back", 3, 3).await;
}

#[tokio::test]
async fn the_history_of_a_record_comes_in_pages_and_has_no_attempt() {
    let cluster = Cluster::start(1).await;
    let (caller, first) = (cluster.leader_caller().await, acquire("k"));
    let token = token_of(&caller.acquire(first.clone(), 0).await.unwrap());
    caller.acquire(acquire("other"), 0).await.unwrap();
    for _ in 0..150 {
        caller.command(extend("k", token, 60_000)).await.unwrap();
    }
    caller.command(complete("k", token)).await.unwrap();
    let (http, path) = (cluster.http(1), "/v1/scopes/test/keys/k/history");
    let newer = http.get(path).await.unwrap().json();
    let older = http.get(&format!("{path}?before={}", newer["next_before"])).await.unwrap().json();
    assert!(older["next_before"].is_null() && !older.to_string().contains(first.attempt.as_str()));
    let all = [newer, older].map(|page| page["commands"].as_array().unwrap().clone()).concat();
    assert_eq!(
        json!([all.len(), all[0]["command"], all[151]["command"]]),
        json!([152, "complete", "acquire"])
    );
}

#[tokio::test]
async fn another_site_may_link_to_the_console_and_to_nothing_else() {
    let cluster = Cluster::start(1).await;
    for (site, path, status) in [
        ("cross-site", "/console/", 200),
        ("cross-site", "/v1/backup", 403),
        ("same-site", "/v1/cluster", 403),
        ("same-origin", "/v1/cluster", 200),
    ] {
        let answer = cluster
            .http(1)
            .ask(Method::GET, path, &[("sec-fetch-site", site)], String::new())
            .await;
        assert_eq!(answer.unwrap().status, status, "{site} {path}");
    }
}
