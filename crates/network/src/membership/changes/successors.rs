//! Chooses the successor of a leader that stops or is removed.

use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, sleep, timeout};

use super::Members;
use crate::election::reasons::Resignation;
use crate::health::topology::Step;
use crate::health::{Verdict, prefer};

/// Maximum log entries that a successor may be behind.
const BEHIND_TO_LEAD: u64 = 100;

impl Members {
    /// Transfers leadership to another voter, and waits up to `limit` for each that it tries. Returns
    /// whether this node has given up leadership.
    pub(crate) async fn transfer_to_any(&self, verdict: &Verdict, limit: Duration) -> bool {
        let term = self.raft.metrics().borrow_watched().current_term;
        // This node stops in any case, so a doubtful successor is better than none.
        for to in self.successors(verdict) {
            let moved = self.hand_over(to, &Resignation::Shutdown);
            if timeout(limit, moved).await.is_ok() || self.dialler.time.has_successor(term) {
                return true;
            }
            tracing::warn!(to, "the leadership transfer timed out");
        }
        false
    }

    /// After a leader has removed itself, the others would wait for the election timeout. Returns
    /// whether a transfer has begun, after which this leader accepts no entry.
    pub(super) async fn transfer_before_removal(&self, deadline: Instant) -> bool {
        let Some(to) = self.living_successor(deadline).await else { return false };
        let limit = deadline.saturating_duration_since(Instant::now());
        drop(timeout(limit, self.hand_over(to, &Resignation::Removal)).await);
        true
    }

    /// The best successor, once it has responded to a further heartbeat. A transfer cannot be taken
    /// back, so one to a voter that has just died would stop writes until an election.
    async fn living_successor(&self, deadline: Instant) -> Option<u64> {
        let (verdict, began) = (self.verdict.lock().clone(), Instant::now());
        let is_safe = |id: &u64| {
            self.is_prompt(*id)
                && self.next_voters().contains(id)
                && self.risk_after(Step::Transfer(*id)).is_ok()
        };
        // Half of the time is left for the removal itself.
        let limit = (self.heartbeat * 3).min(deadline.saturating_duration_since(began) / 2);
        while began.elapsed() < limit {
            let best = self.successors(&verdict).into_iter().find(is_safe)?;
            let waited = began.elapsed();
            if self.silence(best).is_some_and(|silence| silence < waited) {
                return Some(best);
            }
            sleep(self.heartbeat / 10).await;
        }
        None
    }

    /// The voters that have caught up: first those that reach all members, then the healthiest, and
    /// then by the preferred region.
    fn successors(&self, verdict: &Verdict) -> Vec<u64> {
        let cut_off = |id| self.risk_after(Step::Transfer(id)).map_or(usize::MAX, |it| it.cut_off);
        let placement = self.state.placement();
        let region =
            |id| if self.is_prompt(id) { prefer::rank(&placement, id) } else { usize::MAX };
        let mut voters: Vec<_> = self
            .raft
            .voter_ids()
            .filter(|id| *id != self.node_id())
            .filter(|id| self.check_has("to", *id, self.last_index_minus(BEHIND_TO_LEAD)).is_ok())
            .filter_map(|id| Some((id, self.silence(id)?)))
            .map(|(id, silence)| (cut_off(id), verdict.fitness(id), region(id), silence, id))
            .collect();
        voters.sort_unstable();
        voters.into_iter().map(|(.., id)| id).collect()
    }

    /// A voter that has missed a heartbeat may be dead, and a transfer to it would stop writes.
    fn is_prompt(&self, id: u64) -> bool {
        self.silence(id).is_some_and(|silence| silence <= self.heartbeat * 2)
    }

    /// Returns when this node no longer leads. Raft does not respond while it waits for its disk.
    async fn hand_over(&self, to: u64, reason: &Resignation) {
        // If Raft has stopped, the second wait ends at once, too.
        self.begin_transfer(to, reason).await;
        self.leader_is(|leader| leader != Some(self.node_id())).await;
    }
}
