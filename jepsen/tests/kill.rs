//! Kills and pauses nodes under load. Acknowledged commands must stay, refused ones must have no
//! effect, and a paused leader must not answer from its old state.
//!
//! The load is a workload of `jepsen/run`. A run also fails if it has tested too little. The seed
//! is printed, and a failed run prints the path of its history. `TENURE_JEPSEN_KILLS` is the number
//! of random kills, 10 by default.
//!
//! A rolling upgrade has the same load and checks. `TENURE_OLD_BIN` is the older build: see
//! `scripts/upgrade-test`.

use std::collections::BTreeMap;
use std::process::Stdio;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rustix::process::Signal;
use serde_json::json;
use tenure_checkers::floors;
use tenure_checkers::history::{History, keep};
use tenure_jepsen::cluster::{Cluster, Node, Ports, READY_WITHIN};
use tenure_jepsen::http::{self, Connection};
use tenure_jepsen::problem::assert_problem;
use tenure_jepsen::process::{Process, output, tenure};
use tenure_jepsen::workload::{Load, Spread, Workload};
use tenure_jepsen::{eventually, seed};
use tenure_state_machine::ClusterVersion;

/// Threads that send requests.
const WORKERS: u64 = 8;
/// Answered requests between two faults.
const BETWEEN: u64 = 150;
/// How long a leader is paused: several times the longest election timeout.
const PAUSE: Duration = Duration::from_secs(3);

/// A cluster under load, and the history of its requests.
struct Run {
    cluster: Cluster,
    history: Arc<History>,
    load: Load,
}

impl Run {
    fn start(workload: Workload, seed: u64) -> Self {
        Self::on(Cluster::for_seed(seed), workload, seed)
    }

    fn on(cluster: Cluster, workload: Workload, seed: u64) -> Self {
        let history = Arc::new(History::default());
        let nodes = cluster.nodes().iter().map(|node| node.http.clone()).collect();
        let endpoints = Arc::new(RwLock::new(nodes));
        let load =
            Load::start(workload, Spread::AllNodes, Arc::clone(&history), endpoints, WORKERS, seed);
        Self { cluster, history, load }
    }

    /// Waits for `more` answered requests.
    fn wait_for_answers(&self, more: u64) {
        let wanted = self.load.acknowledged() + more;
        eventually("clients are answered", READY_WITHIN, || {
            (self.load.acknowledged() >= wanted).then_some(())
        });
    }

    /// Stops a node as a service manager does, and starts it with another command. Then it leads for
    /// a while, so that the others get its entries, and it takes a snapshot.
    fn install(&mut self, id: u64, command: Vec<String>) {
        let mut process = self.cluster.take(id);
        process.signal(Signal::TERM);
        assert_eq!(process.ends_within(READY_WITHIN).code(), Some(0));
        self.wait_for_answers(BETWEEN);
        self.cluster.set_command(id, command);
        self.cluster.restart(id);
        self.cluster.wait_ready();
        self.operate(id, "/v1/cluster/transfer", &json!({ "to": id }));
        self.wait_for_answers(BETWEEN / 3);
        self.operate(id, "/v1/cluster/snapshot", &json!({}));
    }

    /// Kills the leader, and restarts it after the others have served.
    fn kill_leader(&mut self) {
        let leader = self.cluster.leader();
        self.cluster.kill(leader);
        self.wait_for_answers(BETWEEN);
        self.cluster.restart(leader);
        self.cluster.wait_ready();
    }

    /// Repeats a request of an operator until a node accepts it.
    fn operate(&self, id: u64, path: &str, body: &serde_json::Value) {
        let node = &self.cluster.node(id).http;
        eventually(path, READY_WITHIN, || {
            (http::post(node, path, body).status == 200).then_some(())
        });
    }

