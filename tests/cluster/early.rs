//! Early answers: a voter in another region answers the commands that it forwards, before the leader
//! knows their commit.

use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Acquire, Answer, Command, Erase};
use tenure_tests::{Caller, Cluster, End, Options, acquire, complete, eventually, name, token_of};

/// A cluster with a node in each of these regions. Node 1 leads, and stays the leader for some seconds
/// without an answer.
async fn led_by_1(regions: &[&str], options: Options) -> Cluster {
    let options = options.with(|config| {
        config.election_min = Duration::from_secs(6);
        config.election_max = Duration::from_secs(7);
        config.request_timeout = Duration::from_millis(1500);
    });
    let nodes = regions.len().try_into().unwrap();
    let regions = (1..).zip(regions.iter().map(|name| name.parse().unwrap())).collect();
    let cluster = Cluster::start_with(Options { nodes, regions, ..options }).await;
    cluster.transfer(1).await;
    cluster
}

/// A caller of a node that has forwarded a command, and whose log the leader has found.
async fn caller(cluster: &Cluster, id: u64) -> Caller {
    let caller = cluster.caller(id).await;
    eventually("it forwards", async || caller.acquire(acquire("first"), 0).await.ok()).await;
    cluster.settled().await;
    caller
}

/// From now on these nodes get the leader's entries, but it gets no acknowledgement of them.
fn silence(cluster: &Cluster, ids: &[u64]) {
    for id in ids {
        cluster.links.cut_one_way(End::Node(*id), End::Node(1));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_far_voter_answers_before_the_leader_knows_the_commit() {
    let cluster = led_by_1(&["eu", "us", "ap"], Options::default()).await;
    let by_us = caller(&cluster, 2).await;
    silence(&cluster, &[2, 3]);

    let granted = by_us.acquire(acquire("k"), 1000).await.unwrap();
    let completed = by_us.command(complete("k", token_of(&granted))).await.unwrap();
    assert!(matches!(completed.answer, Answer::Completed { .. }), "{completed:?}");
    // These share entries, so each needs its own slot.
    let batches = (0..8).map(|batch| {
        let commands = (0..3).map(|n| Command::Acquire(acquire(&format!("{batch}-{n}"))));
        by_us.ask(Ask::Batch(commands.collect()))
    });
    let replies = join_all(batches).await;
    assert!(cluster.node(1).state().applied().index < granted.at.index);
    assert!(cluster.metric(2, "early_answers_total").await >= 10);

    cluster.links.heal();
    for (batch, reply) in replies.into_iter().enumerate() {
        let Ok(Reply::Batch(results)) = reply else { panic!("{reply:?}") };
        assert_eq!(results.len(), 3);
        for (n, result) in results.into_iter().enumerate() {
            let name = name(&format!("{batch}-{n}"));
            let at_leader = async || cluster.node(1).state().read(&name).unwrap().0;
            let record = eventually("the leader has the record", at_leader).await;
            assert_eq!(record.token, token_of(&result.unwrap()));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn of_five_voters_a_far_one_needs_the_leaders_neighbour() {
    let cluster = led_by_1(&["eu", "eu", "us", "us", "ap"], Options::default()).await;
    let by_us = caller(&cluster, 3).await;
    silence(&cluster, &[3, 4, 5]);
    token_of(&by_us.acquire(acquire("with"), 0).await.unwrap());
    silence(&cluster, &[2]);
    let without = by_us.acquire(acquire("without"), 0).await;
    assert!(without.as_ref().is_err_and(|why| why.is_unknown()), "{without:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_answers_in_its_region_and_for_operators() {
    let erase = Command::Erase(Erase { name: name("k"), in_progress: true, not_after_ms: None });
    let cases = [(["eu", "eu", "ap"], Command::Acquire(acquire("k"))), (["eu", "us", "ap"], erase)];
    join_all(cases.map(async |(regions, command)| {
        let cluster = led_by_1(&regions, Options::default()).await;
        let by_2 = caller(&cluster, 2).await;
        silence(&cluster, &[2, 3]);
        let answer = by_2.command(command).await;
        assert!(answer.as_ref().is_err_and(|why| why.is_unknown()), "{regions:?}: {answer:?}");
    }))
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_acquire_that_waits_does_not_take_its_early_refusal() {
    let cluster = led_by_1(&["eu", "us", "ap"], Options::default()).await;
    let by_us = caller(&cluster, 2).await;
    silence(&cluster, &[2, 3]);
    // The leader has not applied the first one, so both go through the log.
    let held = by_us.acquire(Acquire { lease_ms: 60_000, ..acquire("k") }, 0).await.unwrap();
    let (waited, ()) = tokio::join!(by_us.acquire(acquire("k"), 5000), async {
        let is_applied =
            async || (cluster.node(2).state().applied().index > held.at.index).then_some(());
        eventually("the voter has applied the refusal", is_applied).await;
        cluster.links.heal();
        by_us.command(complete("k", token_of(&held))).await.unwrap();
    });
    assert!(matches!(waited.as_ref().unwrap().answer, Answer::Replay(_)), "{waited:?}");
}
