//! What an operator does to a running cluster of real processes: drains, erases, quotas and regions.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_api::handshake::{self, Build, PROTOCOLS, Welcome};
use tenure_api::{Refusal, Response};
use tenure_client::{Client, Leased, blocking};
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::process::{output, tenure};
use tenure_jepsen::{eventually, http};
use tenure_state_machine::policy::NEVER_MS;
use tenure_state_machine::{ClusterVersion, Versions};

/// The exit code of a command, and the JSON that it prints.
fn run(cluster: &Cluster, line: &str) -> (i32, Value) {
    let mut command = tenure(&["-o", "json"]);
    let ended = command
        .args(line.split(' '))
        .env("TENURE_ENDPOINTS", cluster.endpoints())
        .output()
        .unwrap();
    (ended.status.code().unwrap(), serde_json::from_slice(&ended.stdout).unwrap_or_default())
}

/// Stops all nodes, and starts them with one more flag each. With `wipe` a new cluster begins.
fn restart_all(cluster: &mut Cluster, wipe: bool, flag: impl Fn(u64) -> String) {
    for id in 1..=3 {
        cluster.kill(id);
        if wipe {
            std::fs::remove_dir_all(&cluster.node(id).data_dir).unwrap();
        }
        cluster.set_command(id, [cluster.node(id).command.clone(), vec![flag(id)]].concat());
    }
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.wait_ready();
}

/// Holds one lease, and runs actions until `stop`. Panics if a call fails or the lease is lost.
fn work(client: &blocking::Client, worker: u64, done: &AtomicU64, stop: &AtomicBool) {
    let lease = client.lease("held", &worker.to_string());
    let lease = lease.with(|lease| lease.lease(Duration::from_secs(5)));
    let Leased::Held(held) = lease.acquire().unwrap() else { panic!("it is new") };
    for round in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
        let lease = client.lease("load", &format!("{worker}-{round}")).acquire().unwrap();
        let Leased::Held(lease) = lease else { panic!("it is new") };
        lease.complete(None).unwrap();
        done.fetch_add(1, Ordering::Relaxed);
    }
    held.complete(None).unwrap();
}

/// Runs `during` while plain HTTP callers acquire through `node`. They never retry, so a leader that
/// only died would fail some of their requests.
fn without_a_failed_request(node: &str, round: u32, during: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let during = Arc::new(scope.spawn(during));
        for caller in 0..8 {
            let during = Arc::clone(&during);
            scope.spawn(move || {
                for request in (0..).take_while(|_| !during.is_finished()) {
                    let name =
                        json!({ "scope": "plain", "key": format!("{round}-{caller}-{request}") });
                    let answer = http::post(node, "/v1/acquire", &name);
                    assert_eq!(answer.status, 200, "{}", answer.body());
                }
            });
        }
    });
}

#[test]
fn a_drain_of_each_leader_under_load_fails_no_call_and_loses_no_lease() {
    static DONE: AtomicU64 = AtomicU64::new(0);
    static STOP: AtomicBool = AtomicBool::new(false);
    let mut cluster = Cluster::start();
    // Only the exit code of a restarted node can be seen.
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.wait_ready();
    let workers = [1, 2, 3, 4].map(|worker| {
        let client = Client::builder().endpoints(cluster.endpoints().split(',')).build().unwrap();
        let client = blocking::Client::new(client).unwrap();
        thread::spawn(move || work(&client, worker, &DONE, &STOP))
    });
    let goes_on = || {
        let wanted = DONE.load(Ordering::Relaxed) + 200;
        eventually("actions run", READY_WITHIN, || {
            (DONE.load(Ordering::Relaxed) >= wanted).then_some(())
        });
    };
    for round in 0..2 {
        let leader = cluster.leader();
        let mut process = cluster.take(leader);
        without_a_failed_request(&cluster.node(leader % 3 + 1).http, round, || {
            goes_on();
            process.signal(Signal::TERM);
            assert_eq!(process.ends_within(READY_WITHIN).code(), Some(0));
            goes_on();
        });
        cluster.restart(leader);
        cluster.wait_ready();
    }
    STOP.store(true, Ordering::Relaxed);
    for worker in workers {
        worker.join().unwrap();
    }
    cluster.assert_sound();
}

