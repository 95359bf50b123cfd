//! Concurrent use of RocksDB by real threads. A node applies, purges and installs snapshots.
//! Meanwhile other threads list its records, build and hash snapshots, and search for due records.
//! Random pauses before and after each call of the disk give them many different orders.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt;
use rand::seq::IteratorRandom;
use tenure_state_machine::{Command, Entry, Name, Purge, Record};
use tokio::sync::oneshot;

use super::filled::{DAY_MS, Filled, name, noise};
use super::generate::{Entries, Failing, Rng, normal, rng};
use super::node::Node;
use super::reference::Reference;
use crate::disk::{self, Batch, Database, Durability, Family, Layout, Visit};
use crate::{Disk, LogEntry, Page, Snapshot};

const ENTRIES: u64 = 600;

/// Holds up the next read of a record, when it has its value: says so, and waits for the answer.
type Stall = Arc<Mutex<Option<(oneshot::Sender<()>, oneshot::Receiver<()>)>>>;

/// A disk with random pauses.
#[derive(Debug)]
struct Slow(Arc<dyn disk::Disk>, Stall);

#[derive(Debug)]
struct SlowDatabase(Arc<dyn Database>, Stall);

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
        let value = slowly(|| self.0.get(family, key));
        let stall = self.1.lock().take_if(|_| family == Family::Records);
        if let Some((stalled, resumed)) = stall {
            stalled.send(()).unwrap();
            // This panics on a thread of the runtime.
            resumed.blocking_recv().unwrap();
        }
        value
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

/// The listed records are exactly those of the returned position.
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
    let slow = Disk::of(Arc::new(Slow(Disk::real().files(), Stall::default())));
    let node = Arc::new(Node::open_at(&slow, &path.path().join("2")).unwrap());
    node.apply(cluster.entries[..1].to_vec()).await.unwrap();
    let done = Arc::new(AtomicBool::new(false));
    let runtime = tokio::runtime::Handle::current();
    let others: [fn(&Node, &Cluster, &tokio::runtime::Handle); 3] = [
        |node, cluster, _| list(node, cluster),
        |node, cluster, runtime| hash(node, cluster, &runtime.block_on(node.build()).unwrap()),
        |node, _, _| {
            node.storage.state.first_deadline_ms().unwrap();
            node.storage.state.extend_catalog().unwrap();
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
    (0..2).for_each(|_| node.storage.state.extend_catalog().unwrap());
    let stats = node.storage.state.stats(0).unwrap();
    assert_eq!((stats.records, stats.leases), (0, Some((0, 0))));
    assert_eq!(node.storage.fail.reason(), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_stays_correct_under_concurrent_use() {
    for seed in 0..5 {
        run_seed(seed).await;
    }
}

/// A node whose record 0 is on disk only, and whose next read of a record stalls.
async fn stalling(path: &Path) -> (Filled, oneshot::Receiver<()>, oneshot::Sender<()>) {
    let stall = Stall::default();
    let disk = Disk::of(Arc::new(Slow(Disk::real().files(), Arc::clone(&stall))));
    let mut filled = Filled::open(&disk, path).await;
    filled.store(0..1, DAY_MS, noise(10)).await;
    let filled = filled.reopen(&disk).await;
    let ((stalled, is_stalled), (resume, resumed)) = (oneshot::channel(), oneshot::channel());
    *stall.lock() = Some((stalled, resumed));
    (filled, is_stalled, resume)
}

/// With 30 MB of later results, the erase has left memory when the read returns.
#[tokio::test]
async fn a_read_in_flight_neither_blocks_apply_nor_undoes_an_erase() {
    for later in [0, 60] {
        let path = tempfile::tempdir().unwrap();
        let (mut filled, is_stalled, resume) = stalling(path.path()).await;
        let state = filled.state();
        let read = tokio::spawn(async move { state.fetch(&name(0)).await.unwrap() });
        is_stalled.await.unwrap();
        filled.erase(0..1).await;
        for number in 1..=later {
            filled.store(number..number + 1, DAY_MS, noise(500_000)).await;
        }
        resume.send(()).unwrap();
        assert_eq!(read.await.unwrap(), (None, filled.state().applied()));
        assert_eq!(filled.state().read(&name(0)).unwrap().0, None);
    }
}

#[tokio::test]
async fn apply_waits_for_the_disk_without_the_lock_or_a_thread_of_the_runtime() {
    let path = tempfile::tempdir().unwrap();
    let (mut filled, is_stalled, resume) = stalling(path.path()).await;
    let state = filled.state();
    let meanwhile = async {
        is_stalled.await.unwrap();
        // A flush takes the lock for writing.
        state.first_deadline_ms().unwrap();
        assert!(state.fetch(&name(0)).await.unwrap().0.is_some());
        resume.send(()).unwrap();
    };
    tokio::join!(filled.erase(0..1), meanwhile);
    assert_eq!(state.read(&name(0)).unwrap().0, None);
}
