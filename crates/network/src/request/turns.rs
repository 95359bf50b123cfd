//! Keeps large batches from monopolizing the runtime.
//!
//! A batch costs CPU before admission control can refuse it. If hundreds of them were runnable at
//! once, Raft's messages and the holders' heartbeats would wait behind all of them.

use tokio::runtime::Handle;
use tokio::sync::Semaphore;

/// A smaller request costs about as much as its turn would.
const LARGE_BYTES: usize = 2048;

/// Lets each worker thread begin one large request, and then run all other tasks.
#[derive(Debug)]
pub(crate) struct Turns(Semaphore);

impl Turns {
    pub(crate) fn new() -> Self {
        let workers = Handle::try_current().map_or(1, |runtime| runtime.metrics().num_workers());
        Self(Semaphore::new(workers))
    }

    /// Returns when a request of this size may be decoded. Large ones go in order of arrival.
    pub(crate) async fn wait(&self, bytes: usize) {
        if bytes >= LARGE_BYTES {
            let _turn = self.0.acquire().await;
            // tokio runs the other tasks, and polls the sockets, before it resumes this one.
            tokio::task::yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use parking_lot::Mutex;
    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn a_small_request_overtakes_large_ones_which_keep_their_order() {
        let (turns, order) = (Arc::new(Turns::new()), Arc::new(Mutex::new(Vec::new())));
        let mut requests = JoinSet::new();
        for (number, bytes) in [LARGE_BYTES; 20].into_iter().chain([LARGE_BYTES - 1]).enumerate() {
            let (turns, order) = (Arc::clone(&turns), Arc::clone(&order));
            requests.spawn(async move {
                turns.wait(bytes).await;
                order.lock().push(number);
            });
        }
        requests.join_all().await;
        assert_eq!(*order.lock(), [20].into_iter().chain(0..20).collect::<Vec<_>>());
    }
}
