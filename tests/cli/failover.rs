//! What keeps a failover from stopping a healthy cluster, and the old cluster from returning after it.

use std::io::{BufRead as _, BufReader};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::json;
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::process::{Process, tenure};
use tenure_jepsen::{eventually, http};

use crate::restore::{acquire, complete, restore_flags, run, serve, text, token};

const FLAGS: [&str; 4] = ["--old-cluster-stopped", "--accept-data-loss", "--hold=0s", "--yes"];

/// Recovers a stopped node, and takes the other two of three for lost.
fn recover(cluster: &Cluster, id: u64, more: &[&str]) -> (i32, serde_json::Value, String) {
    let lost = format!("--lost={},{}", id % 3 + 1, (id + 1) % 3 + 1);
    let data = text(&cluster.node(id).data_dir);
    run(&[&["recover", "--data-dir", data, &lost][..], &FLAGS, more].concat())
}

/// Starts a node that must exit. Returns its exit code.
fn exit_code(cluster: &mut Cluster, id: u64) -> Option<i32> {
    cluster.restart(id);
    cluster.take(id).ends_within(READY_WITHIN).code()
}

/// A cluster whose node 3 is stopped, and has a result.
fn with_a_stopped_node() -> Cluster {
    let mut cluster = Cluster::start();
    let first = &cluster.node(1).http;
    assert_eq!(complete(first, "paid", token(&acquire(first, "paid"))).status, 200);
    drop(cluster.differing_states());
    cluster.kill(3);
    cluster
}

#[test]
fn recover_refuses_while_a_lost_voter_is_serving() {
    let cluster = with_a_stopped_node();
    let ready = |id| http::get(&cluster.node(id).http, "/readyz").is_ok_and(|it| it.status == 200);
    let said = eventually("the probe finds a ready voter", READY_WITHIN, || {
        // A dry run, because a failover may be under way.
        let data = text(&cluster.node(3).data_dir);
        let (_, _, said) = run(&["recover", "--data-dir", data, "--lost=1,2", FLAGS[0]]);
        said.contains("--ignore-running-voters").then_some(said)
    });
    assert!(said.contains("still serving") && (ready(1) || ready(2)), "{said}");
    assert_eq!(recover(&cluster, 3, &[]).0, 2);
    let (code, _, said) = recover(&cluster, 3, &["--ignore-running-voters"]);
    assert_eq!(code, 0, "{said}");
}

/// As many of `count` connections as a port accepts.
fn connections(address: &str, count: usize) -> Vec<TcpStream> {
    let connect = || TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(2));
    (0..count).map_while(|_| connect().ok()).collect()
}

/// Whether `recover` on node 3 begins to wait for a silent voter, after which it refuses.
fn recover_finds_silence(cluster: &Cluster) -> bool {
    let mut recover = tenure(&["recover", "--lost=1,2", "--data-dir"]);
    recover.arg(&cluster.node(3).data_dir).args(FLAGS).stderr(Stdio::piped());
    let mut process = Process::start(&mut recover);
    let said = BufReader::new(process.0.stderr.take().unwrap());
    said.lines().any(|line| line.unwrap().contains("is silent at"))
}

#[test]
fn paused_voters_with_many_waiting_connections_are_not_taken_for_stopped() {
    let mut cluster = with_a_stopped_node();
    (1..=2).for_each(|id| cluster.pause(id));
    let ports = cluster.nodes()[..2].iter().flat_map(|node| [&node.http, &node.rpc]);
    let waiting = Vec::from_iter(ports.flat_map(|port| connections(port, 200)));
    assert_eq!((waiting.len(), recover_finds_silence(&cluster)), (800, true));
}

#[test]
fn a_voter_whose_http_backlog_is_full_is_found_at_its_rpc_port() {
    let mut cluster = with_a_stopped_node();
    (1..=2).for_each(|id| cluster.kill(id));
    let node = cluster.node(1);
    let [http, _rpc] = [&node.http, &node.rpc].map(|port| TcpListener::bind(port).unwrap());
    rustix::net::listen(&http, 1).unwrap();
    let waiting = connections(&node.http, 10);
    assert!(waiting.len() < 10 && recover_finds_silence(&cluster));
}

#[test]
fn an_old_voter_stays_down_until_the_failover_is_undone() {
    let mut cluster = with_a_stopped_node();
    (1..=2).for_each(|id| cluster.kill(id));
    let (_, begun, said) = recover(&cluster, 3, &[]);
    let successor = begun["incarnation"].as_str().expect(&said);
    let standby = serve(cluster.node(3), &cluster.node(3).data_dir, &[]);
    assert_eq!([1, 2].map(|id| exit_code(&mut cluster, id)), [Some(1); 2]);

    // The undo does not skip the handshake.
    let undo = ["--ignore-successor", successor];
    let start = |cluster: &Cluster, more: &[&str]| {
        let node = cluster.node(1);
        let own = ["server", "--id=1", "--http", &node.http, "--rpc", &node.rpc, "--data-dir"];
        run(&[&own[..], &[text(&node.data_dir)], more].concat())
    };
    let (code, _, said) = start(&cluster, &undo);
    assert!(code == 1 && said.contains("was restored"), "{code} {said}");

    drop(standby);
    assert_eq!([1, 2].map(|id| exit_code(&mut cluster, id)), [Some(2); 2]);
    assert!(cluster.log(1).contains(&undo.join(" ")), "{}", cluster.log(1));
    assert_eq!(start(&cluster, &["--ignore-successor=2-00000000"]).0, 2);

    // The first node is not ready without the second, which `serve` would wait for.
    let (one, two) = (cluster.node(1).clone(), cluster.node(2).clone());
    let serving = std::thread::scope(|scope| {
        let nodes = [&one, &two].map(|it| scope.spawn(|| serve(it, &it.data_dir, &undo)));
        nodes.map(|node| node.join().unwrap())
    });
    drop(serving);
    (1..=2).for_each(|id| cluster.restart(id));
    eventually("the old cluster serves without the setting", READY_WITHIN, || {
        http::get(&one.http, "/readyz").ok().filter(|it| it.status == 200)?;
        (acquire(&one.http, "paid").body()["outcome"] == "replay").then_some(())
    });
}

