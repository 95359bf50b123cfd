//! Compares the metrics of a node before and after a known sequence of requests.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::eventually;
use tenure_jepsen::http::{self, Connection, request};

/// Values by name and labels.
type Metrics = BTreeMap<String, f64>;

fn scrape(address: &str) -> Metrics {
    let answer = http::get(address, "/metrics").unwrap();
    let kind = answer.header("content-type").unwrap();
    assert!(kind.starts_with("text/plain; version=0.0.4"), "{kind}");
    let text = String::from_utf8(answer.body).unwrap();
    let mut found = Metrics::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let (name, value) = line.rsplit_once(' ').unwrap();
        assert!(name.starts_with("tenure_"), "{line}");
        assert!(found.insert(name.to_owned(), value.parse().unwrap()).is_none(), "{line}");
    }
    found
}

fn of(metrics: &Metrics, name: &str) -> f64 {
    metrics.get(&format!("tenure_{name}")).copied().unwrap_or(0.0)
}

fn operation(operation: &str, outcome: &str) -> String {
    format!("operations_total{{operation=\"{operation}\",outcome=\"{outcome}\"}}")
}

/// The operation counters that have changed between two scrapes, and by how much.
fn operations(before: &Metrics, after: &Metrics) -> BTreeMap<String, f64> {
    let counters = after.iter().filter(|(name, _)| name.starts_with("tenure_operations_total"));
    let grown = counters.map(|(name, value)| {
        let name = name.trim_start_matches("tenure_").to_owned();
        let was = of(before, &name);
        (name, value - was)
    });
    grown.filter(|(_, more)| *more != 0.0).collect()
}

/// Sends a request for every outcome, and returns the expected changes of the counters. Also returns
/// how many refused acquires went through the log, as they do after 100 ms without an entry.
fn walk(node: &str) -> (BTreeMap<String, f64>, f64) {
    let name = |key: &str| json!({ "scope": "metrics", "key": key });
    let with = |key: &str, more: Value| {
        let mut body = name(key);
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        body
    };
    let post =
        |command: &str, body: Value| http::post(node, &format!("/v1/{command}"), &body).body();
    let print = |digit: &str| json!({ "attempt": "a", "fingerprint": digit.repeat(16) });
    let token = post("acquire", with("k", print("a")))["token"].clone();
    post("acquire", with("k", print("a")));
    let refused = [with("k", print("b")), name("k"), with("k", json!({ "not_after_ms": 1 }))];
    let logged = refused.map(|body| f64::from(post("acquire", body)["at"]["slot"].is_u64()));
    http::get(node, "/v1/scopes/metrics/keys/k").unwrap();
    http::get(node, "/v1/scopes/metrics/keys/none").unwrap();
    http::get(node, "/v1/scopes/metrics/keys").unwrap();
    post("wait", with("k", json!({ "timeout_ms": 1 })));
    post("wait", with("none", json!({ "timeout_ms": 1 })));
    post("extend", with("k", json!({ "token": token, "lease_ms": 60_000 })));
    post("complete", with("k", json!({ "token": token })));
    post("complete", with("k", json!({ "token": token })));
    post("acquire", name("k"));
    post("wait", with("k", json!({ "timeout_ms": 1 })));
    post("release", with("k", json!({ "token": token })));
    post("extend", with("none", json!({ "token": token, "lease_ms": 9 })));
    post("acquire", with("short", json!({ "lease_ms": 2 })));
    post("wait", with("short", json!({ "timeout_ms": 5000 })));
    let thief = post("acquire", with("short", json!({ "wait_ms": 5000 })))["token"].clone();
    post("release", with("short", json!({ "token": thief })));
    post("purge", json!({}));
    let batch: Vec<Value> =
        (0..10).map(|n| json!({ "acquire": name(&format!("batch-{n}")) })).collect();
    post("batch", json!({ "commands": batch }));
    let counted = [
        ("acquire", "acquired", 12.0),
        ("acquire", "resumed", 1.0),
        ("acquire", "fingerprint_mismatch", 1.0),
        ("acquire", "in_progress", 1.0),
        ("acquire", "too_late", 1.0),
        ("acquire", "replay", 1.0),
        ("acquire", "stolen", 1.0),
        ("complete", "completed", 1.0),
        ("complete", "already_complete", 1.0),
        ("release", "lease_lost", 1.0),
        ("release", "released", 1.0),
        ("extend", "extended", 1.0),
        ("extend", "lease_lost", 1.0),
        ("get", "found", 1.0),
        ("get", "absent", 1.0),
        ("list", "ok", 1.0),
        ("wait", "timeout", 1.0),
        ("wait", "absent", 1.0),
        ("wait", "complete", 1.0),
        ("wait", "lease_expired", 1.0),
        ("purge", "purged", 1.0),
    ];
    let counted = counted.map(|(op, outcome, count)| (operation(op, outcome), count));
    (counted.into(), logged.iter().sum())
}

