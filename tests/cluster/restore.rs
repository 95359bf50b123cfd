//! A cluster that begins from the backup of another: what it grants, and which nodes it keeps out.

use std::io::Cursor;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::RaftSnapshotBuilder as _;
use serde_json::json;
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Change, Reply};
use tenure_network::StartError;
use tenure_state_machine::restore::Hold;
use tenure_state_machine::{Acquire, Answer, Command, Name};
use tenure_storage::backup::{Begin, Reader, restore};
use tenure_storage::{Disk, Member};
use tenure_tests::{
    Caller, Cluster, End, FIRST_ADMIN, LIMIT, NoAnswer, Options, acquire, complete, eventually,
    steady, token_of, within,
};

use crate::outages::{freeze, ticking};

const HOLD_MS: u64 = 60_000;

async fn saved(cluster: &Cluster, id: u64) -> Vec<u8> {
    let state = cluster.node(id).state();
    let snapshot = state.clone().build_snapshot().await.unwrap().snapshot;
    let mut file = Vec::new();
    let mut sink = |part: Vec<u8>| {
        file.extend(part);
        Ok(())
    };
    state.save_backup(&snapshot, (&Options::default().cluster_id, id), false, &mut sink).unwrap();
    file
}

/// Stops all nodes, and begins a new cluster with node 1 from a backup.
async fn begin_again(cluster: &mut Cluster, file: &[u8]) {
    begin_with_hold(cluster, file, Hold::Exactly(HOLD_MS)).await;
}

