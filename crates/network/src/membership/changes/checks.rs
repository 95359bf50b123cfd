//! What a membership change or a transfer waits for before it begins. Neither can be undone.

use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{Instant, timeout_at};

use super::{Members, invalid, retry_later};
use crate::health::topology::{Risk, Step};
use crate::request::undecided::Undecided;

impl Members {
    /// Waits until `check` passes, or returns its last refusal. It takes half of the remaining time,
    /// and leaves the rest for the change itself.
    pub(super) async fn wait_for(
        &self,
        deadline: Instant,
        mut check: impl FnMut() -> Result<(), Undecided>,
    ) -> Result<(), Undecided> {
        let until = deadline - deadline.saturating_duration_since(Instant::now()) / 2;
        let mut metrics = self.raft.metrics();
        while self.leads() {
            let Err(refused) = check() else { return Ok(()) };
            match timeout_at(until, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => break,
                Err(_) => return Err(refused),
            }
        }
        Err(Undecided::NotProposed)
    }

    /// Judges a step by the autopilot's last round, and by what Raft has learned since.
    pub(super) fn risk_after(&self, step: Step<'_>) -> Result<Risk, Undecided> {
        let mut topology = self.topology.lock().clone();
        (topology.leader, topology.voters) = (self.node_id(), self.next_voters());
        for id in self.next_voters() {
            if id != self.node_id() && !self.is_responsive(id) {
                topology.set_silent(id);
            }
        }
        topology.after(step).map_err(retry_later)
    }

    /// Checks that a node responds, and has the log up to `index`. `field` names it in the request.
    pub(super) fn check_has(&self, field: &str, id: u64, index: u64) -> Result<(), Undecided> {
        if !self.is_responsive(id) {
            return Err(invalid(field, "has not responded recently"));
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        let matched = metrics.replication.and_then(|peers| *peers.get(&id)?);
        let matched = matched.map_or(0, |matched| matched.index);
        if matched >= index {
            return Ok(());
        }
        let behind = metrics.last_log_index.unwrap_or(0).saturating_sub(matched);
        Err(retry_later(format!("node {id} is {behind} log entries behind")))
    }

    /// The index that is this many entries before the end of the log.
    pub(super) fn last_index_minus(&self, entries: u64) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0).saturating_sub(entries)
    }

    /// Waits until `to` can take over. Writes stop until it has the whole log, and the number of
    /// entries does not say how long that takes. So it catches up in rounds, until one is short.
    pub(super) async fn wait_for_successor(
        &self,
        to: u64,
        deadline: Instant,
    ) -> Result<(), Undecided> {
        let next_round = || {
            let committed = self.raft.metrics().borrow_watched().local_committed;
            (committed.map_or(0, |id| id.index), Instant::now() + self.election_timeout / 2)
        };
        let (mut index, mut due) = next_round();
        let check = || {
            if Instant::now() > due {
                (index, due) = next_round();
            }
            self.check_has("to", to, index)?;
            self.risk_after(Step::Transfer(to)).map(drop)
        };
        self.wait_for(deadline, check).await
    }
}
