//! Tests of the erase: what goes, what stays, and which nodes have applied it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::FutureExt as _;
use serde_json::{Value, json};
use tenure_api::erase::{EraseFrom, EraseRequest, EraseWhat};
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Command, Complete, Token};
use tenure_tests::{
    Cluster, End, Http, Options, acquire, complete, eventually, extend, name, steady, token_of,
};

/// Acquires records, and completes those for which `is_done` is true. Returns the token of each.
async fn fill(
    cluster: &Cluster,
    keys: impl Iterator<Item = String>,
    is_done: impl Fn(usize) -> bool,
) -> Vec<Token> {
    let caller = cluster.leader_caller().await;
    let (keys, mut tokens): (Vec<String>, _) = (keys.collect(), Vec::new());
    for (part, keys) in keys.chunks(100).enumerate() {
        let ask = async |commands: Vec<Command>| {
            let Reply::Batch(results) = caller.ask(Ask::Batch(commands)).await.unwrap() else {
                panic!("not a batch")
            };
            results.into_iter().map(Result::unwrap).collect::<Vec<_>>()
        };
        let acquires = keys.iter().map(|key| Command::Acquire(acquire(key))).collect();
        let acquired: Vec<Token> = ask(acquires).await.iter().map(token_of).collect();
        let done = keys.iter().zip(&acquired).zip(part * 100..).filter(|(_, at)| is_done(*at));
        let done = done.map(|((key, token), _)| {
            let (name, token) = (name(key), *token);
            let complete =
                Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None };
            Command::Complete(complete)
        });
        let done: Vec<Command> = done.collect();
        if !done.is_empty() {
            ask(done).await;
        }
        tokens.extend(acquired);
    }
    tokens
}

