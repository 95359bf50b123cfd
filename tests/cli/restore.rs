//! Backup and restore, and the loss of a majority: real processes, whose disks are gone for good.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::{fs, io};

use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, Node, Ports, READY_WITHIN};
use tenure_jepsen::http::{self, Answer};
use tenure_jepsen::process::{Process, output, tenure};
use tenure_jepsen::{eventually, problem};

/// The hold of the restored clusters. Long enough to look at what is refused meanwhile.
const HOLD: &str = "20s";

/// A sink that compares tokens: it accepts a write only with a token as large as the largest one
/// that it has seen for this key.
#[derive(Debug, Default)]
struct Sink(BTreeMap<String, u64>);

impl Sink {
    fn accepts(&mut self, key: &str, token: u64) -> bool {
        let seen = self.0.entry(key.to_owned()).or_default();
        let accepted = token >= *seen;
        *seen = token.max(*seen);
        accepted
    }
}

fn post(node: &str, path: &str, body: &Value) -> Answer {
    http::post(node, path, body)
}

fn acquire_body(key: &str) -> Value {
    json!({"scope": "mail", "key": key, "holder": "old", "lease_ms": 2000})
}

fn complete_body(key: &str, token: u64) -> Value {
    let payload = json!({"text": format!("result of {key}")});
    json!({"scope": "mail", "key": key, "token": token, "payload": payload})
}

pub(crate) fn acquire(node: &str, key: &str) -> Answer {
    http::post_with_retries(node, "/v1/acquire", &acquire_body(key))
}

pub(crate) fn token(answer: &Answer) -> u64 {
    let body = answer.body();
    assert_eq!((answer.status, &body["outcome"]), (200, &json!("acquired")), "{body}");
    body["token"].as_u64().unwrap()
}

pub(crate) fn complete(node: &str, key: &str, token: u64) -> Answer {
    http::post_with_retries(node, "/v1/complete", &complete_body(key, token))
}

/// Runs the binary, which must print one line of JSON. Returns its exit code, too.
pub(crate) fn run(arguments: &[&str]) -> (i32, Value, String) {
    let ended = output(&[&["-o", "json"][..], arguments].concat());
    let (out, err) = (String::from_utf8(ended.stdout), String::from_utf8(ended.stderr).unwrap());
    let printed = serde_json::from_str(&out.unwrap()).unwrap_or_default();
    (ended.status.code().unwrap(), printed, err)
}

pub(crate) fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Starts a node, and waits until it is ready.
pub(crate) fn serve(node: &Node, data_dir: &Path, more: &[&str]) -> Process {
    let id = node.id.to_string();
    let flags = ["server", "--id", &id, "--http", &node.http, "--rpc", &node.rpc, "--data-dir"];
    let arguments = [&flags[..], &[text(data_dir)], more].concat();
    let mut command = tenure(&arguments);
    let process = Process::start(command.stderr(Stdio::inherit()));
    eventually("the node is ready", READY_WITHIN, || {
        http::get(&node.http, "/readyz").is_ok_and(|answer| answer.status == 200).then_some(())
    });
    process
}

/// Lets a node join with an empty directory, and makes it a voter.
fn join(first: &Node, node: &Node, data_dir: &Path) -> Process {
    let url = format!("http://{}", first.http);
    let process = serve(node, data_dir, &["--join", &url]);
    let (code, _, err) = run(&["cluster", "promote", &node.id.to_string(), "--endpoints", &url]);
    assert_eq!(code, 0, "{err}");
    process
}

/// Saves a backup while clients write, and returns its description. No write may need a retry.
fn save_under_load(cluster: &Cluster, file: &Path) -> Value {
    let stop = AtomicBool::new(false);
    thread::scope(|scope| {
        for worker in 0..4 {
            let (stop, node) = (&stop, &cluster.nodes()[worker % 3].http);
            scope.spawn(move || {
                for i in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        break;
                    }
                    let key = format!("load-{worker}-{i}");
                    let token = token(&post(node, "/v1/acquire", &acquire_body(&key)));
                    assert_eq!(post(node, "/v1/complete", &complete_body(&key, token)).status, 200);
                }
            });
        }
        let saved = run(&["backup", "save", text(file), "--endpoints", &cluster.endpoints()]);
        stop.store(true, Ordering::Relaxed);
        assert_eq!(saved.0, 0, "{}", saved.2);
        saved.1
    })
}

