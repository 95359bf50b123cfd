//! Tests of cluster time: a lease ends on time under any leader, whatever the node's clock shows.

use std::time::Duration;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use tenure_api::frame::Change;
use tenure_api::{View, ViewState};
use tenure_state_machine::{Acquire, Answer};
use tenure_tests::{
    Caller, Cluster, End, Options, acquire, eventually, holds_for, name, release, seeds, steady,
    token_of,
};
use tokio::time::Instant;

const HOUR: Duration = Duration::from_secs(3600);

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The rest of the lease of `k` in a linearizable read, in milliseconds.
async fn left_ms(caller: &Caller) -> u64 {
    let (view, at) = caller.get(&name("k")).await.unwrap();
    let Some(View { state: ViewState::InProgress { lease_until_ms, .. }, .. }) = view else {
        panic!("not in progress: {view:?}");
    };
    lease_until_ms.saturating_sub(at.now_ms)
}

/// Commits a few entries, one after the other, so that every follower gets the leader's time.
async fn let_followers_learn_the_time(cluster: &Cluster) {
    let caller = cluster.leader_caller().await;
    for _ in 0..3 {
        let token = token_of(&caller.acquire(acquire("hear"), 0).await.unwrap());
        caller.command(release("hear", token)).await.unwrap();
        cluster.settled().await;
    }
}

/// Known from etcd-io/etcd#9395: every change of leaders restarted the lease at its full length.
/// The nodes' clocks differ by hours.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_ends_on_time_over_three_changes_of_leader() {
    let cluster = steady(Options::default()).await;
    let lease = ms(2400);
    let held = Acquire { lease_ms: 2400, ..acquire("k") };
    let caller = cluster.leader_caller().await;
    let asked = Instant::now();
    token_of(&caller.acquire(held, 0).await.unwrap());
    let start = Instant::now();
    let (mut transfers, mut gaps) = (0, Duration::ZERO);
    let took_over = loop {
        if transfers < 3 && start.elapsed() > lease / 4 * (transfers + 1) {
            let next = cluster.followers().await[0];
            let began = Instant::now();
            cluster.transfer(next).await;
            gaps += began.elapsed();
            transfers += 1;
        }
        let Ok(decided) = cluster.leader_caller().await.acquire(acquire("k"), 0).await else {
            continue;
        };
        match decided.answer {
            Answer::Acquired { took_over, .. } => break took_over,
            Answer::InProgress { retry_after_ms, .. } => assert!(retry_after_ms <= 2400),
            other => panic!("{other:?}"),
        }
    };
    let elapsed = start.elapsed();
    assert_eq!(transfers, 3);
    assert!(took_over.is_some(), "an expired lease was stolen");
    // The lease began between `asked` and `start`.
    let at_most = elapsed + start.duration_since(asked);
    assert!(at_most + ms(100) >= lease, "stolen after {at_most:?}");
    assert!(elapsed <= lease + gaps + ms(500), "only after {elapsed:?}, gaps {gaps:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_of_the_whole_cluster_counts_as_no_time() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    let caller = cluster.leader_caller().await;
    token_of(&caller.acquire(Acquire { lease_ms: 1000, ..acquire("k") }, 0).await.unwrap());
    cluster.clocks.advance(ms(400));
    assert_eq!(left_ms(&caller).await, 600);

    cluster.power_cut_all().await;
    cluster.clocks.advance(HOUR);
    cluster.restart_all().await;
    let caller = cluster.leader_caller().await;
    assert_eq!(left_ms(&caller).await, 600);
    cluster.clocks.advance(ms(599));
    let refused = caller.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(refused.answer, Answer::InProgress { retry_after_ms: 1, .. }), "{refused:?}");
    cluster.clocks.advance(ms(1));
    let stolen = caller.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(stolen.answer, Answer::Acquired { took_over: Some(_), .. }), "{stolen:?}");
}

/// The hour stands for what a fast clock gains while its node gets no reading.
#[tokio::test(flavor = "multi_thread")]
async fn entries_that_were_never_acknowledged_bring_the_leaders_time_too() {
    // A heartbeat just before the crash also brings the time, so one round may prove nothing.
    for _ in 0..3 {
        fail_over_with_unacknowledged_entries().await;
    }
}

async fn fail_over_with_unacknowledged_entries() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    let (leader, followers) = (cluster.leader().await, cluster.followers().await);
    let (fast, other) = (followers[0], followers[1]);
    let held = Acquire { lease_ms: 1000, ..acquire("k") };
    token_of(&cluster.leader_caller().await.acquire(held, 0).await.unwrap());
    let_followers_learn_the_time(&cluster).await;

    cluster.disk(fast).stall_log(true);
    for key in ["first", "second"] {
        if key == "second" {
            cluster.clocks.of(fast).advance(HOUR);
            // Only `fast` gets this entry, so only it can lead next.
            cluster.links.cut(End::Node(leader), End::Node(other));
        }
        let last_index = || cluster.node(fast).status().last_index;
        let (before, caller) = (last_index(), cluster.caller(leader).await);
        tokio::spawn(async move { caller.acquire(acquire(key), 0).await });
        eventually("the entry has arrived", async || (last_index() > before).then_some(())).await;
    }
    cluster.crash(leader).await;
    cluster.links.sever(End::Node(leader), End::Node(fast));
    // Meanwhile `fast` notices the hang-up, so it never answers the two appends.
    let follows = async || cluster.node(fast).status().leader.is_none_or(|it| it.id != fast);
    holds_for(ms(200), "a node whose log is stalled does not lead", follows).await;
    cluster.disk(fast).stall_log(false);
    assert_eq!(cluster.leader().await, fast);
    assert_eq!(left_ms(&cluster.leader_caller().await).await, 1000);
}

