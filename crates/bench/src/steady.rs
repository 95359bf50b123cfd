//! The steady state: a filled store in which records expire as fast as they come.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::load::{Client, Load, Running, Workload, held, replayed};
use crate::orders;
use crate::payloads::{PURGE_INTERVAL, random_bytes};
use crate::system::{Acquired, Expiring, TTL_MS};

/// Expired records in one call of [`Expiring::delete`]. It is etcd's limit for a transaction.
const DELETE_BATCH: usize = 128;
/// Clients of [`Steady::fill`].
const FILLERS: usize = 256;
/// The numbers of fresh records, which no fill reaches.
const FRESH: Range<u64> = 1 << 48..u64::MAX;

/// First attempts with UUID keys and JSON results, and duplicates of any record that is alive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Steady {
    /// How many records a fill has stored. They outlive the run.
    pub filled: u64,
    /// How long the records of the load are kept.
    pub ttl: Duration,
    /// The percentage of acquires that are duplicates.
    pub duplicates: u32,
    /// How long a client holds each lease. It sends no heartbeat meanwhile.
    pub action: Duration,
    /// The size of each result, at least [`Steady::MIN_BYTES`].
    pub bytes: usize,
    /// Whether the results are random bytes, which do not compress, instead of JSON.
    pub is_random: bool,
}

impl Steady {
    /// The name of the workload, as in options and results.
    pub const NAME: &str = "steady";

    /// The smallest result, which is one order.
    pub const MIN_BYTES: usize = orders::BYTES;

    /// The smallest results, a ttl of 30 s, a tenth duplicates, and actions that take no time.
    #[must_use]
    pub fn new(filled: u64) -> Self {
        let (ttl, action) = (Duration::from_secs(30), Duration::ZERO);
        Self { filled, ttl, duplicates: 10, action, bytes: Self::MIN_BYTES, is_random: false }
    }

    /// A new result.
    pub(crate) fn result(self) -> Vec<u8> {
        if self.is_random { random_bytes(self.bytes) } else { orders::result(self.bytes) }
    }

    /// How long the load must run until records expire at its full rate.
    #[must_use]
    pub fn warm_up(self) -> Duration {
        // The last client starts after one action, and stores its first result after two.
        let until_expiry = self.ttl.saturating_add(self.action.saturating_mul(2));
        if self.duplicates < 100 {
            until_expiry.saturating_add(PURGE_INTERVAL)
        } else {
            Duration::ZERO
        }
    }

    /// Fills an empty store of any kind. For Tenure, [`fill_orders`](crate::fill_orders) is faster.
    ///
    /// # Errors
    /// When the store refuses a record.
    pub async fn fill<S: Expiring>(self, connections: &[Arc<S>]) -> anyhow::Result<()> {
        let mut fillers = JoinSet::new();
        for (first, store) in (0..).zip(connections.iter().cycle().take(FILLERS).cloned()) {
            fillers.spawn(async move {
                for key in (first..self.filled).step_by(FILLERS).map(orders::key) {
                    let held = held(store.acquire(&key).await?)?;
                    store.store(&key, held, self.result(), Duration::from_millis(TTL_MS)).await?;
                }
                anyhow::Ok(())
            });
        }
        fillers.join_all().await.into_iter().collect()
    }

    /// As [`Running::start`], for this workload.
    ///
    /// # Errors
    /// When the load is out of bounds.
    pub async fn start<S: Expiring>(
        self,
        connections: Vec<Arc<S>>,
        clients: u32,
    ) -> anyhow::Result<Running> {
        ensure!(self.duplicates < 100 || self.filled > 0, "duplicates alone need a filled store");
        let records = Arc::new(Records { steady: self, recent: Mutex::default() });
        let load = Load { workload: Workload::Cycle, clients, payload: self.bytes };
        Running::start_with(connections, load, |client| run(client, Arc::clone(&records))).await
    }
}

/// The records of the store.
struct Records {
    steady: Steady,
    /// The records of the load, about oldest first: the number, and a time before its ttl began.
    recent: Mutex<VecDeque<(u64, Instant)>>,
}

impl Records {
    fn has_expired(&self, since: Instant) -> bool {
        since.elapsed() >= self.steady.ttl
    }

    /// The record of the next acquire, if that is to be a duplicate. Each is as likely as the others.
    fn duplicate(&self) -> Option<(u64, Option<Instant>)> {
        if rand::random_range(0..100) >= self.steady.duplicates {
            return None;
        }
        let (recent, filled) = (self.recent.lock(), self.steady.filled);
        // Records in the last twentieth of their ttl could expire on the way.
        let (now, limit) = (Instant::now(), self.steady.ttl - self.steady.ttl / 20);
        let old = recent.partition_point(|(_, since)| now - *since > limit);
        let alive = filled.saturating_add((recent.len() - old) as u64);
        let drawn = rand::random::<u64>().checked_rem(alive)?;
        let Some(place) = drawn.checked_sub(filled) else { return Some((drawn, None)) };
        let (number, since) = *recent.get(old + usize::try_from(place).ok()?)?;
        Some((number, Some(since)))
    }

