//! The command line of the binary: exit codes, output, signals, data directories and membership
//! changes.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, Ports, dev, nodes_of, ready_line};
use tenure_jepsen::eventually;
use tenure_jepsen::http::{self, Connection, request};
use tenure_jepsen::problem::assert_members;
use tenure_jepsen::process::{self, Process, tenure};
use tenure_jepsen::secured::Secured;
use tokio::time::Instant;

/// Time limit for a process to start, or to end.
const STARTS: Duration = Duration::from_secs(30);

fn addresses(cluster: &Cluster) -> String {
    let all: Vec<&str> = cluster.nodes().iter().map(|node| node.http.as_str()).collect();
    all.join(",")
}

/// The exit code of a command with `-o json`, and the one line that it must have printed.
fn json_of(output: &Output) -> (i32, Value) {
    let text = String::from_utf8(output.stdout.clone()).unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(text.ends_with('\n') && text.matches('\n').count() == 1, "{text:?} {stderr}");
    (output.status.code().unwrap(), serde_json::from_str(&text).unwrap())
}

fn run(cluster: &Cluster, arguments: &[&str]) -> (i32, Value) {
    let mut command = tenure(arguments);
    command.args(["-o", "json"]).env("TENURE_ENDPOINTS", cluster.endpoints());
    json_of(&command.output().unwrap())
}

/// Only builds for `jepsen/matrix` have them.
#[test]
fn the_binary_has_no_seeded_bugs() {
    let binary = std::fs::read(process::binary()).unwrap();
    for word in ["get-without-read-index", "stamp-not-clamped"] {
        assert!(memchr::memmem::find(&binary, word.as_bytes()).is_none(), "{word}");
    }
}

#[test]
fn a_steal_policy_names_a_scope_or_a_prefix() {
    let cluster = Cluster::start();
    assert_eq!(run(&cluster, &["lease", "policy", "--prefix", "shop.", "manual"]).0, 0);
    assert_eq!(run(&cluster, &["lease", "policy", "shop.mail", "auto"]).0, 0);
    let listed = json!({ "manual": [], "manual_prefixes": ["shop."], "auto": ["shop.mail"] });
    assert_eq!(run(&cluster, &["lease", "policies"]), (0, listed));
}

#[test]
fn record_commands_print_the_body_and_exit_by_the_outcome() {
    let mut cluster = Cluster::start();
    let run = |arguments: &[&str]| run(&cluster, arguments);
    let (code, first) = run(&[
        "acquire",
        "mail",
        "order-1",
        "--attempt",
        "a",
        "--holder",
        "h",
        "--lease",
        "60s",
        "--ttl",
        "1h",
        "--fingerprint",
        "0123456789abcdef",
    ]);
    assert_eq!((code, &first["outcome"]), (0, &json!("acquired")));
    let left = first["lease_until_ms"].as_u64().unwrap() - first["at"]["now_ms"].as_u64().unwrap();
    assert_eq!(left, 60_000);
    let token = first["token"].to_string();
    let held = ["--token", &token];
    let other = first["token"].as_u64().unwrap() + 1;
    let other = other.to_string();
    let big = "x".repeat(100_000);
    let cases: Vec<(Vec<&str>, i32, &str)> = vec![
        (vec!["acquire", "mail", "order-1"], 4, "in_progress"),
        (vec!["acquire", "mail", "order-1", "--wait", "50ms"], 4, "in_progress"),
        (
            vec![
                "acquire",
                "mail",
                "order-1",
                "--attempt",
                "a",
                "--fingerprint",
                "ffffffffffffffff",
            ],
            6,
            "fingerprint_mismatch",
        ),
        (vec!["acquire", "mail", "new", "--not-after-ms", "1"], 7, "too_late"),
        (vec!["get", "mail", "order-1"], 0, "in_progress"),
        (vec!["get", "mail", "nothing"], 3, "absent"),
        (vec!["wait", "mail", "order-1", "--timeout", "20ms"], 10, "timeout"),
        (vec!["wait", "mail", "nothing"], 3, "absent"),
        (vec!["extend", "mail", "order-1", "--token", &token, "--lease", "2m"], 0, "extended"),
        (vec!["extend", "mail", "nothing", "--token", &token], 5, "lease_lost"),
        (vec!["complete", "mail", "order-1", "--token", &other, "--text", "late"], 5, "lease_lost"),
        (vec!["release", "mail", "order-1", "--token", &other], 5, "lease_lost"),
        (
            vec![
                "complete",
                "mail",
                "order-1",
                held[0],
                held[1],
                "--text",
                &big,
                "--type",
                "text/plain",
                "--attribute",
                "a=1",
            ],
            0,
            "completed",
        ),
        (vec!["complete", "mail", "order-1", held[0], held[1]], 0, "already_complete"),
        (vec!["acquire", "mail", "order-1"], 0, "replay"),
        (vec!["wait", "mail", "order-1"], 0, "complete"),
        (vec!["get", "mail", "order-1", "--stale"], 0, "complete"),
        (vec!["purge", "--limit", "5"], 0, "purged"),
        (vec!["acquire", "mail", "order-1", "--lease", "1ms"], 2, "invalid_argument"),
        (vec!["acquire", "ma:il", "order-1"], 2, "invalid_argument"),
    ];
    for (arguments, expected, word) in cases {
        let (code, body) = run(&arguments);
        let words = [&body["outcome"], &body["code"], &body["state"]];
        let shown: Vec<&str> = arguments.iter().map(|word| &word[..word.len().min(40)]).collect();
        assert_eq!(code, expected, "{shown:?}");
        assert!(words.contains(&&json!(word)), "{shown:?}: {words:?}");
    }
    let (code, short) = run(&["acquire", "mail", "short", "--lease", "2ms"]);
    assert_eq!(code, 0);
    assert_eq!(run(&["wait", "mail", "short"]).0, 5);
    let (code, left) = run(&["abandon", "mail", "short", "--token", &short["token"].to_string()]);
    assert_eq!((code, &left["outcome"]), (0, &json!("abandoned")));
    assert_eq!(run(&["abandon", "mail", "none", "--token", "1"]).0, 5);
    assert_eq!(run(&["release", "mail", "short", "--token", &short["token"].to_string()]).0, 0);
    let (code, page) = run(&["list", "mail", "--prefix", "order", "--page-size", "7"]);
    assert_eq!((code, &page["records"][0]["key"]), (0, &json!("order-1")));
    let (code, page) = run(&["list", "--state", "complete"]);
    assert_eq!((code, &page["records"][0]["scope"]), (0, &json!("mail")));
    let (code, page) = run(&["list", "--older-than", "1h"]);
    assert_eq!((code, &page["records"]), (0, &json!([])));

    // The table format has a line with the token. Problems are not on standard output.
    let endpoints = cluster.endpoints();
    let table = tenure(&["acquire", "mail", "table", "--endpoints", &endpoints]).output().unwrap();
    assert_eq!(table.status.code(), Some(0));
    assert!(String::from_utf8(table.stdout).unwrap().lines().any(|line| line.contains("token")));
    let table = tenure(&["acquire", "mail", "table", "--endpoints", &endpoints]).output().unwrap();
    assert_eq!((table.status.code(), table.stdout.len()), (Some(4), 0));
    cluster.assert_sound();
}

