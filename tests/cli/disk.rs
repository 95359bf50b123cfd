//! A node whose files are deleted or damaged, or whose file system has no inodes left.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};
use tenure_jepsen::cluster::{Cluster, READY_WITHIN};
use tenure_jepsen::process::{binary, output, tenure};
use tenure_jepsen::{eventually, http};

#[path = "../skips/report.rs"]
pub(crate) mod skips;

const STOPS_WITHIN: Duration = Duration::from_secs(5);

/// One node, whose exit code can be seen because it was restarted.
pub(crate) fn single() -> (Cluster, PathBuf) {
    let mut cluster = Cluster::of(1);
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_ready();
    // Until then the node creates files, which fails without its directory.
    eventually("the lease index is built", READY_WITHIN, || {
        let metrics = http::get(&cluster.node(1).http, "/metrics").ok()?.body;
        String::from_utf8_lossy(&metrics).contains("tenure_leases_in_progress").then_some(())
    });
    let dir = cluster.node(1).data_dir.clone();
    (cluster, dir)
}

fn acquire(node: &str, key: &str) -> u16 {
    http::post(node, "/v1/acquire", &json!({ "scope": "s", "key": key })).status
}

pub(crate) fn current_log(dir: &Path) -> PathBuf {
    let files = fs::read_dir(dir.join("log")).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|kind| kind == "log")).max().unwrap()
}

fn assert_stops(cluster: &mut Cluster, deleted: &Path) {
    assert_eq!(cluster.take(1).ends_within(STOPS_WITHIN).code(), Some(1));
    assert!(cluster.log(1).contains(&format!("{} was deleted", deleted.display())));
}

#[test]
fn a_node_stops_when_its_directory_is_deleted_but_not_when_it_is_renamed() {
    let [(mut renamed, kept), (mut deleted, gone)] = [single(), single()];
    let (log, new) = (current_log(&kept), kept.with_extension("renamed"));
    fs::rename(&kept, &new).unwrap();
    let lost = current_log(&gone);
    eventually("the directory is deleted", STOPS_WITHIN, || fs::remove_dir_all(&gone).ok());
    assert_stops(&mut deleted, &lost);
    // The first node has had as long to look at its log.
    assert_eq!(acquire(&renamed.node(1).http, "k"), 200);
    renamed.assert_sound();
    fs::remove_dir_all(&new).unwrap();
    assert_stops(&mut renamed, &log);
}

#[test]
fn scrubs_new_log_files_and_a_snapshot_install_under_load_stop_no_node() {
    let mut cluster = Cluster::start_with(&[("TENURE_SNAPSHOT_ENTRIES", "20")]);
    let [leader, away] = [cluster.leader(), cluster.follower()].map(|id| cluster.node(id).clone());
    cluster.kill(away.id);
    thread::scope(|scope| {
        let upkeep = scope.spawn(|| {
            eventually("the log is purged", READY_WITHIN, || {
                (http::metric(&leader.http, "log_first_index") > 50).then_some(())
            });
            cluster.restart(away.id);
            cluster.wait_ready();
            assert!(http::metric(&away.http, "snapshots_installed_total") > 0);
            let logs = Vec::from_iter(cluster.nodes().iter().map(|it| current_log(&it.data_dir)));
            let endpoints = cluster.endpoints();
            let scrub = output(&[
                "erase",
                "other",
                "--prefix=k",
                "--expect=0",
                "--scrub",
                "--endpoints",
                &endpoints,
            ]);
            assert!(scrub.status.success(), "{scrub:?}");
            assert!(logs.iter().all(|log| !log.exists()), "a scrub replaces {logs:?}");
            eventually("no node keeps a replaced log open", READY_WITHIN, || {
                cluster.nodes().iter().all(|node| !holds_deleted_log(node.pid)).then_some(())
            });
        });
        for key in (0..).take_while(|_| !upkeep.is_finished()) {
            acquire(&leader.http, &key.to_string());
        }
    });
    cluster.assert_sound();
}

fn holds_deleted_log(pid: u32) -> bool {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
    let mut files = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok());
    files.any(|file| file.to_string_lossy().ends_with(".log (deleted)"))
}