/// Sends requests until the erase is complete. Returns the sums and the last answer.
async fn erase(http: &Http, mut body: Value) -> (u64, u64, Value) {
    let (mut deleted, mut kept) = (0, 0);
    loop {
        let answer = http.post("/v1/erase", body.clone()).await.unwrap();
        assert_eq!(answer.status, 200, "{}", answer.text);
        let answer = answer.json();
        deleted += answer["deleted"].as_u64().unwrap();
        kept += answer["kept"].as_u64().unwrap();
        assert_eq!(answer["erased_through"].is_null(), answer["next_page_token"].is_string());
        assert_eq!(answer["pending"].is_null(), answer["next_page_token"].is_string());
        if answer["next_page_token"].is_null() {
            return (deleted, kept, answer);
        }
        body["page_token"] = answer["next_page_token"].clone();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_large_erase_takes_several_requests_and_keeps_what_runs_or_came_later() {
    const RECORDS: usize = 6000;
    let cluster = steady(Options::default()).await;
    // Every tenth action runs.
    let tokens = fill(&cluster, (0..RECORDS).map(|n| format!("old-{n}")), |at| at % 10 > 0).await;
    fill(&cluster, ["other".to_owned()].into_iter(), |_| true).await;

    let caller = cluster.caller(cluster.followers().await[0]).await;
    let what = EraseWhat::Keys { scope: "test".to_owned(), prefix: "old-".to_owned() };
    let request = EraseRequest { what, in_progress: false, from: None, not_after_ms: None };
    // The pauses between the entries alone take longer than this budget. A busy machine gets more.
    let mut budget = Duration::from_millis(100);
    let next = eventually("a part is erased", async || {
        let reply = caller.ask_as(Ask::Erase(request.clone()), budget, false).await;
        budget += budget / 4;
        let reply = reply.ok()?;
        let Reply::Erased(erased) = reply else { panic!("{reply:?}") };
        Some(erased.next.expect("6000 records need more than one request"))
    })
    .await;
    // A result that is made meanwhile, with a key that the erase has yet to reach.
    fill(&cluster, ["old-zzz".to_owned()].into_iter(), |_| true).await;
    // And one of an action that ran when the erase began. Another leader goes on.
    cluster.leader_caller().await.command(complete("old-990", tokens[990])).await.unwrap();
    cluster.transfer(cluster.followers().await[0]).await;
    let http = cluster.http(cluster.leader().await);
    let rest = json!({"scope": "test", "prefix": "old-", "page_token": next.page_token()});
    let (_, _, last) = erase(&http, rest).await;
    assert_eq!((&last["pending"], last["erased_through"].is_null()), (&json!([]), false));

    let prefix = "/v1/scopes/test/keys?page_size=1000";
    let left = http.get(&format!("{prefix}&state=complete")).await.unwrap().json();
    let keys = left["records"].as_array().unwrap().iter().map(|record| record["key"].clone());
    assert_eq!(keys.collect::<Vec<_>>(), ["old-990", "old-zzz", "other"]);
    let left = http.get(&format!("{prefix}&state=in_progress")).await.unwrap().json();
    assert_eq!(left["records"].as_array().unwrap().len(), RECORDS / 10 - 1);
    // The holder of a record that was kept goes on.
    let caller = cluster.leader_caller().await;
    let extended = caller.command(extend("old-10", tokens[10], 60_000)).await.unwrap();
    assert!(format!("{extended:?}").contains("Extended"), "{extended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_erase_of_one_key_keeps_a_result_from_after_its_beginning() {
    let cluster = Cluster::start(1).await;
    let tokens = fill(&cluster, ["a", "ab"].map(str::to_owned).into_iter(), |at| at == 1).await;
    let caller = cluster.leader_caller().await;
    let erase = async |key: &str, began_ms: Option<u64>| {
        let from = began_ms.map(|began_ms| EraseFrom::timed(began_ms, String::new()));
        let what = EraseWhat::Record(name(key));
        let request = EraseRequest { what, in_progress: false, from, not_after_ms: None };
        let reply = caller.ask(Ask::Erase(request)).await.unwrap();
        let Reply::Erased(erased) = reply else { panic!("{reply:?}") };
        (erased.deleted, erased.kept, erased.at.now_ms)
    };
    let now_ms = async || erase("none", None).await.2;
    let began_ms = now_ms().await;
    eventually("the clock goes on", async || (now_ms().await > began_ms).then_some(())).await;
    caller.command(complete("a", tokens[0])).await.unwrap();
    assert!(matches!(erase("a", Some(began_ms)).await, (0, 1, _)));
    assert!(matches!(erase("a", Some(now_ms().await)).await, (1, 0, _)));
    assert!(matches!(erase("ab", Some(began_ms)).await, (1, 0, _)));
}

#[tokio::test(flavor = "multi_thread")]
async fn holders_of_erased_records_lose_their_leases() {
    let cluster = Cluster::start(1).await;
    let tokens = fill(&cluster, ["a", "b"].map(str::to_owned).into_iter(), |at| at == 0).await;
    let http = cluster.http(1);
    let all = json!({"scope": "test", "all": true, "in_progress": "delete"});
    let (deleted, kept, _) = erase(&http, all.clone()).await;
    assert_eq!((deleted, kept), (2, 0));
    let late = cluster.leader_caller().await.command(complete("b", tokens[1])).await.unwrap();
    assert!(format!("{late:?}").contains("LeaseLost(Absent)"), "{late:?}");
    // Erasing again is no error.
    assert_eq!(erase(&http, all).await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_is_away_is_named_until_it_has_applied_the_erase() {
    let mut cluster = steady(Options::default()).await;
    fill(&cluster, ["a", "b", "c"].map(str::to_owned).into_iter(), |_| true).await;
    let away = cluster.followers().await[0];
    cluster.crash(away).await;
    let http = cluster.http(cluster.leader().await);
    let one = json!({"scope": "test", "key": "a"});
    let (deleted, _, answer) = erase(&http, one.clone()).await;
    assert_eq!((deleted, &answer["pending"]), (1, &json!([away])));
    // Another node at its address does not speak for it.
    cluster.misdirect(away, cluster.leader().await);
    let (deleted, _, answer) = erase(&http, json!({"scope": "test", "all": true})).await;
    assert_eq!((deleted, &answer["pending"]), (2, &json!([away])));

    cluster.restart(away).await;
    // The same request says when it has caught up.
    eventually("every member has applied the erase", async || {
        let http = cluster.http(cluster.leader().await);
        let answer = http.post("/v1/erase", one.clone()).await?;
        (answer.json()["pending"] == json!([])).then_some(())
    })
    .await;
    let hashes = async || cluster.hashes().await.into_values().collect::<BTreeSet<_>>();
    cluster.settled().await;
    assert_eq!(hashes().await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erase_with_an_unknown_outcome_does_not_advise_to_repeat_it() {
    let cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    cluster.settled().await;
    cluster.isolate(leader);
    let one = json!({"scope": "test", "key": "a"});
    let answer = cluster.http(leader).post("/v1/erase", one).await.unwrap();
    assert_eq!(answer.status, 504, "{}", answer.text);
    assert!(answer.text.contains("check the records"), "{}", answer.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_is_audited_although_its_caller_hangs_up() {
    let cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    for follower in cluster.followers().await {
        cluster.links.delay(End::Node(leader), End::Node(follower), Duration::from_millis(100));
    }
    let http = cluster.http(leader);
    let post = |path, body| {
        let http = http.clone();
        async move { drop(http.post(path, body).await) }.boxed()
    };
    let caller = cluster.caller(leader).await;
    let what = EraseWhat::Record(name("a"));
    let request = EraseRequest { what, in_progress: false, from: None, not_after_ms: None };
    for (what, sent) in [
        ("erase", post("/v1/erase", json!({"scope": "test", "key": "a"}))),
        ("erase", async move { drop(caller.ask(Ask::Erase(request)).await) }.boxed()),
        ("quota", post("/v1/quotas", json!({"scope": "test", "records": 1}))),
        ("policy", post("/v1/policies", json!({"scope": "test", "steal": "manual"}))),
    ] {
        cluster.settled().await;
        let last = || cluster.node(leader).status().last_index;
        let before = last();
        tokio::select! {
            () = sent => {}
            () = eventually("it is in the log", async || (last() > before).then_some(())) => {}
        }
        let event = eventually(what, async || cluster.audit.events().pop()).await;
        assert!(event.what.contains(what) && event.index > Some(before), "{event:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_erase_of_slot_zero_leaves_the_other_holders_their_leases() {
    let cluster = Cluster::start(1).await;
    let http = cluster.http(cluster.leader().await);
    for attempt in 'a'..='c' {
        let slot = json!({"scope": "test", "key": "a", "attempt": attempt, "limit": 3});
        assert_eq!(http.post("/v1/acquire_slot", slot).await.unwrap().status, 200);
    }
    let request = json!({"scope": "test", "key": "a", "in_progress": "delete"});
    let (deleted, kept, _) = erase(&http, request).await;
    assert_eq!((deleted, kept), (1, 0));
    let left = http.get("/v1/scopes/test/keys").await.unwrap().json();
    let keys = left["records"].as_array().unwrap().iter().map(|record| record["key"].as_str());
    assert_eq!(keys.flatten().collect::<Vec<_>>(), ["a\u{1f}1", "a\u{1f}2"]);
}
