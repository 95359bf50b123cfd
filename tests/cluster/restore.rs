//! A cluster that begins from the backup of another: what it grants, and which nodes it keeps out.

use std::io::Cursor;
use std::path::Path;
use std::time::Duration;

use openraft::RaftSnapshotBuilder as _;
use tenure_api::Refusal;
use tenure_api::frame::Change;
use tenure_network::StartError;
use tenure_state_machine::Answer;
use tenure_storage::backup::{Begin, Reader, restore};
use tenure_storage::{Disk, Member};
use tenure_tests::{
    Caller, Cluster, End, LIMIT, NoAnswer, Options, acquire, complete, token_of, within,
};

const HOLD_MS: u64 = 60_000;

async fn saved(cluster: &Cluster, id: u64) -> Vec<u8> {
    let state = cluster.node(id).state();
    let snapshot = state.clone().build_snapshot().await.unwrap().snapshot;
    let mut file = Vec::new();
    let mut sink = |part: Vec<u8>| {
        file.extend(part);
        Ok(())
    };
    state.save_backup(&snapshot, ("test", id), &mut sink).unwrap();
    file
}

/// Stops all nodes, and begins a new cluster with node 1 from a backup.
async fn begin_again(cluster: &mut Cluster, file: &[u8]) {
    for id in cluster.ids() {
        cluster.crash(id).await;
    }
    cluster.wipe(1);
    let address = cluster.address(1);
    let begin = Begin {
        node_id: 1,
        member: Member { http: address.http, rpc: address.rpc },
        unix_ms: 0,
        token_floor: 0,
        hold_ms: HOLD_MS,
        random: 7,
        secret: 8,
        access: Vec::new(),
    };
    let backup = Reader::new(Cursor::new(file)).unwrap();
    restore(&Disk::simulated(cluster.disk(1)), Path::new("node"), backup, &begin).unwrap();
    cluster.restart(1).await;
}

async fn is_held(caller: &Caller, key: &str) -> bool {
    match caller.acquire(acquire(key), 0).await {
        Err(NoAnswer::Refused(Refusal::Restoring { retry_after_ms })) => {
            assert!((1..=HOLD_MS).contains(&retry_after_ms), "{retry_after_ms}");
            true
        }
        granted => {
            assert!(token_of(&granted.unwrap()).get() > 1 << 32);
            false
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn whichever_node_leads_a_restored_cluster_grants_nothing_until_the_hold_ends() {
    let mut cluster = Cluster::start_with(Options::default().with_manual_clocks()).await;
    let caller = cluster.leader_caller().await;
    let token = token_of(&caller.acquire(acquire("done"), 0).await.unwrap());
    caller.command(complete("done", token)).await.unwrap();
    cluster.settled().await;
    let file = saved(&cluster, 1).await;
    begin_again(&mut cluster, &file).await;
    assert!(is_held(&cluster.leader_caller().await, "new").await);

    cluster.wipe(2);
    cluster.join(2).await.unwrap();
    cluster.change(Change::Promote { id: 2, now: false }).await;
    cluster.transfer(2).await;
    let caller = cluster.leader_caller().await;
    assert!(is_held(&caller, "new").await);
    let replay = caller.acquire(acquire("done"), 0).await.unwrap();
    assert!(matches!(replay.answer, Answer::Replay(_)), "{replay:?}");
    cluster.clocks.advance(Duration::from_millis(HOLD_MS));
    assert!(!is_held(&caller, "new").await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_behind_catches_up_before_it_writes_a_backup() {
    let cluster = Cluster::start(3).await;
    let (leader, behind) = (cluster.leader().await, cluster.followers().await[0]);
    cluster.links.delay(End::Node(leader), End::Node(behind), Duration::from_millis(300));
    let acquired = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    let backup = cluster.http(behind).get("/v1/backup").await.unwrap();
    assert_eq!(backup.status, 200, "{}", backup.text);
    let saved = cluster.node(behind).state().current_snapshot().unwrap().index();
    assert!(saved >= acquired.at.index, "{saved} {}", acquired.at.index);
}

async fn backup_age_seconds(cluster: &Cluster) -> f64 {
    let metrics = cluster.http(1).get("/metrics").await.unwrap().text;
    let age = metrics.lines().find_map(|line| line.strip_prefix("tenure_backup_age_seconds "));
    age.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_age_of_the_last_backup_grows_and_outlives_a_restart() {
    let options = Options { nodes: 1, ..Options::default() }.with_manual_clocks();
    let mut cluster = Cluster::start_with(options).await;
    cluster.leader().await;
    assert!(backup_age_seconds(&cluster).await.is_infinite());
    assert_eq!(cluster.http(1).get("/v1/backup").await.unwrap().status, 200);
    assert!(backup_age_seconds(&cluster).await < 1.0);
    cluster.clocks.advance(Duration::from_secs(100));
    cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    cluster.crash(1).await;
    cluster.restart(1).await;
    cluster.leader().await;
    let age = backup_age_seconds(&cluster).await;
    assert!((100.0..101.0).contains(&age), "{age}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_the_old_cluster_stops_when_it_meets_the_new_one() {
    let mut cluster = Cluster::start(3).await;
    cluster.settled().await;
    let file = saved(&cluster, 2).await;
    begin_again(&mut cluster, &file).await;
    cluster.leader().await;
    let refused = cluster.try_restart(3).await.unwrap_err();
    assert!(matches!(&refused, StartError::Disk(why) if why.contains("restored")), "{refused}");
    assert_eq!(cluster.leader().await, 1, "the new cluster goes on");
}

/// Their settings still have the list of the first nodes, and they would be a majority of it.
#[tokio::test(flavor = "multi_thread")]
async fn empty_nodes_begin_no_other_cluster_beside_a_restored_one() {
    let mut cluster = Cluster::start(3).await;
    cluster.settled().await;
    let file = saved(&cluster, 1).await;
    begin_again(&mut cluster, &file).await;
    cluster.wipe(2);
    cluster.wipe(3);
    let together = within(LIMIT, "both give up", cluster.start_nodes(&[2, 3])).await;
    let alone = within(LIMIT, "it gives up without the other", cluster.try_restart(3)).await;
    for started in together.into_iter().chain([alone]) {
        assert!(matches!(started, Err(StartError::BeganAgain { .. })), "{started:?}");
    }
    assert_eq!(cluster.leader().await, 1);
}
