//! What the log says about a change of leaders.

use rustix::process::{Pid, Signal, kill_process};
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::eventually;

use crate::restore::run;

const STANDS: &str = "this node stands for election: ";

/// Waits until a node has logged this text, and checks that no node has repeated it within a term.
fn is_logged(cluster: &Cluster, text: &str) {
    let logs = eventually(text, READY_WITHIN, || {
        Some([1, 2, 3].map(|id| cluster.log(id))).filter(|it| it.concat().contains(text))
    });
    for log in logs {
        let terms = log.lines().filter_map(|line| line.split_once(text)?.1.split_once("term="));
        let terms = Vec::from_iter(terms.map(|(_, rest)| rest.split(' ').next()));
        assert!(terms.windows(2).all(|pair| pair[0] != pair[1]), "{log}");
    }
}

#[test]
fn a_node_logs_why_it_stands_or_resigns() {
    let mut cluster = Cluster::steady();
    is_logged(&cluster, &format!("{STANDS}it has known no leader since its start"));

    let (to, endpoints) = (cluster.follower().to_string(), cluster.endpoints());
    eventually("the transfer", READY_WITHIN, || {
        (run(&["cluster", "transfer", &to, "--endpoints", &endpoints]).0 == 0).then_some(())
    });
    is_logged(&cluster, "this node transfers leadership at an operator's request");
    is_logged(&cluster, &format!("{STANDS}the leader has transferred leadership to it"));

    cluster.wait_ready();
    let killed = cluster.leader();
    cluster.kill(killed);
    is_logged(&cluster, &format!("{STANDS}the leader's port refuses connections"));

    cluster.restart(killed);
    cluster.wait_ready();
    let pid = cluster.node(cluster.leader()).pid.try_into().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    is_logged(&cluster, "this node is stopping, and transfers leadership");
}

#[test]
fn by_default_a_frozen_leader_is_replaced_before_the_election_timeout() {
    // The silence timeout is then 3 seconds, which a busy machine does not reach by itself.
    let timeouts = [("TENURE_ELECTION_MIN_MS", "6000"), ("TENURE_ELECTION_MAX_MS", "10000")];
    let mut cluster = Cluster::with(3, &timeouts);
    let frozen = cluster.leader();
    cluster.pause(frozen);
    is_logged(&cluster, &format!("{STANDS}the leader is silent"));
    cluster.resume(frozen);
    is_logged(&cluster, "this node ignores silence for a minute");
}
