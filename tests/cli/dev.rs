//! What `tenure dev` says when it is ready, and when its nodes cannot start.

use std::io::{BufRead as _, BufReader};
use std::net::TcpListener;
use std::process::Stdio;

use tenure_jepsen::cluster::Ports;
use tenure_jepsen::process::{Process, output, tenure};

/// Only the HTTP ports serve every client.
#[test]
fn dev_suggests_its_http_ports() {
    for flags in [&[][..], &["--test"]] {
        let (ports, data) = (Ports::draw(), tempfile::tempdir().unwrap());
        let base = format!("--base-port={}", ports.base);
        let mut dev = tenure(&["dev", "--nodes=1", "-o", "table", &base]);
        dev.args(flags).env("TMPDIR", data.path()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut dev = Process::start(&mut dev);
        let said = BufReader::new(dev.0.stderr.take().unwrap());
        let hint = said.lines().map(Result::unwrap).find(|line| line.contains("export"));
        assert_eq!(hint.unwrap().trim(), format!("export TENURE_ENDPOINTS={}", ports.http(1)));
    }
}

#[test]
fn dev_names_a_busy_port() {
    let ports = Ports::draw();
    let _busy = TcpListener::bind(ports.rpc(1)).unwrap();
    let base = format!("--base-port={}", ports.base);
    let ended = output(&["dev", "--nodes=1", &base]);
    let said = String::from_utf8(ended.stderr).unwrap();
    assert!(said.contains(&format!("cannot listen on {}", ports.rpc(1))), "{said}");
    assert!(said.contains("--base-port 0") && !ended.status.success(), "{said}");
}

#[test]
fn dev_exits_if_one_node_of_a_new_cluster_has_a_busy_port() {
    let ports = Ports::draw();
    let _busy = TcpListener::bind(ports.rpc(2)).unwrap();
    let ended = output(&["dev", &format!("--base-port={}", ports.base)]);
    let said = String::from_utf8(ended.stderr).unwrap();
    assert!(said.contains("node 2 has failed") && !ended.status.success(), "{said}");
}
