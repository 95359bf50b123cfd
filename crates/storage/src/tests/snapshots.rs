//! Snapshots: building, sending, installing and replacing them, and crashes meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openraft::storage::{RaftLogStorage, RaftStateMachine};
use openraft::{EntryPayload, Membership, RaftLogReader};
use rand::RngExt;
use tenure_state_machine::{
    Acquire, Attempt, Command, Complete, Entry, Founding, Incarnation, Name, Record, Token,
};
use tokio::time::{Instant, timeout};

use super::generate::{Entries, blank, log_id, normal, payload, rng};
use super::node::{Node, dir};
use super::reference::Reference;
use crate::disk::Disk as _;
use crate::{Chunk, Disk, LogEntry, Member, Page, SimulatedDisk, Snapshot};

fn entries(seed: u64, count: u64) -> Vec<LogEntry> {
    let mut draw = Entries::new(seed);
    (0..count).map(|index| draw.next(1, index)).collect()
}

async fn filled(disk: &SimulatedDisk, entries: &[LogEntry]) -> Node {
    let node = Node::open(disk).unwrap();
    node.append(entries.to_vec()).await.unwrap();
    node.apply(entries.to_vec()).await.unwrap();
    node
}

/// A record with a result that is large enough for a blob file.
fn completed(index: u64) -> LogEntry {
    let name = Name::new("s", &index.to_string()).unwrap();
    let acquire = Acquire {
        name: name.clone(),
        attempt: Attempt::new("x").unwrap(),
        holder: Default::default(),
        lease_ms: 1000,
        ttl_ms: 1000,
        fingerprint: None,
        not_after_ms: None,
    };
    let (token, payload) = (Token::new(index + 1).unwrap(), Some(payload(1000)));
    let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
    let commands = vec![Command::Acquire(acquire), Command::Complete(complete)];
    normal(1, index, Entry { stamp_ms: 1, commands })
}

fn chunks(snapshot: &Snapshot) -> Vec<Chunk> {
    let files = snapshot.files().unwrap();
    files.iter().map(|file| snapshot.chunk(file, 0).unwrap().unwrap()).collect()
}

fn incarnation(random: u32) -> Incarnation {
    Incarnation { generation: 1, random }
}

#[tokio::test]
async fn the_first_incarnation_wins_and_survives_power_cuts_and_snapshots() {
    let disk = SimulatedDisk::default();
    let entry = |index, random| {
        let commands = vec![Command::Incarnation(incarnation(random))];
        normal(1, index, Entry { stamp_ms: 1000, commands })
    };
    let entries = [blank(1, 0), entry(1, 7), entry(2, 8)];
    let node = filled(&disk, &entries[..1]).await;
    node.append(entries[1..].to_vec()).await.unwrap();
    let founding = Some(Founding { incarnation: incarnation(7), index: 1 });
    assert_eq!(node.storage.state.founding(), None);
    assert_eq!(node.storage.state.proposed_founding().unwrap(), founding);
    node.storage.log.clone().save_committed(Some(log_id(1, 2))).await.unwrap();
    node.apply(entries[1..].to_vec()).await.unwrap();
    assert_eq!(node.storage.state.founding(), founding);
    assert_eq!(node.storage.state.proposed_founding().unwrap(), None);
    drop(node);
    disk.power_cut();

    let node = Node::open(&disk).unwrap();
    node.start().await.unwrap();
    assert_eq!(node.storage.state.founding(), founding, "the committed index was not durable");
    let built = node.build().await.unwrap();
    let other = Node::open(&SimulatedDisk::default()).unwrap();
    other.install(other.receive(&built).unwrap()).await.unwrap();
    assert_eq!(other.storage.state.founding(), founding);
}