/// Until the first stamp is committed, only the nodes that founded the cluster know its time.
#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_all_nodes_before_the_first_command_keeps_the_time_of_bootstrap() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    eventually("the clock of every node has begun", async || {
        let begun = |id| cluster.node(id).state().applied().clock_ms > 0;
        cluster.ids().into_iter().all(begun).then_some(())
    })
    .await;
    cluster.power_cut_all().await;
    cluster.restart_all().await;
    let granted = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    // Unix time of September 2020.
    assert!(granted.at.now_ms > 1_600_000_000_000, "{granted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_leader_continues_the_old_leaders_clock() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    token_of(
        &cluster
            .leader_caller()
            .await
            .acquire(Acquire { lease_ms: 10_000, ..acquire("k") }, 0)
            .await
            .unwrap(),
    );
    let mut spent = 0;
    for round in 0..6 {
        cluster.clocks.advance(ms(300));
        spent += 300;
        let next = cluster.followers().await[0];
        if round % 2 == 0 {
            // A node that has just started learns the time from the leader.
            cluster.crash(next).await;
            cluster.restart(next).await;
        }
        let_followers_learn_the_time(&cluster).await;
        cluster.transfer(next).await;
        let left = left_ms(&cluster.caller(next).await).await;
        assert_eq!(left, 10_000 - spent, "round {round}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_crash_of_the_leader_takes_no_time_off_a_lease_and_adds_only_the_gap() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    token_of(
        &cluster
            .leader_caller()
            .await
            .acquire(Acquire { lease_ms: 10_000, ..acquire("k") }, 0)
            .await
            .unwrap(),
    );
    let old = cluster.leader().await;
    let_followers_learn_the_time(&cluster).await;
    // The followers count the time until the leader's death is noticed.
    cluster.clocks.advance(ms(700));
    cluster.crash(old).await;
    let left = left_ms(&cluster.leader_caller().await).await;
    assert!((9_300..=10_000).contains(&left), "{left}");
    assert_eq!(left, 9_300, "the followers' own clocks covered the gap");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_estimate_follows_the_leader_down_as_well_as_up() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    token_of(
        &cluster
            .leader_caller()
            .await
            .acquire(Acquire { lease_ms: 60_000, ..acquire("k") }, 0)
            .await
            .unwrap(),
    );
    let next = cluster.followers().await[0];
    cluster.clocks.of(next).advance(HOUR);
    let_followers_learn_the_time(&cluster).await;
    cluster.transfer(next).await;
    assert_eq!(left_ms(&cluster.caller(next).await).await, 60_000, "the hour was a hiccup");

    let leader = next;
    let next = cluster.followers().await[0];
    cluster.clocks.of(leader).advance(ms(20_000));
    let_followers_learn_the_time(&cluster).await;
    cluster.transfer(next).await;
    assert_eq!(left_ms(&cluster.caller(next).await).await, 40_000, "the leader's time counts");
}

/// Tokens rise and the clock never goes back, over twenty leaders whose clocks run at half to double
/// speed.
#[tokio::test(flavor = "multi_thread")]
async fn the_clock_never_goes_back_over_twenty_changes_of_leader() {
    for seed in seeds("twenty leaders", 1, 1) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut cluster = steady(Options::default()).await;
        let speeds = [0.5, 1.0, 2.0];
        for (id, speed) in (1..).zip(speeds) {
            cluster.clocks.set_speed(id, speed);
        }
        let start = Instant::now();
        let (mut first, mut last, mut last_token) = (None, 0, None);
        let mut changes = 0;
        while changes < 20 {
            let leader = cluster.leader().await;
            let followers = cluster.followers().await;
            let next = followers[rng.random_range(0..followers.len())];
            if rng.random_ratio(1, 10) {
                cluster.crash(leader).await;
                cluster.leader().await;
                cluster.restart(leader).await;
            } else {
                let change = Change::Transfer { to: next };
                cluster.caller(leader).await.change(change).await.ok();
            }
            changes += 1;
            let decided = eventually("an acquire is granted", async || {
                cluster.leader_caller().await.acquire(acquire(&changes.to_string()), 0).await.ok()
            })
            .await;
            let (token, now_ms) = (Some(token_of(&decided)), decided.at.now_ms);
            assert!(now_ms >= last, "seed {seed}: back from {last} to {now_ms}");
            assert!(token > last_token, "seed {seed}: {last_token:?}, then {token:?}");
            (first, last, last_token) = (first.or(Some(now_ms)), now_ms, token);
        }
        let reported = ms(last - first.unwrap());
        let real = start.elapsed();
        assert!(reported <= real * 2 + ms(100), "seed {seed}: {reported:?} reported in {real:?}");
    }
}
