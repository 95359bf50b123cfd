//! Tests of reads: a read sees every acknowledged write, and no later leader contradicts it.

use std::time::Duration;

use futures_util::future::join_all;
use serde_json::json;
use tenure_api::frame::{List, Records};
use tenure_api::{NodeRole, Refusal, View, ViewState};
use tenure_state_machine::{Acquire, Answer, Holder, Name};
use tenure_testing::TestCluster;
use tenure_tests::{
    NoAnswer, Options, acquire, complete, eventually, holds_for, name, steady, token_of,
};
use tokio::time::Instant;

fn is_complete(view: Option<&View>) -> bool {
    view.is_some_and(|view| matches!(view.state, ViewState::Complete { .. }))
}

fn lease_until_ms(view: Option<&View>) -> u64 {
    let Some(View { state: ViewState::InProgress { lease_until_ms, .. }, .. }) = view else {
        panic!("not in progress: {view:?}");
    };
    *lease_until_ms
}

/// Known from etcd-io/etcd#12704 and vesoft-inc/nebula#2723: a read by leader lease returned old
/// data after a transfer or a clock jump.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_never_answers_from_its_old_state() {
    never_answers_from_old_state(Duration::from_millis(400)).await;
}

/// A deposed leader has a request timeout that is longer than an election. A majority may then have
/// answered the leader within the timeout, and have elected another leader since.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_was_deposed_a_moment_ago_does_not_go_by_its_clock() {
    never_answers_from_old_state(Duration::from_millis(2500)).await;
}

async fn never_answers_from_old_state(limit: Duration) {
    let options = Options::default().with(|config| config.request_timeout = limit);
    let cluster = steady(options).await;
    let old = cluster.leader().await;
    let by_old = cluster.caller(old).await;
    let held = Acquire { lease_ms: 60_000, ..acquire("k") };
    let token = token_of(&by_old.acquire(held, 0).await.unwrap());

    cluster.isolate(old);
    let rest: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != old).collect();
    let new = cluster.caller(cluster.leader_among(&rest).await).await;
    let done = new.command(complete("k", token)).await.unwrap();
    assert!(matches!(done.answer, Answer::Completed(_)), "{done:?}");
    let fresh = token_of(&new.acquire(acquire("fresh"), 0).await.unwrap());
    let done = new.command(complete("fresh", fresh)).await.unwrap();
    assert!(matches!(done.answer, Answer::Completed(_)), "{done:?}");

    // The reads begin while the node still believes that it leads, and go on until long after it
    // has stepped down.
    assert_eq!(cluster.node(old).status().role, NodeRole::Leader);
    let until = Instant::now() + Duration::from_secs(3);
    let mut refused = 0;
    while Instant::now() < until {
        let (k, fresh) = (name("k"), name("fresh"));
        let (got, got_fresh, again) = tokio::join!(
            by_old.get(&k),
            // No deadline decides this answer. Only a read index shows that the record is not
            // absent.
            by_old.get(&fresh),
            by_old.acquire(acquire("k"), 0),
        );
        for got in [got, got_fresh] {
            match got {
                Ok((view, at)) => assert!(is_complete(view.as_ref()), "{view:?} at {at:?}"),
                Err(NoAnswer::Refused(_)) => refused += 1,
                Err(error) => panic!("{error:?}"),
            }
        }
        if let Ok(again) = again {
            assert!(matches!(again.answer, Answer::Replay(_)), "{again:?}");
        }
    }
    assert!(refused > 0, "the old leader was never cut off");

    cluster.links.heal();
    eventually("the old leader tells the truth", async || {
        let (view, _) = by_old.get(&name("k")).await.ok()?;
        assert!(is_complete(view.as_ref()), "{view:?}");
        Some(())
    })
    .await;
}

/// A completed record does not change. But the node may be deposed, and the record deleted since.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_without_a_majority_replays_nothing() {
    let limit = Duration::from_millis(400);
    let options = Options::default().with(|config| config.request_timeout = limit);
    let cluster = steady(options).await;
    let leader = cluster.leader().await;
    let caller = cluster.caller(leader).await;
    let token = token_of(&caller.acquire(acquire("k"), 0).await.unwrap());
    caller.command(complete("k", token)).await.unwrap();
    let again = caller.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(again.answer, Answer::Replay(_)), "{again:?}");

    cluster.isolate(leader);
    let again = caller.acquire(acquire("k"), 0).await;
    assert!(matches!(again, Err(NoAnswer::Refused(Refusal::NoLeader))), "{again:?}");

    cluster.links.heal();
    eventually("it is replayed again", async || {
        let again = caller.acquire(acquire("k"), 0).await.ok()?;
        assert!(matches!(again.answer, Answer::Replay(_)), "{again:?}");
        Some(())
    })
    .await;
}