#[test]
fn a_start_names_the_damaged_file_and_the_next_step() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1).clone();
    cluster.kill(1);
    let (log, current) = (current_log(&node.data_dir), node.data_dir.join("log/CURRENT"));
    // The first record alone, so that the damage is in the last one. Bytes 4 and 5 have its length.
    let mut record = fs::read(&log).unwrap();
    record.truncate(7 + usize::from(u16::from_le_bytes([record[4], record[5]])));
    let flipped = |at: usize| {
        let mut file = record.clone();
        file[at] ^= 0x80;
        file.resize(64 * 1024, 0);
        Some(file)
    };
    let mut unnamed = Vec::new();
    for (file, damaged) in [
        (&log, flipped(20)),
        (&log, flipped(5)),
        (&current, Some(Vec::new())),
        (&current, Some(b"\xff\n".to_vec())),
        (&node.data_dir.join("state/1/CURRENT"), Some(Vec::new())),
        (&current, None),
    ] {
        let intact = fs::read(file).unwrap();
        damaged.map_or_else(|| fs::remove_file(file), |bytes| fs::write(file, bytes)).unwrap();
        let before = cluster.log(1).len();
        cluster.restart(1);
        assert_eq!(cluster.take(1).ends_within(READY_WITHIN).code(), Some(1));
        let said = cluster.log(1).split_off(before);
        if !(said.contains(&format!("{} is ", file.display())) && said.contains("replace the node"))
        {
            unnamed.push(said);
        }
        fs::write(file, intact).unwrap();
    }
    assert!(unnamed.is_empty(), "{unnamed:#?}");
    // No refusal has changed the directory.
    cluster.restart(1);
    cluster.wait_ready();
}

/// The start of a command that sees a new file system at `dir`. With 0 `inodes`, that counts none.
fn with_inodes(inodes: u32, dir: &Path) -> Vec<String> {
    with_tmpfs(&format!("size=4g,nr_inodes={inodes}"), dir)
}

pub(crate) fn with_tmpfs(options: &str, dir: &Path) -> Vec<String> {
    let mount = format!(r#"mount -t tmpfs -o {options} data "$0" && exec "$@""#);
    let words =
        ["unshare", "--map-root-user", "--mount", "sh", "-c", &mount, dir.to_str().unwrap()];
    words.map(str::to_owned).into()
}

#[test]
fn few_inodes_count_as_a_full_disk() {
    let mut cluster = Cluster::of(1);
    let node = cluster.node(1).clone();
    cluster.kill(1);
    let mounted = |inodes| {
        let words = with_inodes(inodes, &node.data_dir);
        let mut command = Command::new(&words[0]);
        command.args(&words[1..]);
        command
    };
    if !mounted(0).arg("true").status().is_ok_and(|status| status.success()) {
        return skips::report_skip("this machine has no user namespaces");
    }
    cluster.set_command(1, [with_inodes(500, &node.data_dir), node.command.clone()].concat());
    cluster.restart(1);
    cluster.wait_ready();
    let health = || tenure(&["cluster", "health", "--strict", "--endpoints", &node.rpc]).output();
    let wait_until_full = |is_full: bool| {
        eventually("health follows the inodes", READY_WITHIN, || {
            let said = String::from_utf8(health().unwrap().stdout).unwrap();
            (said.contains("almost full") == is_full).then_some(())
        });
    };
    assert_eq!(acquire(&node.http, "before"), 200);
    let filler = format!("/proc/{}/root{}/filler", cluster.node(1).pid, node.data_dir.display());
    fs::create_dir(&filler).unwrap();
    (0..400).for_each(|file| fs::write(format!("{filler}/{file}"), "").unwrap());
    wait_until_full(true);
    assert!(!health().unwrap().status.success());
    assert_ne!(acquire(&node.http, "during"), 200);
    fs::remove_dir_all(&filler).unwrap();
    wait_until_full(false);
    assert_eq!(acquire(&node.http, "after"), 200);
    cluster.assert_sound();

    for (inodes, verdict, found) in [(100, "problem", "inodes free"), (0, "ok", "GiB free")] {
        let mut doctor = mounted(inodes);
        doctor.arg(binary()).args(["doctor", "-o", "json"]).args(&node.command[2..]);
        let said: Value = serde_json::from_slice(&doctor.output().unwrap().stdout).unwrap();
        let mut findings = said["findings"].as_array().unwrap().iter();
        let space = findings.find(|finding| finding["check"] == "disk space").unwrap();
        assert!(space["verdict"] == verdict && space.to_string().contains(found), "{space}");
    }
}
