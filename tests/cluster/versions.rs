//! Tests of clusters with two builds. Commands that the older build does not know are refused until
//! the cluster's version is raised.

use std::path::Path;
use std::time::Duration;

use tenure_api::Refusal;
use tenure_api::frame::{Ask, Change};
use tenure_client::{AbandonOutcome, CallError};
use tenure_state_machine::{Answer, ClusterVersion, Command, Erase, Release, Versions};
use tenure_storage::{Disk, OpenError, open_as};
use tenure_tests::{
    Caller, Cluster, LIMIT, NoAnswer, Options, abandon, acquire, complete, name, steady, token_of,
    within,
};

const OLD: ClusterVersion = ClusterVersion::FIRST;
/// The newest build that runs together with [`OLD`].
const NEXT: ClusterVersion = ClusterVersion(3);
const NEW: ClusterVersion = ClusterVersion::NEWEST;

fn old() -> Options {
    Options { max_version: OLD, ..Options::default() }
}

fn erase() -> Command {
    Command::Erase(Erase { name: acquire("k").name, in_progress: false, not_after_ms: None })
}

async fn finalize(cluster: &Cluster) -> Result<(), NoAnswer> {
    cluster.leader_caller().await.change(Change::Finalize).await
}

/// Whether the cluster accepts a command that only the new version has.
async fn may_erase(caller: &Caller) -> bool {
    match caller.command(erase()).await {
        Ok(decided) => {
            assert!(matches!(decided.answer, Answer::Erased { .. }), "{decided:?}");
            true
        }
        Err(NoAnswer::Refused(Refusal::VersionNotFinalized { needed, cluster_version })) => {
            assert_eq!((needed, cluster_version), (ClusterVersion(2), OLD));
            false
        }
        Err(other) => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn new_commands_are_refused_until_all_members_are_new_and_the_version_is_finalized() {
    let mut cluster = steady(old()).await;
    let caller = cluster.leader_caller().await;
    let token = token_of(&caller.acquire(acquire("k"), 0).await.unwrap());
    caller.command(complete("k", token)).await.unwrap();
    for id in [1, 2, 3] {
        let refused = finalize(&cluster).await;
        if id > 1 {
            let Err(NoAnswer::Refused(Refusal::InvalidArgument { reason, .. })) = refused else {
                panic!("{refused:?}")
            };
            assert!(reason.contains("supports cluster version 1"), "{reason}");
        }
        cluster.shutdown(id).await;
        cluster.install(id, NEXT).await;
        cluster.restart(id).await;
        cluster.settled().await;
        // Also through the new node, whichever node leads.
        for through in [id, cluster.leader().await] {
            assert!(!may_erase(&cluster.caller(through).await).await, "through {through}");
        }
    }
    // Before the version is raised, a node can go back to the older build.
    cluster.shutdown(2).await;
    cluster.install(2, OLD).await;
    cluster.restart(2).await;
    cluster.shutdown(2).await;
    cluster.install(2, NEXT).await;
    let away = finalize(&cluster).await;
    assert!(matches!(away, Err(NoAnswer::Refused(Refusal::Overloaded { .. }))), "{away:?}");
    cluster.restart(2).await;

    finalize(&cluster).await.unwrap();
    assert!(may_erase(&cluster.leader_caller().await).await);
    let again = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    assert_ne!(token_of(&again), token);
    cluster.settled().await;
    let hashes = cluster.hashes().await;
    assert!(hashes.values().all(|hash| *hash == hashes[&1]), "{hashes:?}");
}

/// The older build reports the version that it found, and changes nothing.
#[tokio::test(flavor = "multi_thread")]
async fn an_older_build_neither_starts_on_newer_data_nor_joins_a_newer_cluster() {
    let mut cluster = steady(Options::default()).await;
    cluster.settled().await;
    assert_eq!(
        cluster.node(1).status().cluster_version,
        NEW,
        "a new cluster begins with the newest"
    );
    cluster.crash(1).await;
    drop(cluster.open(1).await);
    let disk = Disk::simulated(cluster.disk(1));
    let versions = Versions { min: 1, max: OLD.0 };
    let error = open_as(&disk, Path::new("node"), 1, None, versions).unwrap_err();
    assert!(matches!(error, OpenError::NewerCluster { found: NEW, .. }), "{error}");
    assert!(error.to_string().contains("start a newer build"), "{error}");
    cluster.restart(1).await;

    cluster.install(4, OLD).await;
    let message = cluster.join(4).await.unwrap_err().to_string();
    assert!(message.contains(&format!("version {NEW}, this build knows 1")), "{message}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_first_member_keeps_a_new_cluster_at_its_version() {
    let options = Options { max_version: NEXT, ..Options::default() }
        .with(|config| config.request_timeout = Duration::from_secs(10));
    let mut cluster = Cluster::prepare(options).await;
    cluster.install(2, OLD).await;
    for started in cluster.start_nodes(&[1, 2, 3]).await {
        started.unwrap();
    }
    assert!(!may_erase(&cluster.leader_caller().await).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_gives_only_tokens_above_its_floor() {
    let options = Options::default().with(|config| config.token_floor = 1 << 40);
    let cluster = steady(options).await;
    let first = cluster.leader_caller().await.acquire(acquire("k"), 0).await.unwrap();
    assert_eq!(token_of(&first).get(), (1 << 40) + 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_too_old_for_a_token_floor_stops() {
    let options = Options { nodes: 1, ..old() }.with(|config| config.token_floor = 1 << 40);
    let mut cluster = Cluster::prepare(options).await;
    let stopped = async {
        if let Err(error) = cluster.start_nodes(&[1]).await.remove(0) {
            return error.to_string();
        }
        let node = cluster.take(1);
        let why = node.failed().await;
        node.shutdown().await;
        why
    };
    let why = within(LIMIT, "the node stops", stopped).await;
    assert!(why.contains("token floor"), "{why}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_three_versions_ahead_neither_starts_nor_joins_and_can_go_back() {
    let mut cluster = steady(old()).await;
    cluster.settled().await;
    cluster.shutdown(3).await;
    for id in [3, 4] {
        cluster.install(id, ClusterVersion(4)).await;
    }
    for started in [cluster.try_restart(3).await, cluster.join(4).await] {
        let message = started.unwrap_err().to_string();
        assert!(message.contains("cluster version 1") && message.contains("with 4"), "{message}");
    }
    cluster.install(3, OLD).await;
    cluster.restart(3).await;
    cluster.settled().await;
    assert_eq!(cluster.node(3).status().members.len(), 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_that_is_too_new_does_not_keep_the_others_from_starting() {
    let mut cluster = steady(old()).await;
    cluster.settled().await;
    cluster.power_cut_all().await;
    cluster.install(3, ClusterVersion(4)).await;
    for id in [3, 1, 2] {
        cluster.restart(id).await;
    }
    cluster.leader_among(&[1, 2]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandon_is_refused_by_any_mix_of_builds_and_breaks_no_connection() {
    let before = ClusterVersion(4);
    let mut cluster = steady(Options { max_version: before, ..old() }).await;
    let client = cluster.client();
    let long = tenure_state_machine::Acquire { lease_ms: 600_000, ..acquire("k") };
    let token = token_of(&cluster.leader_caller().await.acquire(long, 0).await.unwrap());
    let held = Release { name: name("k"), token, not_after_ms: None };
    let refusal =
        Refusal::VersionNotFinalized { needed: ClusterVersion(5), cluster_version: before };
    for id in [1, 2, 3] {
        let refused = client.abandon(held.clone()).await;
        assert!(matches!(&refused, Err(CallError::Refused(why)) if *why == refusal), "{refused:?}");
        let refused = client.batch(vec![abandon("k", token)]).await;
        assert!(matches!(&refused, Err(CallError::Refused(why)) if *why == refusal), "{refused:?}");
        cluster.shutdown(id).await;
        // The newest build that runs together with the old one.
        cluster.install(id, ClusterVersion(6)).await;
        cluster.restart(id).await;
        cluster.settled().await;
        // The first new node forwards to an old leader.
        let caller = cluster.caller(id).await;
        let refused = caller.ask(Ask::Batch(vec![abandon("k", token)])).await;
        assert!(matches!(&refused, Err(NoAnswer::Refused(why)) if *why == refusal), "{refused:?}");
        assert!(caller.get(&held.name).await.unwrap().0.is_some());
    }
    finalize(&cluster).await.unwrap();
    assert_eq!(client.abandon(held).await.unwrap().0, AbandonOutcome::Abandoned);
}