/// The time that decides an answer is in the log before the answer is sent. So every later leader
/// agrees, even one that knows no time except the log's.
#[tokio::test(flavor = "multi_thread")]
async fn absent_is_not_taken_back_by_a_leader_that_knows_only_the_log() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    let leader = cluster.leader().await;
    let caller = cluster.caller(leader).await;
    let expiring = Acquire { lease_ms: 1000, ttl_ms: 1000, ..acquire("k") };
    let token = token_of(&caller.acquire(expiring, 0).await.unwrap());
    let done = caller.command(complete("k", token)).await.unwrap();
    let Answer::Completed(done) = done.answer else { panic!("{done:?}") };

    cluster.clocks.of(leader).advance(Duration::from_millis(999));
    let (view, _) = caller.get(&name("k")).await.unwrap();
    assert!(is_complete(view.as_ref()), "a millisecond too early: {view:?}");
    cluster.clocks.of(leader).advance(Duration::from_millis(1));
    let (view, at) = caller.get(&name("k")).await.unwrap();
    assert_eq!(view, None);
    assert!(at.now_ms >= done.expires_ms && at.slot.is_none(), "judged by the log: {at:?}");

    cluster.power_cut_all().await;
    cluster.restart_all().await;
    let (view, later) = cluster.leader_caller().await.get(&name("k")).await.unwrap();
    assert_eq!(view, None, "absent at {at:?}, and then at {later:?}");
}

/// Once a read shows a lease as expired, it stays expired.
#[tokio::test(flavor = "multi_thread")]
async fn an_expired_lease_is_expired_for_every_later_leader() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    let leader = cluster.leader().await;
    let caller = cluster.caller(leader).await;
    token_of(&caller.acquire(Acquire { lease_ms: 1000, ..acquire("k") }, 0).await.unwrap());
    cluster.clocks.of(leader).advance(Duration::from_millis(1000));
    let (view, at) = caller.get(&name("k")).await.unwrap();
    assert!(lease_until_ms(view.as_ref()) <= at.now_ms, "{view:?} at {at:?}");

    cluster.power_cut_all().await;
    cluster.restart_all().await;
    let (view, later) = cluster.leader_caller().await.get(&name("k")).await.unwrap();
    assert!(lease_until_ms(view.as_ref()) <= later.now_ms, "{view:?} at {later:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_shows_a_lease_run_down_on_an_idle_cluster() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let leader = cluster.leader().await;
    let (caller, clock) = (cluster.caller(leader).await, cluster.clocks.of(leader));
    token_of(&caller.acquire(Acquire { lease_ms: 4000, ..acquire("k") }, 0).await.unwrap());
    let mut elapsed = 0;
    for step in [0, 1, 99, 100, 101, 700, 1000, 2000] {
        clock.advance(Duration::from_millis(step));
        elapsed += step;
        let (view, at) = caller.get(&name("k")).await.unwrap();
        let left = lease_until_ms(view.as_ref()).saturating_sub(at.now_ms);
        let truth = 4000_u64.saturating_sub(elapsed);
        assert!((truth..=truth + 100).contains(&left), "{left} left instead of {truth}");
        assert_eq!(at.slot, None);
    }
    let (view, at) = caller.get(&name("k")).await.unwrap();
    assert_eq!(lease_until_ms(view.as_ref()).saturating_sub(at.now_ms), 0);
}