    /// Checks the history, the states and the logs. The counts must reach the `floors`.
    fn finish(self, floors: &[(&'static str, u64)]) {
        let Self { mut cluster, history, load } = self;
        cluster.wait_ready();
        let left = load.finish(true);
        assert_eq!(left.panicked_workers, 0, "workers panicked");
        let events = history.events();
        let judgement = tenure_checkers::judge(&events);
        let mut violations = left.violations;
        violations.extend(judgement.violations.iter().map(|found| found.text.clone()));
        violations.extend(judgement.undecided);
        violations.extend(cluster.differing_states());
        if !violations.is_empty() {
            let kept = keep(&events);
            let first: Vec<_> = violations.iter().take(5).collect();
            panic!("{} violations; history: {}\n{first:#?}", violations.len(), kept.display());
        }
        let mut seen = floors::seen(&events);
        seen.count("effects fenced", left.effects_fenced);
        eprintln!("{}", seen.json());
        assert_eq!(seen.below(floors), [""; 0], "not tested");
        cluster.assert_sound();
    }
}

#[test]
fn a_cluster_whose_leaders_and_then_all_nodes_are_killed_gives_no_wrong_answer() {
    let mut run = Run::start(Workload::Dedup, seed("kill"));
    for _ in 0..3 {
        run.wait_for_answers(BETWEEN);
        run.kill_leader();
    }
    run.wait_for_answers(BETWEEN);
    for id in 1..=3 {
        run.cluster.kill(id);
    }
    for id in 1..=3 {
        run.cluster.restart(id);
    }
    run.wait_for_answers(BETWEEN);
    run.finish(&[("completions", 50), ("replays", 100), ("steals", 1), ("fail-overs", 3)]);
}

#[test]
fn a_leader_that_is_paused_under_load_gives_no_wrong_answer() {
    let mut run = Run::start(Workload::Paused, seed("pause"));
    let wanted = [("steals", 5), ("late writes refused", 5), ("fail-overs", 2)];
    for _ in 0..10 {
        if floors::seen(&run.history.events()).below(&wanted).is_empty() {
            break;
        }
        run.wait_for_answers(BETWEEN);
        let leader = run.cluster.leader();
        run.cluster.pause(leader);
        // Long enough for the others to elect a new leader.
        std::thread::sleep(PAUSE);
        run.wait_for_answers(BETWEEN / 10);
        run.cluster.resume(leader);
        run.cluster.wait_ready();
        run.wait_for_answers(BETWEEN);
    }
    run.finish(&wanted);
}

/// Every second kill hits the leader. Each node is restarted before the next kill.
#[test]
fn a_cluster_with_random_kills_gives_no_wrong_answer() {
    let given = std::env::var("TENURE_JEPSEN_KILLS").ok().and_then(|kills| kills.parse().ok());
    let kills: u64 = given.unwrap_or(10);
    let seed = seed("random kills");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut run = Run::start(Workload::Dedup, seed);
    for kill in 1..=kills {
        run.wait_for_answers(rng.random_range(1..=BETWEEN));
        let victim = if kill.is_multiple_of(2) {
            run.cluster.leader()
        } else {
            *[1, 2, 3].choose(&mut rng).unwrap()
        };
        run.cluster.kill(victim);
        if rng.random() {
            run.wait_for_answers(rng.random_range(1..=BETWEEN));
        }
        run.cluster.restart(victim);
        run.cluster.wait_ready();
        if kill.is_multiple_of(20) {
            eprintln!("{kill} kills");
        }
    }
    run.wait_for_answers(BETWEEN);
    run.finish(&[("completions", 3 * kills), ("replays", 6 * kills), ("fail-overs", kills / 4)]);
}

/// Sends requests to a paused leader. When it resumes, it is no longer the leader.
#[test]
fn a_resumed_leader_does_not_answer_from_its_old_state() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.leader();
    let old = cluster.node(leader).http.clone();
    let name = json!({ "scope": "pause", "key": "k" });
    let with = |more: serde_json::Value| {
        let mut body = name.clone();
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        body
    };
    let held =
        http::post_with_retries(&old, "/v1/acquire", &with(json!({ "lease_ms": 500 }))).body();
    assert_eq!(held["outcome"], "acquired");
    let token = held["token"].as_u64().unwrap();
    let path = "/v1/scopes/pause/keys/k";
    let asks = [
        ("GET", path, json!(null)),
        ("GET", "/v1/scopes/pause/keys/k/payload", json!(null)),
        ("POST", "/v1/acquire", with(json!({}))),
        ("POST", "/v1/complete", with(json!({ "token": token, "payload": { "text": "old" } }))),
        ("POST", "/v1/extend", with(json!({ "token": token, "lease_ms": 60_000 }))),
        ("POST", "/v1/release", with(json!({ "token": token }))),
        ("POST", "/v1/wait", with(json!({ "timeout_ms": 1000 }))),
    ];
    // One waiter from before the pause. The kernel keeps the other requests until the node resumes.
    let mut waiter = Connection::open(&old).unwrap();
    let wait = with(json!({ "timeout_ms": 30_000 })).to_string();
    waiter.send(&http::request("POST", "/v1/wait", &[], wait.as_bytes())).unwrap();
    let mut asked: Vec<Connection> = asks.iter().map(|_| Connection::open(&old).unwrap()).collect();

    cluster.pause(leader);
    for (connection, (method, path, body)) in asked.iter_mut().zip(&asks) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        connection.send(&http::request(method, path, &[], body.as_bytes())).unwrap();
    }
    let other = cluster.node(cluster.one_up()).http.clone();
    let stolen = eventually("another node takes over", Duration::from_secs(20), || {
        let body = with(json!({ "attempt": "thief", "wait_ms": 2000 })).to_string();
        let answer = http::ask(&other, "POST", "/v1/acquire", body.as_bytes()).ok()?.json()?;
        assert_ne!(answer["outcome"], "replay", "it was not paused when it was asked");
        (answer["outcome"] == "acquired").then_some(answer)
    });
    assert_eq!(stolen["took_over"]["token"], token);
    let done = with(json!({ "token": stolen["token"], "payload": { "text": "new" } }));
    assert_eq!(
        http::post_with_retries(&other, "/v1/complete", &done).body()["outcome"],
        "completed"
    );
    cluster.resume(leader);

