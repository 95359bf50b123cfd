//! Commands that are interrupted, or fail near their end, leave nothing behind.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::process::{Process, output, tenure};
use tenure_jepsen::{eventually, http};

fn start(command: &str, dir: &Path) -> Process {
    let mut command = tenure(&Vec::from_iter(command.split(' ')));
    Process::start(
        command.current_dir(dir).env("TMPDIR", dir).stdin(Stdio::piped()).stdout(Stdio::piped()),
    )
}

fn interrupt(mut process: Process, signal: Signal) -> ExitStatus {
    kill_process(Pid::from_child(&process.0), signal).unwrap();
    process.ends_within(READY_WITHIN)
}

fn names(dir: &Path) -> String {
    let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    Vec::from_iter(names.map(|name| name.into_string().unwrap())).join(" ")
}

#[test]
fn a_command_that_waits_for_a_node_leaves_no_file() {
    for command in ["backup save file", "credential create --role reader --out file"] {
        let (dir, node) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
        let process =
            start(&format!("{command} --endpoints {}", node.local_addr().unwrap()), dir.path());
        node.set_nonblocking(true).unwrap();
        let _asked = eventually("it asks", READY_WITHIN, || node.accept().ok());
        assert_eq!(interrupt(process, Signal::TERM).signal(), Some(15));
        assert_eq!(names(dir.path()), "", "{command}");
    }
}

#[test]
fn an_interrupted_restore_leaves_no_directory() {
    let (cluster, dir) = (Cluster::of(1), tempfile::tempdir().unwrap());
    let backup = output(&["backup", "save", "-", "--endpoints", &cluster.node(1).http]).stdout;
    let command = "restore - --data-dir new/data --id 1 --http a:1 --rpc a:2 --drill drill";
    for (bytes, made) in [(0, "new/data/LOCK"), (backup.len() - 1, "new/data/state")] {
        let mut process = start(command, dir.path());
        let mut input = process.0.stdin.take().unwrap();
        input.write_all(&backup[..bytes]).unwrap();
        eventually("it has begun", READY_WITHIN, || dir.path().join(made).exists().then_some(()));
        assert_eq!(interrupt(process, Signal::TERM).signal(), Some(15));
        assert_eq!(names(dir.path()), "");
    }
}

#[test]
fn an_interrupted_init_leaves_no_half_of_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = String::from_iter((1..=7).map(|id| format!(" --node {id}=a{id}:1,a{id}:2")));
    let mut process = start(&format!("init --out .{nodes}"), dir.path());
    // It takes only milliseconds.
    while names(dir.path()).is_empty() && process.0.try_wait().unwrap().is_none() {
        std::thread::yield_now();
    }
    if process.0.try_wait().unwrap().is_none() {
        interrupt(process, Signal::TERM);
    }
    assert!(dir.path().join("node-7/tenure.toml").exists(), "{}", names(dir.path()));
}

#[test]
fn a_backup_counts_only_when_its_reader_has_taken_all_of_it() {
    let (cluster, dir) = (Cluster::of(1), tempfile::tempdir().unwrap());
    let node = &cluster.node(1).http;
    let counts = || {
        let metrics = String::from_utf8(http::get(node, "/metrics").unwrap().body).unwrap();
        let age = metrics.lines().find_map(|line| line.strip_prefix("tenure_backup_age_seconds "));
        age.unwrap().parse::<f64>().unwrap().is_finite()
    };
    let mut process = start(&format!("backup save - --endpoints {node}"), dir.path());
    process.0.stdout.take().unwrap().read_exact(&mut [0; 20]).unwrap();
    assert_eq!(process.ends_within(READY_WITHIN).code(), Some(1));
    assert!(!counts());
    assert!(output(&["backup", "save", "-", "--endpoints", node]).status.success());
    eventually("it counts", READY_WITHIN, || counts().then_some(()));
}