#[test]
fn a_restored_cluster_is_safe_from_the_holders_of_the_lost_one() {
    let mut cluster = Cluster::steady();
    let first = cluster.node(1).clone();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("tenure.backup");
    let mut sink = Sink::default();

    let done = token(&acquire(&first.http, "done"));
    assert!(sink.accepts("done", done));
    assert_eq!(complete(&first.http, "done", done).status, 200);
    let running = token(&acquire(&first.http, "running"));
    let quota = json!({"scope": "mail", "records": 1_000_000});
    assert_eq!(post(&first.http, "/v1/quotas", &quota).status, 200);
    let saved = save_under_load(&cluster, &file);
    assert_eq!(saved["quotas"], 1);
    let (code, verified, err) = run(&["backup", "verify", text(&file)]);
    assert_eq!((code, &verified), (0, &saved), "{err}");
    let (code, listed, _) = run(&["backup", "inspect", text(&file), "--scope", "mail"]);
    let listed = listed["records"].as_array().unwrap().len();
    assert_eq!((code, json!(listed)), (0, saved["records"].clone()));

    // What the backup does not know: the record was taken over, and another one was acquired.
    let stolen = eventually("the lease runs out", READY_WITHIN, || {
        Some(acquire(&first.http, "running")).filter(|answer| answer.status == 200)
    });
    let (stolen, later) = (token(&stolen), token(&acquire(&first.http, "later")));
    assert!(stolen > running && sink.accepts("running", stolen) && sink.accepts("later", later));
    for id in 1..=3 {
        cluster.kill(id);
    }

    let new = directory.path().join("new-1");
    let flags = ["--data-dir", text(&new), "--id", "1", "--http", &first.http, "--rpc", &first.rpc];
    let restore = [&["restore", text(&file)][..], &flags, &["--hold", HOLD]].concat();
    assert_eq!(run(&restore).0, 2, "it wants --old-cluster-stopped");
    let restore = [&restore[..], &["--old-cluster-stopped"]].concat();
    let (code, begun, err) = run(&restore);
    // Some of the load was running, too.
    assert!(code == 0 && begun["held"].as_u64() >= Some(1), "{code} {begun} {err}");
    assert_eq!(run(&restore).0, 1, "the directory is not empty any more");
    let _first = serve(&first, &new, &[]);

    let quota = &http::get(&first.http, "/v1/quotas").unwrap().body()["quotas"][0];
    assert_eq!((&quota["records"], &quota["used"]), (&json!(1_000_000), &saved["records"]));
    let refused = acquire(&first.http, "later");
    assert_eq!((refused.status, &refused.body()["code"]), (503, &json!("restoring")));
    assert!(refused.header("retry-after").is_some());
    problem::assert_problem(&refused, 503, "restoring", &[]);
    let replay = acquire(&first.http, "done").body();
    assert_eq!((&replay["outcome"], &replay["token"]), (&json!("replay"), &json!(done)));
    for (key, old) in [("running", running), ("running", stolen), ("later", later)] {
        let extend = json!({"scope": "mail", "key": key, "token": old, "lease_ms": 9000});
        let release = json!({"scope": "mail", "key": key, "token": old});
        assert_eq!(complete(&first.http, key, old).status, 412, "{key} {old}");
        assert_eq!(post(&first.http, "/v1/extend", &extend).status, 412, "{key} {old}");
        assert_eq!(post(&first.http, "/v1/release", &release).status, 412, "{key} {old}");
    }

    let job = |wait| {
        let flags = ["run", "--endpoints", &first.http, "--scope", "cron", "--key", "day"];
        tenure(&flags).args(["--wait", wait, "--", "echo", "ran"]).output().unwrap()
    };
    assert_eq!(job("1s").status.code(), Some(8), "the hold outlasts the wait");

    // The hold is known to those that join during it.
    let second = cluster.node(2).clone();
    let _second = join(&first, &second, &directory.path().join("new-2"));
    let waited = job("1h");
    assert_eq!(waited.stdout, b"ran\n", "{waited:?}");
    let taken = eventually("the hold ends", READY_WITHIN, || {
        Some(acquire(&second.http, "running")).filter(|answer| answer.status == 200)
    });
    assert_eq!(taken.body()["took_over"]["holder"], "old");
    assert!(sink.accepts("running", token(&taken)) && !sink.accepts("running", stolen));
    assert!(sink.accepts("later", token(&acquire(&second.http, "later"))));

    // A node of the old cluster does not come back beside the new one.
    cluster.restart(3);
    let ended = cluster.take(3).ends_within(READY_WITHIN);
    assert_eq!(ended.code(), Some(1));
    assert!(cluster.log(3).contains("was restored"), "{}", cluster.log(3));
}

