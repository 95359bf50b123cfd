//! Single flight: concurrent calls of one client for one record take turns. When one of them has a
//! result, the waiting calls share it.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tenure_state_machine::{Fingerprint, Name, Payload};
use tokio::sync::{Mutex as TurnMutex, OwnedMutexGuard};

/// Calls with the same key share a result. A call with another fingerprint must ask the cluster,
/// which compares the fingerprints.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Key {
    name: Name,
    fingerprint: Option<String>,
}

/// A result that this client has recorded, or has got from the cluster.
pub(crate) type SharedResult = Option<Arc<Payload>>;

/// Locked by the call whose turn it is. Set by the first call that has a result.
type Queue = Arc<TurnMutex<Option<SharedResult>>>;

/// The queues of a client. A queue holds the concurrent calls for one record.
#[derive(Debug, Default)]
pub(crate) struct Queues(Mutex<HashMap<Key, OpenQueue>>);

/// A queue that calls may still join.
#[derive(Debug, Default)]
struct OpenQueue {
    queue: Queue,
    /// How many calls are in this queue.
    calls: usize,
}

impl Queues {
    fn lock(&self) -> MutexGuard<'_, HashMap<Key, OpenQueue>> {
        self.0.lock()
    }

    /// Adds a call to the queue for a record.
    pub(crate) fn join(self: &Arc<Self>, name: &Name, fingerprint: Option<&Fingerprint>) -> Waiter {
        let fingerprint = fingerprint.map(|print| print.as_str().to_owned());
        let key = Key { name: name.clone(), fingerprint };
        let mut queues = self.lock();
        let open = queues.entry(key.clone()).or_default();
        open.calls += 1;
        let queue = Arc::clone(&open.queue);
        drop(queues);
        Waiter { queues: Arc::clone(self), key, queue }
    }

    #[cfg(test)]
    fn len(&self) -> usize {
        self.lock().len()
    }
}

/// The place of a call in its queue. The call leaves the queue when this is dropped.
#[derive(Debug)]
pub(crate) struct Waiter {
    queues: Arc<Queues>,
    key: Key,
    queue: Queue,
}

/// The turn of one call, while the others wait. When this is dropped, the next call has its turn.
#[derive(Debug)]
pub(crate) struct Turn {
    result: OwnedMutexGuard<Option<SharedResult>>,
    waiter: Waiter,
}

impl Waiter {
    /// Waits for the turn of this call. Turns are in the order of arrival.
    pub(crate) async fn turn(self) -> Turn {
        let result = Arc::clone(&self.queue).lock_owned().await;
        Turn { result, waiter: self }
    }

    /// The entry of this queue. `None` if the queue has ended. A later queue may have the same
    /// key.
    fn entry<'a>(&self, queues: &'a mut HashMap<Key, OpenQueue>) -> Option<&'a mut OpenQueue> {
        queues.get_mut(&self.key).filter(|open| Arc::ptr_eq(&open.queue, &self.queue))
    }
}

impl Turn {
    /// The result of an earlier call of this queue.
    pub(crate) fn result(&self) -> Option<SharedResult> {
        self.result.clone()
    }

    /// Gives a result to all waiting calls. Later calls ask the cluster, because the record may
    /// have expired by then.
    pub(crate) fn share(mut self, result: SharedResult) {
        *self.result = Some(result);
        let mut queues = self.waiter.queues.lock();
        if self.waiter.entry(&mut queues).is_some() {
            queues.remove(&self.waiter.key);
        }
    }
}

impl Drop for Waiter {
    fn drop(&mut self) {
        let mut queues = self.queues.lock();
        let Some(open) = self.entry(&mut queues) else { return };
        open.calls -= 1;
        if open.calls == 0 {
            queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    fn name() -> Name {
        Name::new("mail", "order-1").unwrap()
    }

    #[tokio::test]
    async fn waiting_calls_share_a_result_and_later_calls_do_not() {
        let queues = Arc::new(Queues::default());
        let first = queues.join(&name(), None).turn().await;
        assert!(first.result().is_none());
        let second = queues.join(&name(), None);
        first.share(None);
        let late = queues.join(&name(), None);
        assert_eq!(second.turn().await.result(), Some(None));
        assert_eq!(late.turn().await.result(), None);
        assert_eq!(queues.len(), 0, "no queue is left");
    }

    #[tokio::test]
    async fn a_turn_that_brings_nothing_is_passed_on() {
        let queues = Arc::new(Queues::default());
        let first = queues.join(&name(), None).turn().await;
        let (given_up, second) = (queues.join(&name(), None), queues.join(&name(), None));
        drop(given_up);
        drop(first);
        assert_eq!(queues.len(), 1);
        assert!(second.turn().await.result().is_none());
        assert_eq!(queues.len(), 0);
    }

    #[test]
    fn calls_that_end_at_the_same_moment_leave_nothing_behind() {
        let (queues, both) = (Arc::new(Queues::default()), Barrier::new(2));
        let calls = || {
            let mut left = 0;
            for _ in 0..20_000 {
                let waiter = queues.join(&name(), None);
                both.wait();
                drop(waiter);
                both.wait();
                left += queues.len();
                both.wait();
            }
            left
        };
        let left = std::thread::scope(|scope| {
            let others = scope.spawn(calls);
            calls() + others.join().unwrap()
        });
        assert_eq!(left, 0);
    }

    #[tokio::test]
    async fn other_fingerprints_are_other_queues() {
        let queues = Arc::new(Queues::default());
        let print = Fingerprint::new("0123456789abcdef").unwrap();
        let _first = queues.join(&name(), None).turn().await;
        let _other = queues.join(&name(), Some(&print)).turn().await;
        assert_eq!(queues.len(), 2);
    }
}