#[test]
fn requests_are_counted_by_the_node_that_received_them() {
    let mut cluster = Cluster::steady();
    let leader = cluster.node(cluster.leader()).http.clone();
    let follower = cluster.node(cluster.follower()).http.clone();

    let before = scrape(&leader);
    let (walked, logged) = walk(&leader);
    let after = scrape(&leader);
    assert_eq!(operations(&before, &after), walked);
    let grew = |name: &str| of(&after, name) - of(&before, name);
    assert_eq!(grew("steals_total"), 1.0);
    assert_eq!(grew("leases_lost_total"), 2.0);
    assert_eq!(grew("forwarded_total"), 0.0);
    // 21 commands went through the log: 10 of them in one entry, and each other in its own.
    // Ticks came with some of the reads.
    assert_eq!(grew("commands_per_entry_sum"), 21.0 + logged);
    let ticks = grew("commands_per_entry_bucket{le=\"1\"}") - 11.0;
    assert!((0.0..20.0).contains(&ticks), "{ticks} ticks");
    assert_eq!(grew("commands_per_entry_count"), 12.0 + ticks);
    assert_eq!(grew("commands_per_entry_bucket{le=\"16\"}"), 12.0 + ticks);
    assert_eq!(grew("apply_commands_total"), 21.0 + logged);
    assert_eq!(grew("apply_entries_total"), 12.0 + ticks);
    assert_eq!(grew("log_entries_total"), 12.0 + ticks);
    let syncs = grew("log_syncs_total");
    assert!(syncs >= 1.0 && syncs == grew("log_sync_seconds_count"), "{syncs} syncs");
    assert!(grew("log_bytes_total") > 500.0 && grew("log_sync_seconds_sum") > 0.0);
    assert!(grew("apply_seconds_count") >= 1.0 && grew("apply_seconds_sum") > 0.0);
    assert_eq!((of(&after, "leads"), of(&scrape(&follower), "leads")), (1.0, 0.0));

    // The gauges agree with `GET /v1/cluster`.
    let status = http::get(&leader, "/v1/cluster").unwrap().body();
    let now = scrape(&leader);
    for (metric, member) in [
        ("log_last_index", "last_index"),
        ("committed_index", "committed_index"),
        ("applied_index", "applied_index"),
        ("term", "term"),
        ("clock_ms", "clock_ms"),
    ] {
        assert_eq!(of(&now, metric), status[member].as_f64().unwrap(), "{metric}");
    }
    let taken = http::post(&leader, "/v1/cluster/snapshot", &Value::Null).body();
    let snapped = scrape(&leader);
    assert_eq!(of(&snapped, "snapshots_built_total"), of(&now, "snapshots_built_total") + 1.0);
    assert!(taken["index"].as_f64().unwrap() >= of(&now, "applied_index"));

    // A follower counts the requests that it forwards. The leader does not count them again.
    let name = json!({ "scope": "metrics", "key": "forwarded" });
    let (f_before, l_before) = (scrape(&follower), scrape(&leader));
    assert_eq!(http::post(&follower, "/v1/acquire", &name).body()["outcome"], "acquired");
    let (f_after, l_after) = (scrape(&follower), scrape(&leader));
    let one = BTreeMap::from([(operation("acquire", "acquired"), 1.0)]);
    assert_eq!(operations(&f_before, &f_after), one);
    assert_eq!(of(&f_after, "forwarded_total"), of(&f_before, "forwarded_total") + 1.0);
    assert_eq!(operations(&l_before, &l_after), BTreeMap::new());
    cluster.assert_sound();
}