#[test]
fn an_erase_names_the_member_that_is_away_until_it_is_back() {
    let mut cluster = Cluster::start();
    for key in ["alice/1", "alice/2", "bob/1"] {
        assert_eq!(run(&cluster, &format!("run --scope mail --key {key} -- true")).0, 0);
    }
    let away = cluster.follower();
    drop(cluster.differing_states());
    cluster.kill(away);
    let (_, erased) = run(&cluster, "erase mail --prefix alice/ --expect 2");
    assert_eq!(erased["deleted"], 2, "{erased}");
    assert!(erased["pending"].as_array().unwrap().contains(&json!(away)), "{erased}");
    cluster.restart(away);
    cluster.wait_ready();
    eventually("no member is pending", READY_WITHIN, || {
        (run(&cluster, "erase mail --prefix alice/ --expect 0").1["pending"] == json!([]))
            .then_some(())
    });
    let read = |key: &str| {
        let path = format!("/v1/scopes/mail/keys/{key}?consistency=stale");
        http::get(&cluster.node(away).http, &path).unwrap().status
    };
    assert_eq!((read("alice%2F1"), read("bob%2F1")), (404, 200));
    cluster.assert_sound();
}

#[test]
fn a_quota_stays_exact_over_a_snapshot_a_kill_and_an_upgrade() {
    let mut cluster = Cluster::start();
    let new: Vec<Vec<String>> = cluster.nodes().iter().map(|node| node.command.clone()).collect();
    restart_all(&mut cluster, true, |_| {
        format!("--pretend-version={}", ClusterVersion::NEWEST.0 - 1)
    });
    let succeeds = |cluster: &Cluster, line: &str| {
        eventually(line, READY_WITHIN, || (run(cluster, line).0 == 0).then_some(()));
    };
    succeeds(&cluster, "quota set mail --records 3");
    assert_eq!(run(&cluster, "acquire mail in-the-snapshot").0, 0);
    assert_eq!(cluster.differing_states(), [""; 0], "each node takes a snapshot for this");
    assert_eq!(run(&cluster, "acquire mail in-the-log").0, 0);
    for (id, command) in (1..).zip(new) {
        cluster.kill(id);
        cluster.set_command(id, command);
        cluster.restart(id);
        cluster.wait_ready();
    }
    succeeds(&cluster, "cluster finalize");
    assert_eq!(run(&cluster, "acquire mail last").0, 0);
    let (code, problem) = run(&cluster, "acquire mail too-many");
    assert_eq!((code, &problem["used"]), (8, &json!(3)), "{problem}");
    assert_eq!(cluster.differing_states(), [""; 0]);
    cluster.assert_sound();
}

#[test]
fn a_manual_name_covers_its_service_once_finalize_has_listed_it() {
    let mut cluster = Cluster::steady();
    let new: Vec<Vec<String>> = cluster.nodes().iter().map(|node| node.command.clone()).collect();
    restart_all(&mut cluster, true, |_| "--pretend-version=10".to_owned());
    let succeeds = |cluster: &Cluster, line: &str| {
        eventually(line, READY_WITHIN, || Some(run(cluster, line)).filter(|it| it.0 == 0)).1
    };
    for scopes in ["shop", "mail", "mail.*"] {
        succeeds(&cluster, &format!("lease policy {scopes} manual"));
    }
    let [ada, bob] = ["a", "b"].map(|digit| format!("shop.{}", digit.repeat(64)));
    let is_manual = |cluster: &Cluster, scope: &str, key: &str| {
        succeeds(cluster, &format!("acquire {scope} {key}"))["ttl_until_ms"] == NEVER_MS
    };
    assert!(!is_manual(&cluster, &ada, "before"));
    let restart = |cluster: &mut Cluster| {
        for (id, command) in (1..).zip(&new) {
            cluster.kill(id);
            cluster.set_command(id, command.clone());
            cluster.restart(id);
            cluster.wait_ready();
        }
    };
    restart(&mut cluster);
    assert!(!is_manual(&cluster, &ada, "upgraded"));
    let set = output(&["lease", "policy", "shop", "manual", "--endpoints", &cluster.endpoints()]);
    assert!(String::from_utf8_lossy(&set.stderr).contains("covers only the scope"), "{set:?}");

    let finalize = |cluster: &Cluster| {
        eventually("finalize", READY_WITHIN, || {
            let ended =
                tenure(&["cluster", "finalize", "--endpoints", &cluster.endpoints()]).output();
            ended
                .ok()
                .filter(|it| it.status.success())
                .map(|it| String::from_utf8(it.stderr).unwrap())
        })
    };
    let said = finalize(&cluster);
    assert!(said.contains("\"shop\" now also covers") && !said.contains("mail"), "{said}");
    assert_eq!(finalize(&cluster), "");
    succeeds(&cluster, "lease policy mail.* auto");
    succeeds(&cluster, "lease policy mail auto");
    succeeds(&cluster, &format!("lease policy {bob} auto"));
    assert_eq!(cluster.differing_states(), [""; 0], "each node takes a snapshot for this");
    restart(&mut cluster);
    assert_eq!([&ada, &bob].map(|scope| is_manual(&cluster, scope, "after")), [true, false]);
}