/// The build continues. Without its lock it could replace a later snapshot by an older one.
#[tokio::test(start_paused = true)]
async fn a_snapshot_build_keeps_its_lock_when_its_caller_stops_waiting() {
    const TAKES: Duration = Duration::from_secs(60);
    let disk = Disk::simulated_in_time(&SimulatedDisk::default(), || TAKES);
    let node = Node::open_at(&disk, &dir()).unwrap();
    node.append(entries(1, 5)).await.unwrap();
    timeout(TAKES / 2, node.build()).await.unwrap_err();
    let started = Instant::now();
    node.build().await.unwrap();
    assert_eq!(started.elapsed(), TAKES / 2 + TAKES);
}

fn names(path: &Path) -> Vec<String> {
    let mut names: Vec<_> = std::fs::read_dir(path)
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// On the real disk, because only there apply can continue during a checkpoint.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_built_during_apply_cover_an_exact_prefix_of_the_log() {
    let path = tempfile::tempdir().unwrap();
    let node = Arc::new(Node::open_at(&Disk::real(), path.path()).unwrap());
    let entries = Arc::new(entries(3, 3000));
    node.append(entries.to_vec()).await.unwrap();
    let built = Arc::new(AtomicUsize::new(0));
    let applying = {
        let (node, entries, built) = (node.clone(), entries.clone(), built.clone());
        tokio::spawn(async move {
            for (number, step) in entries.chunks(10).enumerate() {
                node.apply(step.to_vec()).await.unwrap();
                // Waits for the builder, so that it builds snapshots of many different moments.
                while built.load(Ordering::SeqCst) < number / 50 {
                    tokio::task::yield_now().await;
                }
            }
        })
    };
    while !applying.is_finished() {
        let snapshot = node.build().await.unwrap();
        built.fetch_add(1, Ordering::SeqCst);
        let (index, term, hash) = node.storage.state.hash(&snapshot).unwrap();
        let covered = snapshot.meta().last_log_id;
        let count = covered.map_or(0, |id| usize::try_from(id.index).unwrap() + 1);
        assert_eq!(
            covered.map_or((0, 0), |id| (id.index, 1)),
            (index, term),
            "self-describing snapshot"
        );
        assert_eq!(
            hash,
            Reference::of(&entries[..count]).hash(),
            "self-describing snapshot: at {covered:?}"
        );
    }
    applying.await.unwrap();
    let built = u64::try_from(built.load(Ordering::SeqCst)).unwrap();
    assert!(built >= 5, "{built} were built");
    assert_eq!(node.storage.state.counters().snapshots_built.get(), built);
    assert_eq!(names(&path.path().join("snapshots")).len(), 1, "older ones are removed");
}

#[tokio::test]
async fn a_snapshot_gives_another_node_the_same_state() {
    let entries = entries(11, 200);
    let reference = Reference::of(&entries[..150]);
    for behind in [0, 90] {
        let leader = filled(&SimulatedDisk::default(), &entries[..150]).await;
        let snapshot = leader.build().await.unwrap();
        let disk = SimulatedDisk::default();
        let node = filled(&disk, &entries[..behind]).await;
        node.build().await.unwrap();
        node.install(node.receive(&snapshot).unwrap()).await.unwrap();
        let current = node.storage.state.clone().get_current_snapshot().await.unwrap().unwrap();
        assert_eq!(&current.meta, snapshot.meta());
        let (index, term, hash) = node.storage.state.hash(&current.snapshot).unwrap();
        assert_eq!((index, term, &hash), (149, 1, &reference.hash()));
        assert_eq!(leader.storage.state.hash(&snapshot).unwrap(), (index, term, hash));
        assert_eq!(disk.list(&dir().join("snapshots")).unwrap().len(), 1);
        assert_eq!(disk.list(&dir().join("state")).unwrap(), ["2"]);
        // The node continues as if it had applied all entries itself.
        node.storage.log.clone().purge(log_id(1, 149)).await.unwrap();
        node.append(entries[150..].to_vec()).await.unwrap();
        node.apply(entries[150..].to_vec()).await.unwrap();
        let hash = node.storage.state.hash(&node.build().await.unwrap()).unwrap().2;
        assert_eq!(hash, Reference::of(&entries).hash());
    }
    let reference = Reference::of(&entries);
    let path = tempfile::tempdir().unwrap();
    let real = Disk::real();
    let leader = Node::open_at(&real, &path.path().join("1")).unwrap();
    leader.append(entries.clone()).await.unwrap();
    leader.apply(entries.clone()).await.unwrap();
    let snapshot = leader.build().await.unwrap();
    let place = path.path().join("2");
    let node = Node::open_at(&real, &place).unwrap();
    node.append(entries[..120].to_vec()).await.unwrap();
    node.apply(entries[..100].to_vec()).await.unwrap();
    node.install(node.receive(&snapshot).unwrap()).await.unwrap();
    node.storage.log.clone().purge(log_id(1, 199)).await.unwrap();
    assert_eq!(node.storage.state.hash(&node.build().await.unwrap()).unwrap().2, reference.hash());
    drop(node);
    let node = Node::open_at(&real, &place).unwrap();
    assert_eq!(node.start().await.unwrap(), Some(log_id(1, 199)));
    assert_eq!(node.storage.state.hash(&node.build().await.unwrap()).unwrap().2, reference.hash());
    assert_eq!(names(&place.join("state")), ["2"]);
    assert_eq!(names(&place.join("snapshots")).len(), 1);
}