#[test]
fn a_survivor_goes_on_after_the_majority_is_lost() {
    let mut cluster = Cluster::start();
    let first = cluster.node(1).clone();
    for i in 0..50 {
        let key = format!("k{i}");
        let token = token(&acquire(&first.http, &key));
        assert_eq!(complete(&first.http, &key, token).status, 200);
    }
    let quota = json!({"scope": "mail", "records": 51});
    assert_eq!(post(&first.http, "/v1/quotas", &quota).status, 200);
    drop(cluster.differing_states());
    for id in 1..=3 {
        cluster.kill(id);
    }
    for id in [2, 3] {
        fs::remove_dir_all(&cluster.node(id).data_dir).unwrap();
    }
    let data = text(&first.data_dir);
    let (code, seen, err) = run(&["recover", "inspect", "--data-dir", data]);
    assert_eq!((code, &seen["id"]), (0, &json!(1)), "{err}");
    assert!(seen["last_log_id"].is_string());

    let flags = ["--lost", "2,3", "--old-cluster-stopped", "--hold", "0s", "--yes"];
    let recover = [&["recover", "--data-dir", data][..], &flags].concat();
    let (code, _, err) = run(&recover);
    assert!(code == 2 && err.contains("--accept-data-loss"), "{code} {err}");
    let (code, _, err) = run(&[&recover[..], &["--accept-data-loss"]].concat());
    assert_eq!(code, 0, "{err}");
    let (code, _, err) = run(&[&recover[..], &["--accept-data-loss"]].concat());
    assert!(code == 0 && err.contains("already done"), "{code} {err}");
    let (code, _, err) = run(&[&recover[..], &["--token-floor", "6000000000000000"]].concat());
    assert!(code == 1 && err.contains("higher --token-floor"), "{code} {err}");

    let _first = serve(&first, &first.data_dir, &[]);
    let directory = tempfile::tempdir().unwrap();
    let others = [2, 3].map(|id| {
        let node = cluster.node(id).clone();
        let process = join(&first, &node, &directory.path().join(id.to_string()));
        (node, process)
    });
    for i in 0..50 {
        let replay = acquire(&others[i % 2].0.http, &format!("k{i}")).body();
        assert_eq!(replay["outcome"], "replay", "{replay}");
    }
    assert!(token(&acquire(&first.http, "new")) > 1 << 32);
    assert_eq!(acquire(&first.http, "one more").body()["used"], 51, "the quota is full");
}