    let answers: Vec<_> = asked.iter_mut().map(|asked| asked.answer().unwrap()).collect();
    for (answer, ask) in answers.iter().zip(&asks) {
        let (status, text) = (answer.status, String::from_utf8_lossy(&answer.body));
        // A refusal without a proposal and an unknown outcome are always correct.
        if [503, 504].contains(&status) {
            continue;
        }
        let truth = match ask.1 {
            "/v1/acquire" => text.contains("\"replay\""),
            "/v1/wait" => text.contains("\"complete\""),
            "/v1/complete" | "/v1/extend" | "/v1/release" => {
                status == 412 && text.contains("\"completed\"")
            }
            "/v1/scopes/pause/keys/k" => text.contains("\"complete\""),
            _ => text == "new",
        };
        assert!(truth, "{ask:?} was answered {status} {text}");
    }
    let waited = waiter.answer().unwrap();
    let truth = ["complete", "lease_expired"].map(serde_json::Value::from);
    let waited = waited.body();
    assert!(truth.contains(&waited["outcome"]) || waited["status"] == 503, "{waited}");
    let last = http::get(&other, path).unwrap().body();
    assert_eq!((&last["state"], &last["token"]), (&json!("complete"), &stolen["token"]));
    cluster.assert_sound();
}

/// A leader without a majority proposes commands but cannot commit them. Their outcome is unknown,
/// not refused.
#[test]
fn a_command_that_is_proposed_but_not_committed_in_time_has_an_unknown_outcome() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let node = cluster.node(leader).http.clone();
    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    let name = |key: &str| json!({ "scope": "quorum", "key": key });
    let with = |key: &str, more: serde_json::Value| {
        let mut body = name(key);
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        body
    };
    let token =
        http::post_with_retries(&node, "/v1/acquire", &name("held")).body()["token"].clone();
    let writes = [
        ("acquire", with("free", json!({ "holder": "unknown" }))),
        ("extend", with("held", json!({ "token": token, "lease_ms": 60_000 }))),
        ("complete", with("held", json!({ "token": token, "payload": { "text": "unknown" } }))),
        ("batch", json!({ "commands": [{ "acquire": name("batched") }] })),
    ];
    // There are no more writes than entries that a leader has in flight. Further ones would wait in
    // the proposer's queue and be refused.
    for id in &followers {
        cluster.pause(*id);
    }
    let asked = writes.iter().map(|(command, body)| {
        let mut connection = Connection::open(&node).unwrap();
        let (path, body) = (format!("/v1/{command}"), body.to_string());
        connection.send(&http::request("POST", &path, &[], body.as_bytes())).unwrap();
        connection
    });
    let mut asked: Vec<Connection> = asked.collect();
    let mut read = Connection::open(&node).unwrap();
    read.send(&http::request("GET", "/v1/scopes/quorum/keys/held", &[], b"")).unwrap();
    for (connection, (command, _)) in asked.iter_mut().zip(&writes) {
        let answer = connection.answer().unwrap();
        assert_eq!(answer.status, 504, "{command}: {}", answer.body());
        assert_problem(&answer, 504, "outcome_unknown", &[]);
    }
    assert_problem(&read.answer().unwrap(), 503, "no_leader", &[]);
    for id in followers {
        cluster.resume(id);
    }
    cluster.wait_ready();
    // A retry gives a definite outcome, whether the first request has committed or not.
    let settled = |command: &str, body: &serde_json::Value| {
        eventually("a command sent again is settled", Duration::from_secs(20), || {
            let answer = http::post(&node, &format!("/v1/{command}"), body).body();
            answer["outcome"].as_str().filter(|word| *word != "unknown").map(str::to_owned)
        })
    };
    let completed = settled("complete", &writes[2].1);
    assert!(["completed", "already_complete"].contains(&completed.as_str()), "{completed}");
    let held = http::get(&node, "/v1/scopes/quorum/keys/free").unwrap().body();
    assert!(held["holder"] == "unknown" || held["code"] == "absent", "{held}");
    cluster.assert_sound();
}

