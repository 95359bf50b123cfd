//! The only calls with which this node makes its own Raft stand, or give up a leader.
//!
//! openraft has no call to stand at once, or to end the lease of a leader. Both happen when it gets a
//! transfer, so two functions here forge one. Raft ignores a transfer once its vote has changed.

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tenure_storage::{Raft, Vote};

use super::Leadership;
use super::reasons::{Resignation, Standing};

/// Sets whether Raft stands when its election timeout passes.
pub(crate) fn enable_elections(raft: &Raft, is_enabled: bool) {
    raft.runtime_config().elect(is_enabled);
}

/// Begins to hand this leader's term over to a voter. Returns false if Raft has stopped.
pub(crate) async fn begin_transfer(
    raft: &Raft,
    leadership: &Leadership,
    to: u64,
    reason: &Resignation,
) -> bool {
    let term = raft.metrics().borrow_watched().current_term;
    leadership.reasons.resigns(term, to, reason);
    leadership.candidacy.transferring(term);
    raft.trigger().transfer_leader(to).await.is_ok()
}

/// Makes this node, `own`, stand as if the leader with this `vote` had transferred to it.
pub(crate) async fn stand(
    raft: &Raft,
    leadership: &Leadership,
    vote: Vote,
    own: u64,
    reason: Standing,
) {
    leadership.reasons.will_stand(vote.leader_id.term + 1, reason);
    forge_transfer(raft, vote, own).await;
}

/// Makes a deposed leader ask for pre-votes for `term` now, and not after the election timeout.
pub(crate) async fn stand_again(raft: &Raft, leadership: &Leadership, term: u64) {
    leadership.reasons.will_stand(term, Standing::CandidateMustLose);
    drop(raft.trigger().elect(true).await);
}

/// Spares the next election the wait for the lease of a leader that has resigned. No read relies on
/// that lease. Raft ends it on a transfer to any other node.
pub(crate) async fn end_lease(raft: Raft, term: u64, leader: u64) {
    forge_transfer(&raft, Vote::new_committed(term, leader), leader).await;
}

async fn forge_transfer(raft: &Raft, from: Vote, to: u64) {
    drop(raft.handle_transfer_leader(TransferLeaderRequest::new(from, to, None)).await);
}
