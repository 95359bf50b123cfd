//! Tests of a graceful shutdown.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use tenure_api::{NodeRole, Refusal};
use tenure_client::{AcquireOutcome, Leased};
use tenure_state_machine::Answer;
use tenure_tests::{
    Cluster, End, NoAnswer, Options, acquire, complete, eventually, holds_for, name, release,
    steady, token_of, within,
};
use tokio::time::Instant;

use crate::long;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Election timeouts so long that only a transfer of leadership can be fast.
fn slow_elections() -> Options {
    Options::default().with(|config| {
        config.election_min = ms(6000);
        config.election_max = ms(7000);
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_stopped_hands_over_first() {
    let mut cluster = Cluster::start_with(slow_elections()).await;
    let old = cluster.leader().await;
    let client = cluster.client();
    client.acquire(long("before"), Duration::ZERO).await.unwrap();
    let start = Instant::now();
    within(ms(3000), "it stops", cluster.shutdown(old)).await;
    cluster.leader().await;
    let (acquired, _) = client.acquire(long("after"), Duration::ZERO).await.unwrap();
    assert!(matches!(acquired, AcquireOutcome::Acquired { .. }), "{acquired:?}");
    assert!(start.elapsed() < ms(5000), "served again after {:?}", start.elapsed());
}

/// A dead voter has as many log entries as the others if nothing was written since it died. So the
/// log alone does not show which voter is alive.
#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_stopped_hands_over_to_a_voter_that_lives() {
    let mut cluster = Cluster::start_with(Options { nodes: 5, ..slow_elections() }).await;
    let old = cluster.leader().await;
    cluster.settled().await;
    let followers = cluster.followers().await;
    cluster.crash(followers[3]).await;
    holds_for(ms(300), "it is silent, and nothing is written", async || {
        cluster.node(old).status().role == NodeRole::Leader
    })
    .await;
    within(ms(3000), "it stops", cluster.shutdown(old)).await;
    within(ms(2000), "another one leads", cluster.leader()).await;
}

/// Every accepted request gets an answer: from this node, from another one, or a refusal. A request
/// that arrives too late to be read gets no answer, and must not run.
#[tokio::test(flavor = "multi_thread")]
async fn requests_in_flight_are_answered_when_a_node_stops() {
    for stops_the_leader in [true, false] {
        let mut cluster = steady(Options::default()).await;
        let stopped = match stops_the_leader {
            true => cluster.leader().await,
            false => cluster.followers().await[0],
        };
        let caller = Arc::new(cluster.caller(stopped).await);
        let http = cluster.http(stopped);
        let workers: Vec<_> = (0..40)
            .map(|worker| {
                let (caller, http) = (Arc::clone(&caller), http.clone());
                tokio::spawn(async move {
                    for round in 0.. {
                        let key = format!("{worker}-{round}");
                        if worker % 4 == 0 {
                            let body = json!({"scope": "test", "key": key, "attempt": "a"});
                            // A refused connection means that the request was not accepted.
                            let answer = http.post("/v1/acquire", body).await?;
                            match answer.status {
                                200 => {}
                                503 => return None,
                                _ => panic!("{answer:?}"),
                            }
                        } else {
                            match caller.acquire(long(&key), 0).await {
                                Ok(decided) => drop(token_of(&decided)),
                                Err(NoAnswer::Refused(Refusal::ShuttingDown)) => return None,
                                Err(NoAnswer::NotSent) => return None,
                                Err(NoAnswer::Silence) => return Some(key),
                                Err(error) => panic!("{key}: {error:?}"),
                            }
                        }
                    }
                    None
                })
            })
            .collect();
        let probe = cluster.leader_caller().await;
        for round in 0..20 {
            let token =
                token_of(&probe.acquire(acquire(&format!("probe-{round}")), 0).await.unwrap());
            probe.command(release(&format!("probe-{round}"), token)).await.unwrap();
        }
        within(ms(8000), "it stops", cluster.shutdown(stopped)).await;
        let left = cluster.leader_caller().await;
        for worker in workers {
            let unanswered = within(ms(2000), "every request ends", worker).await.unwrap();
            if let Some(key) = unanswered {
                assert_eq!(left.get(&name(&key)).await.unwrap().0, None, "{key} was run");
            }
        }
    }
}

/// One follower learns late of the new leader, and still forwards to the old one. If that node had
/// closed the connection, the follower could not tell whether these requests were carried out.
#[tokio::test(flavor = "multi_thread")]
async fn requests_through_followers_do_not_fail_when_the_leader_stops() {
    let mut cluster = Cluster::start_with(slow_elections()).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    // So forwarded requests are on their way at almost any moment.
    cluster.links.delay(End::Client, End::Node(leader), ms(50));
    let mut callers = Vec::new();
    for (follower, other) in [(followers[0], followers[1]), (followers[1], followers[0])] {
        cluster.links.delay(End::Node(follower), End::Node(other), ms(200));
        callers.push(Arc::new(cluster.caller(follower).await));
    }
    let stop = Arc::new(AtomicBool::new(false));
    let workers = (0..16).zip(callers.iter().cycle()).map(|(worker, caller)| {
        let (caller, stop) = (Arc::clone(caller), Arc::clone(&stop));
        tokio::spawn(async move {
            for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
                token_of(&caller.acquire(long(&format!("{worker}-{round}")), 0).await.unwrap());
            }
        })
    });
    let workers: Vec<_> = workers.collect();
    for (round, caller) in callers.iter().enumerate() {
        token_of(&caller.acquire(long(&format!("before-{round}")), 0).await.unwrap());
    }
    cluster.shutdown(leader).await;
    // The two that are left need each other for a majority.
    cluster.links.heal();
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.await.unwrap();
    }
}

