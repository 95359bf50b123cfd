//! Deadlines and credentials while cluster time stands still. A jump of all clocks stands for nodes that
//! were frozen.

use std::time::Duration;

use hyper::Method;
use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Acquire, Answer, Command, Complete, Extend, Token, Via};
use tenure_tests::{
    Cluster, End, NoAnswer, Options, acquire, complete, eventually, name, token_of,
};

use crate::long;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// With the election timeout of the tests, cluster time stops a second after the last entry.
pub(crate) async fn ticking(options: Options) -> Cluster {
    let options = options.with_manual_clocks().with(|config| config.idle_tick = SECOND / 2);
    let mut cluster = Cluster::start_with(options).await;
    cluster.keep_leader().await;
    cluster
}

async fn clock_ms(cluster: &Cluster) -> u64 {
    cluster.node(cluster.leader().await).state().applied().clock_ms
}

/// Freezes all nodes, and waits for the first tick after that.
pub(crate) async fn freeze(cluster: &Cluster, time: Duration) {
    let before_ms = clock_ms(cluster).await;
    cluster.clocks.advance(time);
    eventually("a tick", async || (clock_ms(cluster).await > before_ms).then_some(())).await;
    cluster.settled().await;
}

/// Lets cluster time pass without an outage.
pub(crate) async fn serve(cluster: &Cluster, seconds: u64) {
    for _ in 0..seconds {
        freeze(cluster, SECOND).await;
    }
}

fn is_retryable(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Overloaded { reason, .. } if reason.contains("not_after_ms"))
}

fn extend_until(token: Token, not_after_ms: Option<u64>) -> Command {
    Command::Extend(Extend { name: name("held"), token, lease_ms: 60_000, not_after_ms })
}

