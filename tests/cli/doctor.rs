//! What `tenure doctor` advises, and that it helps.

use std::fs;

use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, Ports, READY_WITHIN};
use tenure_jepsen::process::tenure;
use tenure_jepsen::{eventually, http};
use tenure_state_machine::ClusterVersion;

use crate::status::pasted;

/// The exit code for a node with these flags, and the finding of one check.
fn examine(flags: &[String], more: &[&str], check: &str) -> (Option<i32>, Value) {
    let ended = tenure(&["doctor", "-o", "json"]).args(flags).args(more).output().unwrap();
    let said: Value = serde_json::from_slice(&ended.stdout).unwrap_or_else(|_| panic!("{ended:?}"));
    let mut findings = said["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["check"] == check);
    (ended.status.code(), finding.unwrap_or_else(|| panic!("{said}")).clone())
}

fn advice(finding: &Value) -> &str {
    finding["do"].as_str().unwrap_or_default()
}

#[test]
fn a_full_disk_and_a_peer_of_another_cluster_are_problems() {
    let (cluster, folder) = (Cluster::of(1), tempfile::tempdir().unwrap());
    let flags = [
        "--id=2".to_owned(),
        format!("--http={}", cluster.ports.http(2)),
        format!("--rpc={}", cluster.ports.rpc(2)),
        format!("--data-dir={}", folder.path().display()),
        format!("--join={}", cluster.node(1).rpc),
    ];
    let (code, disk) = examine(&flags, &["--min-free-disk-mb=1000000000"], "disk space");
    assert!(code == Some(1) && advice(&disk).contains("Do not delete any file"), "{disk}");
    let (code, peer) = examine(&flags, &["--cluster-id=other"], "peer");
    assert!(code == Some(1) && advice(&peer).contains("belongs to another cluster"), "{peer}");
}

#[test]
fn a_data_directory_where_files_are_cleaned_up_is_a_warning() {
    let ports = Ports::draw();
    let warns = |dir: &str| {
        let flags = ["doctor", "--id=1", "--http", &ports.http(1), "--rpc", &ports.rpc(1)];
        let said = tenure(&flags).args(["--data-dir", dir]).output().unwrap().stdout;
        String::from_utf8(said).unwrap().contains("where files are deleted or rotated")
    };
    assert!(["/tmp/tenure/1", "/var/tmp/tenure", "/var/log/tenure"].into_iter().all(warns));
    assert!(!warns("/proc/tmp/tenure"));
}

#[test]
fn a_damaged_sole_voter_is_advised_to_restore_a_backup() {
    let cluster = Cluster::of(1);
    let node = cluster.node(1);
    fs::write(node.data_dir.join("DAMAGED"), "a checksum differs").unwrap();
    let (_, data) = examine(&node.command[2..], &[], "data");
    assert!(advice(&data).contains("Then restore a backup"), "{data}");
}

#[test]
fn the_advised_command_ends_an_unfinished_upgrade() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1).clone();
    let older = format!("--pretend-version={}", ClusterVersion::NEWEST.0 - 1);
    cluster.kill(1);
    fs::remove_dir_all(&node.data_dir).unwrap();
    cluster.set_command(1, [node.command.clone(), vec![older]].concat());
    cluster.restart(1);
    cluster.wait_ready();
    let versions = || examine(&node.command[2..], &[], "versions").1;
    assert!(advice(&versions()).starts_with("upgrade the rest"), "{}", versions());

    cluster.kill(1);
    cluster.set_command(1, node.command.clone());
    cluster.restart(1);
    cluster.wait_ready();
    let finding = versions();
    assert_eq!(finding["verdict"], "warning", "{finding}");
    let finalize = advice(&finding).split('`').nth(1).unwrap();
    eventually(finalize, READY_WITHIN, || {
        pasted(finalize).output().unwrap().status.success().then_some(())
    });
    assert_eq!(versions()["verdict"], "ok");
}

#[test]
fn damage_is_remembered_over_a_restart() {
    let mut cluster = Cluster::start();
    let (node, other) = (cluster.node(1).clone(), cluster.node(2).http.clone());
    let run = |line: &str| {
        let ended = tenure(&[]).args(line.split(' ')).env("TENURE_ENDPOINTS", &other).output();
        ended.ok().filter(|ended| ended.status.success())
    };
    let snapshot = || {
        tenure(&["cluster", "snapshot", "--endpoints", &node.http])
            .output()
            .unwrap()
            .status
            .success()
    };
    // Otherwise the restarted node would find the damage by itself, perhaps before it is ready.
    eventually("the lease index is built", READY_WITHIN, || {
        let metrics = http::get(&node.http, "/metrics").ok()?.body;
        String::from_utf8_lossy(&metrics).contains("tenure_leases_in_progress").then_some(())
    });
    run(&format!("run --scope s --key k -- /bin/echo {}", "result".repeat(500))).unwrap();
    let blob = eventually("the result is in a blob file", READY_WITHIN, || {
        assert_eq!(http::post(&node.http, "/v1/cluster/snapshot", &json!({})).status, 200);
        let tree = fs::read_dir(node.data_dir.join("state")).ok()?.next()?.ok()?.path();
        let files = fs::read_dir(tree).ok()?.flatten().map(|file| file.path());
        files.filter(|file| file.extension().is_some_and(|kind| kind == "blob")).max()
    });
    let mut bytes = fs::read(&blob).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&blob, bytes).unwrap();
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_ready();
    assert!(!snapshot(), "its hash reads every record");
    drop(cluster.take(1));
    cluster.restart(1);

    eventually("it is named, and not ready", READY_WITHIN, || {
        let health = String::from_utf8(run("cluster health")?.stdout).unwrap();
        let ready = http::get(&node.http, "/readyz").ok()?;
        let is_unready =
            ready.status == 503 && String::from_utf8_lossy(&ready.body).contains("damaged");
        (is_unready && health.contains("node 1 has found corrupt data")).then_some(())
    });
    eventually("it follows another node", READY_WITHIN, || {
        let status = http::get(&node.http, "/v1/cluster").ok()?.body();
        status["leader"]["id"].as_u64().filter(|id| *id != 1)
    });
    // It leaves the damaged record to the leader, and keeps running.
    let name = json!({ "scope": "s", "key": "k" });
    assert_eq!(http::post(&node.http, "/v1/acquire", &name).body()["outcome"], "replay");
    for (path, status) in
        [("/v1/scopes/s/keys/k?consistency=stale", 200), ("/v1/scopes/s/keys", 421)]
    {
        assert_eq!(http::get(&node.http, path).unwrap().status, status, "{path}");
    }
    for answer in [
        http::get(&node.http, "/v1/find?scope_prefix=s&key=k").unwrap(),
        http::get(&node.http, "/v1/backup").unwrap(),
        http::post(&node.http, "/v1/cluster/snapshot", &json!({})),
    ] {
        assert!(answer.body().to_string().contains("damaged: ask another"), "{answer:?}");
    }
    let saved = tenure(&["backup", "save", "-", "--endpoints", &node.http]).output().unwrap();
    assert!(saved.status.success(), "another node writes it: {saved:?}");
    let (code, data) = examine(&node.command[2..], &[], "data");
    assert!(code == Some(1) && advice(&data).contains("cluster replace 1"), "{data}");
}
