//! Faults that show only as a lack of progress, or only together with a second fault.

use tenure_api::frame::{Ask, Change};
use tenure_network::Config;
use tenure_state_machine::placement::Preference;
use tenure_state_machine::{Command, Erase};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, acquire, ms, within};
use crate::links::Link;
use crate::{FAR, MB, auto, wan};

const MIB: u64 = 1024 * 1024;

pub(crate) async fn serves(cluster: &Cluster, id: u64, seconds: u64) {
    let caller = cluster.caller(id).await;
    let began = Instant::now();
    within(seconds, "a call succeeds", async || caller.cycle(0).await.is_ok()).await;
    assert!(began.elapsed() <= ms(seconds * 1000), "served after {:?}", began.elapsed());
}

pub(crate) async fn may_stop(cluster: &Cluster, id: u64) -> bool {
    cluster.get(id, "/stopz").await.contains("200 OK")
}

#[tokio::test(start_paused = true)]
async fn a_slow_follower_has_no_backlog_when_the_majority_needs_it() {
    let mut cluster = Cluster::with(Config::default()).await;
    cluster.set_sync(2, ms(600));
    cluster.caller(1).await.load(1000, ms(14), 0).await.unwrap();
    cluster.kill(3).await;
    serves(&cluster, 1, 4).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_reads_hang_is_replaced() {
    for is_one_dead in [false, true] {
        let mut cluster = Cluster::with(Config::default()).await;
        let (caller, stored) = (cluster.caller(2).await, acquire("test", 30_000));
        caller.run(stored.clone(), 0).await.unwrap();
        cluster.forget_cache(1).await;
        cluster.lead(1).await;
        assert!(cluster.nodes[&1].state().read_cached(&stored.name).is_none());
        if is_one_dead {
            cluster.kill(3).await;
        }
        cluster.set_reads(1, ms(60_000));
        let replays = async || caller.command(Command::Acquire(stored.clone())).await.is_ok();
        within(8, "the result is replayed", replays).await;
        assert_ne!(cluster.leader(), Some(1));
        cluster.is_named(1, "slow_disk", 2).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_disk_stalls_periodically_is_replaced() {
    let cluster = Cluster::with(Config::default()).await;
    tokio::spawn(cluster.caller(2).await.load(400, ms(50), 0));
    // A stall covers five or six of the leader's rounds. With five, the fourth stall decides.
    for _ in 0..5 {
        cluster.set_sync(1, ms(1500));
        sleep(ms(100)).await;
        cluster.set_sync(1, ms(1));
        sleep(ms(3900)).await;
    }
    assert!(cluster.leader().is_some_and(|leader| leader != 1));
}

#[tokio::test(start_paused = true)]
async fn a_follower_that_the_majority_needs_uses_its_reserve() {
    let mut cluster = Cluster::with(Config::default()).await;
    cluster.disks[&2].set_free_bytes(100 * MIB);
    cluster.is_named(2, "disk_full", 2).await;
    cluster.kill(3).await;
    cluster.caller(1).await.load(30, ms(100), 100).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_paused_follower_receives_an_erase() {
    for (missed, snapshots) in [(0, 0), (6, 1)] {
        let cluster = Cluster::with(Config::default()).await;
        let (caller, mut names) = (cluster.caller(1).await, Vec::new());
        let mut store = async |count, bytes| {
            for _ in 0..count {
                let acquire = acquire("test", 30_000);
                names.push(acquire.name.clone());
                caller.run(acquire, bytes).await.unwrap();
            }
        };
        store(4, 100_000).await;
        within(5, "node 2 counts its records", async || {
            // This flushes. On a real disk, maintenance flushes an idle state.
            let state = cluster.nodes[&2].state();
            state.first_deadline_ms().unwrap();
            state.record_bytes() > Some(400_000)
        })
        .await;
        // It may use 10 MiB of these: too little for 6 MB in both its log and its state.
        cluster.disks[&2].set_free_bytes(26 * MIB);
        cluster.is_named(2, "disk_full", 2).await;
        store(missed, MB).await;
        for name in names {
            let erase = Erase { name, in_progress: false, not_after_ms: None };
            caller.command(Command::Erase(erase)).await.unwrap();
        }
        cluster.catches_up(2, 10).await;
        assert_eq!(cluster.snapshots_installed(2), snapshots);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_is_safe_to_stop_only_while_the_others_are_a_healthy_majority() {
    let mut cluster = Cluster::with(Config::default()).await;
    assert!(may_stop(&cluster, 1).await && may_stop(&cluster, 3).await);
    assert!(cluster.get(1, "/stopz?wait_ms=soon").await.contains("400 Bad Request"));

    cluster.disks[&2].set_free_bytes(100 * MIB);
    let refused = cluster.get(3, "/stopz").await;
    assert!(refused.contains("503") && refused.contains("disk of node 2"), "{refused}");
    assert!(may_stop(&cluster, 2).await && cluster.get(2, "/readyz").await.contains("200 OK"));
    let (waited, ()) = tokio::join!(cluster.get(3, "/stopz?wait_ms=60000"), async {
        sleep(ms(5000)).await;
        cluster.disks[&2].set_free_bytes(u64::MAX);
    });
    assert!(waited.contains("200 OK"), "{waited}");

    cluster.kill(2).await;
    assert!(!may_stop(&cluster, 3).await, "node 2 has only just stopped");
    cluster.kill(1).await;
    let began = Instant::now();
    assert!(cluster.get(3, "/stopz?wait_ms=600000").await.contains("no leader"));
    assert!(began.elapsed() < ms(20_000), "a stop cannot make this outage worse");
}

#[tokio::test(start_paused = true)]
async fn a_single_learner_is_promoted_only_if_two_voters_are_wanted() {
    for (wanted, voters) in [(3, 1), (2, 2)] {
        let mut cluster = Cluster::default();
        cluster.config.voters = wanted.try_into().ok();
        let mut cluster = cluster.bootstrap(1).await;
        cluster.start(2).await;
        sleep(ms(8000)).await;
        assert_eq!(cluster.nodes[&1].raft().voter_ids().count(), voters);
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_does_not_move_to_a_region_that_is_cut_off_from_another() {
    let cluster = Cluster::with(wan()).await;
    (1..=3).for_each(|id| cluster.set_link(id, FAR));
    cluster.set_cut(2, 3, true);
    sleep(ms(4000)).await;
    let prefer = Change::Prefer(Preference::Regions(vec!["r2".parse().unwrap()]));
    cluster.caller(1).await.ask(Ask::Change(prefer)).await.unwrap();
    sleep(ms(60_000)).await;
    assert_eq!(cluster.leader(), Some(1));
    serves(&cluster, 3, 2).await;
    cluster.set_cut(2, 3, false);
    within(30, "the preference holds", async || cluster.leader() == Some(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_reaches_only_its_neighbor_does_not_block_an_election() {
    let mut cluster = Cluster::default();
    cluster.config = auto();
    (1..=5).for_each(|id| cluster.set_link(id, Link { delay: ms(60), ..Link::default() }));
    let mut cluster = cluster.bootstrap(5).await;
    cluster.kill(5).await;
    (3..=4).for_each(|id| cluster.set_cut(1, id, true));
    // Only the neighbor gets this entry, so no other node can win.
    cluster.caller(1).await.cycle(0).await.unwrap_err();
    within(15, "a new leader", async || cluster.leader() != Some(1)).await;
    serves(&cluster, 3, 10).await;
}