/// The command of a node, for the older build.
fn older(command: &[String]) -> Vec<String> {
    let mut command = command.to_vec();
    command[0] = std::env::var("TENURE_OLD_BIN").expect("TENURE_OLD_BIN names the older build");
    command
}

/// Saves a backup through a node. A node that this build restores from it must have its results.
fn assert_restorable(node: &str) {
    let directory = tempfile::tempdir().unwrap();
    let (file, data) = (directory.path().join("backup"), directory.path().join("data"));
    let (file, data) = (file.to_str().unwrap(), data.to_str().unwrap());
    let ports = Ports::draw();
    let (http, rpc) = (ports.http(1), ports.rpc(1));
    let new = ["--data-dir", data, "--id=1", "--http", &http, "--rpc", &rpc];
    printed(&["backup", "save", file, "--endpoints", node]);
    printed(&[&["restore", file, "--drill=drill"][..], &new].concat());
    let _restored = Process::start(tenure(&["server"]).args(new).stderr(Stdio::null()));
    let listed: serde_json::Value =
        serde_json::from_str(&printed(&["backup", "inspect", file, "-o", "json"])).unwrap();
    // Short ttls may pass before the restored node answers.
    let records = listed["records"].as_array().unwrap().iter();
    let result = records.max_by_key(|record| record["expires_ms"].as_u64()).unwrap();
    let text = |field: &str| result[field].as_str().unwrap();
    let path = format!("/v1/scopes/{}/keys/{}", text("scope"), text("key"));
    let read = eventually("the restored node answers", READY_WITHIN, || {
        http::get(&http, &path).ok().filter(|read| read.status != 503)
    });
    assert_eq!(read.body()["token"], result["token"], "{result}: {}", read.body());
}