/// Nothing happens after the acquire, so only a tick makes the record older.
#[tokio::test(flavor = "multi_thread")]
async fn every_node_finds_what_is_stuck_on_an_idle_cluster() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let leader = cluster.leader().await;
    let caller = cluster.leader_caller().await;
    let kept = |name| Acquire { name, ttl_ms: 3_600_000, ..acquire("k") };
    let elsewhere = Name::new("elsewhere", "k").unwrap();
    token_of(&caller.acquire(kept(name("stuck")), 0).await.unwrap());
    token_of(&caller.acquire(kept(elsewhere), 0).await.unwrap());
    let token = token_of(&caller.acquire(kept(name("done")), 0).await.unwrap());
    caller.command(complete("done", token)).await.unwrap();
    let found = async |id: u64, query: &str| -> Vec<String> {
        let page = cluster.http(id).get(&format!("/v1/records?{query}")).await.unwrap().json();
        let records = page["records"].as_array().unwrap().iter();
        records.map(|record| format!("{}/{}", record["scope"], record["key"])).collect()
    };
    let stuck = "state=in_progress&older_than_ms=600000";
    for id in cluster.ids() {
        assert_eq!(found(id, stuck).await, [""; 0], "node {id}");
    }
    cluster.clocks.of(leader).advance(Duration::from_millis(600_000));
    for id in cluster.ids() {
        assert_eq!(found(id, stuck).await, [r#""test"/"stuck""#, r#""elsewhere"/"k""#]);
        assert_eq!(found(id, "older_than_ms=600000").await.len(), 3);
        assert_eq!(found(id, "older_than_ms=601000").await, [""; 0]);
    }

    // Pages go on from one scope into the next.
    let mut token = String::new();
    for name in ["done", "stuck", "k"] {
        let query = format!("/v1/records?page_size=1&page_token={token}");
        let page = cluster.http(leader).get(&query).await.unwrap().json();
        assert_eq!(page["records"][0]["key"], name, "{page}");
        token = page["next_page_token"].as_str().unwrap_or_default().to_owned();
    }
    assert_eq!(token, "");

    // Without a leader, a node lists what it has.
    cluster.isolate(leader);
    assert_eq!(found(leader, "state=complete").await, [r#""test"/"done""#]);
}

#[tokio::test]
async fn a_listing_of_expired_leases_has_no_other_record() {
    let cluster = TestCluster::builder().manual_time().start().await;
    let client = cluster.client();
    for (key, lease_ms) in [("due", 5000), ("over", 4999), ("running", 5001)] {
        let acquire = Acquire { lease_ms, ttl_ms: 3_600_000, ..acquire(key) };
        client.acquire(acquire, Duration::ZERO).await.unwrap();
    }
    cluster.advance(Duration::from_secs(5)).await;
    for (wants_expired, keys) in [(true, "due over"), (false, "due over running")] {
        let all = Records { state: None, older_than_ms: 0, page_size: 10, after: None };
        let (records, ..) = client.records_with(all, wants_expired).await.unwrap();
        assert_eq!(Vec::from_iter(records.iter().map(|(name, _)| name.key())).join(" "), keys);
        let (scope, prefix) = (name("due").scope().to_owned(), String::new());
        let one = List { scope, prefix, state: None, page_size: 10, after: None };
        let (listed, ..) = client.list_with(one, wants_expired).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|it| it.key.as_str())).join(" "), keys);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_idle_cluster_writes_no_entry_and_stale_reads_cost_none() {
    let cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    token_of(&caller.acquire(Acquire { lease_ms: 60_000, ..acquire("k") }, 0).await.unwrap());
    let before = cluster.settled().await;
    let leader = cluster.leader().await;
    holds_for(Duration::from_millis(600), "the log does not grow", async || {
        let stale = cluster.http(leader).get("/v1/scopes/test/keys/k?consistency=stale").await;
        assert_eq!(stale.unwrap().json()["state"], "in_progress");
        cluster.node(leader).status().last_index == before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_changes_nothing_is_answered_without_a_log_entry() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let caller = cluster.leader_caller().await;
    let held = Acquire { lease_ms: 60_000, ..acquire("held") };
    token_of(&caller.acquire(held, 0).await.unwrap());
    let token = token_of(&caller.acquire(acquire("done"), 0).await.unwrap());
    caller.command(complete("done", token)).await.unwrap();
    let before = cluster.settled().await;
    for _ in 0..20 {
        let replay = caller.acquire(acquire("done"), 0).await.unwrap();
        assert!(matches!(replay.answer, Answer::Replay(_)), "{replay:?}");
        let refused = caller.acquire(acquire("held"), 0).await.unwrap();
        assert!(matches!(refused.answer, Answer::InProgress { .. }), "{refused:?}");
        let late = Acquire { not_after_ms: Some(1), ..acquire("done") };
        let late = caller.acquire(late, 0).await.unwrap();
        assert_eq!(late.answer, Answer::TooLate);
        for decided in [replay, refused, late] {
            assert_eq!((decided.at.slot, decided.at.index), (None, before));
        }
        let (_, at) = caller.get(&name("absent")).await.unwrap();
        assert_eq!((at.slot, at.index), (None, before));
    }
    assert_eq!(cluster.settled().await, before);
}

/// Known from restatedev/restate#1495: a duplicate got a new id instead of the first one's.
#[tokio::test(flavor = "multi_thread")]
async fn every_node_answers_a_duplicate_with_the_first_attempts_token() {
    let cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    let holder = Holder::new("the first").unwrap();
    let first = Acquire { holder, lease_ms: 60_000, ..acquire("k") };
    let token = token_of(&caller.acquire(first, 0).await.unwrap());
    let duplicate = json!({"scope": "test", "key": "k"});
    for id in cluster.ids() {
        let refused = cluster.http(id).post("/v1/acquire", duplicate.clone()).await.unwrap();
        assert_eq!(refused.status, 409, "{refused:?}");
        let body = refused.json();
        assert_eq!((&body["code"], &body["token"]), (&json!("in_progress"), &json!(token.get())));
        assert_eq!(body["holder"], "the first");
    }
    caller.command(complete("k", token)).await.unwrap();
    let mut replays = Vec::new();
    for id in cluster.ids().into_iter().chain(cluster.ids()) {
        let replay = cluster.http(id).post("/v1/acquire", duplicate.clone()).await.unwrap();
        let got = cluster.http(id).get("/v1/scopes/test/keys/k").await.unwrap();
        assert_eq!((replay.status, got.status), (200, 200), "{replay:?} {got:?}");
        let (replay, got) = (replay.json(), got.json());
        for member in ["token", "completed_ms", "expires_ms", "payload"] {
            assert_eq!(replay[member], got[member], "{member} by node {id}");
        }
        assert_eq!((&replay["outcome"], &replay["token"]), (&json!("replay"), &json!(token.get())));
        replays.push((replay["completed_ms"].clone(), replay["payload"].clone()));
    }
    assert!(replays.windows(2).all(|pair| pair[0] == pair[1]), "{replays:?}");
}

/// Known from etcd-io/etcd#12381: the remaining time was far too large during a change of leaders.
/// A paused leader is imitated by a stopped clock and cut links.
#[tokio::test(flavor = "multi_thread")]
async fn the_rest_of_a_lease_never_exceeds_the_lease_while_a_leader_is_paused() {
    let limit = Duration::from_millis(600);
    let options = Options::default().with(|config| config.request_timeout = limit);
    let cluster = steady(options).await;
    let leader = cluster.leader().await;
    let lease_ms = 2500;
    let held = Acquire { lease_ms, ..acquire("k") };
    token_of(&cluster.caller(leader).await.acquire(held, 0).await.unwrap());
    // Until a follower has applied it, its stale read says `absent`.
    cluster.settled().await;
    let start = Instant::now();
    let paused = Duration::from_millis(400)..Duration::from_millis(1900);
    let (mut is_paused, mut answers, mut stolen) = (false, 0, false);
    while !stolen {
        assert!(start.elapsed() < Duration::from_secs(20), "the lease never ended");
        if paused.contains(&start.elapsed()) != is_paused {
            is_paused = !is_paused;
            cluster.clocks.set_speed(leader, if is_paused { 0.0 } else { 1.0 });
            if is_paused { cluster.isolate(leader) } else { cluster.links.heal() }
        }
        let asked = cluster.ids().into_iter().map(async |id| {
            let get = cluster.http(id).get("/v1/scopes/test/keys/k").await.unwrap();
            let stale = "/v1/scopes/test/keys/k?consistency=stale";
            (get, cluster.http(id).get(stale).await.unwrap())
        });
        let results = join_all(asked).await;
        for answer in results.iter().flat_map(|(get, stale)| [get, stale]) {
            let body = answer.json();
            match answer.status {
                200 => {
                    let left = body["lease_left_ms"].as_u64().expect("never negative");
                    assert!(left <= lease_ms, "{body}");
                    answers += 1;
                }
                _ => assert_eq!(body["retryable"], true, "{body}"),
            }
        }
        match cluster
            .leader_caller()
            .await
            .acquire(acquire("k"), 0)
            .await
            .map(|decided| decided.answer)
        {
            Ok(Answer::InProgress { retry_after_ms, .. }) => {
                assert!(retry_after_ms <= lease_ms, "{retry_after_ms} ms left");
            }
            Ok(Answer::Acquired { took_over, .. }) => stolen = took_over.is_some(),
            Ok(other) => panic!("{other:?}"),
            Err(error) => assert!(matches!(error, NoAnswer::Refused(_)), "{error:?}"),
        }
    }
    assert!(answers > 20, "only {answers} answers");
}

/// A duplicate may need a tick in the log. That is small enough for a full disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_duplicate_is_answered_while_the_disk_is_full() {
    let cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    let caller = cluster.caller(leader).await;
    let held = Acquire { lease_ms: 60_000, ..acquire("k") };
    let token = token_of(&caller.acquire(held, 0).await.unwrap());
    // The leader would hand over to a follower with space.
    cluster.followers().await.into_iter().for_each(|id| cluster.disk(id).set_free_bytes(0));
    eventually("what needs room is refused", async || {
        let refused = caller.acquire(acquire("new"), 0).await;
        (refused == Err(NoAnswer::Refused(Refusal::StorageFull))).then_some(())
    })
    .await;
    cluster.disk(leader).set_free_bytes(0);
    // No entry has moved the cluster clock for a second, so this answer needs a tick.
    cluster.clocks.advance(Duration::from_secs(1));
    let duplicate = caller.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(duplicate.answer, Answer::InProgress { .. }), "{duplicate:?}");
    let completed = caller.command(complete("k", token)).await;
    assert_eq!(completed, Err(NoAnswer::Refused(Refusal::StorageFull)));
}
