//! A store with more records than its caches hold, in RocksDB.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::{TempDir, tempdir};
use tenure_state_machine::{ClusterVersion, Command, Extend, State, Token};
use tokio::time::{interval, timeout};

use super::filled::{DAY_MS, Filled, acquire, alike, name, noise};
use crate::disk::{Cached, Family, Layout};
use crate::{Disk, Page, StateStats};

/// With this reserve every disk counts as full.
const FULL: u64 = u64::MAX;

async fn of_version(version: u16) -> (TempDir, Filled) {
    let path = tempdir().unwrap();
    let mut filled = Filled::open(&Disk::real(), path.path()).await;
    filled.commit(vec![Command::SetVersion(ClusterVersion(version))]).await;
    filled.state().extend_catalog().unwrap();
    (path, filled)
}

async fn maintain_until(filled: &Filled, reserve: u64, is_done: impl Fn(StateStats) -> bool) {
    let stats = || filled.state().stats(0).unwrap();
    let done = async {
        let mut looks = interval(Duration::from_millis(50));
        while !is_done(stats()) {
            looks.tick().await;
        }
    };
    tokio::select! {
        () = filled.state().maintain(reserve) => unreachable!(),
        done = timeout(Duration::from_secs(90), done) => assert!(done.is_ok(), "{:?}", stats()),
    }
}

pub(super) fn files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn has_blobs(filled: &Filled) -> bool {
    files(&filled.dir).iter().any(|file| file.extension().is_some_and(|kind| kind == "blob"))
}

fn assert_result(filled: &Filled, number: u64, result: &[u8]) {
    let record = filled.state().read(&name(number)).unwrap().0.unwrap();
    let State::Complete { payload: Some(payload), .. } = &record.state else { panic!() };
    assert!(payload.body() == result, "record {number}");
}

#[tokio::test]
async fn an_older_store_is_packed_and_indexed_only_when_the_version_is_raised() {
    let (_path, mut filled) = of_version(6).await;
    for first in [0, 5000] {
        filled.store(first..first + 5000, DAY_MS, alike).await;
        filled.settle().await;
    }
    filled.commit(vec![acquire(10_000, DAY_MS)]).await;
    let before = filled.state().stats(0).unwrap();
    assert!(before.leases.is_none() && before.disk_bytes > 6_000_000, "{before:?}");

    filled.commit(vec![Command::SetVersion(ClusterVersion(7))]).await;
    filled.state().extend_catalog().unwrap();
    let filled = filled.reopen(&Disk::real()).await;
    maintain_until(&filled, 0, |stats| !has_blobs(&filled) && stats.disk_bytes < 3_000_000).await;
    let stats = filled.state().stats(10).unwrap();
    assert_eq!((stats.records, stats.leases), (10_001, Some((1, 1))));
    let page = Page { prefix: b"", after: None, limit: 9, looked_at: 2 };
    let (leases, more, _) = filled.state().list_in_progress(page, |_, _| true).unwrap();
    assert_eq!((&leases[0].0, more), (&name(10_000), None));
    (0..10_000).for_each(|number| assert_result(&filled, number, &alike(number)));
}

#[tokio::test]
async fn a_full_disk_gets_back_the_space_of_expired_records_and_of_their_log() {
    for (version, bytes) in [(7, 1000), (7, 4000), (6, 1000)] {
        let (_path, mut filled) = of_version(version).await;
        // Each file has records of both kinds.
        for first in [0, 2000, 4000] {
            filled.store(first..first + 200, DAY_MS, noise(bytes)).await;
            filled.store(first + 200..first + 2000, 1000, noise(bytes)).await;
            filled.settle().await;
        }
        filled.purge_after(1000).await;
        let filled = filled.reopen(&Disk::real()).await;
        let log = || files(&filled.dir.join("log")).into_iter().flat_map(fs::metadata);
        let is_free = |stats: StateStats| {
            stats.disk_bytes < 900 * bytes as u64
                && log().map(|file| file.len()).sum::<u64>() < 1_000_000
        };
        maintain_until(&filled, FULL, is_free).await;
        for number in (0..6000).filter(|number| number % 2000 < 200) {
            assert_result(&filled, number, &noise(bytes)(number));
        }
    }
}