#[tokio::test]
async fn a_replaced_snapshot_stays_until_its_last_handle_is_dropped() {
    let disk = SimulatedDisk::default();
    let entries = entries(2, 40);
    let node = filled(&disk, &entries[..20]).await;
    let old = node.build().await.unwrap();
    node.apply(entries[20..].to_vec()).await.unwrap();
    node.build().await.unwrap();
    assert_eq!(node.storage.state.hash(&old).unwrap().0, 19, "a replaced snapshot stays readable");
    let other = Node::open(&SimulatedDisk::default()).unwrap();
    other.install(other.receive(&old).unwrap()).await.unwrap();
    assert_eq!(other.storage.state.applied().index, 19);
    assert_eq!(disk.list(&dir().join("snapshots")).unwrap().len(), 2);
    drop(old);
    assert_eq!(disk.list(&dir().join("snapshots")).unwrap().len(), 1);
}

#[tokio::test]
async fn two_snapshots_of_the_same_entry_have_different_names() {
    let disk = SimulatedDisk::default();
    let entries = entries(2, 20);
    drop(filled(&disk, &entries).await.build().await.unwrap());
    // Numbers continue after a restart. Otherwise the new snapshot would have the old one's name,
    // and would be removed with it.
    for _ in 0..3 {
        let node = Node::open(&disk).unwrap();
        node.start().await.unwrap();
        let old = node.storage.state.current_snapshot().unwrap();
        let new = node.build().await.unwrap();
        assert_eq!(new.meta(), old.meta());
        drop(old);
        assert_eq!(node.storage.state.hash(&new).unwrap().0, 19);
    }
}

#[tokio::test]
async fn chunks_that_are_damaged_or_out_of_order_are_refused() {
    let leader = filled(&SimulatedDisk::default(), &entries(4, 20)).await;
    let snapshot = leader.build().await.unwrap();
    let good = chunks(&snapshot).remove(0);
    let node = Node::open(&SimulatedDisk::default()).unwrap();
    let sealed = |file: &str, offset, bytes: &[u8]| Chunk {
        file: file.into(),
        offset,
        bytes: bytes.into(),
        checksum: crc32c::crc32c(bytes),
    };
    let refused = |chunks: &[Chunk]| {
        let mut receiver = node.storage.state.receive_snapshot().unwrap();
        let (last, before) = chunks.split_last().unwrap();
        before.iter().for_each(|chunk| receiver.add(chunk).unwrap());
        let error = receiver.add(last).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{last:?}");
    };
    let mut damaged = good.clone();
    damaged.bytes[3] ^= 1;
    refused(&[damaged]);
    refused(&[Chunk { offset: 1, ..good.clone() }]);
    refused(&[good.clone(), good.clone()]);
    refused(&[sealed("a", 0, b"12"), sealed("a", 3, b"4")]);
    refused(&[sealed("a", 0, b"12"), sealed("a", 1, b"2")]);
    refused(&[sealed("b", 0, b"12"), sealed("a", 0, b"34")]);
    refused(&[sealed("a", 0, b"12"), sealed("b", 0, b"34"), sealed("a", 2, b"56")]);
    refused(&[sealed("a", 0, &vec![0; 1024 * 1024 + 1])]);
    for name in ["", "..", "../state/1/CURRENT", "/etc/passwd", ".hidden", "a/b"] {
        refused(&[sealed(name, 0, b"12")]);
    }
    refused(&[sealed("a", u64::MAX, b"12")]);
}

