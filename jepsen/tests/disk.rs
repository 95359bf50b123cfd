//! A large snapshot for a node that is far behind, a disk that is almost full, and one that hangs.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::http::{self, metric, post};
use tenure_jepsen::process::preload;
use tenure_jepsen::{eventually, seed};

const MIB: u64 = 1024 * 1024;
/// The number of completed records with a payload of 1 MiB.
const LARGE: u64 = 110;

fn cycle(node: &str, key: &str, payload: &Value) -> Option<()> {
    let name = json!({ "scope": "large", "key": key });
    let token = post(node, "/v1/acquire", &name).body()["token"].clone();
    let complete = json!({ "scope": "large", "key": key, "token": token, "payload": payload });
    (post(node, "/v1/complete", &complete).status == 200).then_some(())
}

/// Stores a result for the setup. Resends each command until it succeeds, also after `overloaded`.
fn store(node: &str, key: &str, payload: &Value) {
    let send = |path: &str, body: Value| {
        eventually(path, READY_WITHIN, || {
            Some(post(node, path, &body)).filter(|it| it.status == 200)
        })
    };
    let grant = send("/v1/acquire", json!({ "scope": "large", "key": key, "attempt": key })).body();
    let token = &grant["token"];
    send(
        "/v1/complete",
        json!({ "scope": "large", "key": key, "token": token, "payload": payload }),
    );
}

/// Ends the load when it is dropped, also if the test has failed.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Takes a snapshot. The answer has the hash of the state and its log index.
fn state(node: &str) -> Value {
    post(node, "/v1/cluster/snapshot", &json!({})).body()
}

#[test]
fn a_node_far_behind_installs_a_snapshot_of_more_than_100_mib_under_load() {
    // Every write of the load must succeed, so a pause of a busy machine must start no election.
    let mut cluster = Cluster::steady_with(&[("TENURE_SNAPSHOT_ENTRIES", "300")]);
    let mut rng = StdRng::seed_from_u64(seed("catch up"));
    let behind = cluster.follower();
    cluster.kill(behind);
    let node = cluster.node(cluster.leader()).http.clone();
    for n in 0..LARGE {
        // Random bytes cannot be compressed.
        let mut body = vec![0; usize::try_from(MIB).unwrap()];
        rng.fill_bytes(&mut body);
        store(&node, &format!("k{n}"), &json!({ "body": STANDARD.encode(body) }));
    }
    // These can, so that a snapshot is cheaper than the log.
    let compressible = json!({ "body": STANDARD.encode(vec![7; usize::try_from(MIB).unwrap()]) });
    (0..16).for_each(|n| store(&node, &format!("same-{n}"), &compressible));
    // The leader keeps the log for an absent member for six snapshot intervals. A record takes two entries.
    (0..900).for_each(|n| store(&node, &format!("small-{n}"), &json!({})));
    eventually("the log that it lacks is purged", Duration::from_secs(60), || {
        // Either node can be the leader when the third returns.
        let mut running = cluster.nodes().iter().filter(|it| it.id != behind);
        running.all(|it| metric(&it.http, "log_first_index") > 500).then_some(())
    });

    let (stop, cycles) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        scope.spawn(|| {
            while !stop.load(Ordering::Relaxed) {
                let n = cycles.fetch_add(1, Ordering::Relaxed);
                cycle(&node, &format!("load-{n}"), &json!({})).unwrap();
            }
        });
        cluster.restart(behind);
        let late = cluster.node(behind).http.clone();
        eventually("it has taken in a snapshot", Duration::from_secs(120), || {
            http::get(&late, "/livez").ok()?;
            (metric(&late, "snapshots_installed_total") > 0).then_some(())
        });
        eventually("it has caught up", Duration::from_secs(60), || {
            (metric(&late, "applied_index") + 50 > metric(&node, "applied_index")).then_some(())
        });
        eventually("the load has run", Duration::from_secs(60), || {
            (cycles.load(Ordering::Relaxed) > 10).then_some(())
        });
    });
    eprintln!("{} cycles meanwhile", cycles.load(Ordering::Relaxed));

    let late = cluster.node(behind).http.clone();
    let (mine, theirs) = eventually("both are at one index", Duration::from_secs(30), || {
        let (mine, theirs) = (state(&late), state(&node));
        (mine["index"] == theirs["index"]).then_some((mine, theirs))
    });
    assert_eq!(mine["hash"], theirs["hash"]);
    assert!(mine["bytes"].as_u64().unwrap() > 100 * MIB, "{mine}");
    let read = http::get(&late, "/v1/scopes/large/keys/k7/payload?consistency=stale").unwrap();
    assert_eq!(u64::try_from(read.body.len()).unwrap(), MIB);
    cluster.assert_sound();
}