#[tokio::test]
async fn an_idle_full_disk_gets_back_the_blob_files_of_erased_results() {
    for (count, bytes) in [(20, 1_000_000), (1000, 16_000)] {
        let (_path, mut filled) = of_version(8).await;
        for first in [0, count / 2] {
            filled.store(first..first + count / 2, DAY_MS, noise(bytes)).await;
            filled.settle().await;
        }
        filled.erase(1..count).await;
        let blob_bytes = || -> u64 {
            let mut blobs = files(&filled.dir);
            blobs.retain(|file| file.extension().is_some_and(|kind| kind == "blob"));
            blobs.retain(|file| !file.starts_with(filled.dir.join("log")));
            blobs.iter().flat_map(fs::metadata).map(|file| file.len()).sum()
        };
        maintain_until(&filled, FULL, |_| blob_bytes() < 3_000_000).await;
        assert_result(&filled, 0, &noise(bytes)(0));
    }
}

#[tokio::test]
async fn a_purge_removes_unfinished_records_without_reading_them() {
    let (_path, mut filled) = of_version(7).await;
    filled.store(0..5, 1000, alike).await;
    filled.commit(vec![acquire(5, 1000), acquire(6, 1000), acquire(7, DAY_MS)]).await;
    let mut filled = filled.reopen(&Disk::real()).await;
    filled.purge_after(1000).await;
    let stats = filled.state().stats(1000).unwrap();
    assert_eq!(stats.cache_misses, 0);
    assert_eq!((stats.records, stats.leases), (1, Some((1, 1))));
}

#[tokio::test]
async fn expired_leases_are_counted_through_every_change() {
    let (_path, mut filled) = of_version(7).await;
    let at = |filled: &Filled, ms| filled.state().stats(ms).unwrap().leases.unwrap();
    filled.commit((0..4).map(|number| acquire(number, 1000)).collect()).await;
    assert_eq!([9, 10, 999, 1000].map(|ms| at(&filled, ms)), [(4, 0), (4, 4), (4, 4), (4, 0)]);
    let token = Token::new(1).unwrap();
    let extend = Extend { name: name(0), token, lease_ms: 50, not_after_ms: None };
    filled.commit(vec![Command::Extend(extend), acquire(4, DAY_MS)]).await;
    filled.erase(1..2).await;
    assert_eq!([9, 10, 50].map(|ms| at(&filled, ms)), [(4, 0), (4, 3), (4, 4)]);
    filled.purge_after(20).await;
    filled.store(5..6, DAY_MS, alike).await;
    for _ in 0..2 {
        assert_eq!([0, 49, 50, 1000].map(|ms| at(&filled, ms).1), [3, 3, 4, 1]);
        filled = filled.reopen(&Disk::real()).await;
    }
}

/// If a miss of the cache looked like a missing record, its action would run again.
#[tokio::test]
async fn without_the_disk_a_stored_record_is_never_absent_or_outdated() {
    for version in [6, 7] {
        let (path, mut filled) = of_version(version).await;
        for bytes in [10, 3000, 500, 20, 100] {
            filled.erase(0..300).await;
            let first = bytes as u64 * 1000;
            filled.store(first..first + 2000, DAY_MS, noise(bytes)).await;
            filled.store(0..300, DAY_MS, noise(bytes)).await;
            filled.settle().await;
        }
        filled.state().scrub().await.unwrap();
        filled.erase(0..300).await;
        filled.store(0..300, DAY_MS, noise(7)).await;
        filled.settle().await;
        drop(filled);
        for memory in [0, 100_000, 1 << 30] {
            let disk = Disk::real_within(80, memory).files();
            let db = disk.open(&path.path().join("state/1"), Layout::State).unwrap();
            let names = Vec::from_iter((0..300).flat_map(|n| [n, 3_000_000 + n]).map(name));
            let mut unknown = 0;
            for key in names.iter().map(|name| name.as_stored()) {
                let cached = db.cached(key);
                let stored = Cached::Value(db.get(Family::Records, key).unwrap().unwrap());
                unknown += usize::from(cached == Cached::Unknown);
                assert!([stored, Cached::Unknown].contains(&cached));
            }
            assert!(unknown >= 300, "{unknown}");
        }
    }
}