#[tokio::test]
async fn an_incomplete_or_wrong_received_snapshot_is_refused_and_removed() {
    let path = tempfile::tempdir().unwrap();
    let real = Disk::real();
    let leader = Node::open_at(&real, &path.path().join("1")).unwrap();
    leader.apply(entries(4, 20)).await.unwrap();
    let snapshot = leader.build().await.unwrap();
    let node = Node::open_at(&real, &path.path().join("2")).unwrap();
    let place = path.path().join("2/snapshots");

    let mut meta = snapshot.meta().clone();
    meta.last_log_id = Some(log_id(1, 18));
    assert!(node.receive_as(&snapshot, &meta).is_err());
    assert_eq!(names(&place), [""; 0]);
    let files = snapshot.files().unwrap();
    // The options file is for people, and the write-ahead log is empty.
    let needed = |file: &&String| !file.starts_with("OPTIONS") && !file.ends_with(".log");
    for left_out in files.iter().filter(needed) {
        let mut receiver = node.storage.state.receive_snapshot().unwrap();
        let kept = files.iter().filter(|file| *file != left_out);
        for file in kept {
            receiver.add(&snapshot.chunk(file, 0).unwrap().unwrap()).unwrap();
        }
        let finished = node.storage.state.finish_received(receiver, snapshot.meta());
        assert!(finished.is_err(), "without {left_out} of {files:?}");
        assert_eq!(names(&place), [""; 0]);
    }
    let mut receiver = node.storage.state.receive_snapshot().unwrap();
    receiver.add(&chunks(&snapshot)[0]).unwrap();
    assert_eq!(names(&place).len(), 1);
    drop(receiver);
    assert_eq!(names(&place), [""; 0]);
    assert_eq!(node.storage.fail.reason(), None, "damage from another node must not stop this one");
}

/// The snapshot may contradict the end of the log, which openraft truncates before the install. So
/// the next start must not use it.
#[tokio::test]
async fn a_received_snapshot_that_was_not_installed_is_removed() {
    let leader = filled(&SimulatedDisk::default(), &entries(4, 20)).await;
    let snapshot = leader.build().await.unwrap();
    let disk = SimulatedDisk::default();
    let node = Node::open(&disk).unwrap();
    node.append((0..30).map(|index| blank(0, index)).collect()).await.unwrap();
    let received = node.receive(&snapshot).unwrap();
    assert!(node.storage.state.current_snapshot().is_none());
    disk.fail_writes(true);
    drop((node, received));
    disk.power_cut_keeping(|pending| pending);
    disk.fail_writes(false);
    let node = Node::open(&disk).unwrap();
    assert_eq!(node.start().await.unwrap(), None);
    assert_eq!(node.storage.log.bounds(), (0, 29));
    assert_eq!(disk.list(&dir().join("snapshots")).unwrap(), [""; 0]);
    let received = node.receive(&snapshot).unwrap();
    drop(received);
    assert_eq!(
        disk.list(&dir().join("snapshots")).unwrap(),
        [""; 0],
        "a dropped snapshot is removed"
    );
}

