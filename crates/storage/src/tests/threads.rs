//! Concurrent use of RocksDB by real threads. A node applies, purges and installs snapshots.
//! Meanwhile other threads list its records, build and hash snapshots, and search for due records.
//! Random pauses before and after each call of the disk give them many different orders.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ThreadId};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::IteratorRandom;
use tenure_state_machine::{Command, Entry, EraseMany, Name, Purge, Record};

use super::generate::{Entries, Failing, Rng, normal, rng};
use super::node::Node;
use super::reference::Reference;
use crate::disk::{self, Batch, Database, Durability, Family, Layout, Visit};
use crate::{Disk, LogEntry, Page, Snapshot};

const ENTRIES: u64 = 600;

/// The thread of each read of many keys, in the order of the reads.
type Readers = Arc<Mutex<Vec<ThreadId>>>;

/// A disk with random pauses.
#[derive(Debug)]
struct Slow(Arc<dyn disk::Disk>, Readers);

#[derive(Debug)]
struct SlowDatabase(Arc<dyn Database>, Readers);

/// Runs `call` between two random pauses.
fn slowly<T>(call: impl FnOnce() -> T) -> T {
    let pause = || match rand::random_range(0..4) {
        0 => thread::sleep(Duration::from_micros(rand::random_range(0..500))),
        1 => thread::yield_now(),
        _ => {}
    };
    pause();
    let done = call();
    pause();
    done
}

impl disk::Disk for Slow {
    fn lock(&self, dir: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.0.lock(dir)
    }
    fn open(&self, dir: &Path, layout: Layout) -> io::Result<Arc<dyn Database>> {
        slowly(|| Ok(Arc::new(SlowDatabase(self.0.open(dir, layout)?, Arc::clone(&self.1))) as _))
    }
    fn open_checkpoint(&self, dir: &Path, layout: Layout) -> io::Result<Arc<dyn Database>> {
        self.0.open_checkpoint(dir, layout)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.0.list(dir)
    }
    fn size(&self, file: &Path) -> io::Result<u64> {
        self.0.size(file)
    }
    fn read(&self, file: &Path, offset: u64, length: usize) -> io::Result<Vec<u8>> {
        self.0.read(file, offset, length)
    }
    fn append(&self, file: &Path, bytes: &[u8]) -> io::Result<()> {
        self.0.append(file, bytes)
    }
    fn sync_all(&self, dir: &Path) -> io::Result<()> {
        self.0.sync_all(dir)
    }
    fn copy_checkpoint(&self, from: &Path, to: &Path) -> io::Result<()> {
        slowly(|| self.0.copy_checkpoint(from, to))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        slowly(|| self.0.rename(from, to))
    }
    fn remove(&self, dir: &Path) -> io::Result<()> {
        slowly(|| self.0.remove(dir))
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.0.free_bytes(dir)
    }
}

impl Database for SlowDatabase {
    fn get(&self, family: Family, key: &[u8]) -> io::Result<Option<Vec<u8>>> {
        slowly(|| self.0.get(family, key))
    }
    fn get_all(&self, family: Family, keys: &[&[u8]]) -> io::Result<Vec<Option<Vec<u8>>>> {
        self.1.lock().push(thread::current().id());
        slowly(|| self.0.get_all(family, keys))
    }
    fn scan_as_of(
        &self,
        family: Family,
        from: &[u8],
        pinned: &mut dyn FnMut(),
        visit: Visit<'_>,
    ) -> io::Result<()> {
        let mut visit = |key: &[u8], value: &[u8]| slowly(|| visit(key, value));
        slowly(|| self.0.scan_as_of(family, from, pinned, &mut visit))
    }
    fn write(&self, batch: Batch, durability: Durability) -> io::Result<()> {
        slowly(|| self.0.write(batch, durability))
    }
    fn checkpoint(&self, to: &Path) -> io::Result<()> {
        slowly(|| self.0.checkpoint(to))
    }
    fn check(&self) -> io::Result<()> {
        self.0.check()
    }
}

/// The log that the cluster agrees on, and snapshots of it.
struct Cluster {
    entries: Vec<LogEntry>,
    snapshots: Vec<Arc<Snapshot>>,
}

impl Cluster {
    async fn new(seed: u64, dir: &Path) -> Self {
        let mut draw = Entries::new(seed);
        let entries: Vec<_> = (0..ENTRIES).map(|index| draw.next(1, index)).collect();
        let leader = Node::open_at(&Disk::real(), dir).unwrap();
        let mut snapshots = Vec::new();
        for some in entries.chunks(60) {
            leader.apply(some.to_vec()).await.unwrap();
            snapshots.push(leader.build().await.unwrap());
        }
        Self { entries, snapshots }
    }

    /// The state after the entry at `index`.
    fn state_at(&self, index: u64) -> Reference {
        Reference::of(&self.entries[..=usize::try_from(index).unwrap()])
    }
}