#[test]
fn a_survivor_that_has_lagged_is_recovered_only_with_the_flag() {
    let mut cluster = Cluster::start();
    let (ahead, behind) = (cluster.leader(), cluster.follower());
    let lost = (6 - ahead - behind).to_string();
    drop(cluster.differing_states());
    cluster.kill(behind);
    let first = token(&acquire(&cluster.node(ahead).http, "missed"));
    for id in (1..=3).filter(|id| *id != behind) {
        cluster.kill(id);
    }
    let (_, seen, note) =
        run(&["recover", "inspect", "--data-dir", text(&cluster.node(ahead).data_dir)]);
    assert_eq!(seen["applied"] != seen["last_log_id"], note.contains("as of `applied`"), "{note}");
    let inspected = format!("{ahead}={}", seen["last_log_id"].as_str().unwrap());
    let node = cluster.node(behind);
    let mut recover = vec!["recover", "--data-dir", text(&node.data_dir), "--lost", &lost];
    recover.extend(["--inspected", &inspected, "--old-cluster-stopped", "--hold=0s", "--yes"]);
    let (code, _, err) = run(&recover);
    assert!(code == 2 && err.contains(&format!("Node {ahead} has a newer log")), "{code} {err}");

    // This floor is above the one that the wall clock gives.
    let floor = format!("--token-floor={}", 6_u64 << 50);
    let (code, _, err) = run(&[&recover[..], &["--accept-data-loss", &floor]].concat());
    assert_eq!(code, 0, "{err}");
    let _survivor = serve(node, &node.data_dir, &[]);
    let again = token(&acquire(&node.http, "missed"));
    assert!(again > first.max(6 << 50), "{again}");
}

pub(crate) fn restore_flags<'a>(node: &'a Node, dir: &'a Path) -> Vec<&'a str> {
    let own = ["--data-dir", text(dir), "--id", "1", "--http", &node.http, "--rpc", &node.rpc];
    [&own[..], &["--old-cluster-stopped", "--hold", "0s"]].concat()
}

#[test]
fn each_restore_comes_after_the_one_before_whatever_its_backup() {
    let mut cluster = Cluster::of(1);
    let (node, directory) = (cluster.node(1).clone(), tempfile::tempdir().unwrap());
    let path = |name: usize| directory.path().join(name.to_string());
    let save = |name| run(&["backup", "save", text(&path(name)), "--endpoints", &node.http]).0;
    assert_eq!(save(0), 0);
    cluster.kill(1);
    let mut before = (1, 0);
    for (step, backup) in (1..).zip([0, 1, 0]) {
        let (file, dir) = (path(backup), path(10 + step));
        let (code, begun, err) =
            run(&[&["restore", text(&file)][..], &restore_flags(&node, &dir)].concat());
        assert_eq!(code, 0, "{err}");
        let _node = serve(&node, &dir, &[]);
        let generation = begun["incarnation"].as_str().unwrap().split('-').next().unwrap();
        let now: (u64, u64) =
            (generation.parse().unwrap(), token(&acquire(&node.http, &step.to_string())));
        assert!(now.0 > before.0 && now.1 > before.1, "{now:?} after {before:?}");
        before = now;
        assert_eq!(save(step), 0);
        if step == 3 {
            assert_eq!(save(0), 0, "it replaces the backup that it was restored from");
        }
    }
}

#[test]
fn a_new_volume_counts_as_empty() {
    let mut cluster = Cluster::of(1);
    let (node, folder) = (cluster.node(1).clone(), tempfile::tempdir().unwrap());
    let (file, volume) = (folder.path().join("tenure.backup"), folder.path().join("volume"));
    assert_eq!(run(&["backup", "save", text(&file), "--endpoints", &node.http]).0, 0);
    cluster.kill(1);
    fs::create_dir_all(volume.join("lost+found")).unwrap();
    let (code, _, err) =
        run(&[&["restore", text(&file)][..], &restore_flags(&node, &volume)].concat());
    assert!(code == 0 && volume.join("lost+found").exists(), "{code} {err}");
    drop(serve(&node, &volume, &[]));
}

