//! Tests of `tenure dev --test` and `tenure test`, as other languages use them.

use std::process::Output;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_jepsen::cluster::{dev, ready_line};
use tenure_jepsen::process::{Process, output, tenure};
use tokio::time::Instant;

/// Longest time for the process to end.
const END: Duration = Duration::from_secs(10);

/// A cluster for tests, and the addresses of its nodes.
struct Cluster {
    dev: Process,
    rpc: String,
}

impl Cluster {
    fn start(arguments: &[&str]) -> Self {
        let started = Instant::now();
        let mut dev = Process::start(dev(&["--test", "--base-port", "0"]).args(arguments));
        let ready = ready_line(&mut dev);
        eprintln!("ready after {:?}", started.elapsed());
        let list = |field: &str| {
            let nodes = ready["nodes"].as_array().unwrap().iter();
            nodes.map(|node| node[field].as_str().unwrap().to_owned()).collect::<Vec<_>>().join(",")
        };
        Self { dev, rpc: list("rpc") }
    }

    fn run(&self, arguments: &[&str]) -> Output {
        let mut command = tenure(&["-o", "json"]);
        command.env("TENURE_ENDPOINTS", &self.rpc);
        command.args(arguments).output().unwrap()
    }

    fn json(&self, arguments: &[&str]) -> Value {
        let output = self.run(arguments);
        let text = String::from_utf8_lossy(&output.stdout);
        serde_json::from_str(&text).unwrap_or_else(|_| panic!("{arguments:?}: {output:?}"))
    }
}

#[test]
fn the_command_line_moves_the_time_and_makes_faults() {
    let mut cluster = Cluster::start(&[]);
    let first = cluster.json(&["acquire", "mail", "order-1", "--lease", "30s"]);
    assert_eq!(first["outcome"], "acquired");
    assert_eq!(cluster.json(&["test", "clock", "advance", "31s"])["outcome"], "advanced");
    let second = cluster.json(&["acquire", "mail", "order-1"]);
    assert_eq!(second["took_over"]["token"], first["token"]);

    assert_eq!(cluster.json(&["test", "steal", "mail", "order-1"]), json!({"id": 1}));
    let token = second["token"].to_string();
    let lost = cluster.run(&["complete", "mail", "order-1", "--token", &token]);
    assert_eq!(lost.status.code(), Some(5), "{lost:?}");
    let faults = cluster.json(&["test", "faults"]);
    assert_eq!(faults["faults"][0]["fired"], 1);

    // The client sends it again, and hears that it is complete.
    let third = cluster.json(&["acquire", "mail", "order-2"])["token"].to_string();
    cluster.json(&["test", "fault", "lose-answer", "--op", "complete", "--scope", "mail"]);
    let done = cluster.json(&["complete", "mail", "order-2", "--token", &third]);
    assert_eq!(done["outcome"], "already_complete");
    assert_eq!(cluster.json(&["test", "clear"]), json!({"removed": 2}));

    let alone = cluster.run(&["test", "leader", "crash"]);
    assert_eq!(alone.status.code(), Some(2), "{alone:?}");
    let unknown = output(&["test", "fault", "answer", "tired", "--endpoints", &cluster.rpc]);
    let stderr = String::from_utf8_lossy(&unknown.stderr);
    assert_eq!((unknown.status.code(), stderr.lines().count()), (Some(2), 1), "{unknown:?}");
    cluster.dev.signal(Signal::TERM);
    assert_eq!(cluster.dev.ends_within(END).code(), Some(0));
}

#[test]
fn an_erase_with_an_unknown_outcome_is_not_repeated_and_warns() {
    let cluster = Cluster::start(&[]);
    cluster.json(&["acquire", "mail", "order-1"]);
    cluster.json(&["test", "fault", "lose-answer", "--op", "erase"]);
    let problem = cluster.json(&["forget", "mail", "order-1", "--in-progress"]);
    assert_eq!(problem["code"], "outcome_unknown");
    assert!(problem["detail"].as_str().unwrap().contains("check the records"), "{problem}");
    assert_eq!(cluster.json(&["get", "mail", "order-1"])["code"], "absent");
}

#[test]
fn a_leader_can_be_crashed_from_the_command_line() {
    let cluster = Cluster::start(&["--nodes", "3"]);
    let held = cluster.json(&["acquire", "mail", "order-1"]);
    assert_eq!(cluster.json(&["test", "leader", "crash"])["outcome"], "crashed");
    let token = held["token"].to_string();
    let done = cluster.json(&["complete", "mail", "order-1", "--token", &token]);
    // The complete is sent again if the change of leader leaves its outcome unknown.
    assert!(matches!(done["outcome"].as_str(), Some("completed" | "already_complete")), "{done}");
}

#[test]
fn a_cluster_for_tests_is_refused_data_and_other_machines() {
    for wrong in [&["--data-dir", "/tmp/kept"][..], &["--bind", "0.0.0.0"], &["--nodes", "0"]] {
        let refused = output(&[&["dev", "--test"][..], wrong].concat());
        let stderr = String::from_utf8_lossy(&refused.stderr);
        assert_eq!((refused.status.code(), stderr.lines().count()), (Some(2), 1), "{stderr}");
    }
}

#[test]
fn another_cluster_is_told_apart_by_one_line() {
    let product = tenure_jepsen::cluster::Cluster::of(1);
    let http = product.nodes()[0].http.clone();
    let refused = output(&["test", "clock", "advance", "30s", "--endpoints", &http]);
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert_eq!((refused.status.code(), stderr.lines().count()), (Some(1), 1), "{stderr}");
    assert!(stderr.contains("tenure dev --test"), "{stderr}");
}
