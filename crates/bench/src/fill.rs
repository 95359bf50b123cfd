//! Fills a cluster with COMPLETE records before a run.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tenure_client::{Client, new_acquire};
use tenure_state_machine::{Acquire, Answer, Command, Complete, Holder, Name, Payload, limits};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::payloads::Payloads;
use crate::steady::Steady;
use crate::system::{LEASE_MS, SCOPE, TTL_MS, fresh_key};
use crate::{orders, progress};

/// Batches in flight.
const IN_FLIGHT: usize = 16;
/// As a pod would name itself, so that records have their usual size.
const HOLDER: &str = "worker-7d9f8b-x2k4p:1";

/// A key and its result.
type Record = (String, Arc<Payload>);

/// Stores `records` COMPLETE records with fresh keys, in batches, and shows the progress. They
/// expire at `due`, or as soon as possible if that has passed. Without `due` they expire after a
/// day. Returns how long it took.
///
/// # Errors
/// When the cluster refuses a record. Some records may be stored by then.
pub async fn fill(
    client: &Client,
    records: u64,
    payloads: &Payloads,
    due: Option<Instant>,
) -> anyhow::Result<Duration> {
    let record = |_| Ok((fresh_key(), payloads.any()));
    store_all(client, 0..records, payloads.bytes(), record, due).await
}

/// As [`fill`], with the filled records of `steady` from number `first` on. Those that exist
/// already stay as they are.
///
/// # Errors
/// As [`fill`].
pub async fn fill_orders(client: &Client, steady: Steady, first: u64) -> anyhow::Result<Duration> {
    let record = |number| Ok((orders::key(number), orders::payload(steady.result())?));
    // The limit of a batch also counts the type of each result.
    let bytes = steady.bytes + orders::TYPE.len();
    let most = limits::BATCH_BYTES - orders::TYPE.len();
    ensure!(
        steady.bytes <= most || first >= steady.filled,
        "--fill needs a --payload of at most {most}"
    );
    store_all(client, first..steady.filled, bytes, record, None).await
}

async fn store_all(
    client: &Client,
    mut numbers: Range<u64>,
    result_bytes: usize,
    record: impl Fn(u64) -> anyhow::Result<Record>,
    due: Option<Instant>,
) -> anyhow::Result<Duration> {
    let began = Instant::now();
    let bar = progress::records(numbers.end.saturating_sub(numbers.start));
    let batch = (limits::BATCH_BYTES / result_bytes.max(1)).clamp(1, limits::BATCH_COMMANDS);
    let mut batches = JoinSet::new();
    loop {
        while batches.len() < IN_FLIGHT && !numbers.is_empty() {
            let records: anyhow::Result<_> = numbers.by_ref().take(batch).map(&record).collect();
            batches.spawn(store(client.clone(), records?, due));
        }
        let Some(stored) = batches.join_next().await else { break };
        bar.inc(stored?.context("the records are not all stored")?);
    }
    bar.finish_and_clear();
    Ok(began.elapsed())
}

/// Sends one batch of acquires, and then one of completes. Returns the number of records.
async fn store(client: Client, records: Vec<Record>, due: Option<Instant>) -> anyhow::Result<u64> {
    let (count, mut names, mut acquires) = (records.len() as u64, Vec::new(), Vec::new());
    for (key, _) in &records {
        let (name, holder) = (Name::new(SCOPE, key)?, Holder::new(HOLDER)?);
        let (lease_ms, ttl_ms) = (LEASE_MS, TTL_MS);
        names.push(name.clone());
        acquires.push(Command::Acquire(Acquire { lease_ms, ttl_ms, holder, ..new_acquire(name) }));
    }
    let answers = client.batch(acquires).await?;
    let ttl_ms = due.map(|due| {
        let left = due.saturating_duration_since(Instant::now()).as_millis();
        u64::try_from(left).unwrap_or(u64::MAX).clamp(limits::TTL_MIN_MS, limits::TTL_MAX_MS)
    });
    let mut completes = Vec::new();
    for ((name, (_, payload)), decided) in names.into_iter().zip(records).zip(answers) {
        let token = match decided?.answer {
            Answer::Acquired { token, .. } => token,
            Answer::Replay(_) => continue,
            answer => bail!("unexpected answer to an acquire: {answer:?}"),
        };
        let complete = Complete { name, token, ttl_ms, payload: Some(payload), not_after_ms: None };
        completes.push(Command::Complete(complete));
    }
    if completes.is_empty() {
        return Ok(count);
    }
    for decided in client.batch(completes).await? {
        let answer = decided?.answer;
        let stored = matches!(answer, Answer::Completed(_) | Answer::AlreadyComplete(_));
        ensure!(stored, "unexpected answer to a complete: {answer:?}");
    }
    Ok(count)
}
