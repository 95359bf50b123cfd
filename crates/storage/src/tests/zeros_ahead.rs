//! When a real log gets zeros ahead of its end, and what RocksDB does with them.

use std::fs;

use futures_util::FutureExt as _;
use openraft::storage::RaftLogStorage;
use tempfile::TempDir;
use tenure_state_machine::{ClusterVersion, Command, Entry};

use super::crash_images::{copy, newest, result};
use super::generate::{Rng, log_id, normal, rng};
use super::node::Node;
use super::skips::report_skip;
use crate::{Disk, LogEntry};

const SMALL: usize = 2000;
const LARGE: usize = 50_000;

struct Log {
    node: Node,
    dir: TempDir,
    entries: Vec<LogEntry>,
    rng: Rng,
}

impl Log {
    /// A log with an uncommitted entry that raises the cluster version.
    async fn raising(version: u16, dir: TempDir) -> Self {
        let node = Node::open_at(&Disk::real(), dir.path()).unwrap();
        let commands = vec![Command::SetVersion(ClusterVersion(version))];
        let entries = vec![normal(1, 0, Entry { stamp_ms: 1, commands })];
        node.append(entries.clone()).await.unwrap();
        Self { node, dir, entries, rng: rng(0) }
    }

    async fn of_version(version: u16, dir: TempDir) -> Self {
        let log = Self::raising(version, dir).await;
        log.node.storage.log.clone().save_committed(Some(log_id(1, 0))).await.unwrap();
        log
    }

    /// Writes enough groups for two checks. Returns the number of zeros at the end of the file.
    async fn write(&mut self, max_bytes: usize) -> usize {
        for _ in 0..70 {
            let entry = result(&mut self.rng, self.entries.len() as u64, max_bytes);
            self.node.append(vec![entry.clone()]).await.unwrap();
            self.entries.push(entry);
        }
        zeros(&self.dir)
    }
}

fn zeros(dir: &TempDir) -> usize {
    fs::read(newest(dir.path())).unwrap().iter().rev().take_while(|byte| **byte == 0).count()
}

/// A directory on ext4 or XFS, or else the test is reported as skipped.
fn on_disk() -> Option<TempDir> {
    let mut parents = vec![std::env::temp_dir()];
    if std::env::var_os("TMPDIR").is_none() {
        // `/tmp` is often in memory.
        parents.push("/var/tmp".into());
    }
    let found = parents.iter().flat_map(tempfile::tempdir_in).find(|dir| {
        let kind = std::process::Command::new("stat").arg("-fc%T").arg(dir.path()).output();
        kind.is_ok_and(|kind| matches!(&kind.stdout[..], b"ext2/ext3\n" | b"xfs\n"))
    });
    if found.is_none() {
        report_skip("TMPDIR is not on ext4 or XFS");
    }
    found
}

#[tokio::test]
async fn small_groups_overwrite_zeros_and_survive_a_crash_or_a_close() {
    let Some(dir) = on_disk() else { return };
    let mut log = Log::of_version(10, dir).await;
    for _ in 0..8 {
        let zeros = log.write(SMALL).await;
        assert!((64 << 10..400 << 10).contains(&zeros), "{zeros} zeros");
    }
    let crashed = tempfile::tempdir().unwrap();
    copy(log.dir.path(), crashed.path());
    drop(log.node);
    assert_eq!(zeros(&log.dir), 0, "a close removes the zeros");
    for dir in [crashed, log.dir] {
        let node = Node::open_at(&Disk::real(), dir.path()).unwrap();
        assert!(node.entries(0, u64::MAX).await.unwrap() == log.entries);
    }
}

#[tokio::test]
async fn zeros_stop_while_groups_are_large() {
    let Some(dir) = on_disk() else { return };
    let mut log = Log::of_version(10, dir).await;
    assert!(log.write(SMALL).await > 0);
    for _ in 0..3 {
        assert_eq!(log.write(LARGE).await, 0);
    }
    assert!(log.write(SMALL).await > 0);
}

#[tokio::test]
async fn there_are_no_zeros_while_a_rollback_is_possible() {
    let Some(older) = on_disk() else { return };
    let raising = on_disk().unwrap();
    assert_eq!(Log::of_version(9, older).await.write(SMALL).await, 0);
    assert_eq!(Log::raising(10, raising).await.write(SMALL).await, 0);
}

#[tokio::test]
async fn there_are_no_zeros_near_the_disk_reserve() {
    let Some(dir) = on_disk() else { return };
    let mut log = Log::of_version(10, dir).await;
    assert!(log.node.storage.state.clone().maintain(u64::MAX).now_or_never().is_none());
    assert_eq!(log.write(SMALL).await, 0);
}

#[tokio::test]
async fn there_are_no_zeros_on_other_file_systems() {
    let Ok(dir) = tempfile::tempdir_in("/dev/shm") else {
        return report_skip("/dev/shm is not writable");
    };
    assert_eq!(Log::of_version(10, dir).await.write(SMALL).await, 0);
}

#[tokio::test]
async fn a_failure_to_write_zeros_does_not_stop_the_log() {
    let Some(dir) = on_disk() else { return };
    let mut log = Log::of_version(10, dir).await;
    // RocksDB writes no such leading zero. With one of its names, the removal would count as a lost
    // file, and the log would move to a new file at some point of the last write.
    let unwritable = newest(log.dir.path()).with_file_name("0999999.log");
    fs::create_dir(&unwritable).unwrap();
    for _ in 0..70 {
        log.node.storage.log.sync().await.unwrap();
    }
    fs::remove_dir(unwritable).unwrap();
    assert_eq!(zeros(&log.dir), 0);
    assert!(log.write(SMALL).await > 0);
}

#[tokio::test]
async fn a_scrub_replaces_a_file_with_zeros_and_the_next_file_gets_zeros_too() {
    let Some(dir) = on_disk() else { return };
    let mut log = Log::of_version(10, dir).await;
    assert!(log.write(SMALL).await > 0);
    let old = newest(log.dir.path());
    log.node.apply(log.entries.clone()).await.unwrap();
    log.node.storage.state.scrub().await.unwrap();
    assert!(!old.exists());
    assert!(log.write(SMALL).await > 0);
}