#[test]
fn an_old_voter_can_be_recovered_after_it_has_met_its_successor() {
    let mut cluster = with_a_stopped_node();
    (1..=2).for_each(|id| cluster.kill(id));
    assert_eq!(recover(&cluster, 3, &[]).0, 0);
    let standby = serve(cluster.node(3), &cluster.node(3).data_dir, &[]);
    assert_eq!(exit_code(&mut cluster, 1), Some(1));
    drop(standby);
    let (code, _, said) = recover(&cluster, 1, &[]);
    assert_eq!(code, 0, "{said}");
    let _node = serve(cluster.node(1), &cluster.node(1).data_dir, &[]);
    assert_eq!(acquire(&cluster.node(1).http, "paid").body()["outcome"], "replay");
}

#[test]
fn inspect_gives_the_date_of_the_newest_entry() {
    let date = |flags: &[&str]| {
        let printed = Command::new("date").args(flags).arg("+%s").output().unwrap().stdout;
        String::from_utf8(printed).unwrap().trim().parse::<i64>().unwrap()
    };
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1).clone();
    let mut keys = 0..;
    // A node notes the date of a term within a second.
    let began = date(&[]);
    let before = eventually("the node has run for a moment", READY_WITHIN, || {
        let now = date(&[]);
        token(&acquire(&node.http, &keys.next()?.to_string()));
        (now >= began + 2).then_some(now)
    });
    cluster.kill(1);
    let (_, seen, said) = run(&["recover", "inspect", "--data-dir", text(&node.data_dir)]);
    let written = date(&["-d", seen["last_entry_at"].as_str().expect(&said)]);
    assert!((before - 1..=date(&[]) + 1).contains(&written), "{seen}");
}

#[test]
fn health_notes_different_result_sizes_and_stays_healthy() {
    let mut cluster = Cluster::start();
    let health = |cluster: &Cluster| {
        eventually("the cluster is healthy", READY_WITHIN, || {
            let flags = ["cluster", "health", "--strict", "--endpoints", &cluster.node(1).http];
            Some(run(&flags)).filter(|it| it.0 == 0).map(|it| it.1)
        })
    };
    assert_eq!(health(&cluster).get("notes"), None);
    cluster.kill(3);
    let _node = serve(cluster.node(3), &cluster.node(3).data_dir, &["--max-result-size=a*=4KiB"]);
    let noted = eventually("the note", READY_WITHIN, || {
        let health = health(&cluster);
        let note = health["notes"][0].as_str()?;
        note.ends_with("node 1 has none; node 2 has none; node 3 has a*=4096").then_some(health)
    });
    assert_eq!(noted["degraded"], json!(false));
}

/// The files at and below `path` that do not belong to `user`.
fn foreign(path: &Path, user: u32) -> String {
    let found = Command::new("find").arg(path).args(["!", "-uid", &user.to_string()]).output();
    String::from_utf8(found.unwrap().stdout).unwrap()
}

#[test]
#[ignore = "needs root: scripts/test runs it"]
fn roots_offline_commands_keep_the_owner() {
    const USER: u32 = 65534;
    let mut cluster = with_a_stopped_node();
    let (node, home) = (cluster.node(3).clone(), tempfile::tempdir().unwrap());
    let backup = home.path().join("tenure.backup");
    assert_eq!(run(&["backup", "save", text(&backup), "--endpoints", &cluster.endpoints()]).0, 0);
    (1..=2).for_each(|id| cluster.kill(id));

    let data = &node.data_dir;
    assert!(
        Command::new("chown").arg("-R").arg(USER.to_string()).arg(data).status().unwrap().success()
    );
    for command in [
        &["recover", "inspect"][..],
        &["doctor", "--id=3", "--http", &node.http, "--rpc", &node.rpc],
    ] {
        std::fs::remove_file(data.join("LOCK")).unwrap();
        run(&[command, &["--data-dir", text(data)]].concat());
        assert_eq!(foreign(data, USER), "", "{command:?}");
    }
    assert_eq!(recover(&cluster, 3, &[]).0, 0);
    assert_eq!(foreign(data, USER), "");

    let state = home.path().join("state");
    std::fs::create_dir(&state).unwrap();
    chown(&state, Some(USER), Some(USER)).unwrap();
    let new = state.join("node/data");
    assert_eq!(run(&[&["restore", text(&backup)][..], &restore_flags(&node, &new)].concat()).0, 0);
    assert_eq!((foreign(&state, USER).as_str(), new.metadata().unwrap().gid()), ("", USER));
}