async fn begin_with_hold(cluster: &mut Cluster, file: &[u8], hold: Hold) {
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
        hold,
        random: 7,
        secret: 8,
        access: Vec::new(),
        cluster_id: None,
        date_of: |_| None,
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
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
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
async fn whichever_node_leads_holds_only_the_scope_of_a_long_lease_for_longer() {
    let mut cluster = steady(Options::default().with_manual_clocks()).await;
    let lock = |scope, key| json!({ "scope": scope, "key": key, "lease_ms": 10 * HOLD_MS });
    let http = cluster.http(cluster.leader().await);
    assert_eq!(http.post("/v1/acquire", lock("slow", "held")).await.unwrap().status, 200);
    cluster.settled().await;
    let file = saved(&cluster, 1).await;
    begin_with_hold(&mut cluster, &file, Hold::AtLeast(HOLD_MS)).await;
    cluster.wipe(2);
    cluster.join(2).await.unwrap();
    cluster.change(Change::Promote { id: 2, now: false }).await;
    cluster.transfer(2).await;
    cluster.clocks.advance(Duration::from_millis(HOLD_MS));

    let http = cluster.http(2);
    let post = async |path, body| http.post(path, body).await.unwrap().json();
    assert_eq!(post("/v1/acquire", lock("slow", "new")).await["code"], "restoring");
    let names = ["fast", "slow"].map(|scope| json!({ "scope": scope, "key": "both" }));
    assert_eq!(post("/v1/acquire_all", json!({ "names": names })).await["code"], "restoring");
    let commands = ["slow", "fast"].map(|scope| {
        let name = Name::new(scope, "batched").unwrap();
        Command::Acquire(Acquire { name, ..acquire("any") })
    });
    let batch = cluster.leader_caller().await.ask(Ask::Batch(commands.to_vec())).await;
    let Ok(Reply::Batch(results)) = batch else { panic!("{batch:?}") };
    assert!(matches!(results[..], [Err(Refusal::Restoring { .. }), Ok(_)]), "{results:?}");
    assert!(http.get("/v1/cluster").await.unwrap().text.contains("no lease in the scope"));

    cluster.clocks.advance(Duration::from_millis(9 * HOLD_MS));
    assert_eq!(post("/v1/acquire", lock("slow", "new")).await["outcome"], "acquired");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_outage_does_not_count_towards_the_hold() {
    let mut cluster = ticking(Options { nodes: 1, ..Options::default() }).await;
    let file = saved(&cluster, 1).await;
    begin_again(&mut cluster, &file).await;
    let caller = cluster.leader_caller().await;
    freeze(&cluster, Duration::from_millis(2 * HOLD_MS)).await;
    let mut seconds = 1;
    while is_held(&caller, "new").await {
        cluster.clocks.advance(Duration::from_secs(1));
        let unknown = json!({ "scope": "test", "key": "tick", "token": 1 });
        // Any entry moves the cap.
        cluster.http(1).post("/v1/release", unknown).await.unwrap();
        seconds += 1;
    }
    assert_eq!(seconds, HOLD_MS / 1000);
}

#[tokio::test(flavor = "multi_thread")]
async fn during_the_hold_whatever_would_be_a_replay_is_one() {
    let mut cluster = Cluster::start(1).await;
    let group =
        |keys: [&str; 2]| json!({"names": keys.map(|key| json!({"scope": "test", "key": key}))});
    let with_token = |keys, token| {
        let mut body = group(keys);
        body["token"] = token;
        body
    };
    let http = cluster.http(1);
    let done = http.post("/v1/acquire_all", group(["a", "b"])).await.unwrap().json();
    http.post("/v1/complete_all", with_token(["a", "b"], done["token"].clone())).await.unwrap();
    http.post("/v1/acquire_all", group(["x", "y"])).await.unwrap();
    let file = saved(&cluster, 1).await;
    begin_again(&mut cluster, &file).await;
    let http = cluster.http(cluster.leader().await);
    let all = async |keys| http.post("/v1/acquire_all", group(keys)).await.unwrap().json();
    assert_eq!(all(["a", "b"]).await["outcome"], "replay");
    assert_eq!(all(["a", "new"]).await["code"], "partly_complete");
    assert_eq!(all(["new", "other"]).await["code"], "restoring");
    assert_eq!(all(["x", "y"]).await["code"], "restoring");

    let caller = cluster.leader_caller().await;
    let batch = async |keys: &[&str]| {
        caller
            .ask(Ask::Batch(keys.iter().map(|key| Command::Acquire(acquire(key))).collect()))
            .await
    };
    let Ok(Reply::Batch(results)) = batch(&["a", "new", "a"]).await else { panic!("refused") };
    let [Ok(first), Err(Refusal::Restoring { .. }), Ok(again)] = &results[..] else {
        panic!("{results:?}")
    };
    assert!(matches!(first.answer, Answer::Replay(_)) && first.answer == again.answer);
    assert!(matches!(batch(&["new"]).await, Err(NoAnswer::Refused(Refusal::Restoring { .. }))));

    // An operator who knows that the action has had its effect records that for the whole group.
    let token = http.get("/v1/scopes/test/keys/x").await.unwrap().json()["token"].clone();
    let completed = http.post("/v1/complete_all", with_token(["x", "y"], token)).await.unwrap();
    assert_eq!(completed.status, 200, "{}", completed.text);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_passes_nothing_for_current() {
    let options = Options::default().with(|config| config.request_timeout = Duration::from_secs(1));
    let cluster = steady(options).await;
    let deposed = cluster.leader().await;
    cluster.isolate(deposed);
    let http = cluster.http(deposed);
    let refused = ["/v1/backup", "/v1/policies", "/v1/quotas", "/v1/scopes/s/keys/k/history"];
    let refused = refused.map(async |path| {
        let answer = http.get(path).await.unwrap();
        assert_eq!((answer.status, &answer.json()["code"]), (503, &json!("no_leader")), "{path}");
    });
    let marked = ["/v1/records", "/v1/scopes/s/keys"].map(async |path| {
        assert_eq!(http.get(path).await.unwrap().json()["at"]["via"], "local", "{path}");
    });
    tokio::join!(join_all(refused), join_all(marked));
    let stale = http.get("/v1/backup?consistency=stale").await.unwrap();
    assert!(stale.text.starts_with("tenurebk\x02"), "{}", stale.status);
    let age = http.get("/metrics").await.unwrap().text;
    let age = age.lines().find_map(|line| line.strip_prefix("tenure_backup_age_seconds "));
    assert!(age.unwrap().parse::<f64>().unwrap().is_infinite());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_secured_survivor_gives_a_stale_backup_to_no_credential() {
    let options = Options { secured: true, ..Options::default() };
    let options = options.with(|config| config.request_timeout = Duration::from_secs(1));
    let mut cluster = steady(options).await;
    let operator = eventually("a credential is created", async || {
        let http = cluster.http(cluster.leader().await);
        let created = http.post("/v1/credentials", json!({"role": "operator"})).await?;
        created.json()["credential"].as_str().map(str::to_owned)
    })
    .await;
    cluster.settled().await;
    cluster.crash(2).await;
    cluster.crash(3).await;
    let status = async |credential, query| {
        let http = cluster.http(1).with(Some(cluster.ca.as_ref().unwrap().access(credential)));
        http.get(&format!("/v1/backup{query}")).await.unwrap().status
    };
    let stale = "?consistency=stale";
    let (confirmed, as_admin, as_operator, anonymous) = tokio::join!(
        status(Some(FIRST_ADMIN), ""),
        status(Some(FIRST_ADMIN), stale),
        status(Some(operator.as_str()), stale),
        status(None, stale),
    );
    assert_eq!([confirmed, as_admin, as_operator], [503; 3]);
    // A survivor that still leads knows at once that a credential is needed.
    assert!([401, 503].contains(&anonymous), "{anonymous}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_that_is_behind_catches_up_before_it_writes_a_backup() {
    let cluster = steady(Options::default()).await;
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
    let mut cluster = steady(options).await;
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
    // The restart counts, too.
    assert!((100.0..160.0).contains(&age), "{age}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_of_the_old_cluster_stops_when_it_meets_the_new_one() {
    let mut cluster = steady(Options::default()).await;
    cluster.settled().await;
    let file = saved(&cluster, 2).await;
    begin_again(&mut cluster, &file).await;
    cluster.leader().await;
    let refused = cluster.try_restart(3).await.unwrap_err();
    assert!(matches!(&refused, StartError::Disk(why) if why.contains("restored")), "{refused}");
    assert_eq!(cluster.leader().await, 1, "the new cluster goes on");
}

/// The empty nodes' settings still have the list of the first nodes, and they would be a majority of it.
#[tokio::test(flavor = "multi_thread")]
async fn empty_nodes_begin_no_other_cluster_beside_a_restored_one() {
    let mut cluster = steady(Options::default()).await;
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