/// As in a rolling upgrade.
#[tokio::test(flavor = "multi_thread")]
async fn clients_lose_no_call_and_no_lease_when_each_node_is_restarted_in_turn() {
    let mut cluster = steady(Options::default()).await;
    let stop = Arc::new(AtomicBool::new(false));
    let workers: Vec<_> = (0..8)
        .map(|worker| {
            let (client, stop) = (cluster.client(), Arc::clone(&stop));
            tokio::spawn(async move {
                let held = client.lease("test", &format!("held-{worker}")).lease(ms(3000));
                let Leased::Held(held) = held.acquire().await.unwrap() else { panic!("it is new") };
                let mut rounds = 0;
                while !stop.load(Ordering::Relaxed) {
                    let key = format!("{worker}-{rounds}");
                    let (acquired, _) = client.acquire(long(&key), Duration::ZERO).await.unwrap();
                    assert!(matches!(acquired, AcquireOutcome::Acquired { .. }), "{acquired:?}");
                    rounds += 1;
                }
                assert!(!held.is_lost(), "{:?}", held.why_lost());
                held.release().await.unwrap();
                rounds
            })
        })
        .collect();
    for id in cluster.ids() {
        within(ms(12_000), "it stops", cluster.shutdown(id)).await;
        cluster.restart(id).await;
        let last = cluster.node(cluster.leader().await).status().last_index;
        eventually("it has caught up", async || {
            (cluster.node(id).state().applied().index >= last).then_some(())
        })
        .await;
    }
    stop.store(true, Ordering::Relaxed);
    for worker in workers {
        assert!(worker.await.unwrap() > 0);
    }
}

/// The command is in the log and cannot commit. The caller must get `outcome_unknown`, not a closed
/// connection.
#[tokio::test(flavor = "multi_thread")]
async fn a_proposed_command_is_answered_before_its_connection_closes() {
    let mut cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    let caller = cluster.caller(leader).await;
    let before = cluster.settled().await;
    cluster.isolate(leader);
    let asked = tokio::spawn(async move { caller.acquire(long("k"), 0).await });
    eventually("it is proposed", async || {
        (cluster.node(leader).status().last_index > before).then_some(())
    })
    .await;
    within(ms(12_000), "it stops", cluster.shutdown(leader)).await;
    let answer = within(ms(1000), "the caller is answered", asked).await.unwrap();
    assert_eq!(answer, Err(NoAnswer::Refused(Refusal::OutcomeUnknown)));
}