#[test]
fn an_erase_needs_the_number_of_records_and_a_quota_makes_room_for_so_many() {
    let mut cluster = Cluster::start();
    let run = |line: &str| run(&cluster, &line.split(' ').collect::<Vec<_>>());
    for key in ["alice/1", "alice/2", "bob/1"] {
        let (_, acquired) = run(&format!("acquire mail {key}"));
        let complete = format!("complete mail {key} --token {}", acquired["token"]);
        assert_eq!(run(&complete).0, 0);
    }
    run("acquire mail alice/3");
    let counted = json!({"complete": 2, "in_progress": 1, "to_delete": 2});
    assert_eq!(run("erase mail --prefix alice/"), (2, counted.clone()));
    assert_eq!(run("erase mail --prefix alice/ --expect 3"), (2, counted));
    let (code, erased) = run("erase mail --prefix alice/ --expect 2");
    assert_eq!((code, &erased["deleted"], &erased["kept"]), (4, &json!(2), &json!(1)));
    assert_eq!(erased["pending"], json!([]));
    // Again, there is nothing to delete, and that is no error.
    assert_eq!(run("erase mail --prefix alice/ --expect 0 --in-progress keep").0, 0);
    assert_eq!(run("get mail alice/1").0, 3);
    assert_eq!(run("forget mail bob/1").1["deleted"], 1);
    assert_eq!(run("forget mail bob/1").0, 3);
    let (code, erased) = run("erase mail --all --in-progress delete --expect 1..5");
    assert_eq!((code, &erased["deleted"]), (0, &json!(1)));

    assert_eq!(run("quota set mail --records 1").1["outcome"], "set");
    assert_eq!(run("acquire mail one").0, 0);
    let (code, problem) = run("acquire mail two");
    assert_eq!((code, &problem["code"]), (8, &json!("quota_exceeded")));
    let quota = &run("quota list").1["quotas"][0];
    assert_eq!((&quota["scope"], &quota["used"]), (&json!("mail"), &json!(1)));
    assert_eq!(run("quota rm mail").0, 0);
    assert_eq!(run("quota rm mail").0, 3);
    cluster.assert_sound();
}

/// Acquires the next slot of the semaphore `s/k`, and completes it if there is a result.
fn fill_slot(node: &str, attempt: char, result: Option<&str>) -> Value {
    let slot = json!({"scope": "s", "key": "k", "attempt": attempt, "limit": 16});
    let grant = http::post(node, "/v1/acquire_slot", &slot).body();
    let Some(text) = result else { return grant };
    let (key, token) = (&grant["key"], &grant["token"]);
    let complete = json!({"scope": "s", "key": key, "token": token, "payload": {"body": text}});
    let completed = http::post(node, "/v1/complete", &complete);
    assert_eq!(completed.status, 200);
    completed.body()
}