/// Whether a file has the bytes, as they are or in an LZ4 block. Those have no magic number, so this
/// decodes from each position at which a table's block or a blob could begin.
fn contains(file: &Path, secrets: &[Vec<u8>]) -> bool {
    let Ok(bytes) = fs::read(file) else { return false };
    let has = |bytes: &[u8]| secrets.iter().any(|it| bytes.windows(it.len()).any(|w| w == it));
    let is_data = crate::disk::compactor::is_data(file.to_str().unwrap());
    has(&bytes) || is_data && (0..bytes.len()).any(|start| has(&decode_lz4(&bytes[start..])))
}

/// As much as decodes: the end of the block is not known.
fn decode_lz4(bytes: &[u8]) -> Vec<u8> {
    let (mut input, mut output) = (bytes.iter().copied(), Vec::new());
    let length = |nibble: u8, input: &mut dyn Iterator<Item = u8>| {
        let (mut length, mut goes_on) = (usize::from(nibble), nibble == 15);
        while let Some(more) = goes_on.then(|| input.next()).flatten() {
            (length, goes_on) = (length + usize::from(more), more == 255);
        }
        length
    };
    while let Some(token) = input.next() {
        let literals = length(token >> 4, &mut input);
        output.extend(input.by_ref().take(literals));
        let back = usize::from(u16::from_le_bytes([(); 2].map(|()| input.next().unwrap_or(0))));
        if back == 0 || back > output.len() {
            break;
        }
        (0..length(token & 15, &mut input) + 4)
            .for_each(|_| output.push(output[output.len() - back]));
    }
    output
}

#[tokio::test]
async fn a_scrub_leaves_no_erased_byte_even_in_compressed_blocks() {
    // No file has such a text as it is, once it is compressed.
    let (small, large) = (b"small secret".repeat(9), b"large secret".repeat(9));
    let (_path, mut filled) = of_version(7).await;
    filled.store(0..1, DAY_MS, |_| small.clone()).await;
    filled.store(1..2, DAY_MS, |_| large.repeat(40)).await;
    filled.commit(vec![acquire(2, DAY_MS)]).await;
    filled.store(3..40, DAY_MS, alike).await;
    filled.store(40..42, DAY_MS, noise(3000)).await;
    filled.settle().await;
    filled.erase(0..3).await;
    filled.settle().await;
    // Tables leave out the beginning that a key shares with the one before it.
    let keys = (0..3).map(|number| name(number).key().as_bytes()[8..].to_vec());
    let secrets = Vec::from_iter([small, large].into_iter().chain(keys));
    for secret in secrets.chunks(1) {
        assert!(files(&filled.dir.join("state")).iter().any(|file| contains(file, secret)));
    }
    filled.state().scrub().await.unwrap();
    assert_eq!(files(&filled.dir).into_iter().find(|file| contains(file, &secrets)), None);
    assert_result(&filled, 41, &noise(3000)(41));
}

/// RocksDB keeps a blob file without a footer, as a crash during a flush leaves it.
#[tokio::test]
async fn an_unfinished_blob_file_is_removed_at_the_start() {
    let (path, mut filled) = of_version(7).await;
    filled.store(0..4, DAY_MS, noise(3000)).await;
    filled.settle().await;
    drop(filled);
    let blob = a_blob(path.path());
    let bytes = fs::read(&blob).unwrap();
    let unfinished = ["000002.blob", "000900.blob"].map(|file| blob.with_file_name(file));
    unfinished.iter().for_each(|file| fs::write(file, &bytes[..bytes.len() - 40]).unwrap());

    let mut filled = Filled::open(&Disk::real(), path.path()).await;
    assert!(blob.exists() && !unfinished.iter().any(|file| file.exists()));
    filled.erase(0..1).await;
    filled.settle().await;
    filled.state().scrub().await.unwrap();
    let secret = [noise(3000)(0)];
    assert_eq!(files(path.path()).into_iter().find(|file| contains(file, &secret)), None);
    assert_result(&filled, 3, &noise(3000)(3));
}