#[tokio::test(flavor = "multi_thread")]
async fn waiters_of_a_leader_that_stops_are_refused_and_can_wait_elsewhere() {
    let mut cluster = steady(Options::default()).await;
    let old = cluster.leader().await;
    let caller = Arc::new(cluster.caller(old).await);
    let token = token_of(&caller.acquire(long("k"), 0).await.unwrap());
    let direct = tokio::spawn({
        let caller = Arc::clone(&caller);
        async move { caller.acquire(acquire("k"), 60_000).await }
    });
    let client = cluster.client();
    let waiting = tokio::spawn(async move { client.acquire(acquire("k"), ms(30_000)).await });
    cluster.waiters(old, 2).await;
    within(ms(5000), "it stops", cluster.shutdown(old)).await;
    let answer = within(ms(1000), "the waiter is answered", direct).await.unwrap();
    assert_eq!(answer, Err(NoAnswer::Refused(Refusal::ShuttingDown)));
    let new = cluster.leader().await;
    cluster.waiters(new, 1).await;
    cluster.caller(new).await.command(complete("k", token)).await.unwrap();
    let (replay, _) = within(ms(3000), "the wait goes on", waiting).await.unwrap().unwrap();
    assert!(matches!(replay, AcquireOutcome::Replay(_)), "{replay:?}");
}

/// The outcome is unknown, because the leader may still grant the record.
#[tokio::test(flavor = "multi_thread")]
async fn waiters_through_a_follower_that_stops_are_answered_and_leave_the_queue() {
    let mut cluster = steady(Options::default()).await;
    let leader = cluster.leader().await;
    token_of(&cluster.caller(leader).await.acquire(long("k"), 0).await.unwrap());
    let follower = cluster.followers().await[0];
    let caller = cluster.caller(follower).await;
    let waiting = tokio::spawn(async move { caller.acquire(acquire("k"), 60_000).await });
    cluster.waiters(leader, 1).await;
    within(ms(5000), "it stops", cluster.shutdown(follower)).await;
    let answer = within(ms(1000), "the waiter is answered", waiting).await.unwrap();
    assert_eq!(answer, Err(NoAnswer::Refused(Refusal::OutcomeUnknown)));
    cluster.waiters(leader, 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stopped_cluster_starts_again_as_it_was() {
    let mut cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    let token = token_of(&caller.acquire(long("k"), 0).await.unwrap());
    caller.command(complete("k", token)).await.unwrap();
    for id in cluster.ids() {
        within(ms(12_000), "it stops", cluster.shutdown(id)).await;
    }
    cluster.restart_all().await;
    let replay = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(replay.answer, Answer::Replay(_)), "{replay:?}");
}

#[tokio::test]
async fn a_leader_that_is_left_alone_says_that_the_others_are_silent() {
    let is_silent = |ms: Option<u64>| ms.is_some_and(|ms| ms > 2000);
    // A leader that stops may be gone before its vote is sent. Then this begins again.
    let (cluster, last) = eventually("the last node leads", async || {
        let mut cluster = steady(Options::default()).await;
        cluster.settled().await;
        let (leader, followers) = (cluster.leader().await, cluster.followers().await);
        cluster.shutdown(followers[0]).await;
        cluster.caller(leader).await.acquire(acquire("k"), 0).await.ok()?;
        // It hands over. No majority is left to accept the first entry of the next leader.
        cluster.shutdown(leader).await;
        let leads = async || {
            (cluster.node(followers[1]).status().role == tenure_api::NodeRole::Leader).then_some(())
        };
        tokio::time::timeout(ms(1000), eventually("it leads", leads)).await.ok()?;
        Some((cluster, followers[1]))
    })
    .await;
    eventually("both are silent", async || {
        let members = cluster.node(last).status().members;
        (members.iter().filter(|member| is_silent(member.silent_ms)).count() == 2).then_some(())
    })
    .await;
}