#[test]
fn an_operator_ends_the_lease_of_one_slot() {
    let cluster = Cluster::start();
    let run = |line: &str| run(&cluster, &line.split(' ').collect::<Vec<_>>());
    let slots =
        ['a', 'b', 'c', 'd', 'e'].map(|attempt| fill_slot(&cluster.node(1).http, attempt, None));
    let end = |command: &str, slot: usize| {
        run(&format!("lease {command} --token {} --reason stuck", slots[slot]["token"])).0
    };
    assert_eq!(end("release s k", 1), 5);
    assert_eq!(end("release s k --slot 1", 1), 0);
    assert_eq!(end("hand-over s k --slot 2", 2), 0);
    assert_eq!(end(&format!("release s {}", slots[3]["key"].as_str().unwrap()), 3), 0);
    assert_eq!(run(&format!("abandon s k --slot 4 --token {}", slots[4]["token"])).0, 0);
    assert_eq!(end("complete s k --slot 4", 4), 0);
    let states =
        [0, 1, 2, 3, 4].map(|slot| run(&format!("get s k --slot {slot}")).1["state"].clone());
    assert_eq!(json!(states), json!(["in_progress", null, "in_progress", null, "complete"]));
}

#[test]
fn forget_deletes_only_one_slot() {
    let cluster = Cluster::start();
    let run = |line: &str| run(&cluster, &line.split(' ').collect::<Vec<_>>());
    ('a'..='c').for_each(|attempt| drop(fill_slot(&cluster.node(1).http, attempt, None)));
    assert_eq!(run("forget s k --slot 0 --in-progress").1["deleted"], 1);
    assert_eq!([0, 1, 2].map(|slot| run(&format!("get s k --slot {slot}")).0), [3, 0, 0]);
}

#[test]
fn an_erase_of_a_key_counts_and_deletes_the_same_slots() {
    let cluster = Cluster::start();
    let run = |line: &str| run(&cluster, &line.split(' ').collect::<Vec<_>>());
    fill_slot(&cluster.node(1).http, 'a', None);
    // More than one page of a listing.
    let large = "A".repeat(1_200_000);
    ('b'..='g').for_each(|attempt| drop(fill_slot(&cluster.node(1).http, attempt, Some(&large))));
    run("acquire s k2");
    let counted = json!({"complete": 6, "in_progress": 1, "to_delete": 6});
    assert_eq!(run("erase s --key k --expect 0"), (2, counted));
    assert_eq!(run("erase s --key k --in-progress delete --expect 7").1["deleted"], 7);
    assert_eq!(run("erase s --all").1, json!({"complete": 0, "in_progress": 1, "to_delete": 0}));
}

#[test]
fn an_erase_by_time_judges_each_slot_by_its_own_time() {
    let cluster = Cluster::start();
    let run = |line: &str| run(&cluster, &line.split(' ').collect::<Vec<_>>());
    let first = fill_slot(&cluster.node(1).http, 'a', None);
    let since =
        fill_slot(&cluster.node(1).http, 'b', Some(""))["completed_ms"].as_u64().unwrap() + 1;
    assert_eq!(run("erase s --key k --completed-since 0").1["to_delete"], 1);
    let erase = format!("erase s --key k --completed-since {since} --expect 1");
    eventually("the clock has moved", Duration::from_secs(10), || {
        (run(&erase).1["to_delete"] == 0).then_some(())
    });
    assert_eq!(run(&format!("complete s k --token {}", first["token"])).0, 0);
    assert_eq!(run(&erase).1["deleted"], 1);
    assert_eq!((run("get s k").0, run("get s k --slot 1").0), (3, 0));
}

#[test]
fn a_new_credential_is_all_of_the_output_or_in_a_file_that_only_its_owner_reads() {
    let cluster = Secured::of(1);
    let dir = tempfile::tempdir().unwrap();
    let run = |arguments: &[&str]| {
        let mut command = tenure(&["credential"]);
        command.args(arguments).env("TENURE_ENDPOINTS", cluster.ports.http(1));
        command.env("TENURE_CA", &cluster.ca).current_dir(dir.path());
        command.env("TENURE_CREDENTIAL_FILE", &cluster.credential_file).output().unwrap()
    };
    let text = |output: &Output| {
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(0), "{stderr}");
        assert!(!stderr.contains("tnr_"), "{stderr}");
        String::from_utf8(output.stdout.clone()).unwrap()
    };
    let admin = text(&run(&["create", "--role", "admin"]));
    let id = admin.split('_').nth(1).unwrap().to_owned();
    assert!(admin.starts_with("tnr_") && admin.len() == 5 + id.len() + 43 + 1, "{admin}");
    assert!(admin.ends_with('\n') && admin.matches('\n').count() == 1, "{admin}");

    let create = ["create", "--role", "worker:mail", "--name", "w", "--out", "w.credential"];
    assert_eq!(text(&run(&create)), "");
    let file = dir.path().join("w.credential");
    let worker = std::fs::read_to_string(&file).unwrap();
    assert_eq!(std::fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let again = run(&create);
    assert_eq!(again.status.code(), Some(1));
    assert!(String::from_utf8(again.stderr).unwrap().contains("w.credential exists"));
    let worker_id = worker.split('_').nth(1).unwrap();
    let rotate = ["rotate", worker_id, "--overlap", "1h", "--out", "w.credential", "-o", "json"];
    let shown = text(&run(&rotate));
    assert!(shown.contains("overlap_until_ms") && !shown.contains("tnr_"), "{shown}");
    let rotated = std::fs::read_to_string(&file).unwrap();
    assert!(rotated != worker && rotated.split('_').nth(1) == Some(worker_id), "{rotated}");

    let list = text(&run(&["list"]));
    assert_eq!(list.lines().count(), 4, "a header and three credentials: {list}");
    assert!(list.contains("mail: run") && list.contains("cluster: admin"), "{list}");
    text(&run(&["revoke", worker_id]));
    assert_eq!(run(&["revoke", worker_id]).status.code(), Some(3));
    text(&run(&["revoke", &id]));
    let (code, last) = json_of(&run(&["revoke", "admin", "-o", "json"]));
    assert_eq!((code, &last["code"]), (1, &json!("last_admin")));
    assert_eq!(run(&["create", "--role", "root"]).status.code(), Some(2));
}