#[test]
fn with_an_almost_full_disk_only_commands_that_free_space_are_accepted() {
    // No disk has so much free space.
    let mut cluster = Cluster::start_with(&[("TENURE_MIN_FREE_DISK_MB", "1000000000")]);
    let node = cluster.node(cluster.follower()).http.clone();
    let name = json!({ "scope": "s", "key": "k" });
    let refused = eventually("the disk was looked at", Duration::from_secs(10), || {
        let answer = post(&node, "/v1/acquire", &name);
        (answer.status == 507).then_some(answer.body())
    });
    assert_eq!(refused["code"], "storage_full");
    assert_eq!((&refused["outcome"], &refused["retryable"]), (&json!("refused"), &json!(false)));
    let with = |more: Value| {
        let mut body = name.clone();
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        body
    };
    let token = json!({ "token": 1 });
    assert_eq!(post(&node, "/v1/complete", &with(token.clone())).status, 507);
    let extend = with(json!({ "token": 1, "lease_ms": 1000 }));
    assert_eq!(post(&node, "/v1/extend", &extend).status, 507);
    assert_eq!(post(&node, "/v1/release", &with(token)).status, 412);
    assert_eq!(post(&node, "/v1/purge", &json!({})).status, 200);
    assert_eq!(http::get(&node, "/v1/scopes/s/keys/k").unwrap().status, 404);
    cluster.assert_sound();
}

/// A write that hangs is not an error, and no thread that waits for it can end.
#[test]
fn a_node_whose_disk_hangs_ends_after_one_signal() {
    let temp = TempDir::new().unwrap();
    let (control, seen) = (temp.path().join("control"), temp.path().join("seen"));
    let (library, under) = (preload(), std::env::temp_dir().canonicalize().unwrap());
    let text = |path: &Path| path.to_str().unwrap().to_owned();
    let mut cluster = Cluster::with(
        3,
        &[
            ("LD_PRELOAD", &text(&library)),
            ("DISK_FAULTS_UNDER", &text(&under)),
            ("DISK_FAULTS_CONTROL", &text(&control)),
            ("DISK_FAULTS_SEEN", &text(&seen)),
        ],
    );
    for leads in [false, true] {
        let hung = cluster.follower();
        // After a restart it is a child of this test, which then sees its exit code.
        cluster.kill(hung);
        cluster.restart(hung);
        cluster.wait_ready();
        let node = cluster.node(hung).http.clone();
        if leads {
            eventually("the node leads", READY_WITHIN, || {
                let moved = post(&node, "/v1/cluster/transfer", &json!({ "to": hung }));
                (moved.status == 200 && cluster.leader() == hung).then_some(())
            });
        }
        std::fs::write(&control, format!("sync-slow 3600000 /node-{hung}/log/")).unwrap();
        eventually("a write hangs", Duration::from_secs(20), || {
            let key = format!("k{}", rand::random::<u32>());
            let _unknown = post(&node, "/v1/acquire", &json!({ "scope": "s", "key": key }));
            seen.exists().then_some(())
        });
        let mut process = cluster.take(hung);
        process.signal(Signal::TERM);
        let status = process.ends_within(Duration::from_secs(40));
        assert_eq!(status.code(), Some(0), "{status}: {}", cluster.log(hung));
        std::fs::write(&control, "").unwrap();
        std::fs::remove_file(&seen).unwrap();
        cluster.restart(hung);
        cluster.wait_ready();
    }
}