/// What a command prints. It must succeed.
fn printed(arguments: &[&str]) -> String {
    let ended = output(arguments);
    assert!(ended.status.success(), "{ended:?}");
    String::from_utf8(ended.stdout).unwrap()
}

#[test]
#[ignore = "needs an older build: run scripts/upgrade-test"]
fn a_rolling_upgrade_with_a_step_back_gives_no_wrong_answer() {
    upgrade_with_a_step_back("lan");
}

/// Only with this profile do nodes hand requests back, and stop naming a silent leader.
#[test]
#[ignore = "needs an older build: run scripts/upgrade-test"]
fn a_rolling_upgrade_in_wan_gives_no_wrong_answer() {
    upgrade_with_a_step_back("wan");
}

fn upgrade_with_a_step_back(profile: &str) {
    let seed = seed("upgrade");
    // With a short log, a node that was stopped needs a snapshot of the other build.
    let mut cluster =
        Cluster::with(3, &[("TENURE_SNAPSHOT_ENTRIES", "20"), ("TENURE_PROFILE", profile)]);
    // Each node has a region, so that those that can answer early do so beside those that cannot.
    let in_region = |node: &Node| {
        (node.id, [&node.command[..], &[format!("--region=region-{}", node.id)]].concat())
    };
    let new: BTreeMap<u64, Vec<String>> = cluster.nodes().iter().map(in_region).collect();
    // `tenure dev` has begun with the newest version, so the older build begins again.
    for id in 1..=3 {
        cluster.kill(id);
        std::fs::remove_dir_all(&cluster.node(id).data_dir).unwrap();
    }
    for (id, command) in &new {
        cluster.set_command(*id, older(command));
        cluster.restart(*id);
    }
    cluster.wait_ready();
    let orders = [[1, 2, 3], [1, 3, 2], [2, 1, 3], [2, 3, 1], [3, 1, 2], [3, 2, 1]];
    let [first, second, last] = orders[usize::try_from(seed % 6).unwrap()];
    let node = cluster.node(first).http.clone();
    let version = || http::get(&node, "/v1/cluster").unwrap().body()["cluster_version"].clone();
    let mut run = Run::on(cluster, Workload::Dedup, seed);
    run.wait_for_answers(BETWEEN);
    assert_restorable(&node);
    let before = version();
    // A real older build may have the same version.
    let is_raised = before != ClusterVersion::NEWEST.0;

    for (id, is_new) in [(first, true), (second, true), (second, false), (last, true)] {
        run.install(id, if is_new { new[&id].clone() } else { older(&new[&id]) });
        run.kill_leader();
        assert_restorable(&node);
        let early = http::post(&node, "/v1/cluster/finalize", &json!({}));
        assert!(early.status != 200 || !is_raised, "an older build is still a member");
    }
    let shows = |text: &str| {
        eventually(text, READY_WITHIN, || {
            let status = printed(&["cluster", "status", "--endpoints", &node]);
            (status.contains(text) || !is_raised).then_some(())
        });
    };
    shows("once all members know");
    run.install(second, new[&second].clone());
    shows(&format!("`tenure cluster finalize --endpoints {node}` raises it to"));
    assert_eq!(version(), before);
    eventually("the version is raised", READY_WITHIN, || {
        output(&["cluster", "finalize", "--endpoints", &node]).status.success().then_some(())
    });
    eventually("a node answers early", READY_WITHIN, || {
        let mut nodes = run.cluster.nodes().iter();
        nodes.any(|node| http::metric(&node.http, "early_answers_total") > 0).then_some(())
    });
    run.wait_for_answers(BETWEEN);
    assert_restorable(&node);
    run.finish(&[("completions", 20), ("replays", 40), ("fail-overs", 3)]);
}
