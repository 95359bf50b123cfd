//! RocksDB compared with the state in memory, under random compactions, crashes and snapshots.

use std::fs;
use std::path::Path;

use openraft::storage::RaftLogStorage as _;
use rand::RngExt as _;
use tempfile::{TempDir, tempdir};

use super::aged::files;
use super::generate::{Entries, Failing, rng};
use super::log::large;
use super::node::Node;
use super::reference::Reference;
use super::state::assert_reads;
use crate::Disk;

fn open(dir: TempDir) -> (Node, TempDir) {
    (Node::open_at(&Disk::real(), dir.path()).unwrap(), dir)
}

/// What a kill leaves: the files of an open directory, at a moment when none of them changes.
fn crash_image(dir: &Path) -> TempDir {
    let sizes = || {
        let size = |file| Some((fs::metadata(&file).ok()?.len(), file));
        Vec::from_iter(files(dir).into_iter().filter_map(size))
    };
    loop {
        let (image, before) = (tempdir().unwrap(), sizes());
        let is_copied = before.iter().all(|(_, file)| {
            let to = image.path().join(file.strip_prefix(dir).unwrap());
            fs::create_dir_all(to.parent().unwrap()).and_then(|()| fs::copy(file, to)).is_ok()
        });
        if is_copied && sizes() == before {
            return image;
        }
    }
}

async fn churn(seed: u64) {
    let _seed = Failing(format!("seed {seed}"));
    let (mut rng, mut draw) = (rng(seed), Entries::new(seed));
    let (mut live, mut reference, mut next) = (open(tempdir().unwrap()), Reference::default(), 0);
    for _ in 0..30 {
        let (node, dir) = &live;
        let end = next + rng.random_range(1..30);
        let mut entries = Vec::from_iter((next..end).map(|index| draw.next(1, index)));
        entries.push(large(end, rng.random_range(0..9000)));
        next = end + 1;
        entries.iter().for_each(|entry| reference.apply(entry));
        node.append(entries.clone()).await.unwrap();
        node.apply(entries).await.unwrap();
        let last = reference.applied.unwrap();
        match rng.random_range(0..10) {
            0..2 => {
                node.build().await.unwrap();
                node.storage.log.clone().purge(last).await.unwrap();
                node.storage.log.compactor().unwrap().flush().unwrap();
                node.storage.log.drop_purged_tables().await.unwrap();
            }
            2 => node.storage.state.scrub().await.unwrap(),
            3..5 => {
                let restarted = open(crash_image(dir.path()));
                let first = restarted.0.start().await.unwrap().map_or(0, |id| id.index + 1);
                restarted.0.apply(restarted.0.entries(first, next).await.unwrap()).await.unwrap();
                drop(std::mem::replace(&mut live, restarted));
            }
            5 => {
                let joined = open(tempdir().unwrap());
                let snapshot = joined.0.receive(&node.build().await.unwrap()).unwrap();
                joined.0.install(snapshot).await.unwrap();
                joined.0.storage.log.clone().purge(last).await.unwrap();
                drop(std::mem::replace(&mut live, joined));
            }
            _ => {}
        }
        assert_reads(&live.0, &reference);
    }
    let (state, snapshot) = (&live.0.storage.state, live.0.build().await.unwrap());
    state
        .read_snapshot(&snapshot, |db, _| {
            reference.assert_is(db);
            Ok(())
        })
        .unwrap();
    assert_eq!(state.hash(&snapshot).unwrap().2, reference.hash());
}

#[tokio::test]
async fn the_state_does_not_depend_on_compactions_crashes_or_snapshots() {
    for seed in 0..3 {
        churn(seed).await;
    }
}
