//! Counts answers by class and latency. Unlike quantiles, the counts of several nodes can be added.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tenure_api::history::{Answers, OutcomeClass};

/// Four buckets for each power of two, from 4 us to 67 s.
const BUCKETS: u8 = 96;

/// The answers of this node since its start.
#[derive(Debug)]
pub(crate) struct Tally([[AtomicU64; BUCKETS as usize]; OutcomeClass::ALL.len()]);

/// Numbers of answers. THE WIRE FORMAT, with the bounds of the buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// By class, and by the bucket of their latency. Zeros are left out.
    pub(crate) answers: BTreeMap<(OutcomeClass, u8), u64>,
    /// How many requests were slow.
    pub(crate) slow: u64,
}

impl Default for Tally {
    fn default() -> Self {
        Self([const { [const { AtomicU64::new(0) }; _] }; _])
    }
}

impl Tally {
    pub(crate) fn add(&self, class: OutcomeClass, latency: Duration) {
        let buckets = self.0.get(class as usize);
        if let Some(count) = buckets.and_then(|buckets| buckets.get(usize::from(bucket(latency)))) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    pub(crate) fn counts(&self, slow: u64) -> Counts {
        let all = OutcomeClass::ALL.into_iter().zip(&self.0).flat_map(|(class, buckets)| {
            let numbered = (0..BUCKETS).zip(buckets);
            numbered.map(move |(bucket, count)| ((class, bucket), count.load(Ordering::Relaxed)))
        });
        Counts { answers: all.filter(|(_, count)| *count > 0).collect(), slow }
    }
}

impl Counts {
    /// Adds what a node has counted between two readings.
    pub(crate) fn add_growth(&mut self, before: &Self, now: &Self) {
        self.slow = self.slow.saturating_add(now.slow.saturating_sub(before.slow));
        for (key, count) in &now.answers {
            let growth = count.saturating_sub(before.answers.get(key).copied().unwrap_or(0));
            if growth > 0 {
                let sum = self.answers.entry(*key).or_default();
                *sum = sum.saturating_add(growth);
            }
        }
    }

    /// The number and the latencies of each class that has answers.
    pub(crate) fn summary(&self) -> BTreeMap<OutcomeClass, Answers> {
        let summary = |class| {
            let mut count = 0_u64;
            let buckets = self.answers.range((class, 0)..(class, BUCKETS));
            let reached = buckets.map(|((_, bucket), more)| {
                count = count.saturating_add(*more);
                (count, end_us(*bucket))
            });
            let reached: Vec<_> = reached.collect();
            let at = |rank| reached.iter().find(|(count, _)| *count >= rank).map(|(_, us)| *us);
            let (p50_us, p99_us) = (at(count - count / 2)?, at(count - count / 100)?);
            Some((class, Answers { count, p50_us, p99_us }))
        };
        OutcomeClass::ALL.into_iter().filter_map(summary).collect()
    }
}

fn bucket(latency: Duration) -> u8 {
    let us = u32::try_from(latency.as_micros()).unwrap_or(u32::MAX).max(4);
    let shift = us.ilog2() - 2;
    u8::try_from(4 * shift + (us >> shift) - 4).unwrap_or(u8::MAX).min(BUCKETS - 1)
}

fn end_us(bucket: u8) -> u64 {
    u64::from(5 + bucket % 4) << (bucket / 4)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_is_shown_at_most_a_quarter_too_high() {
        for us in (4..5000).chain([1_000_000, 60_000_000]) {
            let shown = end_us(bucket(Duration::from_micros(us)));
            assert!(us < shown && shown <= us + us / 4, "{us} as {shown}");
        }
        assert_eq!([Duration::ZERO, Duration::MAX].map(bucket), [0, BUCKETS - 1]);
    }

    #[test]
    fn quantiles_are_those_of_the_growth_of_all_nodes() {
        let mut sum = Counts::default();
        for (count, us) in [(98, 100), (2, 1000)] {
            let tally = Tally::default();
            tally.add(OutcomeClass::Other, Duration::ZERO);
            let before = tally.counts(1);
            (0..count).for_each(|_| tally.add(OutcomeClass::Replay, Duration::from_micros(us)));
            sum.add_growth(&before, &tally.counts(2));
        }
        let replays = Answers { count: 100, p50_us: 112, p99_us: 1024 };
        assert_eq!((sum.summary(), sum.slow), ([(OutcomeClass::Replay, replays)].into(), 2));
    }
}
