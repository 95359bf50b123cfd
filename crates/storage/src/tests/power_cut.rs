//! Power cuts at random moments, while a log is used at random.

use std::collections::BTreeMap;
use std::io;

use openraft::RaftLogReader;
use openraft::storage::RaftLogStorage;
use rand::RngExt;

use super::generate::{Entries, Failing, Rng, log_id, rng};
use super::node::Node;
use crate::{LogEntry, LogId, SimulatedDisk, Vote};

const SEEDS: u64 = 300;

/// What the test has written to the log, and what the log has acknowledged.
#[derive(Debug, Default)]
struct Expected {
    term: u64,
    /// The current entries, acknowledged or not.
    entries: BTreeMap<u64, LogEntry>,
    /// All entries before this index are acknowledged.
    acknowledged: u64,
    /// Ids of truncated entries. They must not come back.
    truncated: Vec<LogId>,
    purged: Option<LogId>,
    committed: Option<LogId>,
    vote: Option<Vote>,
    /// The last vote and the last purge may be durable or not when the power is cut.
    last_vote: Option<Vote>,
    last_purge: Option<LogId>,
}

impl Expected {
    fn next(&self) -> u64 {
        let purged = self.purged.map_or(0, |purged| purged.index + 1);
        self.entries.last_key_value().map_or(purged, |(index, _)| index + 1)
    }

    fn id_before(&self, index: u64) -> Option<LogId> {
        let before = index.checked_sub(1)?;
        self.entries.get(&before).map(|entry| entry.log_id).or(self.purged)
    }
}

/// Uses the log until a write fails.
async fn use_log(node: &Node, rng: &mut Rng, expected: &mut Expected) -> io::Result<()> {
    let mut draw = Entries::new(rng.random());
    let mut log = node.storage.log.clone();
    let mut flushed = Vec::new();
    expected.term = 1;
    for _ in 0..200 {
        match rng.random_range(0..20) {
            0..12 => {
                let count = rng.random_range(1..6);
                let entries: Vec<_> = (expected.next()..expected.next() + count)
                    .map(|i| draw.next(expected.term, i))
                    .collect();
                expected
                    .entries
                    .extend(entries.iter().map(|entry| (entry.log_id.index, entry.clone())));
                flushed.push((expected.next(), node.submit(entries).await?));
            }
            12..16 => {
                for (next, flushed) in flushed.drain(..) {
                    flushed.await.map_err(io::Error::other)??;
                    expected.acknowledged = next;
                }
            }
            16 => {
                expected.term += 1;
                expected.last_vote = Some(Vote::new_committed(expected.term, 1));
                log.save_vote(&Vote::new_committed(expected.term, 1)).await?;
                expected.vote = expected.last_vote;
            }
            17 => {
                expected.committed = expected.id_before(expected.next()).max(expected.committed);
                log.save_committed(expected.committed).await?;
            }
            18 => {
                let first = expected.purged.max(expected.committed).map_or(0, |id| id.index + 1);
                let from = rng.random_range(first..=expected.next());
                let cut: Vec<_> = expected.entries.split_off(&from).into_values().collect();
                expected.acknowledged = expected.acknowledged.min(from);
                flushed.iter_mut().for_each(|(next, _)| *next = from.min(*next));
                log.truncate_after(expected.id_before(from)).await?;
                expected.truncated.extend(cut.iter().map(|entry| entry.log_id));
                // An id is never used twice.
                expected.term += 1;
            }
            _ => {
                let beyond = rng.random_range(0..3);
                let index = rng.random_range(0..expected.next() + beyond + 1);
                let id = expected.entries.get(&index).map(|entry| entry.log_id);
                let id = id.unwrap_or(log_id(expected.term, index));
                if expected.purged.is_some_and(|purged| purged.index >= index) {
                    continue;
                }
                expected.last_purge = Some(id);
                log.purge(id).await?;
                expected.entries = expected.entries.split_off(&(index + 1));
                expected.purged = Some(id);
            }
        }
    }
    Ok(())
}

async fn check(node: &Node, expected: &Expected) {
    let mut log = node.storage.log.clone();
    let state = log.get_log_state().await.unwrap();
    let purged = state.last_purged_log_id;
    assert!(purged == expected.purged || purged == expected.last_purge, "purged {purged:?}");
    let vote = log.read_vote().await.unwrap();
    assert!(vote == expected.vote || vote == expected.last_vote, "durable vote: {vote:?}");
    let found = node.entries(0, u64::MAX).await.unwrap();
    let first = purged.map_or(0, |purged| purged.index + 1);
    for (index, entry) in (first..).zip(&found) {
        assert_eq!(entry.log_id.index, index, "contiguous log");
        assert!(!expected.truncated.contains(&entry.log_id), "{} came back", entry.log_id);
    }
    assert_eq!(state.last_log_id, found.last().map(|entry| entry.log_id).or(purged));
    for index in first..expected.acknowledged {
        let entry = usize::try_from(index - first).ok().and_then(|place| found.get(place));
        assert_eq!(
            entry,
            expected.entries.get(&index),
            "sync first: entry {index} was acknowledged"
        );
    }
    let committed = log.read_committed().await.unwrap();
    assert!(committed <= state.last_log_id, "{committed:?} is committed and lost");
}

async fn run_seed(seed: u64) {
    let _seed = Failing(format!("seed {seed}"));
    let mut rng = rng(seed);
    let disk = SimulatedDisk::default();
    let node = Node::open(&disk).unwrap();
    let mut expected = Expected::default();
    disk.fail_writes_after(rng.random_range(0..60));
    let used = use_log(&node, &mut rng, &mut expected).await;
    assert!(used.is_ok() || node.storage.fail.reason().is_some());
    drop(node);
    disk.power_cut_keeping(|pending| rng.random_range(0..=pending));
    disk.fail_writes(false);
    let node = Node::open(&disk).unwrap();
    check(&node, &expected).await;
}

#[tokio::test]
async fn a_power_cut_loses_no_acknowledged_entry_and_restores_no_truncated_one() {
    for seed in 0..SEEDS {
        run_seed(seed).await;
    }
}
