//! What the service of the packages relies on: the word to its manager, and `tenure doctor`.

use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;
use tenure_jepsen::cluster::{Cluster, Ports};
use tenure_jepsen::eventually;
use tenure_jepsen::http::{Connection, get};
use tenure_jepsen::process::{Process, output, tenure};

use crate::status::pasted;

/// Time limit for a process to start, or to end.
const STARTS: Duration = Duration::from_secs(30);

/// The flags of a node of three. The others are not there.
fn first_of_three(ports: &Ports, data_dir: &str) -> Vec<String> {
    let mut flags = vec![
        "--id=1".to_owned(),
        format!("--http={}", ports.http(1)),
        format!("--rpc={}", ports.rpc(1)),
        format!("--data-dir={data_dir}"),
    ];
    flags
        .extend((1..=3).map(|id| format!("--bootstrap={id}={},{}", ports.http(id), ports.rpc(id))));
    flags
}

#[test]
fn a_node_is_ready_for_its_manager_before_there_is_a_leader() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("notify");
    notifies(&UnixDatagram::bind(&file).unwrap(), file.to_str().unwrap());
}

#[test]
#[cfg(target_os = "linux")]
fn a_manager_may_listen_at_an_abstract_socket() {
    use std::os::linux::net::SocketAddrExt as _;
    let name = format!("tenure-test-{}", std::process::id());
    let address = std::os::unix::net::SocketAddr::from_abstract_name(&name).unwrap();
    notifies(&UnixDatagram::bind_addr(&address).unwrap(), &format!("@{name}"));
}

fn notifies(manager: &UnixDatagram, socket: &str) {
    let dir = tempfile::tempdir().unwrap();
    manager.set_read_timeout(Some(STARTS)).unwrap();
    let notification = || {
        let mut taken = [0; 64];
        let length = manager.recv(&mut taken).unwrap();
        String::from_utf8(taken[..length].to_vec()).unwrap()
    };
    let ports = Ports::draw();
    let flags = first_of_three(&ports, dir.path().join("1").to_str().unwrap());
    let mut node = tenure(&["server"]);
    node.args(flags).env("NOTIFY_SOCKET", socket);
    let mut node = Process::start(&mut node);
    assert_eq!(notification(), "READY=1\n");
    assert_eq!(get(&ports.http(1), "/livez").unwrap().status, 200);
    assert_eq!(get(&ports.http(1), "/readyz").unwrap().status, 503);
    node.signal(Signal::TERM);
    assert_eq!(notification(), "STOPPING=1\n");
    assert_eq!(node.ends_within(STARTS).code(), Some(0));
}

#[test]
fn a_reload_does_not_end_a_node_without_a_certificate() {
    let (dir, ports) = (tempfile::tempdir().unwrap(), Ports::draw());
    let log = dir.path().join("log");
    let mut node = tenure(&["server"]);
    node.args(first_of_three(&ports, dir.path().join("1").to_str().unwrap()));
    let node = Process::start(node.stderr(std::fs::File::create(&log).unwrap()));
    let lives = || get(&ports.http(1), "/livez").ok();
    eventually("the node serves", STARTS, lives);
    node.signal(Signal::HUP);
    eventually("it has taken the signal", STARTS, || {
        std::fs::read_to_string(&log).unwrap().contains("no certificate to reload").then_some(())
    });
    assert_eq!(lives().unwrap().status, 200);
}

#[test]
fn the_probes_answer_the_checks_of_load_balancers() {
    let cluster = Cluster::of(1);
    let node = &cluster.nodes()[0].http;
    eventually("it is ready", STARTS, || (get(node, "/readyz").ok()?.status == 200).then_some(()));
    let ask = |head: &str| {
        let mut connection = Connection::open(node).unwrap();
        connection.send(format!("{head}\r\n\r\n").as_bytes()).unwrap();
        String::from_utf8(connection.read_to_end().unwrap()).unwrap()
    };
    for path in ["/livez", "/readyz"] {
        for method in ["OPTIONS", "GET", "HEAD"] {
            let answer = ask(&format!("{method} {path} HTTP/1.0"));
            assert!(answer.starts_with("HTTP/1.0 200 "), "{method} {path}: {answer}");
        }
        let answer = ask(&format!("GET {path} HTTP/1.1\r\nHost: lb.example\r\nConnection: close"));
        assert!(answer.starts_with("HTTP/1.1 200 ") && !answer.contains(node.as_str()), "{answer}");
    }
    assert!(ask("GET /metrics HTTP/1.0").starts_with("HTTP/1.0 200 "));
    assert!(ask("GET /metrics HTTP/1.0\r\nHost: lb.example").starts_with("HTTP/1.0 403 "));
}

