//! Gray failures: members that are slow or full, but not dead. These tests judge the service during
//! the fault. All time is simulated, so the load of the machine changes nothing.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test says by a panic that it failed"
)]

mod actions;
mod bootstrap;
mod cluster;
mod combined;
mod founders;
mod leadership;
mod links;
mod mtu;
mod outages;
mod overload;
mod regions;
#[cfg(target_os = "linux")]
mod seed;

use cluster::{Cluster, ms, within};
use futures_util::future::join_all;
use links::Link;
use openraft::async_runtime::WatchReceiver;
use tenure_network::{Config, Profile};
use tenure_seed as _;
use tokio::time::{Instant, sleep};

const MB: usize = 1_000_000;
/// 75 ms between two nodes that both have it.
const FAR: Link =
    Link { bytes_per_second: None, delay: ms(38), is_fair: false, resets_after: None };

fn mbits(rate: u32) -> Link {
    Link { bytes_per_second: Some(rate * 125_000), ..Link::default() }
}

fn profile(profile: Profile) -> Config {
    let [heartbeat, election_min, election_max] = profile.timing_ms().map(ms);
    Config { profile, heartbeat, election_min, election_max, ..Config::default() }
}

fn wan() -> Config {
    profile(Profile::Wan)
}

fn auto() -> Config {
    profile(Profile::Auto)
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    Sync(u64),
    Full,
    Delay(u64),
    /// Half the bandwidth that the load needs.
    Thin,
}

