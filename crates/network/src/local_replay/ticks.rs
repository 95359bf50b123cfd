//! Asks the leader for ticks while there are duplicates to answer.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tenure_storage::{Applied, StateStore};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::leader::propose::Proposer;
use crate::local_replay::bound::Bound;
use crate::raft::messages::{PeerAnswer, PeerMessage};
use crate::raft::roles::Roles;
use crate::raft::send::PeerDialler;

/// Longest pause between two ticks while there are duplicates.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// Longest pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// Asks for ticks.
pub(crate) struct Ticks {
    pub(crate) state: StateStore,
    pub(crate) dialler: PeerDialler,
    pub(crate) proposer: Proposer,
    pub(crate) roles: watch::Receiver<Roles>,
    pub(crate) bound: Arc<Bound>,
}

impl Ticks {
    /// Asks for a tick when there is a duplicate, and again as long as more of them come. So an idle
    /// region costs no log entry.
    pub(crate) async fn run(self) {
        let fresh = self.bound.fresh();
        if fresh.is_zero() {
            return;
        }
        loop {
            self.bound.wanted().await;
            let pause = match timeout(fresh, self.ask()).await {
                Ok(Ok(())) => INTERVAL,
                Ok(Err(error)) => {
                    tracing::debug!(%error, "no tick: duplicates are forwarded to the leader");
                    RETRY
                }
                Err(_) => RETRY,
            };
            // The next tick must be there before this one is too old.
            sleep(pause.min(fresh / 2)).await;
        }
    }

    async fn ask(&self) -> io::Result<()> {
        let leads = self.roles.borrow().serves;
        if leads { self.commit().await } else { self.ask_leader().await }
    }

    /// The proposer returns when the tick is applied.
    async fn commit(&self) -> io::Result<()> {
        let asked = self.bound.now();
        let ticked = self.proposer.tick(Instant::now() + self.dialler.answer_within).await;
        ticked.map_err(|why| io::Error::other(why.refusal()))?;
        self.bound.learn(asked, self.state.applied().clock_ms);
        Ok(())
    }

    async fn ask_leader(&self) -> io::Result<()> {
        let leader = self.roles.borrow().other_leader.clone();
        let leader = leader.ok_or_else(|| io::Error::other("no other node leads"))?;
        // A node without an incarnation would accept any leader.
        if self.state.founding().is_none() {
            return Err(io::Error::other("this node has no incarnation yet"));
        }
        let mut connection = self.dialler.dial(leader.id, &leader.rpc).await?;
        let asked = self.bound.now();
        let frame = self.dialler.frame(PeerMessage::Tick);
        let PeerAnswer::Ticked { index } = connection.call(&frame).await? else {
            return Err(io::Error::other("unexpected response from the leader"));
        };
        // A tick counts only once this node has applied it.
        let is_there = |applied: &Applied| applied.index >= index;
        let mut applied = self.state.watch_applied();
        let applied = applied.wait_for(is_there).await;
        let clock_ms = applied.map_err(io::Error::other)?.clock_ms;
        self.bound.learn(asked, clock_ms);
        Ok(())
    }
}