#[test]
fn a_payload_that_is_too_large_exits_with_7_and_no_quorum_with_9_or_8() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let rpc = cluster.node(leader).rpc.clone();
    let arguments = [
        "complete",
        "s",
        "k",
        "--token",
        "1",
        "--body-file",
        "-",
        "--endpoints",
        &rpc,
        "-o",
        "json",
    ];
    let mut child = Process::start(tenure(&arguments).stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut stdin = child.0.stdin.take().unwrap();
    let _ = stdin.write_all(&vec![b'x'; 1024 * 1024 + 1]);
    drop(stdin);
    assert_eq!(child.ends_within(STARTS).code(), Some(7));

    let followers: Vec<u64> = (1..=3).filter(|id| *id != leader).collect();
    for id in &followers {
        cluster.pause(*id);
    }
    // The leader proposes the command but cannot commit it now. It may commit later.
    let arguments = ["acquire", "s", "k", "--endpoints", &rpc, "--deadline", "700ms", "-o", "json"];
    let (code, body) = json_of(&tenure(&arguments).output().unwrap());
    assert_eq!((code, &body["code"]), (9, &json!("outcome_unknown")));
    assert_eq!(body["outcome"], "unknown");
    let arguments = ["get", "s", "k", "--endpoints", &rpc, "--deadline", "700ms", "-o", "json"];
    let (code, body) = json_of(&tenure(&arguments).output().unwrap());
    assert_eq!((code, &body["code"]), (8, &json!("no_leader")));
    eventually("the cause is shown", STARTS, || {
        let (code, body) = json_of(&tenure(&arguments).output().unwrap());
        (code == 8 && body["cause"] == "no_quorum").then_some(())
    });
    for id in followers {
        cluster.resume(id);
    }
    cluster.wait_ready();
    let status = ["cluster", "status", "-o", "json", "--endpoints"];
    let nowhere = tenure(&[&status[..], &[&Ports::draw().http(1)]].concat()).output().unwrap();
    assert_eq!(nowhere.status.code(), Some(8));
    cluster.assert_sound();
}