/// The exit code of the doctor, and what it finds, without what it says of this machine.
fn doctor(flags: &[String]) -> (i32, Vec<(String, String, String)>) {
    let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
    let output = output(&[&["doctor", "-o", "json"], &*flags].concat());
    let found: Value = serde_json::from_slice(&output.stdout).unwrap();
    let text = |finding: &Value, name: &str| finding[name].as_str().unwrap().to_owned();
    let findings = found["findings"].as_array().unwrap().iter().map(|finding| {
        let verdict = text(finding, "verdict");
        assert_eq!(finding["do"].is_null(), verdict == "ok", "{finding}");
        (text(finding, "check"), verdict, text(finding, "found"))
    });
    let of_machine = ["clock", "disk", "disk space", "open files"];
    let findings = findings.filter(|(check, _, _)| !of_machine.contains(&check.as_str()));
    (output.status.code().unwrap(), findings.collect())
}

/// Whether the doctor has found this, with the verdict.
#[track_caller]
fn assert_found(findings: &[(String, String, String)], check: &str, verdict: &str, what: &str) {
    let is_it = |finding: &&(String, String, String)| {
        (&*finding.0, &*finding.1) == (check, verdict) && finding.2.contains(what)
    };
    assert!(findings.iter().any(|finding| is_it(&finding)), "{check}, {what:?}: {findings:#?}");
}

#[test]
fn the_doctor_looks_at_a_node_that_runs_and_at_one_that_has_stopped() {
    let mut cluster = Cluster::start();
    // Its flags, without the program and `server`.
    let flags = cluster.nodes()[0].command[2..].to_vec();
    let http = cluster.nodes()[0].http.clone();

    let (_, findings) = doctor(&flags);
    assert!(findings.iter().all(|(_, verdict, _)| verdict == "ok"), "{findings:#?}");
    assert_found(&findings, "port", "ok", &format!("the node listens on {http}"));
    assert_found(&findings, "data", "ok", "the node uses");
    assert_found(&findings, "peer", "ok", "node 2 answers");

    cluster.kill(1);
    cluster.kill(3);
    let (code, findings) = doctor(&flags);
    assert_eq!(code, 1);
    assert_found(&findings, "port", "ok", &format!("{http} is free"));
    assert_found(&findings, "data", "ok", "has node 1, up to log index");
    assert_found(&findings, "versions", "ok", "and the cluster has version");
    assert_found(&findings, "peer", "ok", "node 2 answers");
    assert_found(&findings, "peer", "problem", "node 3: cannot connect");

    let (_, findings) = doctor(&[&flags[..], &["--pretend-version=1".to_owned()]].concat());
    assert_found(&findings, "versions", "problem", "for cluster versions 1");

    let of_other = flags.iter().map(|flag| if flag == "1" { "2".to_owned() } else { flag.clone() });
    let (_, findings) = doctor(&of_other.collect::<Vec<_>>());
    assert_found(&findings, "data", "problem", "belongs to node 1, not to node 2");
}

/// What the doctor advises for a check.
fn advice(flags: &[String], check: &str) -> String {
    let found = tenure(&["doctor", "-o", "json"]).args(flags).output().unwrap();
    let found: Value = serde_json::from_slice(&found.stdout).unwrap();
    let mut findings = found["findings"].as_array().unwrap().iter();
    let finding = findings.find(|finding| finding["check"] == check).unwrap();
    finding["do"].as_str().unwrap_or_default().to_owned()
}