/// One after the other, as openraft does it.
async fn apply_and_install(node: &Node, cluster: &Cluster, mut rng: Rng) {
    let index = |snapshot: &Arc<Snapshot>| usize::try_from(snapshot.index()).unwrap();
    let mut next = 1;
    while next < cluster.entries.len() {
        let later = cluster.snapshots.iter().filter(|snapshot| index(snapshot) >= next);
        if let Some(snapshot) = later.choose(&mut rng).filter(|_| rng.random_ratio(1, 25)) {
            node.install(node.receive(snapshot).unwrap()).await.unwrap();
            next = index(snapshot) + 1;
        } else {
            let end = (next + rng.random_range(1..8)).min(cluster.entries.len());
            node.apply(cluster.entries[next..end].to_vec()).await.unwrap();
            next = end;
        }
    }
}

/// Stops the other threads, even if the test panics.
struct Stop(Arc<AtomicBool>);

impl Drop for Stop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// SA3: the listed records are exactly those of the returned position.
fn list(node: &Node, cluster: &Cluster) {
    let page = Page { prefix: b"", after: None, limit: 1000, looked_at: 1000 };
    let (records, more, at) = node.storage.state.list(page, |_, _| true).unwrap();
    let reference = cluster.state_at(at.index);
    let expected = reference.store.records().map(|(name, record)| (name.clone(), record.clone()));
    assert!(more.is_none());
    let records: BTreeMap<Name, Record> = records.into_iter().collect();
    assert_eq!(records, expected.collect(), "at {at:?}");
}

fn hash(node: &Node, cluster: &Cluster, snapshot: &Snapshot) {
    let (index, _, hash) = node.storage.state.hash(snapshot).unwrap();
    assert_eq!(hash, cluster.state_at(index).hash(), "at {index}");
}

async fn run_seed(seed: u64) {
    let _seed = Failing(format!("seed {seed}"));
    let path = tempfile::tempdir().unwrap();
    let cluster = Arc::new(Cluster::new(seed, &path.path().join("1")).await);
    let slow = Disk::of(Arc::new(Slow(Disk::real().files(), Readers::default())));
    let node = Arc::new(Node::open_at(&slow, &path.path().join("2")).unwrap());
    node.apply(cluster.entries[..1].to_vec()).await.unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let runtime = tokio::runtime::Handle::current();
    let others: [fn(&Node, &Cluster, &tokio::runtime::Handle); 3] = [
        |node, cluster, _| list(node, cluster),
        |node, cluster, runtime| hash(node, cluster, &runtime.block_on(node.build()).unwrap()),
        |node, _, _| {
            node.storage.state.first_deadline_ms().unwrap();
            node.storage.state.count_due(u64::MAX, 100).unwrap();
        },
    ];
    let others = others.map(|work| {
        let (node, cluster, done) = (Arc::clone(&node), Arc::clone(&cluster), Arc::clone(&done));
        let runtime = runtime.clone();
        tokio::task::spawn_blocking(move || {
            while !done.load(Ordering::Relaxed) {
                work(&node, &cluster, &runtime);
            }
        })
    });
    let stop = Stop(done);
    apply_and_install(&node, &cluster, rng(seed)).await;
    drop(stop);
    for other in others {
        other.await.unwrap();
    }
    list(&node, &cluster);
    // All remaining records are due now, and the purge must delete all of them.
    let purge = Command::Purge(Purge { limit: 10_000, not_after_ms: None });
    let purge = normal(1, ENTRIES, Entry { stamp_ms: u64::MAX / 2, commands: vec![purge] });
    node.apply(vec![purge]).await.unwrap();
    let page = Page { prefix: b"", after: None, limit: 1000, looked_at: 1000 };
    assert_eq!(node.storage.state.list(page, |_, _| true).unwrap().0, []);
    assert_eq!(node.storage.fail.reason(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_stays_correct_under_concurrent_use() {
    for seed in 0..5 {
        run_seed(seed).await;
    }
}

#[tokio::test]
async fn a_follower_first_reads_the_records_of_an_erase_outside_the_runtime() {
    let (path, readers) = (tempfile::tempdir().unwrap(), Readers::default());
    let slow = Disk::of(Arc::new(Slow(Disk::real().files(), Arc::clone(&readers))));
    let node = Node::open_at(&slow, path.path()).unwrap();
    let names = vec![Name::new("scope", "old").unwrap()];
    let erase = EraseMany { names, through: 1, in_progress: false, not_after_ms: None };
    let entry = Entry { stamp_ms: 1, commands: vec![Command::EraseMany(erase)] };
    node.apply(vec![normal(1, 0, entry)]).await.unwrap();
    assert_ne!(*readers.lock().first().unwrap(), thread::current().id());
}
