//! Tests of actions that run once through the client crate, while the cluster or the caller fails.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::ViewState;
use tenure_client::{Client, CompleteError, Done, Leased, Lost, ManualBootTime, OnceError, Retry};
use tenure_state_machine::{Acquire, Answer};
use tenure_tests::{
    Caller, Cluster, End, LIMIT, Options, acquire, eventually, name, release, steady, token_of,
};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// A client that measures its leases by the test's clock.
fn on_clock(cluster: &Cluster, clock: &ManualBootTime) -> Client {
    let endpoints = cluster.ids().into_iter().map(|id| cluster.address(id).rpc);
    let builder = Client::builder().endpoints(endpoints).timeout(LIMIT);
    builder.clock(Arc::new(clock.clone())).build().unwrap()
}

/// The record's state. None if it is absent.
async fn state_of(caller: &Caller, key: &str) -> Option<ViewState> {
    let (view, _) = caller.get(&name(key)).await.unwrap();
    view.map(|view| view.state)
}

async fn until_free(cluster: &Cluster, key: &str) {
    let caller = cluster.leader_caller().await;
    eventually("the record is released", async || {
        state_of(&caller, key).await.is_none().then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicates_on_many_clients_run_an_action_once_and_share_its_result() {
    let cluster = steady(Options::default()).await;
    let runs = Arc::new(AtomicUsize::new(0));
    // Half of the calls share one client, which sends one acquire for all of them.
    let shared = cluster.client();
    let calls = (0..20).map(|number| {
        let client = if number % 2 == 0 { shared.clone() } else { cluster.client() };
        let runs = Arc::clone(&runs);
        tokio::spawn(async move {
            let action =
                |_| async move { Ok::<_, Infallible>(runs.fetch_add(1, Ordering::SeqCst)) };
            client.once("test", "k").wait(LIMIT).run(action).await.unwrap()
        })
    });
    let done: Vec<Done<usize>> = join_all(calls).await.into_iter().map(Result::unwrap).collect();
    assert_eq!(done.iter().filter(|done| done.is_ran()).count(), 1);
    assert!(done.iter().all(|done| done.into_inner() == 0), "{done:?}");
    let later = cluster.client().once("test", "k").run(async |_| Ok::<_, Infallible>(9_usize));
    assert_eq!(later.await.unwrap(), Done::Replayed(0));
    assert_eq!(runs.load(Ordering::SeqCst), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_or_a_panic_leaves_no_trace_and_the_next_caller_runs_at_once() {
    let cluster = steady(Options::default()).await;
    let client = cluster.client();
    let once = || client.once("test", "k").lease(Duration::from_secs(3600));
    let failed = once().run(async |_| Err::<u8, _>("no paper")).await;
    assert!(matches!(failed, Err(OnceError::Action("no paper"))));
    let caller = cluster.leader_caller().await;
    assert_eq!(state_of(&caller, "k").await, None);

    let background = once();
    let panicked = tokio::spawn(async move {
        background.run(async |_| -> Result<u8, Infallible> { panic!("on fire") }).await.unwrap()
    });
    assert!(panicked.await.unwrap_err().is_panic());
    assert_eq!(state_of(&caller, "k").await, None, "released before the panic went on");
    assert_eq!(once().run(async |_| Ok::<_, Infallible>(3_u8)).await.unwrap(), Done::Ran(3));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_outlives_its_lease_many_times_over() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let clock = ManualBootTime::default();
    let (client, leader) = (on_clock(&cluster, &clock), cluster.leader_caller().await);
    let action = async |lease: tenure_client::LeaseHandle| {
        // Five leases pass, a third at a time.
        for _ in 0..15 {
            cluster.clocks.advance(ms(10_000));
            clock.advance(ms(10_000));
            eventually("a heartbeat succeeds", async || (lease.left() == ms(27_000)).then_some(()))
                .await;
            let refused = leader.acquire(acquire("k"), 0).await.unwrap();
            assert!(matches!(refused.answer, Answer::InProgress { .. }), "{refused:?}");
        }
        Ok::<_, Infallible>(lease.token().get())
    };
    let run = client.once("test", "k").lease(ms(30_000)).run(action);
    let Done::Ran(token) = run.await.unwrap() else { panic!("it ran") };
    let replayed = cluster.client().once("test", "k").run(async |_| Ok::<_, Infallible>(0));
    assert_eq!(replayed.await.unwrap(), Done::Replayed(token));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_action_goes_on_over_the_crash_of_its_leader() {
    let mut cluster = steady(Options::default()).await;
    let client = cluster.client();
    let (begin, begun) = oneshot::channel();
    let go = Arc::new(Notify::new());
    let gone = Arc::clone(&go);
    let run = tokio::spawn(async move {
        let once = client.once("test", "k").lease(ms(3000));
        let action = |lease: tenure_client::LeaseHandle| async move {
            begin.send(lease.clone()).unwrap();
            gone.notified().await;
            Ok::<_, Infallible>(lease.token().get())
        };
        once.run(action).await
    });
    let lease = begun.await.unwrap();
    let leader = cluster.leader().await;
    cluster.crash(leader).await;
    cluster.leader().await;
    let token = lease.token();
    // A heartbeat reaches the next leader and extends the lease.
    let before = lease.left();
    eventually("a heartbeat succeeds under the new leader", async || {
        (lease.left() > before).then_some(())
    })
    .await;
    cluster.restart(leader).await;
    go.notify_one();
    let ran = run.await.unwrap().unwrap();
    assert_eq!(ran, Done::Ran(token.get()));
    let (view, _) = cluster.leader_caller().await.get(&name("k")).await.unwrap();
    assert_eq!(view.unwrap().token, token, "no other caller had it in between");
}

/// An isolated leader closes no connection. After a heartbeat without an answer, the next one must
/// go to another node, before the lease ends.
#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_find_the_next_leader_when_theirs_is_silent() {
    let cluster = steady(Options::default()).await;
    let (client, leader) = (cluster.client(), cluster.leader().await);
    client.once("test", "warm").run(async |_| Ok::<_, Infallible>(())).await.unwrap();
    let Leased::Held(lease) = client.lease("test", "k").lease(ms(3000)).acquire().await.unwrap()
    else {
        panic!("it is held")
    };
    cluster.isolate(leader);
    cluster.links.cut(End::Client, End::Node(leader));
    let began = Instant::now();
    eventually("more than the lease that was granted has passed", async || {
        assert_eq!(lease.why_lost(), None, "after {:?}", began.elapsed());
        (began.elapsed() > ms(4500)).then_some(())
    })
    .await;
    lease.complete(None).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_complete_whose_answer_is_lost_is_recorded_once_and_not_released() {
    let cluster = steady(Options::default()).await;
    let (client, leader) = (cluster.client(), cluster.leader().await);
    let (links, watcher) = (cluster.links.clone(), cluster.leader_caller().await);
    // The first call makes the client connect to the leader, so the second call uses that
    // connection.
    client.once("test", "warm").run(async |_| Ok::<_, Infallible>(())).await.unwrap();
    let background = client.clone();
    let run = tokio::spawn(async move {
        let action = |_| async move {
            links.cut_one_way(End::Node(leader), End::Client);
            Ok::<_, Infallible>("sent".to_owned())
        };
        background.once("test", "k").run(action).await
    });
    eventually("it is recorded", async || {
        let state = state_of(&watcher, "k").await;
        matches!(state, Some(ViewState::Complete { .. })).then_some(())
    })
    .await;
    assert!(!run.is_finished(), "the answer cannot have come");
    cluster.links.sever(End::Client, End::Node(leader));
    cluster.links.heal();
    assert_eq!(run.await.unwrap().unwrap(), Done::Ran("sent".to_owned()));
    assert!(matches!(state_of(&watcher, "k").await, Some(ViewState::Complete { .. })));
}

/// The holder can reach no node, while another caller waits for its record. In each step the
/// cluster's clock moves before the client's. Even so, the lease must be lost for the client before
/// it is granted again.
#[tokio::test(flavor = "multi_thread")]
async fn a_holder_that_is_cut_off_knows_before_its_record_can_be_stolen() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let clock = ManualBootTime::default();
    let client = on_clock(&cluster, &clock);
    let Leased::Held(lease) = client.lease("test", "k").lease(ms(1000)).acquire().await.unwrap()
    else {
        panic!("it is held")
    };
    let leader = cluster.leader_caller().await;
    let lease_until_ms = match state_of(&leader, "k").await {
        Some(ViewState::InProgress { lease_until_ms, .. }) => lease_until_ms,
        other => panic!("{other:?}"),
    };
    for id in cluster.ids() {
        cluster.links.cut(End::Client, End::Node(id));
    }
    let (thief, granted_ms) = (cluster.leader_caller().await, Arc::new(AtomicU64::new(u64::MAX)));
    let steal = tokio::spawn({
        let granted_ms = Arc::clone(&granted_ms);
        async move {
            let decided = thief.acquire(acquire("k"), 60_000).await.unwrap();
            granted_ms.store(decided.at.now_ms, Ordering::SeqCst);
            decided
        }
    });
    let leader_id = cluster.leader().await;
    cluster.waiters(leader_id, 1).await;
    let mut marks = 0;
    let lost_ms = loop {
        assert_eq!(granted_ms.load(Ordering::SeqCst), u64::MAX, "stolen from a holder that acts");
        if lease.is_lost() {
            // The answer to any command carries the cluster time.
            let mark = leader.acquire(acquire(&format!("mark-{marks}")), 0).await.unwrap();
            break mark.at.now_ms;
        }
        cluster.clocks.advance(ms(10));
        let mark = leader.acquire(acquire(&format!("mark-{marks}")), 0).await.unwrap();
        assert!(mark.at.now_ms < lease_until_ms, "not lost at {}", mark.at.now_ms);
        clock.advance(ms(10));
        marks += 1;
    };
    assert_eq!(lease.lost().await, Lost::Expired);
    assert!(marks >= 80, "it was not given up in vain: after {marks} steps");
    cluster.clocks.advance(ms(200));
    let stolen = steal.await.unwrap();
    assert!(matches!(stolen.answer, Answer::Acquired { took_over: Some(_), .. }), "{stolen:?}");
    let granted_ms = stolen.at.now_ms;
    assert!(lost_ms < granted_ms, "lost at {lost_ms}, granted at {granted_ms}");
    assert!(granted_ms >= lease_until_ms);

    // The late complete is refused, and the new holder keeps its lease.
    cluster.links.heal();
    let late = lease.complete(None).await;
    assert!(matches!(late, Err(CompleteError::LeaseLost(_))), "{late:?}");
    drop(lease);
    let thiefs = release("k", token_of(&stolen));
    assert_eq!(leader.command(thiefs).await.unwrap().answer, Answer::Released);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_guard_is_released_and_its_heartbeats_stop() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let clock = ManualBootTime::default();
    let client = on_clock(&cluster, &clock);
    let hour = Duration::from_secs(3600);
    let lease = match client.lease("test", "k").lease(hour).acquire().await.unwrap() {
        Leased::Held(lease) => lease,
        Leased::Replay(replay) => panic!("{replay:?}"),
    };
    clock.advance(hour / 3);
    let left = hour - hour / 10;
    eventually("a heartbeat succeeds", async || (lease.left() == left).then_some(())).await;
    drop(lease);
    until_free(&cluster, "k").await;
    let applied = cluster.settled().await;
    clock.advance(24 * hour);
    let mark = cluster.leader_caller().await.acquire(acquire("mark"), 0).await.unwrap();
    assert_eq!(mark.at.index, applied + 1, "no extend came in between");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_machine_that_was_suspended_has_lost_its_lease_at_once() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let clock = ManualBootTime::default();
    let client = on_clock(&cluster, &clock);
    let (begin, begun) = oneshot::channel();
    let run = tokio::spawn(async move {
        let action = |lease: tenure_client::LeaseHandle| {
            begin.send(lease).unwrap();
            std::future::pending::<Result<u8, Infallible>>()
        };
        client.once("test", "k").lease(ms(30_000)).run(action).await
    });
    let lease = begun.await.unwrap();
    assert_eq!(lease.why_lost(), None);
    cluster.clocks.advance(ms(40_000));
    clock.advance(ms(40_000));
    assert_eq!(lease.why_lost(), Some(Lost::Expired));
    let stopped = run.await.unwrap();
    assert!(matches!(stopped, Err(OnceError::LeaseLost(Lost::Expired))), "{stopped:?}");
    let next = cluster.leader_caller().await.acquire(Acquire { ..acquire("k") }, 0).await.unwrap();
    token_of(&next);
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_of_one_client_share_one_acquire_in_the_log() {
    let cluster = steady(Options::default()).await;
    let client = Client::builder()
        .endpoints(cluster.ids().into_iter().map(|id| cluster.address(id).rpc))
        .retry(Retry::new(ms(5), ms(50)))
        .build()
        .unwrap();
    let before = cluster.settled().await;
    let calls = (0..200).map(|number| {
        let once = client.once("test", "k").wait(LIMIT);
        async move { once.run(|_| async move { Ok::<_, Infallible>(number) }).await.unwrap() }
    });
    let done = join_all(calls).await;
    assert_eq!(done.iter().filter(|done| done.is_ran()).count(), 1);
    let mark = cluster.leader_caller().await.acquire(acquire("mark"), 0).await.unwrap();
    assert_eq!(mark.at.index, before + 3, "an acquire, a complete, and the mark");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_of_another_cluster_is_told_what_to_do() {
    let cluster = Cluster::start(1).await;
    let builder = Client::builder().endpoints([cluster.address(1).rpc]).cluster_id("earlier");
    let client = builder.timeout(ms(1000)).build().unwrap();
    let refused = client.lease("test", "k").acquire().await.unwrap_err();
    let story = format!("{:#}", anyhow::Error::from(refused));
    assert!(story.contains("make a new client") && story.contains("belongs to cluster"), "{story}");
}
