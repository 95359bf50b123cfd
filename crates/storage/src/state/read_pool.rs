//! Limits the concurrent disk reads of requests. apply needs no permit: it has one step at a time.

use std::io;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::pending::{PendingRead, PendingReads};
use crate::budget::Budget;

/// The reads of one batch are divided among at most this many threads.
const FAN_OUT: usize = 16;

/// One permit stands for one record of the maximum size.
#[derive(Debug)]
pub(super) struct ReadPool {
    all: Arc<Semaphore>,
    /// Batches need these too, and there are fewer. So batches cannot block single reads.
    batches: Arc<Semaphore>,
    batch_permits: usize,
    /// The reads that have a permit.
    pub(super) pending: PendingReads,
}

/// What a read needs of the pool.
#[derive(Debug, Clone, Copy)]
pub(super) enum Share {
    Single,
    Batch { permits: usize },
}

/// Held until the read has ended.
pub(super) struct Permit {
    _all: OwnedSemaphorePermit,
    _batches: Option<OwnedSemaphorePermit>,
    _pending: PendingRead,
}

impl ReadPool {
    pub(super) fn new(budget: Budget) -> Self {
        let batch_permits = budget.readers() * 3 / 4;
        let [all, batches] = [budget.readers(), batch_permits].map(Semaphore::new).map(Arc::new);
        Self { all, batches, batch_permits, pending: PendingReads::default() }
    }

    /// How many of the `records` of one batch each thread reads.
    pub(super) fn part(&self, records: usize) -> usize {
        records.div_ceil(FAN_OUT.min(self.batch_permits / 3)).max(1)
    }

    pub(super) async fn enter(&self, share: Share) -> io::Result<Permit> {
        let (permits, batches) = match share {
            Share::Single => (1, None),
            Share::Batch { permits } => {
                let permits = permits.min(self.batch_permits);
                (permits, Some(take(&self.batches, permits).await?))
            }
        };
        let all = take(&self.all, permits).await?;
        Ok(Permit { _all: all, _batches: batches, _pending: self.pending.begin() })
    }
}

async fn take(from: &Arc<Semaphore>, permits: usize) -> io::Result<OwnedSemaphorePermit> {
    let permits = u32::try_from(permits).map_err(io::Error::other)?;
    Arc::clone(from).acquire_many_owned(permits).await.map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::budget::MIB;

    /// The storage's share of the minimum `--memory`.
    const SMALLEST: Budget = Budget(128 * MIB);
    const PART: Share = Share::Batch { permits: 1 };

    /// Begins reads until one has to wait.
    fn fill(pool: &ReadPool, share: Share) -> Vec<Permit> {
        std::iter::from_fn(|| pool.enter(share).now_or_never()).map(Result::unwrap).collect()
    }

    #[test]
    fn single_reads_can_use_the_whole_pool() {
        for (budget, readers) in [(SMALLEST, 24), (Budget::default(), 122), (Budget(1 << 40), 128)]
        {
            let pool = ReadPool::new(budget);
            let singles = fill(&pool, Share::Single);
            assert_eq!((singles.len(), fill(&pool, PART).len()), (readers, 0));
        }
    }

    #[test]
    fn batches_leave_a_quarter_to_single_reads() {
        let pool = ReadPool::new(SMALLEST);
        let batches = fill(&pool, PART);
        let mut waiting = Box::pin(pool.enter(Share::Batch { permits: 10 }));
        assert!((&mut waiting).now_or_never().is_none());
        assert_eq!((batches.len(), fill(&pool, Share::Single).len()), (18, 6));
        drop(batches);
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn a_batch_that_is_larger_than_the_pool_runs_alone() {
        let pool = ReadPool::new(SMALLEST);
        let batches = fill(&pool, Share::Batch { permits: 1000 });
        assert_eq!((batches.len(), fill(&pool, Share::Single).len()), (1, 6));
    }
}
