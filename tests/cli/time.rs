//! Cluster time and real time, over crashes, outages and restores.

use std::time::Duration;

use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::process::{Process, output, tenure};
use tenure_jepsen::secured::Secured;
use tenure_jepsen::{eventually, http};
use tokio::time::Instant;

const OUTAGE: Duration = Duration::from_secs(3);

fn clock_ms(node: &str) -> u64 {
    http::get(node, "/v1/cluster").unwrap().body()["clock_ms"].as_u64().unwrap()
}

fn complete(node: &str, key: &str) {
    let mut body = json!({ "scope": "s", "key": key });
    body["token"] = http::post_with_retries(node, "/v1/acquire", &body).body()["token"].clone();
    assert_eq!(http::post_with_retries(node, "/v1/complete", &body).status, 200);
}

/// The dry run of an erase of what was completed since `moment`.
fn erasable_since(node: &str, moment: Instant) -> Value {
    let age = format!("{}ms", moment.elapsed().as_millis());
    let ended =
        output(&["-o", "json", "erase", "s", "--completed-since", &age, "--endpoints", node]);
    serde_json::from_slice(&ended.stdout).unwrap()
}

fn succeed(arguments: &[&str]) {
    let ended = output(arguments);
    assert!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
}

fn backup_age_seconds(node: &str) -> f64 {
    let metrics = String::from_utf8(http::get(node, "/metrics").unwrap().body).unwrap();
    let age = metrics.lines().find_map(|line| line.strip_prefix("tenure_backup_age_seconds "));
    age.unwrap().parse().unwrap()
}

/// Returns when each node has synced its log, and so all that it had noted before.
fn sync_all(cluster: &Cluster) {
    let body = json!({ "scope": "sync", "key": "k" });
    assert_eq!(http::post_with_retries(&cluster.node(1).http, "/v1/acquire", &body).status, 200);
    for node in cluster.nodes() {
        eventually("the node has applied the entry", READY_WITHIN, || {
            let read = http::get(&node.http, "/v1/scopes/sync/keys/k?consistency=stale");
            read.ok().filter(|answer| answer.status == 200)
        });
    }
}

fn let_pass(moment: Instant) {
    eventually("the time has come", READY_WITHIN, || (Instant::now() > moment).then_some(()));
}

#[test]
fn idle_time_survives_a_crash() {
    let mut cluster = Cluster::with(1, &[("TENURE_IDLE_TICK_MS", "100")]);
    let node = cluster.node(1).http.clone();
    complete(&node, "k");
    let later_ms = clock_ms(&node) + 300;
    eventually("the clock moves", READY_WITHIN, || (clock_ms(&node) > later_ms).then_some(()));
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_ready();
    assert!(clock_ms(&node) > later_ms);
}

#[test]
fn the_expiry_of_a_credential_is_written_to_the_log() {
    let cluster = Secured::with(1, &[("TENURE_IDLE_TICK_MS", "3600000")]);
    let run = |arguments: &[&str]| -> Value {
        let mut command = tenure(&["-o", "json"]);
        command.args(arguments).env("TENURE_ENDPOINTS", cluster.ports.http(1));
        command
            .env("TENURE_CA", &cluster.ca)
            .env("TENURE_CREDENTIAL_FILE", &cluster.credential_file);
        serde_json::from_slice(&command.output().unwrap().stdout).unwrap()
    };
    let created = run(&["credential", "create", "--role", "monitoring", "--expires", "500ms"]);
    let expires_ms = created["expires_ms"].as_u64().unwrap_or_else(|| panic!("{created}"));
    eventually("the clock has passed the expiry", READY_WITHIN, || {
        (run(&["cluster", "status"])["clock_ms"].as_u64()? >= expires_ms).then_some(())
    });
}

#[test]
fn a_surviving_disk_has_the_date_of_its_newest_entry_although_time_stood_still() {
    let unix_seconds = |flags: &[&str]| {
        let printed = std::process::Command::new("date").args(flags).arg("+%s").output().unwrap();
        String::from_utf8(printed.stdout).unwrap().trim().parse::<i64>().unwrap()
    };
    let mut cluster = Cluster::start_with(&[("TENURE_IDLE_TICK_MS", "100")]);
    let leader = cluster.leader();
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    followers.into_iter().for_each(|id| cluster.pause(id));
    let_pass(Instant::now() + 2 * OUTAGE);
    let resumed = unix_seconds(&[]);
    followers.into_iter().for_each(|id| cluster.resume(id));
    let survivor = cluster.node(followers[0]).clone();
    let later_ms = clock_ms(&survivor.http) + 2500;
    let has_moved = || (clock_ms(&survivor.http) > later_ms).then_some(());
    eventually("the clock moves", READY_WITHIN, has_moved);
    cluster.kill(survivor.id);

    let ended = output(&[
        "-o",
        "json",
        "recover",
        "inspect",
        "--data-dir",
        survivor.data_dir.to_str().unwrap(),
    ]);
    let seen: Value = serde_json::from_slice(&ended.stdout).unwrap();
    let written = unix_seconds(&["-d", seen["last_entry_at"].as_str().unwrap()]);
    assert!((resumed..=unix_seconds(&[]) + 1).contains(&written), "{seen}, resumed at {resumed}");
}

#[test]
fn ages_include_an_outage_and_a_restore() {
    let mut cluster = Cluster::start_with(&[("TENURE_IDLE_TICK_MS", "2000")]);
    let (first, directory) = (cluster.node(1).clone(), tempfile::tempdir().unwrap());
    let (node, backup) = (first.http.as_str(), directory.path().join("backup"));
    let begun = Instant::now();
    cluster.wait_ready();
    complete(node, "old");
    succeed(&["backup", "save", backup.to_str().unwrap(), "--endpoints", node]);
    sync_all(&cluster);
    (1..=3).for_each(|id| cluster.kill(id));
    let down = Instant::now();
    let_pass(down + OUTAGE);
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.wait_ready();
    complete(node, "new");

    let outage_ms = u64::try_from(down.elapsed().as_millis()).unwrap();
    let history = http::get(node, "/v1/scopes/s/keys/old/history").unwrap().body();
    assert!(history["commands"][0]["age_ms"].as_u64() > Some(outage_ms - 1000), "{history}");
    let ages = cluster.nodes().iter().map(|node| backup_age_seconds(&node.http));
    let age = ages.fold(f64::INFINITY, f64::min);
    assert!((OUTAGE.as_secs_f64()..begun.elapsed().as_secs_f64() + 60.0).contains(&age), "{age}");
    let (before, during) = (begun - Duration::from_secs(60), down + OUTAGE / 2);
    assert_eq!(erasable_since(node, during)["to_delete"], 1);
    assert_eq!(erasable_since(node, before)["to_delete"], 2);

    (1..=3).for_each(|id| cluster.kill(id));
    let dir = directory.path().join("restored");
    let place =
        ["--data-dir", dir.to_str().unwrap(), "--id", "1", "--http", node, "--rpc", &first.rpc];
    let restore = ["restore", backup.to_str().unwrap(), "--old-cluster-stopped", "--hold", "0s"];
    succeed(&[&restore[..], &place].concat());
    let _restored = Process::start(tenure(&["server"]).args(place));
    eventually("the node is ready", READY_WITHIN, || {
        http::get(node, "/readyz").ok().filter(|answer| answer.status == 200)
    });
    assert_eq!(erasable_since(node, during)["to_delete"], 0);
    assert_eq!(erasable_since(node, before)["to_delete"], 1);
}