#[test]
fn an_empty_cluster_does_not_prune_the_backups_of_the_one_that_it_replaced() {
    let mut cluster = Cluster::of(1);
    let (node, directory) = (cluster.node(1).clone(), tempfile::tempdir().unwrap());
    let old = |day: u8| directory.path().join(format!("tenure-2020010{day}T000000Z.backup"));
    let save = |file: &Path, more: &[&str]| {
        run(&[&["backup", "save", text(file), "--endpoints", &node.http][..], more].concat())
    };
    let cluster_id = save(&old(1), &[]).1["cluster_id"].as_str().unwrap().to_owned();
    assert_eq!(save(&old(2), &[]).0, 0);
    cluster.kill(1);
    let alone = format!("1={},{}", node.http, node.rpc);
    let flags = ["--bootstrap", &alone, "--cluster-id", &cluster_id];
    let _empty = serve(&node, &directory.path().join("data"), &flags);
    assert!(save(&old(2), &[]).2.contains("Choose another file"));
    assert_eq!(save(&old(3), &[]).0, 0);
    let (code, _, err) = save(directory.path(), &["--keep", "1"]);
    assert_eq!((code, [1, 2, 3].map(|day| old(day).exists())), (0, [true, true, false]), "{err}");
    assert!(save(&old(1), &["--keep", "1"]).2.contains("needs an existing directory"));
    let (code, _, err) = run(&["kubernetes", "restore", text(directory.path()), "latest"]);
    assert!(code == 1 && err.matches(", incarnation 1-").count() == 3, "{code} {err}");
}

#[test]
fn a_backup_is_current_or_says_that_it_is_stale() {
    let mut cluster = Cluster::start();
    let (node, directory) = (cluster.node(cluster.leader()).clone(), tempfile::tempdir().unwrap());
    let file = directory.path().join("tenure.backup");
    assert_eq!(complete(&node.http, "k", token(&acquire(&node.http, "k"))).status, 200);
    let save = ["backup", "save", text(&file), "--endpoints", &node.http];
    assert_eq!(run(&save).1["stale"], false);
    let good = fs::read(&file).unwrap();
    for id in (1..=3).filter(|id| *id != node.id) {
        cluster.kill(id);
    }
    let (code, _, err) = run(&save);
    assert!(code != 0 && err.contains("--stale"), "{code} {err}");
    assert_eq!(fs::read(&file).unwrap(), good);
    let list = ["list", "mail", "--endpoints", &node.rpc, "--deadline"];
    assert_eq!(run(&[&list[..], &["1s"]].concat()).1["code"], "no_leader");
    assert_eq!(run(&[&list[..], &["30s", "--stale"]].concat()).1["records"][0]["key"], "k");
    fs::remove_file(&file).unwrap();
    let (code, saved, err) = run(&[&save[..], &["--stale"]].concat());
    assert_eq!((code, &saved["stale"], &saved["records"]), (0, &json!(true), &json!(1)), "{err}");
    assert_eq!(run(&["backup", "verify", text(&file)]).1, saved);

    // A restore that is killed before it has read a byte leaves no empty node, and can be repeated.
    cluster.kill(node.id);
    let dir = directory.path().join("new");
    let flags = restore_flags(&node, &dir);
    let mut waiting = tenure(&[&["restore", "-"][..], &flags].concat());
    let waiting = Process::start(waiting.stdin(Stdio::piped()));
    eventually("the restore has begun", READY_WITHIN, || dir.join("LOCK").exists().then_some(()));
    drop(waiting);
    let alone = format!("1={},{}", node.http, node.rpc);
    let mut server = tenure(&[&["server", "--bootstrap", &alone][..], &flags[..8]].concat());
    let mut server = Process::start(server.stderr(Stdio::piped()));
    assert_eq!(server.ends_within(READY_WITHIN).code(), Some(1));
    let said = io::read_to_string(server.0.stderr.take().unwrap()).unwrap();
    assert!(said.contains("has not finished"), "{said}");
    let (code, begun, err) = run(&[&["restore", text(&file)][..], &flags].concat());
    assert!(code == 0 && begun["stale"] == true && err.contains("is stale"), "{code} {err}");
}

/// The files below `dir` that contain the text.
fn files_with(dir: &Path, secret: &str) -> String {
    let found = Command::new("grep").args(["-rlaF", secret, text(dir)]).output().unwrap();
    String::from_utf8(found.stdout).unwrap()
}