#[tokio::test]
async fn a_start_removes_what_a_crash_left_of_snapshots_and_trees() {
    let path = tempfile::tempdir().unwrap();
    let real = Disk::real();
    let node = Node::open_at(&real, path.path()).unwrap();
    node.append(entries(4, 20)).await.unwrap();
    node.apply(entries(4, 20)).await.unwrap();
    let snapshot = node.build().await.unwrap();
    let kept = PathBuf::from(snapshot.dir());
    drop((snapshot, node));
    for left in ["snapshots/7-1-0", "snapshots/9.tmp", "state/0", "state/2.tmp"] {
        std::fs::create_dir_all(path.path().join(left)).unwrap();
        std::fs::write(path.path().join(left).join("CURRENT"), "half of it").unwrap();
    }
    for other in ["snapshots/lost+found", "state/lost+found"] {
        std::fs::create_dir_all(path.path().join(other)).unwrap();
    }
    let node = Node::open_at(&real, path.path()).unwrap();
    assert_eq!(node.storage.state.applied().index, 19);
    assert_eq!(node.storage.state.current_snapshot().unwrap().dir(), kept);
    let kept = kept.file_name().unwrap().to_str().unwrap();
    assert_eq!(names(&path.path().join("snapshots")), [kept, "lost+found"]);
    assert_eq!(names(&path.path().join("state")), ["1", "lost+found"]);
}

/// On the real disk, which opens a blob file only when a record in it is read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_page_is_read_to_its_end_while_a_snapshot_replaces_what_it_reads() {
    let path = tempfile::tempdir().unwrap();
    let leader = Node::open_at(&Disk::real(), &path.path().join("1")).unwrap();
    leader.apply(entries(4, 20)).await.unwrap();
    let snapshot = leader.build().await.unwrap();
    let node = Arc::new(Node::open_at(&Disk::real(), &path.path().join("2")).unwrap());
    for index in 0..2 {
        node.append(vec![completed(index)]).await.unwrap();
        node.apply(vec![completed(index)]).await.unwrap();
        // This flushes the record to files of its own.
        node.build().await.unwrap();
    }
    let mut received = Some(node.receive(&snapshot).unwrap());
    let (listing, runtime) = (Arc::clone(&node), tokio::runtime::Handle::current());
    let listed = tokio::task::spawn_blocking(move || {
        let page = Page { prefix: b"", after: None, limit: 9, looked_at: 9 };
        let wanted = |_: &Record, _| {
            if let Some(received) = received.take() {
                runtime.block_on(listing.install(received)).unwrap();
            }
            true
        };
        listing.storage.state.list(page, wanted).map(|(found, _, at)| (found.len(), at.index))
    });
    assert_eq!(listed.await.unwrap().unwrap(), (2, 1));
    assert_eq!(node.storage.state.applied().index, 19);
    assert_eq!(names(&path.path().join("2/state")), ["2"], "the last reader removes the old one");
}

/// A power cut may lose all unsynced writes but keep what the state's database flushed by itself.
#[tokio::test]
async fn a_node_starts_after_a_power_cut_that_kept_its_state_but_not_its_log() {
    for seed in 0..50 {
        let mut rng = rng(seed);
        let disk = SimulatedDisk::default();
        let node = Node::open(&disk).unwrap();
        let entries = entries(seed, 30);
        disk.fail_writes_after(rng.random_range(0..12));
        for step in entries.chunks(5) {
            // Does not wait for the sync: openraft applies submitted entries too.
            if node.submit(step.to_vec()).await.is_err() || node.apply(step.to_vec()).await.is_err()
            {
                break;
            }
            drop(node.build().await);
        }
        drop(node);
        let mut database = 0;
        disk.power_cut_keeping(|pending| {
            database += 1;
            // The first database is the log, which loses everything. The state keeps everything.
            if database == 1 { 0 } else { pending }
        });
        disk.fail_writes(false);
        let node = Node::open(&disk).unwrap();
        let applied = node.start().await.unwrap();
        let last = node.storage.log.clone().get_log_state().await.unwrap().last_log_id;
        assert!(applied <= last, "log before state, seed {seed}: {applied:?} {last:?}");
    }
}

