//! The space that the log takes: compressed entries, and purged ones.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use tenure_state_machine::{ClusterVersion, Command, Entry};
use tokio::time::{interval, timeout};

use super::aged::files;
use super::filled::{DAY_MS, Filled, noise};
use super::generate::{blank, log_id, normal};
use super::log::large;
use super::node::{Node, dir};
use crate::disk::{Batch, Disk as _, Durability, Family, Layout};
use crate::{Disk, LogEntry, SimulatedDisk};

fn raise(index: u64, version: u16) -> LogEntry {
    let commands = vec![Command::SetVersion(ClusterVersion(version))];
    normal(1, index, Entry { stamp_ms: 1, commands })
}

fn stored(disk: &SimulatedDisk, index: u64) -> Vec<u8> {
    let db = disk.open(&dir().join("log"), Layout::Log).unwrap();
    db.get(Family::Logs, &index.to_be_bytes()).unwrap().unwrap()
}

fn store(disk: &SimulatedDisk, index: u64, value: Vec<u8>) {
    let mut batch = Batch::default();
    batch.put(Family::Logs, index.to_be_bytes(), value);
    disk.open(&dir().join("log"), Layout::Log).unwrap().write(batch, Durability::Synced).unwrap();
}

async fn disk_with(entries: &[LogEntry]) -> SimulatedDisk {
    let disk = SimulatedDisk::default();
    let node = Node::open(&disk).unwrap();
    for entry in entries {
        node.append(vec![entry.clone()]).await.unwrap();
    }
    disk
}

#[tokio::test]
async fn large_entries_are_compressed_only_after_the_raise_to_version_8() {
    let entries = [raise(0, 7), large(1, 9000), raise(2, 8), large(3, 9000), large(4, 3000)];
    let disk = disk_with(&entries).await;
    let sizes = [1, 3, 4].map(|index| stored(&disk, index).len() / 1000);
    assert_eq!(sizes, [9, 0, 3]);
    assert_eq!(Node::open(&disk).unwrap().entries(0, 9).await.unwrap(), entries);
}

#[tokio::test]
async fn an_older_build_can_read_what_follows_a_truncated_raise() {
    let disk = disk_with(&[raise(0, 7), raise(1, 8), large(2, 9000)]).await;
    let node = Node::open(&disk).unwrap();
    node.storage.log.clone().truncate_after(Some(log_id(1, 0))).await.unwrap();
    node.append(vec![large(1, 9000)]).await.unwrap();
    drop(node);
    assert!(stored(&disk, 1).len() > 9000);
}

/// Retention counts bytes before compression, and a restart must not change that.
#[tokio::test]
async fn a_compressed_entry_keeps_its_weight_after_a_restart() {
    let entries = [raise(0, 8)].into_iter().chain((1..20).map(|index| large(index, 1_000_000)));
    let disk = disk_with(&Vec::from_iter(entries)).await;
    let on_disk: usize = (1..20).map(|index| stored(&disk, index).len()).sum();
    assert!(on_disk < 1_000_000, "the entries are not compressed: {on_disk} bytes");
    assert!(Node::open(&disk).unwrap().storage.log.bytes_after(0) > 10_000_000);
}

#[tokio::test]
async fn each_flipped_byte_of_a_compressed_entry_is_found() {
    let disk = disk_with(&[raise(0, 8), large(1, 9000)]).await;
    let whole = stored(&disk, 1);
    assert!(whole.len() < 1000, "the entry is not compressed: {} bytes", whole.len());
    for position in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[position] ^= 2;
        store(&disk, 1, damaged);
        assert!(Node::open(&disk).is_err(), "byte {position}");
    }
}

/// Another release of LZ4 may write other bytes, so this form is not in a golden file.
#[tokio::test]
async fn a_compressed_entry_of_version_8_stays_readable() {
    const HEX: &str = "0372420c5501000000000000000100000000000000d81300004b000000000000002201000100\
        080800080c00000200001000100409000002003001736b1000010200410100881309002f0070\
        0100ffffffffffffffffffffffffffffffffffffff8790000000000000000000";
    let disk = disk_with(&[raise(0, 8), blank(1, 1)]).await;
    let byte = |at| u8::from_str_radix(&HEX[at..at + 2], 16).unwrap();
    store(&disk, 1, (0..HEX.len()).step_by(2).map(byte).collect());
    assert_eq!(Node::open(&disk).unwrap().entries(1, 2).await.unwrap(), [large(1, 5000)]);
}

#[tokio::test]
async fn a_purge_deletes_whole_tables_and_rewrites_none() {
    let path = tempfile::tempdir().unwrap();
    let mut filled = Filled::open(&Disk::real(), path.path()).await;
    let tables = || -> BTreeSet<PathBuf> {
        let mut files = files(&path.path().join("log"));
        let is_large = |file: &PathBuf| file.metadata().is_ok_and(|it| it.len() > 100_000);
        files.retain(|file| file.extension().is_some_and(|kind| kind == "sst") && is_large(file));
        files.into_iter().collect()
    };
    let mut log = filled.node.storage.log.clone();
    for first in (0..400).step_by(50) {
        filled.store(first..first + 50, DAY_MS, noise(3000)).await;
        // The entries 0 and 1 fill the first table, and so on.
        if first % 100 == 50 {
            log.compactor().unwrap().flush().unwrap();
        }
    }
    let before = tables();
    assert_eq!(before.len(), 4);
    filled.node.build().await.unwrap();
    log.purge(log_id(1, 4)).await.unwrap();
    log.compactor().unwrap().flush().unwrap();
    let kept: BTreeSet<_> = before.into_iter().skip(2).collect();
    let dropped = async {
        let mut looks = interval(Duration::from_millis(10));
        while tables() != kept {
            looks.tick().await;
            log.drop_purged_tables().await.unwrap();
        }
    };
    assert!(timeout(Duration::from_secs(60), dropped).await.is_ok(), "{:?}", tables());
    drop((log, filled));
    let node = Node::open_at(&Disk::real(), path.path()).unwrap();
    assert_eq!(node.storage.log.bounds(), (5, 7));
    assert_eq!(node.entries(0, 9).await.unwrap().len(), 3);
}