#[test]
fn replay_answers_each_line_before_it_reads_the_next() {
    let mut child =
        Process::start(tenure(&["replay"]).stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut input = child.0.stdin.take().unwrap();
    let mut output = BufReader::new(child.0.stdout.take().unwrap());
    // Each line is answered before the next one is sent.
    let mut ask = |line: &str| -> Value {
        writeln!(input, "{line}").unwrap();
        let mut answer = String::new();
        output.read_line(&mut answer).unwrap();
        serde_json::from_str(&answer).unwrap()
    };
    let name = r#""scope":"s","key":"k""#;
    let first = ask(&format!(r#"{{"at":1000,"acquire":{{{name},"lease_ms":500}}}}"#));
    assert_eq!((&first["status"], &first["at"]["index"]), (&json!(200), &json!(1)));
    let bad = ask("nonsense");
    assert_eq!((&bad["status"], &bad["at"]), (&json!(400), &Value::Null));
    let thief = ask(&format!(r#"{{"at":1500,"acquire":{{{name},"attempt":"b"}}}}"#));
    assert_eq!((&thief["took_over"]["token"], &thief["at"]["index"]), (&json!(1), &json!(3)));
    assert_eq!(ask(r#"{"hash":true}"#)["hash"], {
        ask(r#"{"snapshot":true}"#);
        ask(r#"{"hash":true}"#)["hash"].clone()
    });
    drop(input);
    // One line was malformed.
    assert_eq!(child.ends_within(STARTS).code(), Some(1));
}

#[test]
fn dev_prints_its_nodes_reports_a_dead_one_and_restarts_with_the_same_data() {
    let ports = Ports::draw();
    let directory = tempfile::tempdir().unwrap();
    let data_dir = directory.path().join("kept");
    let (base, data) = (ports.base.to_string(), data_dir.to_str().unwrap());
    let errors = directory.path().join("errors");
    let errors_file = std::fs::File::create(&errors).unwrap();
    let mut first =
        Process::start(dev(&["--base-port", &base, "--data-dir", data]).stderr(errors_file));
    let ready = ready_line(&mut first);
    assert_members(&ready, &["ready", "leader", "nodes"]);
    assert_eq!(ready["ready"], true);
    let nodes = nodes_of(&ready);
    assert!(nodes.iter().any(|node| ready["leader"] == node.id), "{ready}");
    for (node, id) in ready["nodes"].as_array().unwrap().iter().zip(1..) {
        assert_members(node, &["id", "http", "rpc", "pid", "data_dir", "command"]);
        assert_eq!(node["id"], id);
        assert_eq!(node["http"], ports.http(id));
        assert_eq!(node["rpc"], ports.rpc(id));
        assert!(Path::new(node["data_dir"].as_str().unwrap()).starts_with(&data_dir));
    }
    let name = json!({ "scope": "kept", "key": "k" });
    let token = http::post(&nodes[0].http, "/v1/acquire", &name).body()["token"].clone();

    assert_eq!(process::parent(nodes[2].pid), Some(first.0.id()));
    process::kill(nodes[2].pid);
    let command = nodes[2].command.join(" ");
    eventually("the dead child is reported with its command", STARTS, || {
        let said = std::fs::read_to_string(&errors).unwrap();
        (said.contains("node 3") && said.replace('\'', "").contains(&command)).then_some(())
    });
    let (program, arguments) = nodes[2].command.split_first().unwrap();
    let mut again = Process::start(Command::new(program).args(arguments).stderr(Stdio::null()));
    eventually("the restarted node is ready", STARTS, || {
        (http::get(&nodes[2].http, "/readyz").ok()?.status == 200).then_some(())
    });
    again.signal(Signal::TERM);
    assert_eq!(again.ends_within(STARTS).code(), Some(0));

    first.signal(Signal::INT);
    assert_eq!(first.ends_within(STARTS).code(), Some(0));
    for node in &nodes {
        assert_eq!(process::parent(node.pid), None, "node {} outlives dev", node.id);
    }

    let mut second = Process::start(dev(&["--data-dir", data]).stderr(Stdio::null()));
    let as_it_was = nodes_of(&ready_line(&mut second));
    for (now, before) in as_it_was.iter().zip(&nodes) {
        assert_eq!((&now.http, &now.command), (&before.http, &before.command));
    }
    let kept = http::get(&nodes[0].http, "/v1/scopes/kept/keys/k").unwrap().body();
    assert_eq!(kept["token"], token);
    let other = json!({ "scope": "kept", "key": "other" });
    let next = http::post(&nodes[0].http, "/v1/acquire", &other).body()["token"].clone();
    assert!(next.as_u64() > token.as_u64());

    refuses(&mut dev(&["--data-dir", data]), "already runs");
    second.signal(Signal::TERM);
    assert_eq!(second.ends_within(STARTS).code(), Some(0));
    for node in &as_it_was {
        assert_eq!(process::parent(node.pid), None, "node {} outlives dev", node.id);
    }
    let refused = process::output(&["dev", "--nodes", "5", "--data-dir", data]);
    assert_eq!(refused.status.code(), Some(1));
}

/// Asserts that a node does not start: it exits with 1 and writes the reason to standard error.
fn refuses(command: &mut Command, why: &str) {
    ends(command, 1, why);
}

/// Asserts that a node with invalid settings exits with 2.
fn misconfigured(command: &mut Command, why: &str) {
    ends(command, 2, why);
}

fn ends(command: &mut Command, code: i32, why: &str) {
    let mut process = Process::start(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
    assert_eq!(process.ends_within(STARTS).code(), Some(code), "{why}");
    let mut said = String::new();
    let mut lines = BufReader::new(process.0.stderr.take().unwrap());
    while lines.read_line(&mut said).unwrap() > 0 {}
    assert!(said.contains(why), "{why}: {said}");
    assert!(!said.contains("panicked") && !said.contains("has a defect"), "{said}");
}

#[test]
fn a_node_with_foreign_used_or_lost_data_does_not_start() {
    let mut cluster = Cluster::start();
    let victim = cluster.follower();
    let node = cluster.node(victim).clone();
    let other = cluster.node(cluster.leader()).clone();
    let ports = Ports::draw();
    let server = |id: u64, data_dir: &Path| {
        let (id, http, rpc) = (id.to_string(), ports.http(1), ports.rpc(1));
        let mut command = tenure(&["server", "--id", &id, "--http", &http, "--rpc", &rpc]);
        command.arg("--data-dir").arg(data_dir);
        command
    };
    refuses(&mut server(victim, &node.data_dir), "in use by another process");
    cluster.kill(victim);
    let foreign = ["--cluster-id", "another"];
    refuses(server(victim, &node.data_dir).args(foreign), "belongs to cluster");
    refuses(&mut server(other.id, &node.data_dir), &format!("belongs to node {victim}"));
    let empty = tempfile::tempdir().unwrap();
    refuses(&mut server(9, empty.path()), "no cluster is specified");

    let mut taken = tenure(&["server", "--id", "9", "--http", &other.http, "--rpc", &ports.rpc(2)]);
    refuses(taken.args(foreign).arg("--data-dir").arg(empty.path()), "cannot listen");
    for (http, rpc) in
        [("0.0.0.0:1", "127.0.0.1:2"), ("127.0.0.1:1", "[::]:2"), ("192.0.2.1:1", "127.0.0.1:2")]
    {
        let mut open = tenure(&["server", "--id", "9", "--http", http, "--rpc", rpc]);
        misconfigured(open.args(foreign).arg("--data-dir").arg(empty.path()), "--insecure");
    }

    let file = empty.path().join("tenure.toml");
    for (text, why) in [
        ("heartbeat_ms = 'often'", "tenure.toml"),
        ("hartbeat_ms = 100", "hartbeat_ms"),
        ("heartbeat_ms = 900", "election_min_ms"),
        ("id = 1", "--http"),
        ("= =", "tenure.toml"),
    ] {
        let least = "http = '127.0.0.1:1'\nrpc = '127.0.0.1:2'\ndata_dir = '/nonexistent'\nid = 1";
        let least = if text == "id = 1" { "" } else { least };
        std::fs::write(&file, format!("{least}\n{text}\n")).unwrap();
        misconfigured(tenure(&["server", "--config"]).arg(&file), why);
    }
    misconfigured(&mut tenure(&["server", "--config", "/nonexistent.toml"]), "/nonexistent.toml");

    // The node was a voter and has lost its disk, so it could vote a second time in a term.
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    let (program, arguments) = node.command.split_first().unwrap();
    let lost = format!("node {victim} was here before and lost its data");
    refuses(Command::new(program).args(arguments).stdin(Stdio::null()), &lost);
    let join = ["--join", &other.http];
    let mut rejoins = tenure(&["server", "--id", &victim.to_string()]);
    rejoins.args(["--http", &node.http, "--rpc", &node.rpc, "--data-dir"]).arg(&node.data_dir);
    refuses(rejoins.args(join), &lost);
    cluster.assert_sound();
}

#[test]
fn wrong_addresses_get_the_advice_that_works() {
    let ports = Ports::draw();
    let directory = tempfile::tempdir().unwrap();
    let first = |id: u64, port: u16| format!("{id}={},{}", ports.http(port), ports.rpc(port));
    let server = |list: &[String]| {
        let mut command = tenure(&["server", "--id", "1"]);
        command.args(["--http", &ports.http(1), "--rpc", &ports.rpc(1), "--data-dir"]);
        command.arg(directory.path().join("1"));
        for first in list {
            command.args(["--bootstrap", first]);
        }
        command
    };
    misconfigured(&mut server(&[first(2, 2)]), "use --join URL instead");
    misconfigured(&mut server(&[first(1, 3), first(2, 2)]), "give the same addresses in both");

    // It waits for another node, which is at another address. Its directory keeps the name that the
    // list gave the cluster.
    let mut waits = Process::start(server(&[first(1, 1), first(2, 2)]).stderr(Stdio::null()));
    eventually("the node answers", STARTS, || http::get(&ports.http(1), "/livez").ok());
    waits.signal(Signal::TERM);
    assert_eq!(waits.ends_within(STARTS).code(), Some(0));
    let mut corrected = server(&[first(1, 1), first(2, 3)]);
    refuses(&mut corrected, "delete it and start again");
    std::fs::remove_dir_all(directory.path().join("1")).unwrap();
    let mut alone = Process::start(server(&[first(1, 1)]).stderr(Stdio::null()));
    eventually("the node leads", STARTS, || {
        (http::get(&ports.http(1), "/readyz").ok()?.status == 200).then_some(())
    });
    alone.signal(Signal::TERM);
    assert_eq!(alone.ends_within(STARTS).code(), Some(0));
}

#[test]
fn nodes_can_join_be_promoted_lead_and_be_removed_for_good() {
    let mut cluster = Cluster::start();
    let all = addresses(&cluster);
    let admin = |arguments: &[&str]| {
        let mut command = tenure(&["cluster"]);
        command.args(arguments).args(["-o", "json", "--endpoints", &all]);
        let output = command.output().unwrap();
        json_of(&output)
    };
    let directory = tempfile::tempdir().unwrap();
    let (http, rpc) = (cluster.ports.http(4), cluster.ports.rpc(4));
    let sponsor = format!("http://{}", cluster.node(cluster.follower()).http);
    let start = |id: &str, http: &str, rpc: &str, joining: [&str; 2]| {
        let mut command = tenure(&["server", "--id", id, "--http", http, "--rpc", rpc]);
        command.arg("--data-dir").arg(directory.path().join(id)).args(joining);
        command.arg("--exit-with-parent").stdin(Stdio::piped());
        Process::start(command.stderr(Stdio::null()))
    };
    let role = |id: u64| {
        let (code, status) = admin(&["status"]);
        assert_eq!(code, 0);
        let members = status["members"].as_array().unwrap().clone();
        members.iter().find(|member| member["id"] == id).map(|member| member["role"].clone())
    };
    let becomes = |id: u64, wanted: Option<&str>| {
        let what = format!("node {id} is {wanted:?}");
        eventually(&what, STARTS, || (role(id) == wanted.map(Value::from)).then_some(()));
    };
    let name = json!({ "scope": "members", "key": "k" });
    assert_eq!(http::post_with_retries(&cluster.node(1).http, "/v1/acquire", &name).status, 200);

    let mut fourth = start("4", &http, &rpc, ["--join", &sponsor]);
    becomes(4, Some("learner"));
    eventually("the learner has the record", STARTS, || {
        let read = http::get(&http, "/v1/scopes/members/keys/k?consistency=stale").ok()?;
        (read.status == 200).then_some(())
    });
    let (code, status) = admin(&["promote", "4"]);
    assert_eq!(code, 0);
    assert_eq!(status["members"].as_array().unwrap().len(), 4);
    becomes(4, Some("voter"));

    // It starts again by the same command.
    fourth.signal(Signal::KILL);
    fourth.ends_within(STARTS);
    let is_ready = || {
        eventually("the joined node is ready again", STARTS, || {
            (http::get(&http, "/readyz").ok()?.status == 200).then_some(())
        });
    };
    let mut fourth = start("4", &http, &rpc, ["--join", &sponsor]);
    is_ready();
    // --bootstrap counts only without a log: this list names neither the node nor its cluster.
    fourth.signal(Signal::KILL);
    fourth.ends_within(STARTS);
    let mut fourth = start("4", &http, &rpc, ["--bootstrap", "1=127.0.0.1:1,127.0.0.1:2"]);
    is_ready();
    assert_eq!(admin(&["transfer", "4"]).0, 0);
    becomes(4, Some("leader"));
    let read = http::get(&cluster.node(2).http, "/v1/scopes/members/keys/k").unwrap();
    assert_eq!(read.header("x-tenure-leader"), Some(http.as_str()));
    let (code, problem) = admin(&["transfer", "9"]);
    assert_eq!((code, &problem["field"]), (2, &json!("to")));
    assert_eq!(admin(&["transfer", "1"]).0, 0);
    becomes(1, Some("leader"));

    let (code, taken) = admin(&["snapshot"]);
    assert_eq!(code, 0);
    assert_members(&taken, &["index", "term", "bytes", "hash"]);

    assert_eq!(admin(&["remove", "4"]).0, 0);
    becomes(4, None);
    assert_eq!(fourth.ends_within(STARTS).code(), Some(0), "it is told, and needs no restart");
    let (code, problem) = admin(&["add", "4", &http, &rpc]);
    assert_eq!((code, &problem["field"]), (2, &json!("id")), "{problem}");

    // A node can be added before it runs. It keeps its id when it joins.
    let (http, rpc) = (cluster.ports.http(5), cluster.ports.rpc(5));
    assert_eq!(admin(&["add", "5", &http, &rpc]).0, 0);
    becomes(5, Some("learner"));
    let (code, problem) = admin(&["promote", "5", "--now"]);
    assert_eq!((code, &problem["field"]), (2, &json!("id")), "it does not answer: {problem}");
    let _fifth = start("5", &http, &rpc, ["--join", &sponsor]);
    eventually("the added node has the record", STARTS, || {
        let read = http::get(&http, "/v1/scopes/members/keys/k?consistency=stale").ok()?;
        (read.status == 200).then_some(())
    });
    eventually("it is promoted", STARTS, || {
        (admin(&["promote", "5", "--now"]).0 == 0).then_some(())
    });
    becomes(5, Some("voter"));
    assert_eq!(admin(&["remove", "5"]).0, 0);
    becomes(5, None);
    cluster.assert_sound();
}

/// The members of the leader's log, by id.
fn members(cluster: &Cluster) -> Vec<Value> {
    let leader = cluster.node(cluster.leader()).clone();
    http::get(&leader.http, "/v1/cluster").unwrap().body()["members"].as_array().unwrap().clone()
}

/// A pod of a `StatefulSet` keeps its name, its addresses and its settings when it loses its volume.
#[test]
fn a_node_that_has_lost_its_disk_gets_a_new_id_and_keeps_its_settings() {
    let mut cluster = Cluster::start();
    let lost = cluster.follower();
    let node = cluster.node(lost).clone();
    let (id, all) = (lost.to_string(), addresses(&cluster));
    let replace = || {
        let mut command = tenure(&["cluster", "replace", &id, "-o", "json", "--endpoints", &all]);
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    };
    let alive = json_of(&replace().output().unwrap());
    assert_eq!((alive.0, &alive.1["field"]), (2, &json!("id")), "{}", alive.1);
    cluster.kill(lost);
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    eventually("the leader misses it", STARTS, || {
        let silent =
            |member: &Value| member["id"] == lost && member["silent_ms"].as_u64() > Some(3000);
        members(&cluster).iter().any(silent).then_some(())
    });
    let mut replacing = Process::start(&mut replace());
    eventually("a new id is set aside", STARTS, || (members(&cluster).len() == 4).then_some(()));
    cluster.restart(lost);
    assert_eq!(replacing.ends_within(STARTS).code(), Some(0));
    let voters: Vec<Value> = members(&cluster)
        .into_iter()
        .filter(|member| member["role"] != "learner")
        .map(|member| member["id"].clone())
        .collect();
    let expected: Vec<Value> = (1..=4_u64).filter(|id| *id != lost).map(Value::from).collect();
    assert_eq!(voters, expected);

    // The doctor knows the node by its old settings, whether it runs or not.
    let is_healthy = || {
        let mut doctor = tenure(&["doctor", "-o", "json"]);
        let (_, said) = json_of(&doctor.args(&node.command[2..]).output().unwrap());
        let is_wrong = |finding: &Value| {
            ["port", "data", "peer"].iter().any(|check| finding["check"] == *check)
                && finding["verdict"] != "ok"
        };
        (!said["findings"].as_array().unwrap().iter().any(is_wrong)).then_some(())
    };
    eventually("the doctor is content with the node", STARTS, is_healthy);
    cluster.kill(lost);
    eventually("the doctor is content with its data", STARTS, is_healthy);
    cluster.restart(lost);
    cluster.wait_ready();
    assert_eq!(http::get(&node.http, "/v1/cluster").unwrap().body()["id"], 4);
    cluster.assert_sound();
}

#[test]
fn a_node_may_leave_its_id_to_the_cluster_and_move() {
    let cluster = Cluster::start();
    let directory = tempfile::tempdir().unwrap();
    let start = |port: u16| {
        let (http, rpc) = (cluster.ports.http(port), cluster.ports.rpc(port));
        let mut command = tenure(&["server", "--id", "auto", "--http", &http, "--rpc", &rpc]);
        command.args(["--join", &cluster.node(1).http, "--data-dir"]).arg(directory.path());
        Process::start(command.stderr(Stdio::null()))
    };
    let lives_at = |port: u16| {
        eventually("the cluster knows where the node is", STARTS, || {
            let here = |member: &Value| {
                member["id"] == 4
                    && member["http"] == cluster.ports.http(port)
                    && member["rpc"] == cluster.ports.rpc(port)
            };
            let members = members(&cluster);
            (members.len() == 4 && members.iter().any(here)).then_some(())
        });
        eventually("the node is ready", STARTS, || {
            (http::get(&cluster.ports.http(port), "/readyz").ok()?.status == 200).then_some(())
        });
    };
    let mut process = start(4);
    lives_at(4);
    process.signal(Signal::TERM);
    assert_eq!(process.ends_within(STARTS).code(), Some(0));
    let _process = start(5);
    lives_at(5);

    // The node listens where it did. Only what the others are told changes.
    let (named, rpc) =
        (cluster.ports.http(5).replace("127.0.0.1", "localhost"), cluster.ports.rpc(5));
    let (code, status) =
        run(&cluster, &["cluster", "address", "4", "--http", &named, "--rpc", &rpc]);
    assert_eq!((code, &status["members"][3]["http"]), (0, &json!(named)), "{status}");

    let nowhere = cluster.ports.rpc(4);
    for (id, field) in [("4", "rpc"), ("9", "id")] {
        let all = addresses(&cluster);
        let moved = ["cluster", "address", id, "--http", &nowhere, "--rpc", &nowhere];
        let mut command = tenure(&moved);
        let refused = command.args(["-o", "json", "--endpoints", &all]).output().unwrap();
        let (code, problem) = json_of(&refused);
        assert_eq!((code, &problem["field"]), (2, &json!(field)), "{problem}");
    }
}

#[test]
fn a_node_logs_its_memory_budget() {
    let cluster = Cluster::with(1, &[("TENURE_MEMORY", "0.5GiB"), ("TENURE_LOG_FORMAT", "json")]);
    eventually("the line is written", STARTS, || {
        cluster.log(1).contains(r#""memory_mib":512"#).then_some(())
    });
}

#[test]
fn a_signal_drains_a_node_and_a_second_signal_ends_it_at_once() {
    let mut cluster = Cluster::start();
    // Restarted nodes are children of this process, so their exit codes are visible.
    for id in 1..=3 {
        cluster.kill(id);
        cluster.restart(id);
        cluster.wait_ready();
    }
    let name = json!({ "scope": "stop", "key": "k" });
    let token =
        http::post_with_retries(&cluster.node(1).http, "/v1/acquire", &name).body()["token"]
            .clone();

    // The leader has a waiter. It transfers its leadership, and the waiter gets an answer.
    let leader = cluster.leader();
    let mut waiter = Connection::open(&cluster.node(leader).http).unwrap();
    let wait = json!({ "scope": "stop", "key": "k", "wait_ms": 30_000 }).to_string();
    waiter.send(&request("POST", "/v1/acquire", &[], wait.as_bytes())).unwrap();
    eventually("it waits", STARTS, || {
        (http::metric(&cluster.node(leader).http, "waiters") == 1).then_some(())
    });
    let started = Instant::now();
    let mut process = cluster.take(leader);
    process.signal(Signal::TERM);
    assert_eq!(process.ends_within(STARTS).code(), Some(0));
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
    let told = waiter.answer().unwrap();
    assert_eq!((told.status, &told.body()["code"]), (503, &json!("shutting_down")));
    cluster.restart(leader);
    cluster.wait_ready();

    // A node waits up to ten seconds for a request whose body is incomplete. After a second signal
    // it does not wait.
    let next = cluster.leader();
    let node = cluster.node(next).clone();
    let mut stuck = Connection::open(&node.http).unwrap();
    stuck.send(b"POST /v1/acquire HTTP/1.1\r\nHost: [::1]\r\nContent-Length: 99\r\n\r\n{").unwrap();
    // When the node answers a later connection, it has read the head of that request.
    assert_eq!(http::get(&node.http, "/livez").unwrap().status, 200);
    let mut process = cluster.take(next);
    process.signal(Signal::INT);
    eventually("the node stops listening", STARTS, || http::get(&node.http, "/livez").err());
    assert!(process.0.try_wait().unwrap().is_none(), "it did not wait for the request");
    let started = Instant::now();
    process.signal(Signal::INT);
    assert_eq!(process.ends_within(STARTS).code(), Some(0));
    assert!(started.elapsed() < Duration::from_secs(3), "{:?}", started.elapsed());
    cluster.restart(next);
    cluster.wait_ready();
    let held = http::get(&cluster.node(next).http, "/v1/scopes/stop/keys/k").unwrap().body();
    assert_eq!(held["token"], token);
    cluster.assert_sound();
}

#[test]
fn delete_suggests_forget() {
    let said = |words: &[&str]| String::from_utf8(tenure_jepsen::process::output(words).stderr);
    assert!(said(&["delete", "mail", "order-1"]).unwrap().contains("'forget'"));
    assert!(!said(&["quota", "delete", "mail"]).unwrap().contains("forget"));
}