#[test]
fn metrics_show_waiters_the_purge_backlog_and_leader_changes() {
    let mut cluster = Cluster::start();
    let leader = cluster.node(cluster.leader()).clone();
    let limit = Duration::from_secs(20);
    let name = json!({ "scope": "metrics", "key": "k" });
    let token = http::post(&leader.http, "/v1/acquire", &name).body()["token"].clone();
    let wait = json!({ "scope": "metrics", "key": "k", "wait_ms": 30_000 }).to_string();
    let mut waiters: Vec<Connection> = (0..3)
        .map(|_| {
            let mut connection = Connection::open(&leader.http).unwrap();
            connection.send(&request("POST", "/v1/acquire", &[], wait.as_bytes())).unwrap();
            connection
        })
        .collect();
    let shows = |name: &str, value: f64| {
        eventually(&format!("{name} is {value}"), limit, || {
            (of(&scrape(&leader.http), name) == value).then_some(())
        });
    };
    shows("waiters", 3.0);
    let complete = json!({ "scope": "metrics", "key": "k", "token": token });
    assert_eq!(http::post(&leader.http, "/v1/complete", &complete).status, 200);
    for waiter in &mut waiters {
        assert_eq!(waiter.answer().unwrap().body()["outcome"], "replay");
    }
    shows("waiters", 0.0);

    // Records expire, appear in the backlog, and are purged. The purger may be faster than a
    // scrape, so there are several rounds.
    let mut round = 0;
    eventually("a purge backlog is shown", Duration::from_secs(40), || {
        round += 1;
        let commands: Vec<Value> = (0..100)
            .map(|n| {
                json!({ "acquire": { "scope": "metrics", "key": format!("due-{round}-{n}"),
                    "lease_ms": 2, "ttl_ms": 1 } })
            })
            .collect();
        let made = http::post(&leader.http, "/v1/batch", &json!({ "commands": commands }));
        assert_eq!(made.status, 200);
        (0..5).any(|_| of(&scrape(&leader.http), "purge_backlog") >= 100.0).then_some(())
    });
    shows("purge_backlog", 0.0);

    let follower = cluster.node(cluster.follower()).clone();
    let before = scrape(&follower.http);
    cluster.kill(leader.id);
    eventually("the change of the leader is counted", limit, || {
        let now = scrape(&follower.http);
        (of(&now, "leader_changes_total") == of(&before, "leader_changes_total") + 1.0
            && of(&now, "term") > of(&before, "term"))
        .then_some(())
    });
    cluster.restart(leader.id);
    cluster.wait_ready();
    cluster.assert_sound();
}

/// The new leader has never heard the dead one, and reports it all the same.
#[test]
fn silent_peers_and_a_missing_leader_are_reported() {
    let mut cluster = Cluster::start();
    let limit = Duration::from_secs(30);
    let dead = cluster.leader();
    cluster.kill(dead);
    let leader = cluster.node(cluster.leader()).clone();
    let silence = |id: u64| format!("peer_silence_seconds{{peer=\"{id}\"}}");
    eventually("the dead node is silent", limit, || {
        let status = http::get(&leader.http, "/v1/cluster").ok()?.body();
        let member = status["members"].as_array()?.iter().find(|member| member["id"] == dead)?;
        (member["silent_ms"].as_u64()? > 2000).then_some(())
    });
    let alive = cluster.follower();
    eventually("the new leader has heard the other one", limit, || {
        let metrics = scrape(&leader.http);
        (of(&metrics, &silence(alive)) < 2.0 && of(&metrics, &silence(dead)) > 2.0).then_some(())
    });

    // Without a majority, the last node logs one line, and another one when that is over.
    let logs = |cluster: &Cluster, line: &str| cluster.log(alive).matches(line).count();
    let (begins, ends) = ("no leader: requests wait", "there is a leader again");
    let before = (logs(&cluster, begins), logs(&cluster, ends));
    cluster.pause(leader.id);
    eventually("it logs that there is no leader", limit, || {
        (logs(&cluster, begins) == before.0 + 1).then_some(())
    });
    let status = http::get(&cluster.node(alive).http, "/v1/cluster").unwrap().body();
    assert_eq!(status["leader"], Value::Null, "{status}");
    cluster.resume(leader.id);
    eventually("it logs that there is one again", limit, || {
        (logs(&cluster, ends) == before.1 + 1).then_some(())
    });
    assert_eq!(logs(&cluster, begins), before.0 + 1);
    cluster.restart(dead);
    cluster.wait_ready();
    cluster.assert_sound();
}

#[test]
fn a_scraper_gets_the_format_that_it_accepts() {
    let cluster = Cluster::of(1);
    let mut connection = Connection::open(&cluster.nodes()[0].http).unwrap();
    for (accept, kind, has_end) in [
        ("*/*", "text/plain; version=0.0.4", false),
        (
            "application/openmetrics-text;version=1.0.0,*/*;q=0.1",
            "application/openmetrics-text",
            true,
        ),
    ] {
        let answer = connection.ask("GET", "/metrics", &[("Accept", accept)], b"").unwrap();
        assert!(answer.header("content-type").unwrap().starts_with(kind), "{accept}");
        assert_eq!(answer.header("vary"), Some("accept"));
        assert_eq!(answer.body.ends_with(b"# EOF\n"), has_end, "{accept}");
    }
}

#[test]
fn an_unfinished_purge_is_not_counted_again_after_a_crash() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1).http.clone();
    let reaches = |name, value| {
        eventually(name, Duration::from_secs(30), || {
            (scrape(&node).get(name) == Some(&value)).then_some(())
        });
    };
    reaches("tenure_leases_in_progress", 0.0);
    let brief = json!({ "scope": "s", "key": "k", "lease_ms": 2, "ttl_ms": 1 });
    assert_eq!(http::post(&node, "/v1/acquire", &brief).status, 200);
    reaches("tenure_purged_unfinished_total", 1.0);
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_ready();
    assert_eq!(http::metric(&node, "purged_unfinished_total"), 0);
}