#[tokio::test]
async fn a_start_detects_lost_entries() {
    for snapshot_is_kept in [true, false] {
        lose_an_entry(snapshot_is_kept).await;
    }
}

async fn lose_an_entry(snapshot_is_kept: bool) {
    let disk = SimulatedDisk::default();
    let node = Node::open(&disk).unwrap();
    node.append(vec![blank(1, 0)]).await.unwrap();
    disk.lie_about_syncs(true);
    node.append(vec![blank(1, 1)]).await.unwrap();
    node.apply(vec![blank(1, 0), blank(1, 1)]).await.unwrap();
    drop(node.build().await.unwrap());
    drop(node);
    disk.power_cut();
    disk.lie_about_syncs(false);
    if snapshot_is_kept {
        // This looks like an install before the log's purge, so the node continues from the
        // snapshot.
        let node = Node::open(&disk).unwrap();
        assert_eq!(node.start().await.unwrap(), Some(log_id(1, 1)));
        assert_eq!(node.entries(0, 9).await.unwrap(), []);
    } else {
        disk.remove(&dir().join("snapshots")).unwrap();
        let error = Node::open(&disk).unwrap_err().to_string();
        let why = "1.1 is applied, but the log ends at 1.0: entries were lost";
        assert!(error.contains(why), "{error}");
    }
}

#[tokio::test]
async fn a_vote_is_read_back_after_an_install() {
    let node = filled(&SimulatedDisk::default(), &entries(4, 5)).await;
    let mut log = node.storage.log.clone();
    log.save_vote(&crate::Vote::new_committed(4, 2)).await.unwrap();
    let leader = filled(&SimulatedDisk::default(), &entries(4, 20)).await;
    let snapshot = leader.build().await.unwrap();
    node.install(node.receive(&snapshot).unwrap()).await.unwrap();
    assert_eq!(log.read_vote().await.unwrap(), Some(crate::Vote::new_committed(4, 2)));
}

#[tokio::test]
async fn a_snapshot_that_apply_has_overtaken_does_not_take_the_state_back() {
    let (disk, all) = (SimulatedDisk::default(), entries(4, 30));
    let leader = filled(&SimulatedDisk::default(), &all[..10]).await;
    let node = filled(&disk, &all[..20]).await;
    node.install(node.receive(&leader.build().await.unwrap()).unwrap()).await.unwrap_err();
    assert_eq!(node.storage.state.applied().index, 19);
}

/// The log may end with entries of a later term than the snapshot. They are from a leader that
/// never committed them.
#[tokio::test]
async fn a_crash_between_an_install_and_the_purge_leaves_a_usable_log() {
    let disk = SimulatedDisk::default();
    let node = filled(&disk, &entries(4, 5)).await;
    node.append(vec![blank(3, 5)]).await.unwrap();
    let leader = filled(&SimulatedDisk::default(), &entries(4, 20)).await;
    node.install(node.receive(&leader.build().await.unwrap()).unwrap()).await.unwrap();
    drop(node);
    disk.power_cut();
    let node = Node::open(&disk).unwrap();
    assert_eq!(node.start().await.unwrap(), Some(log_id(1, 19)));
    node.append(vec![blank(4, 20)]).await.unwrap();
    node.apply(vec![blank(4, 20)]).await.unwrap();
    drop(node);
    disk.power_cut();
    let node = Node::open(&disk).unwrap();
    node.start().await.unwrap();
    assert_eq!(node.entries(0, 99).await.unwrap(), [blank(4, 20)]);
}