#[test]
fn the_doctor_knows_a_lost_disk_and_its_advice_works_when_it_is_pasted() {
    let mut cluster = Cluster::start();
    let node = cluster.node(cluster.follower()).clone();
    let flags = &node.command[2..];
    cluster.kill(node.id);
    std::fs::remove_dir_all(&node.data_dir).unwrap();
    std::fs::create_dir_all(std::path::Path::new(&node.data_dir).join("lost+found")).unwrap();
    assert_found(&doctor(flags).1, "data", "problem", "it has lost its disk");
    // The start is refused, and leaves files behind.
    let mut refused = Process::start(tenure(&["server"]).args(flags));
    assert_eq!(refused.ends_within(STARTS).code(), Some(1));
    assert_found(&doctor(flags).1, "data", "problem", "it has lost its disk");

    eventually("the leader misses it", STARTS, || {
        let status = get(&cluster.node(cluster.leader()).http, "/v1/cluster").ok()?.body();
        let mut members = status["members"].as_array()?.iter();
        members.any(|member| member["silent_ms"].as_u64() > Some(3000)).then_some(())
    });
    let mut replacing =
        Process::start(&mut pasted(advice(flags, "data").split('`').nth(1).unwrap()));
    eventually("a new id is set aside", STARTS, || advice(flags, "data").is_empty().then_some(()));
    cluster.restart(node.id);
    assert_eq!(replacing.ends_within(STARTS).code(), Some(0));
}

#[test]
fn the_doctor_knows_a_removed_node_and_a_cluster_without_a_leader() {
    let mut cluster = Cluster::start();
    let (leader, removed) = (cluster.leader(), cluster.follower());
    let flags = |cluster: &Cluster, id| cluster.node(id).command[2..].to_vec();
    cluster.kill(removed);
    let remove = ["cluster", "remove", &removed.to_string(), "--endpoints", &cluster.endpoints()];
    eventually("it is removed", STARTS, || output(&remove).status.success().then_some(()));
    assert_found(&doctor(&flags(&cluster, removed)).1, "data", "problem", "has removed it");

    cluster.kill(6 - leader - removed);
    let flags = flags(&cluster, leader);
    eventually("the doctor misses the leader", STARTS, || {
        advice(&flags, "leader").contains("Do not delete any data directory").then_some(())
    });
}

#[test]
fn the_doctor_finds_what_would_keep_a_new_node_from_starting() {
    let dir = tempfile::tempdir().unwrap();
    let (ports, data_dir) = (Ports::draw(), dir.path().join("1"));
    let flags = first_of_three(&ports, data_dir.to_str().unwrap());
    let (_, findings) = doctor(&flags);
    assert!(findings.iter().all(|(_, verdict, _)| verdict != "problem"), "{findings:#?}");
    assert_found(&findings, "data", "ok", "is empty");
    assert_found(&findings, "peer", "warning", "node 2: cannot connect");
    assert!(!data_dir.exists());

    let _other = TcpListener::bind(ports.http(1)).unwrap();
    let (code, findings) = doctor(&flags);
    assert_eq!(code, 1);
    assert_found(&findings, "port", "problem", &format!("cannot listen on {}", ports.http(1)));

    let (code, findings) = doctor(&["--id=0".to_owned()]);
    assert_eq!(code, 1);
    assert_found(&findings, "settings", "problem", "--id must be 1 or more");
}

#[test]
fn the_doctor_reads_the_certificates_of_a_secured_node() {
    let dir = tempfile::tempdir().unwrap();
    let (ports, out) = (Ports::draw(), dir.path().join("cluster"));
    let node = format!("1={},{}", ports.http(1), ports.rpc(1));
    let made = output(&["init", "--days=7", "--node", &node, "--out", out.to_str().unwrap()]);
    assert!(made.status.success());
    let config = [format!("--config={}", out.join("node-1/tenure.toml").display())];
    let (_, findings) = doctor(&config);
    assert_found(&findings, "certificate", "warning", "the certificate is valid until");
    assert_found(&findings, "certificate", "ok", "the CA \"Tenure CA ");

    std::fs::write(out.join("node-1/node.key"), "no key").unwrap();
    let (code, findings) = doctor(&config);
    assert_eq!(code, 1);
    assert_found(&findings, "certificate", "problem", "node.key");
}