#[tokio::test(flavor = "multi_thread")]
async fn for_a_second_after_an_outage_late_acquires_and_erases_are_refused() {
    let cluster = ticking(Options::default()).await;
    let follower = cluster.followers().await[0];
    let (caller, http) = (cluster.caller(follower).await, cluster.http(follower));
    let token = token_of(&caller.acquire(long("held"), 0).await.unwrap());
    let not_after_ms = Some(clock_ms(&cluster).await + 10_000);
    let late = |key| Acquire { not_after_ms, ..acquire(key) };
    freeze(&cluster, MINUTE / 3).await;

    for (key, wait_ms) in [("new", 0), ("new", 30_000), ("held", 30_000)] {
        let answer = caller.acquire(late(key), wait_ms).await;
        assert!(matches!(&answer, Err(NoAnswer::Refused(it)) if is_retryable(it)), "{answer:?}");
    }
    let requests = [
        ("/v1/acquire_all", json!({ "names": [{ "scope": "test", "key": "new" }] })),
        ("/v1/erase", json!({ "scope": "test", "key": "held", "in_progress": "delete" })),
        ("/v1/erase", json!({ "scope": "test", "all": true, "in_progress": "delete" })),
    ];
    for (path, mut body) in requests {
        body["not_after_ms"] = json!(not_after_ms);
        assert_eq!(http.post(path, body).await.unwrap().json()["code"], "overloaded", "{path}");
    }

    let in_time = Acquire { not_after_ms: not_after_ms.map(|ms| ms + 20_000), ..acquire("other") };
    let batch = vec![
        Command::Acquire(late("new")),
        Command::Acquire(in_time),
        extend_until(token, not_after_ms),
        Command::Complete(Complete {
            name: name("held"),
            token,
            ttl_ms: None,
            payload: None,
            not_after_ms,
        }),
    ];
    let Ok(Reply::Batch(answers)) = caller.ask(Ask::Batch(batch)).await else { panic!("no batch") };
    let answers = Vec::from_iter(answers.into_iter().map(|it| it.map(|decided| decided.answer)));
    assert!(answers[0].as_ref().is_err_and(is_retryable), "{answers:?}");
    assert!(
        matches!(
            answers[1..],
            [Ok(Answer::Acquired { .. }), Ok(Answer::Extended { .. }), Ok(Answer::Completed(_))]
        ),
        "{answers:?}"
    );

    serve(&cluster, 1).await;
    token_of(&caller.acquire(late("new"), 0).await.unwrap());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_continues_after_the_refusal_of_its_deadline() {
    let cluster = ticking(Options::default()).await;
    let (client, leader) = (cluster.client(), cluster.leader().await);
    // From this response on, its acquires have deadlines.
    client.acquire(acquire("first"), Duration::ZERO).await.unwrap();
    freeze(&cluster, MINUTE).await;
    let refusals = async || {
        let metrics = cluster.http(leader).get("/metrics").await.unwrap().text;
        metrics.contains(r#"outcome="overloaded""#).then_some(())
    };
    let aftermath = async {
        eventually("the acquire is refused", refusals).await;
        serve(&cluster, 1).await;
    };
    let (leased, ()) = tokio::join!(client.lease("test", "second").acquire(), aftermath);
    leased.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_expires_by_the_own_clock_in_an_outage_and_then_gets_the_rest_of_its_time() {
    let cluster = ticking(Options { secured: true, ..Options::default() }).await;
    let admin = cluster.http(cluster.leader().await);
    let create = async |body: Value| admin.post("/v1/credentials", body).await.unwrap().json();
    let expiring = create(json!({ "role": "monitoring", "expires_in_ms": 3500 })).await;
    let revoked = create(json!({ "role": "monitoring" })).await;
    let path = format!("/v1/credentials/{}", revoked["id"].as_str().unwrap());
    assert_eq!(admin.ask(Method::DELETE, &path, &[], String::new()).await.unwrap().status, 200);
    let all_answer = async |credential: &Value, status: u16| {
        let access = cluster.ca.as_ref().map(|ca| ca.access(credential["credential"].as_str()));
        for id in cluster.ids() {
            let http = cluster.http(id).with(access.clone());
            http.get("/v1/cluster").await.filter(|it| it.status == status)?;
        }
        Some(())
    };
    eventually("it works", async || all_answer(&expiring, 200).await).await;

    cluster.ids().into_iter().for_each(|id| cluster.isolate(id));
    eventually("it has expired", async || {
        // Again and again, because a last message of the leader may still set a clock back.
        cluster.clocks.advance(MINUTE);
        // A valid credential ends the pause that refusals have earned this address.
        for id in cluster.ids() {
            cluster.http(id).get("/v1/cluster").await;
        }
        all_answer(&expiring, 401).await
    })
    .await;
    cluster.links.heal();
    eventually("it works again", async || all_answer(&expiring, 200).await).await;
    assert_eq!(all_answer(&revoked, 401).await, Some(()));
    cluster.settled().await;
    serve(&cluster, 4).await;
    assert_eq!(all_answer(&expiring, 401).await, Some(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_credential_expires_at_a_follower_that_is_cut_off_together_with_its_leader() {
    let mut cluster = ticking(Options { nodes: 5, secured: true, ..Options::default() }).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let body = json!({ "role": "monitoring", "expires_in_ms": 30_000 });
    let created = cluster.http(leader).post("/v1/credentials", body).await.unwrap().json();
    let access = cluster.ca.as_ref().map(|ca| ca.access(created["credential"].as_str()));
    let (admin, holder) = (cluster.http(followers[0]), cluster.http(followers[0]).with(access));
    let status = async || {
        // A valid credential ends the pause that refusals have earned this address.
        admin.get("/v1/cluster").await;
        holder.get("/v1/cluster").await.map(|response| response.status)
    };
    eventually("it works", async || (status().await == Some(200)).then_some(())).await;

    for id in &followers[1..] {
        cluster.crash(*id).await;
    }
    // The second round covers an entry that was still being applied in the first.
    for _ in 0..2 {
        cluster.clocks.advance(MINUTE);
        let advanced = tokio::time::Instant::now();
        eventually("the follower has the leader's capped time", async || {
            let metrics = cluster.node(leader).raft().metrics().borrow_watched().clone();
            let sent = (*metrics.heartbeat?.get(&followers[0])?)?;
            (advanced.elapsed() > sent.elapsed()).then_some(())
        })
        .await;
    }
    assert_eq!(status().await, Some(401));

    for id in &followers[1..] {
        cluster.restart(*id).await;
    }
    eventually("it works again", async || (status().await == Some(200)).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_replays_no_result_after_the_expiry_that_an_outage_has_postponed() {
    let cluster = ticking(Options::default().with(|config| config.local_replay = 2 * MINUTE)).await;
    let follower = cluster.followers().await[0];
    let caller = cluster.caller(follower).await;
    let short = || Acquire { ttl_ms: 5000, ..acquire("k") };
    let token = token_of(&caller.acquire(short(), 0).await.unwrap());
    caller.command(complete("k", token)).await.unwrap();
    let replays_locally = async || {
        let decided = caller.acquire(short(), 0).await.ok()?;
        assert!(matches!(decided.answer, Answer::Replay(_)), "{decided:?}");
        (decided.at.via == Some(Via::Local)).then_some(())
    };
    eventually("a local replay", replays_locally).await;
    freeze(&cluster, MINUTE).await;
    let decided = caller.acquire(short(), 0).await.unwrap();
    assert!(matches!(decided.answer, Answer::Replay(_)), "{decided:?}");

    serve(&cluster, 4).await;
    cluster.links.cut(End::Client, End::Node(cluster.leader().await));
    cluster.isolate(follower);
    assert_eq!(replays_locally().await, None);
}