fn a_blob(dir: &Path) -> PathBuf {
    let mut all = files(&dir.join("state")).into_iter();
    all.find(|file| file.extension().is_some_and(|kind| kind == "blob")).unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_scrub_that_cannot_remove_a_file_fails_and_names_it() {
    for stray in ["state/1/000900.blob", "snapshots/1-1-99"] {
        let (path, mut filled) = of_version(7).await;
        filled.store(0..4, DAY_MS, noise(3000)).await;
        filled.settle().await;
        fs::write(path.path().join(stray), "x").unwrap();
        let state = filled.state();
        let error = state.scrub().await.unwrap_err().to_string();
        assert!(error.contains(stray), "{error}");
        fs::remove_file(path.path().join(stray)).unwrap();
        fs::create_dir(path.path().join("state/lost+found")).unwrap();
        state.scrub().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_scrub_waits_for_a_backup_however_long_it_takes() {
    let disk = Disk::simulated(&crate::SimulatedDisk::default());
    let mut filled = Filled::open(&disk, "node".as_ref()).await;
    filled.store(0..4, DAY_MS, noise(3000)).await;
    let (state, in_use) = (filled.state(), filled.node.build().await.unwrap());
    let mut scrub = std::pin::pin!(state.scrub());
    assert!(timeout(Duration::from_secs(100), &mut scrub).await.is_err());
    drop(in_use);
    scrub.await.unwrap();
}

/// Reads that are counted run in the pool, and not on a thread of the runtime.
#[tokio::test]
async fn apply_counts_each_record_that_it_reads_from_disk() {
    let (_path, mut filled) = of_version(7).await;
    filled.store(0..2000, DAY_MS, noise(1000)).await;
    let mut filled = filled.reopen(&Disk::real()).await;
    // This loads the filter and the index, and one data block.
    assert_result(&filled, 0, &noise(1000)(0));
    filled.erase(1..201).await;
    let misses = filled.state().stats(0).unwrap().cache_misses;
    assert!(misses > 180, "{misses}");
}

#[tokio::test]
async fn the_space_of_records_that_expire_unfinished_is_reclaimed() {
    let (_path, mut filled) = of_version(7).await;
    for first in (0..12_000).step_by(1000) {
        filled.commit((first..first + 1000).map(|number| acquire(number, 1000)).collect()).await;
    }
    filled.settle().await;
    filled.purge_after(1000).await;
    let filled = filled.reopen(&Disk::real()).await;
    let stats = filled.state().stats(0).unwrap();
    assert!(stats.disk_bytes > 1_500_000 && stats.live_bytes < 100_000, "{stats:?}");
    maintain_until(&filled, FULL, |stats| stats.disk_bytes < 100_000).await;
}

#[tokio::test]
async fn a_file_that_cannot_be_read_in_two_runs_is_damage() {
    let (path, mut filled) = of_version(7).await;
    filled.store(0..2, DAY_MS, noise(3000)).await;
    filled.settle().await;
    drop(filled);
    // A directory can be opened, but each read of it fails.
    let blob = a_blob(path.path());
    fs::remove_file(&blob).unwrap();
    fs::create_dir(&blob).unwrap();
    (0..9).for_each(|file| fs::write(blob.join(file.to_string()), "").unwrap());
    for is_damage in [false, true] {
        let filled = Filled::open(&Disk::real(), path.path()).await;
        for number in 0..2 {
            let error = filled.state().read(&name(number)).unwrap_err();
            assert_ne!(error.kind(), std::io::ErrorKind::InvalidData, "{error}");
        }
        assert_eq!(Disk::real().known_damage(path.path()).is_some(), is_damage);
    }
}