/// The log ends with an entry of a later term than the snapshot. The install crashes at each write.
#[tokio::test]
async fn a_crash_during_an_install_leaves_a_usable_log() {
    let leader = filled(&SimulatedDisk::default(), &entries(4, 20)).await;
    let snapshot = leader.build().await.unwrap();
    let mut installed_at_start = 0;
    for writes in 0.. {
        let disk = SimulatedDisk::default();
        let node = filled(&disk, &entries(4, 5)).await;
        node.append(vec![blank(3, 5)]).await.unwrap();
        let received = node.receive(&snapshot).unwrap();
        disk.fail_writes_after(writes);
        let installed = node.install(received).await;
        drop(node);
        disk.power_cut();
        disk.fail_writes(false);
        let node = Node::open(&disk).unwrap();
        if node.start().await.unwrap() == Some(log_id(1, 19)) {
            installed_at_start += u32::from(installed.is_err());
            node.append(vec![blank(4, 20)]).await.unwrap();
        } else {
            assert!(installed.is_err(), "it was installed, and is gone after {writes} writes");
            node.append(vec![blank(3, 6)]).await.unwrap();
        }
        if installed.is_ok() {
            break;
        }
    }
    assert!(installed_at_start > 0, "no crash came between the publishing and the new state");
}

/// An entry that makes these nodes the voters.
fn members(index: u64, ids: &[u64]) -> LogEntry {
    let nodes: BTreeMap<u64, Member> = ids.iter().map(|id| (*id, Member::default())).collect();
    let voters: BTreeSet<u64> = ids.iter().copied().collect();
    let membership = Membership::new(vec![voters], nodes).unwrap();
    LogEntry { log_id: log_id(1, index), payload: EntryPayload::Membership(membership) }
}

/// The membership matches the records, also after a restart and in the next snapshot.
#[tokio::test]
async fn an_installed_snapshot_contains_the_membership_and_the_removed_members() {
    let (disk, before) = (SimulatedDisk::default(), [members(0, &[1, 2, 3])]);
    let node = filled(&disk, &before).await;
    let after = [before.to_vec(), vec![members(1, &[1, 3, 4])], entries(4, 20)[2..].to_vec()];
    let leader = filled(&SimulatedDisk::default(), &after.concat()).await;
    let snapshot = leader.build().await.unwrap();
    let wanted = snapshot.meta().last_membership.clone();
    assert_eq!(*wanted.log_id(), Some(log_id(1, 1)));
    node.install(node.receive(&snapshot).unwrap()).await.unwrap();
    node.storage.log.clone().purge(log_id(1, 19)).await.unwrap();
    let check = async |node: &Node| {
        let (applied, membership) = node.storage.state.clone().applied_state().await.unwrap();
        assert_eq!((applied, membership), (Some(log_id(1, 19)), wanted.clone()));
        assert_eq!(node.storage.state.removed_members(), BTreeSet::from([2]));
        assert_eq!(node.build().await.unwrap().meta().last_membership, wanted);
    };
    check(&node).await;
    node.append(vec![blank(1, 20)]).await.unwrap();
    node.apply(vec![blank(1, 20)]).await.unwrap();
    let again = node.build().await.unwrap();
    assert_eq!(again.meta().last_membership, wanted);
    drop((node, again));
    let node = Node::open(&disk).unwrap();
    let (_, membership) = node.storage.state.clone().applied_state().await.unwrap();
    assert_eq!(membership, wanted);
}

#[tokio::test]
async fn a_damaged_result_in_a_snapshot_stops_the_node_that_checks_it() {
    let path = tempfile::tempdir().unwrap();
    let node = Node::open_at(&Disk::real(), path.path()).unwrap();
    node.apply(vec![completed(0)]).await.unwrap();
    let snapshot = node.build().await.unwrap();
    node.storage.state.check_snapshot(&snapshot).unwrap();
    assert_eq!(Disk::real().known_damage(path.path()), None);

    let blob = names(snapshot.dir()).into_iter().find(|name| name.ends_with(".blob")).unwrap();
    let blob = snapshot.dir().join(blob);
    let mut bytes = std::fs::read(&blob).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&blob, bytes).unwrap();
    node.storage.state.check_snapshot(&snapshot).unwrap_err();
    let reason = node.storage.fail.reason().unwrap();
    assert!(reason.starts_with("a snapshot could not be read: "), "{reason}");
    assert_eq!(Disk::real().known_damage(path.path()).as_deref(), Some(reason.trim()));
}