#[test]
fn a_scrub_leaves_no_erased_byte_on_any_member_that_answers() {
    // Random text, which compression leaves as it is.
    let random = || format!("{:032x}", rand::random::<u128>());
    let mut cluster = Cluster::start();
    let (leader, away) = (cluster.node(cluster.leader()).http.clone(), cluster.follower());
    let store = |key: &str, result: &str| {
        let token = token(&acquire(&leader, key));
        let body =
            json!({"scope": "mail", "key": key, "token": token, "payload": {"text": result}});
        assert_eq!(http::post_with_retries(&leader, "/v1/complete", &body).status, 200);
    };
    let (name, large, small, recent, kept) = (random(), random(), random(), random(), random());
    let padding = || [(); 8].map(|()| random()).concat();
    store(&format!("alice/{name}"), &format!("{large}{}", padding()));
    store("alice/small", &small);
    store("bob", &format!("{kept}{}", padding()));
    // Each comparison takes a snapshot, which puts the records into tables and blob files.
    drop(cluster.differing_states());
    store("alice/recent", &recent);
    drop(cluster.differing_states());
    cluster.kill(away);
    let secrets = [&name, &large, &small, &recent];
    let endpoints = cluster.endpoints();
    let erase = |expect| {
        let flags = ["--scrub", "--expect", expect, "--endpoints", &endpoints];
        run(&[&["erase", "mail", "--prefix", "alice/"][..], &flags].concat())
    };
    let (code, erased, err) = erase("3");
    assert_eq!((code, &erased["not_scrubbed"]), (8, &json!([away])), "{erased} {err}");
    assert!(err.contains(&format!("node {away} may still have the data")), "{err}");
    for node in cluster.nodes() {
        for secret in secrets {
            let files = files_with(&node.data_dir, secret);
            assert_eq!(files.is_empty(), node.id != away, "{secret} of {secrets:?}: {files}");
        }
    }
    cluster.restart(away);
    cluster.wait_ready();
    let (code, erased, err) = erase("0");
    assert_eq!((code, &erased["scrubbed"]), (0, &json!([1, 2, 3])), "{erased} {err}");
    for secret in secrets {
        assert_eq!(files_with(&cluster.node(away).data_dir, secret), "");
    }
    assert!(acquire(&leader, "bob").body().to_string().contains("replay"));
    cluster.assert_sound();
}

/// A copied machine has the configuration of the first one, or new addresses.
#[test]
fn a_copy_of_the_data_of_a_running_node_exits_and_says_why() {
    let mut cluster = Cluster::start();
    let (id, free) = (cluster.follower(), Ports::draw());
    let (node, copy) = (cluster.node(id).clone(), tempfile::tempdir().unwrap());
    drop(cluster.differing_states());
    cluster.kill(id);
    let copied = Command::new("cp").arg("-aT").args([&node.data_dir, copy.path()]).status();
    assert!(copied.unwrap().success());
    cluster.restart(id);
    cluster.wait_ready();
    let (http, rpc) = (free.http(1), free.rpc(1));
    for (told_http, told_rpc) in [(&node.http, &node.rpc), (&http, &rpc)] {
        let mut command = tenure(&["server", "--id", &id.to_string()]);
        command.args(["--data-dir", text(copy.path()), "--http", told_http, "--rpc", told_rpc]);
        command.args(["--bind-http", &http, "--bind-rpc", &rpc]).stderr(Stdio::piped());
        let mut process = Process::start(&mut command);
        assert_eq!(process.ends_within(READY_WITHIN).code(), Some(1));
        let said = io::read_to_string(process.0.stderr.take().unwrap()).unwrap();
        assert!(said.contains(&format!("node {id} already runs at {}", node.rpc)), "{said}");
    }
    cluster.assert_sound();
}

#[test]
fn files_that_are_no_whole_backup_are_refused_with_their_offset() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("x");
    let cut = &b"tenurebk\x01\x05\0"[..];
    for (bytes, says) in [(&b"something else"[..], "byte 0"), (cut, "byte 11")] {
        fs::write(&file, bytes).unwrap();
        let (code, _, err) = run(&["backup", "verify", text(&file)]);
        assert!(code == 1 && err.contains(says), "{code} {err}");
    }
}