#[test]
fn the_leader_goes_to_the_preferred_region_and_another_region_answers_its_duplicates() {
    let mut cluster = Cluster::start();
    restart_all(&mut cluster, false, |id| format!("--region=r{id}"));
    let prefer = |wish: &str| {
        eventually("the wish is taken", READY_WITHIN, || {
            let (code, status) = run(&cluster, &format!("cluster prefer {wish}"));
            (code == 0).then(|| status["prefer"].clone())
        })
    };
    let wanted = cluster.follower();
    assert_eq!(
        prefer(&format!("r{wanted},r{}", wanted % 3 + 1)),
        json!({ "regions": [format!("r{wanted}"), format!("r{}", wanted % 3 + 1)] })
    );
    eventually("the leader moves", READY_WITHIN, || (cluster.leader() == wanted).then_some(()));
    assert_eq!(prefer("auto"), "auto");
    assert_eq!(prefer("none"), "none");
    // A best region is named only if the round trip between the two followers is known, too.
    let expected = eventually("all nodes have measured", READY_WITHIN, || {
        let expected = run(&cluster, "cluster status").1["expected"].clone();
        let has_all = expected["first_attempt_ms"].as_object()?.len() == 3;
        (has_all && expected["best_leader"].is_object()).then_some(expected)
    });
    assert!(expected["best_leader"]["first_attempt_ms"]["r1"].is_u64(), "{expected}");

    // The first duplicates go to the leader: the follower asks for a tick only when it gets one.
    let near = cluster.node(cluster.follower());
    eventually("the node of the region answers by itself", READY_WITHIN, || {
        let mut command =
            tenure(&["run", "--scope=s", "--key=k", "--region", &format!("r{}", near.id)]);
        let ran = command
            .args(["--endpoints", &cluster.endpoints(), "--", "echo", "once"])
            .output()
            .unwrap();
        assert_eq!((ran.status.code(), &ran.stdout[..]), (Some(0), &b"once\n"[..]), "{ran:?}");
        let metrics = String::from_utf8(http::get(&near.http, "/metrics").unwrap().body).unwrap();
        let local = metrics
            .lines()
            .find_map(|line| line.strip_prefix(r#"tenure_answers_total{via="local"} "#));
        (local.unwrap() != "0").then_some(())
    });
    cluster.assert_sound();
}

/// Plays a node: each connection gets the next of these answers. Returns the address.
fn play(answers: impl Iterator<Item = Vec<u8>> + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for (stream, answer) in listener.incoming().zip(answers) {
            let mut stream = stream.unwrap();
            // The caller speaks first, and closes first.
            drop(stream.read(&mut [0]));
            drop(stream.write_all(&answer));
            drop(stream.read_to_end(&mut Vec::new()));
        }
    });
    address
}

#[test]
fn commands_show_both_ranges_and_exit_with_1_if_no_protocol_is_in_common() {
    let protocols = Versions { min: PROTOCOLS.max + 1, max: PROTOCOLS.max + 2 };
    let mut welcome = Vec::new();
    handshake::push(&mut welcome, &Welcome::OtherProtocols { protocols, build: Build::this() });
    let node = play(std::iter::repeat(welcome));
    for line in ["acquire s k", "output s k", "run --scope=s --key=k -- true", "cluster status"] {
        let mut command = tenure(&line.split(' ').collect::<Vec<_>>());
        let ended =
            command.env("TENURE_ENDPOINTS", &node).env("TENURE_DEADLINE", "1s").output().unwrap();
        let stderr = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(1), "{line}: {stderr}");
        let both = format!("protocol {protocols}, this build speaks {PROTOCOLS}");
        assert!(stderr.contains(&both), "{line}: {stderr}");
    }
}

/// `tests/cluster/membership.rs` shows when a leader gives the first answer.
#[test]
fn a_promotion_shows_its_progress_and_asks_again_while_the_learner_is_behind() {
    let behind = Refusal::Overloaded {
        reason: "node 4 is 5000 log entries behind".to_owned(),
        retry_after_ms: 1,
    };
    let behind = Response::refused(&behind);
    let answers = [(behind.status, behind.body), (200, b"{}".to_vec())];
    let node = play(answers.into_iter().map(|(status, body)| {
        let head = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n", body.len());
        [head.into_bytes(), body].concat()
    }));
    let ended = output(&["cluster", "promote", "4", "--endpoints", &node]);
    let is_shown = String::from_utf8_lossy(&ended.stderr).contains("5000 log entries behind");
    assert!(ended.status.success() && is_shown, "{ended:?}");
}