/// A few seconds after the fault began, all calls succeed as fast as before. The member is named, and
/// is back when the fault ends.
async fn costs_nothing(config: Config, fault: Fault, sick: u64) {
    let (grace, link) = match (config.profile, fault) {
        (Profile::Wan, _) => (15, FAR),
        // The successor may have to be elected, and votes can be split.
        (_, Fault::Thin) => (10, Link::default()),
        _ => (5, Link::default()),
    };
    let mut cluster = Cluster::default();
    cluster.config = config;
    (1..=3).for_each(|id| cluster.set_link(id, link));
    let cluster = cluster.bootstrap(3).await;
    // A client of a member with a slow network has that delay, whoever leads.
    let asked = (1..=3).filter(|id| *id != sick || !matches!(fault, Fault::Delay(_) | Fault::Thin));
    let bytes = if matches!(fault, Fault::Thin) { 25_000 } else { 100 };
    let callers = join_all(asked.map(|id| cluster.caller(id))).await;
    let load = async |seconds: u64| {
        let loads = callers.iter().map(|caller| caller.clone().load(seconds * 5, ms(200), bytes));
        join_all(loads).await.into_iter().try_fold(ms(0), |most, it| it.map(|it| most.max(it)))
    };
    let (usual, term) = (load(2).await.unwrap(), cluster.term());
    let condition = match fault {
        Fault::Sync(time) => {
            cluster.set_sync(sick, ms(time));
            "slow_disk"
        }
        Fault::Full => {
            cluster.disks[&sick].set_free_bytes(100_000_000);
            "disk_full"
        }
        Fault::Delay(time) => {
            cluster.set_link(sick, Link { delay: ms(time), ..link });
            "slow_network"
        }
        Fault::Thin => {
            cluster.set_link(sick, mbits(1));
            "slow_network"
        }
    };
    let judged = async {
        sleep(ms(grace * 1000)).await;
        load(10).await
    };
    let (_, longest) = tokio::join!(load(grace), judged);
    let case = format!("{fault:?} on node {sick}: {longest:?}, usually {usual:?}");
    assert!(longest.is_ok_and(|longest| longest <= usual * 2 + ms(10)), "{case}");
    cluster.is_named(sick, condition, 1).await;

    cluster.set_sync(sick, ms(1));
    cluster.set_link(sick, link);
    cluster.disks[&sick].set_free_bytes(u64::MAX);
    cluster.is_named(sick, "healthy", 90).await;
    cluster.catches_up(sick, 5).await;
    assert!(sick == 1 || cluster.term() == term, "a follower has caused an election: {case}");
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_costs_nothing() {
    for (sync, sick) in [(2500, 1), (1500, 1), (100, 1), (40_000, 1), (2500, 2)] {
        costs_nothing(Config::default(), Fault::Sync(sync), sick).await;
    }
    costs_nothing(wan(), Fault::Sync(2500), 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_costs_nothing() {
    for (config, sick) in [(Config::default(), 1), (Config::default(), 2), (wan(), 1)] {
        costs_nothing(config, Fault::Full, sick).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_network_costs_nothing() {
    for (delay, sick) in [(80, 1), (200, 1), (200, 2)] {
        costs_nothing(Config::default(), Fault::Delay(delay), sick).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_thin_link_costs_nothing() {
    for sick in [2, 1] {
        costs_nothing(Config::default(), Fault::Thin, sick).await;
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_leaves_a_thin_link_with_quick_polls_and_stays_if_all_are_thin() {
    for thin in [1..=1, 1..=3] {
        let cluster = Cluster::with(Config::default()).await;
        thin.clone().for_each(|id| cluster.set_link(id, Link { is_fair: true, ..mbits(1) }));
        let load = async |seconds: u64| {
            let caller = cluster.caller(cluster.leader().unwrap()).await;
            caller.load(seconds * 10, ms(100), 12_000).await
        };
        load(8).await.unwrap_err();
        let (leader, term) = (cluster.leader().unwrap(), cluster.term());
        assert_ne!(leader, 1, "{thin:?}");
        assert_eq!(load(90).await.is_err(), thin.contains(&leader));
        assert_eq!(cluster.term(), term, "{thin:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn leadership_leaves_a_blocked_link_once_after_a_move_for_a_disk() {
    for (was_full, are_all_thin) in [(false, false), (true, false), (false, true)] {
        let cluster = Cluster::with(Config::default()).await;
        if was_full {
            cluster.disks[&1].set_free_bytes(200_000_000);
        } else {
            cluster.set_sync(1, ms(300));
        }
        within(15, "node 1 resigns", async || cluster.leader().is_some_and(|id| id != 1)).await;
        cluster.disks[&1].set_free_bytes(100_000_000_000);
        cluster.set_sync(1, ms(1));
        sleep(ms(5000)).await;

        let successor = cluster.leader().unwrap();
        for id in (1..=3).filter(|id| are_all_thin || *id == successor) {
            cluster.set_link(id, Link { is_fair: true, ..mbits(1) });
        }
        let load = async |seconds: u64| {
            let caller = cluster.caller(cluster.leader().unwrap()).await;
            caller.load(seconds, ms(1000), 400_000).await
        };
        load(12).await.unwrap_err();
        assert_ne!(cluster.leader().unwrap(), successor, "{was_full}, {are_all_thin}");
        let term = cluster.term();
        assert_eq!(load(30).await.is_err(), are_all_thin);
        assert_eq!(cluster.term(), term, "{was_full}, {are_all_thin}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_successor_with_a_busy_link_stays_while_it_serves_another_tenant() {
    let cluster = Cluster::with(Config::default()).await;
    cluster.set_sync(1, ms(300));
    within(15, "node 1 resigns", async || cluster.leader().is_some_and(|id| id != 1)).await;
    cluster.set_sync(1, ms(1));
    sleep(ms(5000)).await;

    let successor = cluster.leader().unwrap();
    cluster.set_link(successor, Link { is_fair: true, ..mbits(1) });
    let caller = cluster.caller(successor).await;
    // With results below 16 KiB, the window swings so far that any small change decides this test.
    tokio::spawn(caller.clone().load(150, ms(200), 24_000));
    for _ in 0..6 {
        sleep(ms(2000)).await;
        caller.run(cluster::acquire("light", 30_000), 0).await.unwrap();
    }
    assert_eq!(cluster.leader(), Some(successor));
}

#[tokio::test(start_paused = true)]
async fn a_slow_disk_is_named_in_an_idle_cluster() {
    let cluster = Cluster::with(Config::default()).await;
    cluster.set_sync(2, ms(300));
    cluster.is_named(2, "slow_disk", 10).await;
    assert!(cluster.get(3, "/metrics").await.contains("tenure_degraded 1"));
}

#[tokio::test(start_paused = true)]
async fn a_full_follower_gets_no_entries_until_the_majority_needs_it() {
    let mut cluster = Cluster::with(Config::default()).await;
    let (caller, before) = (cluster.caller(1).await, cluster.applied(2));
    cluster.disks[&2].set_free_bytes(1_000_000);
    sleep(ms(1000)).await;
    caller.clone().load(10, ms(100), 100).await.unwrap();
    assert_eq!(cluster.nodes[&2].status().last_index, before);
    cluster.kill(3).await;
    cluster.catches_up(2, 5).await;
    assert_eq!(caller.cycle(0).await.unwrap_err(), "StorageFull");
}

#[tokio::test(start_paused = true)]
async fn slow_disks_elect_a_leader() {
    for syncs in [[600, 600], [1, 600], [1, 2500]] {
        let mut cluster = Cluster::with(Config::default()).await;
        (2..).zip(syncs).for_each(|(id, sync)| cluster.set_sync(id, ms(sync)));
        sleep(ms(10_000)).await;
        cluster.kill(1).await;
        within(90, &format!("a leader with {syncs:?}"), async || cluster.leader().is_some()).await;
        let caller = cluster.caller(2).await;
        within(90, &format!("service with {syncs:?}"), async || caller.cycle(0).await.is_ok())
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_sick_member_stands_last_but_leads_if_only_it_has_the_log() {
    for has_more in [false, false, false, false, true] {
        let mut cluster = Cluster::with(Config::default()).await;
        cluster.disks[&2].set_free_bytes(200_000_000);
        sleep(ms(2000)).await;
        let term = cluster.term();
        if has_more {
            cluster.kill(3).await;
            cluster.caller(1).await.cycle(0).await.unwrap();
        }
        cluster.kill(1).await;
        if has_more {
            cluster.start(3).await;
        }
        within(20, "the healthy node leads", async || cluster.leader() == Some(3)).await;
        assert_eq!(cluster.term() - term, 1 + u64::from(has_more));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_catches_up_over_a_thin_link() {
    let mut cluster = Cluster::with(Config::default()).await;
    cluster.kill(3).await;
    cluster.caller(1).await.load(6, ms(100), MB).await.unwrap();
    cluster.set_link(3, mbits(2));
    cluster.start(3).await;
    cluster.catches_up(3, 30).await;
}

#[tokio::test(start_paused = true)]
async fn a_far_follower_is_ready_after_a_restart_under_load() {
    let mut cluster = Cluster::with(wan()).await;
    (1..=3).for_each(|id| cluster.set_link(id, FAR));
    tokio::spawn(cluster.caller(1).await.load(10_000, ms(20), 0));
    for _ in 0..10 {
        cluster.kill(3).await;
        cluster.start(3).await;
        within(5, "it is ready", async || cluster.get(3, "/readyz").await.contains("200 OK")).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_absence_needs_no_snapshot() {
    // In proportion to two minutes at 2000 entries a second.
    let mut cluster = Cluster::with(Config { snapshot_entries: 50, ..Config::default() }).await;
    cluster.kill(3).await;
    cluster.caller(1).await.load(120, ms(100), 0).await.unwrap();
    cluster.start(3).await;
    cluster.catches_up(3, 5).await;
    assert_eq!(cluster.snapshots_installed(3), 0);
}

#[tokio::test(start_paused = true)]
async fn a_slow_follower_does_not_fill_the_disk_of_its_leader() {
    let cluster = Cluster::with(Config { snapshot_entries: 40, ..Config::default() }).await;
    cluster.disks[&1].set_free_bytes(300_000_000);
    cluster.set_link(3, mbits(8));
    cluster.caller(1).await.load(64, ms(62), MB).await.unwrap();
    within(2, "the log is purged past the follower", async || {
        let purged = cluster.nodes[&1].raft().metrics().borrow_watched().purged;
        purged.is_some_and(|purged| purged.index > cluster.nodes[&3].status().last_index)
    })
    .await;
    cluster.set_link(3, Link::default());
    cluster.catches_up(3, 10).await;
}

/// A leader whose first `megabytes` of results are only in its snapshot.
async fn with_snapshot(megabytes: u64) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.config = Config { snapshot_entries: 2 * megabytes, ..wan() };
    let cluster = cluster.bootstrap(1).await;
    for bytes in [MB, 0] {
        cluster.caller(1).await.load(megabytes + 1, ms(100), bytes).await.unwrap();
    }
    sleep(ms(2000)).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_fills_a_long_link() {
    let mut cluster = with_snapshot(60).await;
    cluster.set_link(2, Link { delay: ms(75), ..mbits(200) });
    let chunks = cluster.disks[&2].clone();
    cluster.start(2).await;
    let before = chunks.writes();
    within(10, "the transfer has begun", async || chunks.writes() > before + 4).await;
    let began = Instant::now();
    within(30, "it is installed", async || cluster.snapshots_installed(2) == 1).await;
    assert!(began.elapsed() <= ms(3000), "less than 0.8 of the link: {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn one_snapshot_is_enough_on_a_resetting_link_while_the_log_moves_on() {
    let mut cluster = with_snapshot(10).await;
    cluster.set_link(2, Link { resets_after: Some(3 * MB), ..mbits(10) });
    cluster.start(2).await;
    cluster.caller(1).await.load(100, ms(200), 0).await.unwrap();
    cluster.catches_up(2, 5).await;
    assert_eq!(cluster.snapshots_installed(2), 1);
}

#[tokio::test(start_paused = true)]
async fn learners_that_ask_for_it_are_promoted_until_there_are_enough_voters() {
    let mut cluster = Cluster::default();
    cluster.config.voters = 3.try_into().ok();
    let mut cluster = cluster.bootstrap(1).await;
    assert!(cluster.get(1, "/v1/cluster").await.contains("until it has 3 voters"));
    for id in 2..=5 {
        cluster.config.voters = 3.try_into().ok().filter(|_| id != 2);
        cluster.start(id).await;
    }
    sleep(ms(20_000)).await;
    let voters = Vec::from_iter(cluster.nodes[&1].raft().voter_ids());
    assert!(voters.len() == 3 && !voters.contains(&2), "{voters:?}");
    assert!(cluster.get(2, "/v1/cluster").await.contains(r#""findings":[]"#));
}

#[tokio::test(start_paused = true)]
async fn a_new_learner_is_not_called_silent_or_lagging() {
    let mut cluster = Cluster::with(Config::default()).await;
    cluster.set_link(4, FAR);
    let leader = cluster.nodes.remove(&1).unwrap();
    let watch = within(30, "node 4 is healthy and has caught up", async || {
        let health = leader.health().unwrap();
        assert_eq!(health.findings, []);
        health.members.get(3).is_some_and(|it| it.condition.name() == "healthy" && it.lag_ms == 0)
    });
    tokio::join!(cluster.start(4), watch);
}
