//! What the command line says of a cluster and its records, and that its next steps can be pasted.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, Ports, READY_WITHIN};
use tenure_jepsen::process::{Process, binary, tenure};
use tenure_jepsen::{eventually, http};

/// A line as a shell runs it.
pub(crate) fn pasted(line: &str) -> Command {
    let folder = binary().parent().map(Path::to_owned).unwrap();
    let mut shell = Command::new("/bin/sh");
    shell.env_clear().env("PATH", folder).args(["-c", &format!("exec {line}")]);
    shell
}

fn run(endpoints: &str, line: &str) -> Output {
    tenure(&[]).args(line.split(' ')).args(["--endpoints", endpoints]).output().unwrap()
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn json_of(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

#[test]
fn a_follower_shows_dead_voters_and_health_fails_without_a_majority() {
    let mut cluster = Cluster::start();
    let (leader, asked) = (cluster.leader(), cluster.follower());
    let (other, address) = (6 - leader - asked, cluster.node(asked).rpc.clone());
    let shows = |wanted: &str| {
        eventually(wanted, READY_WITHIN, || {
            text(&run(&address, "cluster status").stdout).contains(wanted).then_some(())
        });
    };
    cluster.kill(other);
    shows(&format!("node {other} has been silent"));
    let wanted = json!({ "healthy": true, "leader": leader, "voters": 3, "silent": [other], "storage_full": [], "degraded": true });
    eventually("a silent voter leaves the cluster healthy", READY_WITHIN, || {
        let health = run(&address, "cluster health -o json");
        let mut said = json_of(&health);
        said.as_object_mut()?.remove("warnings")?;
        (health.status.success() && said == wanted).then_some(())
    });
    let health = run(&address, "cluster health");
    assert!(text(&health.stdout).starts_with("degraded: "), "{health:?}");
    // At once, before the leader counts as silent.
    cluster.kill(leader);
    let health = run(&address, "cluster health");
    assert!(
        !health.status.success() && text(&health.stdout).starts_with("unhealthy"),
        "{health:?}"
    );
    shows("no majority of the voters is responding");
    cluster.kill(asked);
    assert_eq!(run(&address, "cluster health").status.code(), health.status.code());
}

#[test]
fn one_full_disk_degrades_the_cluster_and_three_fail_its_health() {
    let mut cluster = Cluster::start();
    let (full, address) = (2, cluster.node(1).http.clone());
    let mut fill = |id| {
        let mut command = cluster.node(id).command.clone();
        command.push("--min-free-disk-mb=1000000000".to_owned());
        cluster.kill(id);
        cluster.set_command(id, command);
        cluster.restart(id);
    };
    let succeeds = |line| {
        eventually(line, READY_WITHIN, || run(&address, line).status.success().then_some(()));
    };
    succeeds("cluster health --strict");
    fill(full);
    succeeds("cluster transfer 2");
    eventually("the full leader has handed over, and is only a warning", READY_WITHIN, || {
        let health = run(&address, "cluster health");
        let warns = text(&health.stdout).contains("the disk of node 2 is almost full; free space");
        let shows = text(&run(&address, "cluster status").stdout).contains("disk_full");
        let fails = run(&address, "cluster health --strict").status.code() == Some(1);
        (health.status.success() && warns && shows && fails).then_some(())
    });
    [1, 3].into_iter().for_each(fill);
    eventually("no node with space is left", READY_WITHIN, || {
        let health = run(&address, "cluster health -o json");
        let said: Value = serde_json::from_slice(&health.stdout).ok()?;
        let is_full = said["storage_full"].as_array()?.contains(&said["leader"]);
        is_full.then(|| assert!(!health.status.success() && said["healthy"] == false, "{said}"))
    });
}

#[test]
fn a_frozen_first_endpoint_is_passed_over() {
    let mut cluster = Cluster::start();
    let frozen = cluster.follower();
    let endpoints = [frozen, cluster.leader()].map(|id| cluster.node(id).http.clone()).join(",");
    cluster.pause(frozen);
    std::thread::scope(|threads| {
        for line in ["cluster status", "cluster health", "top", "quota set mail --records 1"] {
            let endpoints = &endpoints;
            threads.spawn(move || assert!(run(endpoints, line).status.success(), "{line}"));
        }
    });
    cluster.resume(frozen);
}

fn acquire_many(node: &str, scope: &str, keys: impl Iterator<Item = String>) {
    let acquire = |key| json!({ "acquire": { "scope": scope, "key": key, "lease_ms": 600_000 } });
    for commands in Vec::from_iter(keys.map(acquire)).chunks(128) {
        let answer = http::post(node, "/v1/batch", &json!({ "commands": commands }));
        assert_eq!(answer.status, 200, "{answer:?}");
    }
}

/// The keys of a page, and its token.
fn listed(node: &str, flags: &str) -> (Vec<String>, Value) {
    let page = json_of(&run(node, &format!("list {flags} -o json")));
    let records = page["records"].as_array().unwrap_or_else(|| panic!("{page}"));
    let keys = records.iter().map(|record| record["key"].as_str().unwrap().to_owned());
    (keys.collect(), page["next_page_token"].clone())
}

#[test]
fn a_listing_finds_its_records_behind_many_others() {
    let cluster = Cluster::of(1);
    let node = &cluster.node(1).http;
    acquire_many(node, "pay", (0..10_100).map(|n| format!("a{n}")));
    let token = json_of(&run(node, "acquire pay z -o json"))["token"].clone();
    assert!(run(node, &format!("complete pay z --token {token}")).status.success());
    assert_eq!(listed(node, "pay --state complete"), (vec!["z".to_owned()], Value::Null));
}

#[test]
fn a_scope_is_listed_by_age() {
    let cluster = Cluster::of(1);
    let node = &cluster.node(1).http;
    for scope in ["pax", "pay", "paz"] {
        acquire_many(node, scope, ["a", "b", "b1", "b2", "c"].map(str::to_owned).into_iter());
    }
    assert_eq!(listed(node, "pay --older-than 1h").0, [""; 0]);
    eventually("they age in an idle cluster", READY_WITHIN, || {
        (listed(node, "pay --older-than 300ms").0 == ["a", "b", "b1", "b2", "c"]).then_some(())
    });
    let flags = "pay --older-than 300ms --prefix b --page-size 2";
    let (first, token) = listed(node, flags);
    assert_eq!(first, ["b", "b1"]);
    let rest = listed(node, &format!("{flags} --page-token {}", token.as_str().unwrap()));
    assert_eq!(rest, (vec!["b2".to_owned()], Value::Null));
}

#[test]
fn each_node_of_an_idle_cluster_lists_a_lease_as_over() {
    let cluster = Cluster::steady();
    for node in cluster.nodes() {
        let acquire = json!({ "scope": node.id.to_string(), "key": "k", "lease_ms": 300 });
        assert_eq!(http::post(&node.http, "/v1/acquire", &acquire).status, 200);
        eventually("the lease is over", READY_WITHIN, || {
            let page = http::get(&node.http, &format!("/v1/scopes/{}/keys", node.id)).ok()?.body();
            (page["records"][0]["lease_left_ms"] == 0).then_some(())
        });
    }
}

#[test]
fn the_next_step_after_a_refusal_reaches_the_same_cluster() {
    let cluster = Cluster::of(1);
    let node = &cluster.node(1).http;
    assert!(run(node, "quota set mail --records 1").status.success());
    assert!(run(node, "acquire mail it's").status.success());
    for (line, shown) in
        [("acquire mail other", "mail"), ("complete mail it's --token 9", "in_progress")]
    {
        let said = text(&run(node, line).stderr);
        let step = pasted(said.rsplit('`').nth(1).unwrap()).output().unwrap();
        assert!(step.status.success() && text(&step.stdout).contains(shown), "{said}\n{step:?}");
    }
}

#[test]
fn the_steps_after_a_restore_make_a_whole_cluster() {
    let (mut old, folder, ports) = (Cluster::start(), tempfile::tempdir().unwrap(), Ports::draw());
    let (backup, data) = (folder.path().join("backup"), folder.path().join("my data"));
    assert!(run(&old.endpoints(), &format!("backup save {}", backup.display())).status.success());
    (1..=3).for_each(|id| old.kill(id));
    let (http, rpc) = (ports.http(1), ports.rpc(1));
    let mut restore = tenure(&["restore", "--id=1", "--http", &http, "--rpc", &rpc]);
    restore.arg(&backup).arg("--data-dir").arg(&data).arg("--old-cluster-stopped");
    let (said, mut nodes) = (text(&restore.output().unwrap().stderr), Vec::new());
    for line in said.lines().filter(|line| line.starts_with("  tenure ")) {
        if line.contains("tenure server") {
            nodes.push(Process::start(&mut pasted(line)));
            eventually("it is ready", READY_WITHIN, || {
                (http::get(&http, "/readyz").ok()?.status == 200).then_some(())
            });
        } else {
            let works = || pasted(line).output().unwrap().status.success().then_some(());
            eventually(line, READY_WITHIN, works);
        }
    }
    assert_eq!(json_of(&run(&http, "cluster health -o json"))["voters"], 3, "{said}");
    // The doctor asks node 3, which can become a voter before it has the restored state.
    eventually("node 3 has the restored state", READY_WITHIN, || {
        let status = http::get(&old.node(3).http, "/v1/cluster").ok()?.body();
        status["incarnation"].is_string().then_some(())
    });
    let doctor = tenure(&["doctor"]).args(&old.node(2).command[2..]).output().unwrap();
    assert!(text(&doctor.stdout).contains("restored or recovered without it"), "{doctor:?}");
}
