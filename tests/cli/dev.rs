//! `tenure dev` when its nodes cannot start.

use std::net::TcpListener;

use tenure_jepsen::cluster::Ports;
use tenure_jepsen::process::output;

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
