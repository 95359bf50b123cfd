//! The order in which a follower forwards requests while its link to the leader is full.

use std::time::Duration;

use tenure_state_machine::Command;
use tenure_state_machine::access::CredentialId;

use crate::admission::{Class, Tenant};
use crate::fair_queue::FairQueue;
use crate::proposal::Size;

/// A request is late after one part in this many of its time. The rest is for its transfer and its
/// commit.
const QUEUEING_SHARE: u32 = 3;
/// Approximate bytes of a frame without its commands.
const FRAME_BYTES: usize = 64;
/// Time between two sweeps. A sweep visits every tenant, which is too much work for each request.
const SWEEP: Duration = Duration::from_millis(100);

/// The requests that wait for a link. Each class of each tenant gets an equal share of its bytes.
#[derive(Debug)]
pub struct Forwards<T> {
    /// Each with the time from which it is late.
    queue: FairQueue<(Tenant, Class), (Duration, T)>,
    next_sweep: Duration,
}

impl<T> Default for Forwards<T> {
    fn default() -> Self {
        Self { queue: FairQueue::new(), next_sweep: Duration::ZERO }
    }
}

impl<T> Forwards<T> {
    /// Queues a request that has these commands, and `budget` left until its deadline.
    pub fn push(
        &mut self,
        request: T,
        credential: Option<CredentialId>,
        commands: &[Command],
        budget: Duration,
        now: Duration,
    ) {
        let key = (Tenant::of(credential, commands), Class::of(commands));
        self.queue.push(
            key,
            FRAME_BYTES + Size::of(commands).bytes,
            (now + budget / QUEUEING_SHARE, request),
        );
    }

    /// Takes the next request whose caller still waits.
    pub fn pop(&mut self, now: Duration, is_waiting: impl Fn(&T) -> bool) -> Option<T> {
        if now >= self.next_sweep {
            self.next_sweep = now + SWEEP;
            self.queue.remove_oldest(|(_, request)| !is_waiting(request), drop);
        }
        loop {
            let turn = self.queue.next_turn(|_| true)?;
            let (_, (_, request)) =
                self.queue.pop(turn, usize::MAX, |_, (late, _)| *late <= now)?;
            if is_waiting(&request) {
                return Some(request);
            }
        }
    }
}
