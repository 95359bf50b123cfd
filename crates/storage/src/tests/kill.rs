//! Kills a node before and after every one of its writes: batches, syncs, checkpoints, renames and
//! removals. After each kill the node must start again with everything that it had acknowledged.
//!
//! The node does the same each time, and the disk fails from the n-th write on, for every n. Then
//! all, some or none of the pending data survives. In some variants the next start is killed too.

use std::io;
use std::sync::Arc;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use rand::RngExt;
use tenure_state_machine::Reached;

use super::generate::{Entries, Failing, blank, log_id, rng};
use super::node::{Node, dir};
use super::reference::Reference;
use crate::disk::Disk as _;
use crate::{LogEntry, LogId, SimulatedDisk, Snapshot, Vote};

/// The log that the cluster agrees on: 40 entries in two terms.
struct Cluster {
    entries: Vec<LogEntry>,
    /// A leader's snapshot, up to entry 29.
    snapshot: Arc<Snapshot>,
}

impl Cluster {
    async fn new() -> Self {
        let mut draw = Entries::new(7);
        let term = |index| if index < 17 { 1 } else { 3 };
        let entries: Vec<_> = (0..40).map(|index| draw.next(term(index), index)).collect();
        let leader = Node::open(&SimulatedDisk::default()).unwrap();
        leader.append(entries[..30].to_vec()).await.unwrap();
        leader.apply(entries[..30].to_vec()).await.unwrap();
        let snapshot = leader.build().await.unwrap();
        Self { entries, snapshot }
    }

    fn take(&self, first: usize, end: usize) -> Vec<LogEntry> {
        self.entries[first..end].to_vec()
    }
}

/// What the node has acknowledged so far. A kill must not undo it.
#[derive(Debug, Default)]
struct Acknowledged {
    /// The log reaches at least this entry.
    last: Option<LogId>,
    applied: Option<LogId>,
    committed: Option<LogId>,
    vote: Option<Vote>,
    purged: Option<LogId>,
}

/// The whole life of a node. It uses every kind of write.
async fn live(
    disk: &SimulatedDisk,
    cluster: &Cluster,
    acknowledged: &mut Acknowledged,
) -> io::Result<()> {
    let node = Node::open(disk).map_err(io::Error::other)?;
    let mut log = node.storage.log.clone();
    log.save_vote(&Vote::new_committed(1, 1)).await?;
    acknowledged.vote = Some(Vote::new_committed(1, 1));
    node.storage.seen.insert(2, Reached::default())?;
    node.append(cluster.take(0, 10)).await?;
    acknowledged.last = Some(log_id(1, 9));
    log.save_committed(Some(log_id(1, 5))).await?;
    node.apply(cluster.take(0, 3)).await?;
    // This flushes the memtables.
    node.storage.state.first_deadline_ms()?;
    node.apply(cluster.take(3, 6)).await?;
    node.build().await?;
    acknowledged.applied = Some(log_id(1, 5));

    // The leader of term 2 never commits its entries.
    node.append(cluster.take(10, 17)).await?;
    acknowledged.last = Some(log_id(1, 16));
    let lost = (17..20).map(|index| blank(2, index)).collect();
    let flushed = node.submit(lost).await?;
    node.apply(cluster.take(6, 12)).await?;
    node.storage.state.extend_catalog()?;
    flushed.await.map_err(io::Error::other)??;
    log.save_vote(&Vote::new(3, 2)).await?;
    acknowledged.vote = Some(Vote::new(3, 2));
    log.truncate_after(Some(log_id(1, 16))).await?;
    let flushed = node.submit(cluster.take(17, 20)).await?;
    node.apply(cluster.take(12, 20)).await?;
    flushed.await.map_err(io::Error::other)??;
    acknowledged.last = Some(log_id(3, 19));
    node.build().await?;
    acknowledged.applied = Some(log_id(3, 19));
    log.purge(log_id(1, 10)).await?;
    acknowledged.purged = Some(log_id(1, 10));
    log.save_committed(Some(log_id(3, 19))).await?;
    node.append(cluster.take(20, 22)).await?;
    // This sync also wrote the committed index.
    (acknowledged.last, acknowledged.committed) = (Some(log_id(3, 21)), Some(log_id(3, 19)));

    // The node falls behind, and gets a snapshot.
    let received = node.receive(&cluster.snapshot)?;
    node.install(received).await?;
    (acknowledged.last, acknowledged.applied) = (Some(log_id(3, 29)), Some(log_id(3, 29)));
    log.purge(log_id(3, 29)).await?;
    acknowledged.purged = Some(log_id(3, 29));
    node.append(cluster.take(30, 36)).await?;
    acknowledged.last = Some(log_id(3, 35));
    node.storage.state.extend_catalog()?;
    node.apply(cluster.take(30, 33)).await?;
    (0..6).try_for_each(|_| node.storage.state.extend_catalog())?;
    node.build().await?;
    acknowledged.applied = Some(log_id(3, 32));
    log.purge(log_id(3, 31)).await?;
    acknowledged.purged = Some(log_id(3, 31));
    Ok(())
}

