//! Stops, transfers and promotions: the cluster approves only those after which it still serves.

use std::time::Duration;

use openraft::ReadPolicy;
use tenure_api::frame::{Ask, Change};
use tenure_network::Config;
use tenure_state_machine::Command;
use tokio::time::{sleep, timeout};

use crate::cluster::{Cluster, acquire, ms, within};
use crate::combined::{may_stop, serves};
use crate::links::Link;
use crate::{MB, auto, mbits, wan};

#[tokio::test(start_paused = true)]
async fn the_only_link_between_two_followers_may_not_stop_or_leave() {
    let cluster = Cluster::with(Config::default()).await;
    let link = "the link between nodes 2 and 3 is down";
    cluster.set_cut(2, 3, true);
    let refused = cluster.get(1, "/stopz").await;
    assert!(refused.contains("503") && refused.contains(link), "{refused}");
    assert!(may_stop(&cluster, 2).await && may_stop(&cluster, 3).await);
    let removed = cluster.caller(1).await.ask(Ask::Change(Change::Remove { id: 1 })).await;
    assert!(removed.unwrap_err().contains(link));
    for is_cut in [true, false] {
        cluster.set_cut(2, 3, is_cut);
        for id in 1..=3 {
            let is_true = async || cluster.get(id, "/v1/cluster").await.contains(link) == is_cut;
            within(5, "the status shows the state of the link", is_true).await;
        }
    }
    assert!(may_stop(&cluster, 1).await);
}

#[tokio::test(start_paused = true)]
async fn a_restart_is_not_reported_as_a_failed_link() {
    let mut cluster = Cluster::with(Config::default()).await;
    let witness = cluster.nodes.remove(&2).unwrap();
    let restart = async {
        cluster.kill(3).await;
        sleep(ms(20_000)).await;
        cluster.start(3).await;
        sleep(ms(10_000)).await;
    };
    let names_a_link = async || format!("{:?}", witness.health()).contains("link between");
    tokio::select! {
        () = restart => {}
        () = within(600, "the restart has ended", names_a_link) => panic!("{:?}", witness.health()),
    }
}

#[tokio::test(start_paused = true)]
async fn the_promoted_learner_is_the_one_in_a_third_region() {
    let mut cluster = Cluster::default();
    cluster.config.voters = 3.try_into().ok();
    cluster.regions = (1..).zip(["eu", "us", "eu", "ap"]).collect();
    let mut cluster = cluster.bootstrap(2).await;
    cluster.start(3).await;
    sleep(ms(1000)).await;
    cluster.start(4).await;
    let voters = || Vec::from_iter(cluster.nodes[&1].raft().voter_ids());
    within(20, "there are three voters", async || voters().len() == 3).await;
    assert_eq!(voters(), [1, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_node_that_lacks_a_few_large_entries_stops_no_write() {
    let cluster = Cluster::with(Config::default()).await;
    let (caller, term) = (cluster.caller(1).await, cluster.term());
    cluster.set_link(3, Link { is_fair: true, ..mbits(8) });
    caller.clone().load(8, ms(10), MB).await.unwrap();
    let transfer = || caller.ask(Ask::Change(Change::Transfer { to: 3 }));
    let (refused, longest) = tokio::join!(transfer(), caller.clone().load(20, ms(100), 0));
    assert!(refused.unwrap_err().contains("behind"));
    assert!(longest.unwrap() < ms(100) && cluster.term() == term);
    within(20, "it leads once it has caught up", async || transfer().await.is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_transfer_to_a_distant_node_succeeds_under_load() {
    let cluster = Cluster::with(wan()).await;
    cluster.set_link(3, Link { delay: ms(150), ..Link::default() });
    let caller = cluster.caller(1).await;
    tokio::spawn(caller.clone().load(200, ms(20), 10_000));
    sleep(ms(1000)).await;
    caller.ask(Ask::Change(Change::Transfer { to: 3 })).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_failed_transfer_ends_although_only_the_old_leader_can_win() {
    for config in [Config::default(), wan(), auto()] {
        let mut cluster = Cluster::with(config).await;
        cluster.kill(2).await;
        cluster.caller(1).await.cycle(0).await.unwrap();
        cluster.kill(3).await;
        cluster.set_cut(1, 2, true);
        cluster.nodes[&1].raft().trigger().transfer_leader(3).await.unwrap();
        sleep(ms(5000)).await;
        cluster.set_cut(1, 2, false);
        cluster.start(2).await;
        serves(&cluster, 1, 20).await;
    }
}

/// The first response commits the entry. The append that announces this ends at the same log id, so
/// the second response could be taken for its acknowledgement.
#[tokio::test(start_paused = true)]
async fn responses_to_appends_from_before_a_read_do_not_confirm_it() {
    let cluster = Cluster::with(wan()).await;
    for (id, delay) in [(2, 100), (3, 150)] {
        cluster.set_link(id, Link { delay: ms(delay), ..Link::default() });
    }
    let caller = cluster.caller(1).await;
    let read = async {
        sleep(ms(180)).await;
        (2..=3).for_each(|id| cluster.set_cut(1, id, true));
        let read = cluster.nodes[&1].raft().get_read_linearizer(ReadPolicy::ReadIndex);
        matches!(timeout(ms(2000), read).await, Ok(Ok(_)))
    };
    let write = caller.command(Command::Acquire(acquire("test", 30_000)));
    let (written, is_confirmed) = tokio::join!(write, read);
    assert!(written.is_ok() && !is_confirmed, "{written:?}");
}

/// Replays old records for 40 seconds, on equal disks whose reads take this long. Returns the number
/// of leader changes.
async fn moves_under_cold_reads(read: Duration, every: Duration) -> u64 {
    let mut cluster = Cluster::with(Config::default()).await;
    let stored = Vec::from_iter((0..40_000 / every.as_millis()).map(|_| acquire("test", 30_000)));
    let caller = cluster.caller(1).await;
    for acquire in &stored {
        caller.run(acquire.clone(), 0).await.unwrap();
    }
    for id in 1..=3 {
        cluster.forget_cache(id).await;
    }
    cluster.lead(1).await;
    sleep(ms(3000)).await;
    (1..=3).for_each(|id| cluster.set_reads(id, read));
    let term = cluster.term();
    for acquire in stored {
        let caller = cluster.caller(cluster.leader().unwrap_or(1)).await;
        tokio::spawn(async move { caller.command(Command::Acquire(acquire)).await });
        sleep(every).await;
    }
    cluster.term() - term
}

#[tokio::test(start_paused = true)]
async fn slow_reads_that_keep_finishing_move_no_leader() {
    assert_eq!(moves_under_cold_reads(ms(1500), ms(200)).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_move_that_did_not_speed_up_reads_is_not_repeated() {
    assert_eq!(moves_under_cold_reads(ms(2800), ms(2800)).await, 1);
}