    /// Adds a record. Returns a batch of expired ones, or none.
    fn rotate(&self, number: u64, since: Instant) -> Vec<u64> {
        let mut recent = self.recent.lock();
        recent.push_back((number, since));
        let expired = recent.iter().take_while(|(_, since)| self.has_expired(*since));
        let is_due = recent.get(DELETE_BATCH).is_some_and(|(_, since)| self.has_expired(*since));
        let count = if is_due { expired.take(DELETE_BATCH).count() } else { 0 };
        recent.drain(..count).map(|(number, _)| number).collect()
    }
}

async fn run<S: Expiring>(mut client: Client<S>, records: Arc<Records>) -> anyhow::Result<()> {
    let store = Arc::clone(&client.connection);
    // Otherwise all actions would end together, and the load would come in waves.
    act(records.steady.action.mul_f64(rand::random())).await;
    while client.goes_on() {
        if let Some((number, since)) = records.duplicate() {
            let replay = async {
                match store.acquire(&orders::key(number)).await? {
                    Acquired::Held(_) if since.is_some_and(|it| records.has_expired(it)) => Ok(()),
                    acquired => replayed(&acquired, records.steady.bytes),
                }
            };
            client.measure(1, replay).await?;
            continue;
        }
        let number = rand::random_range(FRESH);
        let key = orders::key(number);
        let acquire = async { held(store.acquire(&key).await?) };
        let Some(held) = client.measure(1, acquire).await? else { continue };
        act(records.steady.action).await;
        let (result, ttl) = (records.steady.result(), records.steady.ttl);
        let complete = async {
            let since = Instant::now();
            store.store(&key, held, result, ttl).await.map(|()| since)
        };
        let Some(since) = client.measure(1, complete).await? else { continue };
        let expired = records.rotate(number, since);
        if !expired.is_empty() {
            let keys = expired.into_iter().map(orders::key);
            store.delete(keys).await.context("cannot delete expired records")?;
        }
    }
    Ok(())
}

async fn act(duration: Duration) {
    // Even a sleep of zero waits for the timer's next millisecond.
    if !duration.is_zero() {
        sleep(duration).await;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;
    use crate::system::System;

    /// A store without expiry of its own. Each call takes a millisecond of virtual time.
    #[derive(Default)]
    struct Memory {
        deadlines: Mutex<HashMap<String, Instant>>,
        /// The time that each replayed record had left.
        replays: Mutex<Vec<Duration>>,
    }

    impl System for Memory {
        type Held = ();
        async fn acquire(&self, key: &str) -> anyhow::Result<Acquired<()>> {
            sleep(Duration::from_millis(1)).await;
            let Some(&deadline) = self.deadlines.lock().get(key) else {
                return Ok(Acquired::Held(()));
            };
            self.replays.lock().push(deadline - Instant::now());
            Ok(Acquired::Replayed(orders::BYTES))
        }
        async fn complete(&self, _: &str, (): ()) -> anyhow::Result<()> {
            unreachable!("the workload stores its own results")
        }
        async fn extend(&self, _: &str, (): &mut ()) -> anyhow::Result<()> {
            unreachable!("the workload has no heartbeats")
        }
    }

    impl Expiring for Memory {
        async fn store(&self, key: &str, (): (), _: Vec<u8>, ttl: Duration) -> anyhow::Result<()> {
            self.deadlines.lock().insert(key.to_owned(), Instant::now() + ttl);
            sleep(Duration::from_millis(1)).await;
            Ok(())
        }
        async fn delete(&self, keys: impl Iterator<Item = String> + Send) -> anyhow::Result<()> {
            for key in keys {
                assert!(self.deadlines.lock().remove(&key).unwrap() <= Instant::now());
            }
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_store_keeps_its_size_and_a_tenth_are_duplicates_of_any_age() {
        let (store, ttl) = (Arc::new(Memory::default()), Duration::from_secs(1));
        let steady = Steady { ttl, ..Steady::new(2000) };
        steady.fill(&[Arc::clone(&store)]).await.unwrap();
        let running = steady.start(vec![Arc::clone(&store)], 4).await.unwrap();
        running.open(1);
        sleep(10 * ttl).await;
        let tally = running.stop().await.unwrap().remove(0);
        assert_eq!(tally.first_error, None);
        // Four clients make 2100 acquires a second, of which 1900 leave a record.
        assert!((3700..4200).contains(&store.deadlines.lock().len()));
        let replays = store.replays.lock();
        assert!((1800..2400).contains(&replays.len()), "{}", replays.len());
        for left in [Duration::ZERO..ttl / 2, ttl / 2..ttl, ttl..Duration::MAX] {
            assert!(replays.iter().filter(|it| left.contains(*it)).count() > 250, "{left:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn actions_limit_the_rate_evenly_and_count_in_no_latency() {
        let steady = Steady { action: Duration::from_secs(1), duplicates: 0, ..Steady::new(0) };
        let running = steady.start(vec![Arc::new(Memory::default())], 400).await.unwrap();
        sleep(2 * steady.action).await;
        running.open(1);
        sleep(steady.action / 2).await;
        let tally = running.stop().await.unwrap().remove(0);
        // Half of the clients complete a record and acquire the next.
        assert!((280..520).contains(&tally.ops()), "{}", tally.ops());
        assert!(tally.quantile_ms(0.99) < 3.0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_filled_record_that_is_missing_is_an_error() {
        let running = Steady::new(2000).start(vec![Arc::new(Memory::default())], 4).await.unwrap();
        running.open(1);
        sleep(Duration::from_secs(1)).await;
        assert!(running.stop().await.unwrap()[0].errors > 0);
    }
}