/// Starts the node and checks its log and its state.
async fn check(disk: &SimulatedDisk, cluster: &Cluster, acknowledged: &Acknowledged, at: &str) {
    let node = Node::open(disk).unwrap_or_else(|error| panic!("{at}: {error}"));
    let mut log = node.storage.log.clone();
    let before = log.get_log_state().await.unwrap();
    let applied = node.start().await.unwrap_or_else(|error| panic!("{at}: {error}"));
    let after = log.get_log_state().await.unwrap();
    assert!(after.last_log_id >= acknowledged.last, "{at}: {after:?} {acknowledged:?}");
    assert!(before.last_purged_log_id >= acknowledged.purged, "{at}: {before:?} {acknowledged:?}");
    assert!(log.read_vote().await.unwrap() >= acknowledged.vote, "{at}: {acknowledged:?}");
    assert!(
        applied >= acknowledged.applied.max(acknowledged.committed),
        "{at}: {applied:?} {acknowledged:?}"
    );
    assert!(applied <= after.last_log_id, "{at}: log before state: {applied:?} {after:?}");

    // The log is contiguous. Its entries are those of the cluster, except uncommitted ones of term
    // 2.
    let first = after.last_purged_log_id.map_or(0, |purged| purged.index + 1);
    for (index, entry) in (first..).zip(node.entries(0, u64::MAX).await.unwrap()) {
        assert_eq!(entry.log_id.index, index, "{at}: contiguous log");
        if entry.log_id.committed_leader_id().term != 2 {
            assert_eq!(entry, cluster.entries[usize::try_from(index).unwrap()], "{at}");
        }
    }

    // The state is that of an exact prefix, in one tree, with at most one snapshot.
    let count = applied.map_or(0, |applied| usize::try_from(applied.index).unwrap() + 1);
    let mut reference = Reference::of(&cluster.entries[..count]);
    let trees = disk.list(&dir().join("state")).unwrap();
    assert_eq!(trees.len(), 1, "{at}: {trees:?}");
    let state = dir().join("state").join(&trees[0]);
    // This flushes the memtables.
    node.storage.state.first_deadline_ms().unwrap();
    reference.assert_is(&*disk.open(&state, crate::disk::Layout::State).unwrap());
    let snapshots = disk.list(&dir().join("snapshots")).unwrap();
    assert!(snapshots.len() <= 1, "{at}: {snapshots:?}");
    assert!(snapshots.iter().all(|name| !name.ends_with(".tmp")), "{at}: {snapshots:?}");

    // The node can continue: the leader of term 3 overwrites other entries, and the rest is
    // applied.
    let agreed = match after.last_log_id {
        Some(last) if last.committed_leader_id().term == 2 => {
            log.truncate_after(Some(log_id(1, 16))).await.unwrap();
            17
        }
        last => last.map_or(0, |last| usize::try_from(last.index).unwrap() + 1),
    };
    node.append(cluster.take(agreed, 40)).await.unwrap();
    node.apply(cluster.take(count, 40)).await.unwrap();
    cluster.entries[count..].iter().for_each(|entry| reference.apply(entry));
    let snapshot = node.build().await.unwrap();
    let (index, term, hash) = node.storage.state.hash(&snapshot).unwrap();
    assert_eq!((index, term, hash), (39, 3, reference.hash()), "{at}");
    assert_eq!(disk.list(&dir().join("snapshots")).unwrap().len(), 1, "{at}");
}

#[tokio::test]
async fn a_node_killed_at_any_write_restarts_with_all_that_it_acknowledged() {
    let cluster = Cluster::new().await;
    let whole = SimulatedDisk::default();
    live(&whole, &cluster, &mut Acknowledged::default()).await.unwrap();
    // The number of writes varies a little, because the log's writer groups them differently.
    let writes = whole.writes() + 6;
    assert!(writes > 40, "only {writes} writes: too few to test anything");
    for kill in 0..=writes {
        for variant in 0..6 {
            let seed = kill * 6 + variant;
            let at = format!("killed at write {kill} of {writes}, variant {variant}");
            let _at = Failing(at.clone());
            let mut rng = rng(seed);
            let disk = SimulatedDisk::default();
            disk.fail_writes_after(kill);
            let mut acknowledged = Acknowledged::default();
            let result = live(&disk, &cluster, &mut acknowledged).await;
            assert!(result.is_err() || kill > writes - 12, "{at}: it was not killed");
            let mut cut = || match variant {
                0 => disk.power_cut(),
                1 => disk.power_cut_keeping(|pending| pending),
                // A killed process loses nothing that it wrote.
                2 => {}
                _ => disk.power_cut_keeping(|pending| rng.random_range(0..=pending)),
            };
            cut();
            if variant >= 4 {
                disk.fail_writes_after(kill % 7);
                if let Ok(node) = Node::open(&disk) {
                    drop(node.start().await);
                }
                cut();
            }
            disk.fail_writes(false);
            check(&disk, &cluster, &acknowledged, &at).await;
        }
    }
}
