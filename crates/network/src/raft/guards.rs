//! Guards against faults of the pinned openraft that 0.10.2 has mended. They go with that upgrade.
//! `docs/internals/architecture.md` lists them all.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::leader_id_std::CommittedLeaderId;
use tenure_storage::{LogId, Raft, TypeConfig, Vote};
use tokio::time::timeout;

use crate::leader::cluster_time::LeaderTime;
use crate::raft::messages::Append;

/// An append as Raft may take it: with a commit index only if that is of the sender's own term.
///
/// A deposed leader's stream can send the commit index of its successor, which would commit entries
/// that the successor has replaced. A leader's own commits are always of its term.
pub(crate) fn checked(append: Append) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let mut request = AppendEntriesRequest::<TypeConfig>::try_from(append)?;
    let term = request.vote.leader_id.term;
    request.leader_commit.take_if(|commit| commit.committed_leader_id().term != term);
    Ok(request)
}

/// Hands leadership to `to`. If this node still leads after `limit`, it steps down. Returns false if
/// Raft has stopped.
///
/// From a transfer on, a leader refuses all writes and never stands again, even if no other node can
/// win. It has no call to step down. So it gets the vote request that `to` should have sent, which is
/// as safe as a request whose answer is lost.
pub(crate) async fn transfer(
    raft: &Raft,
    time: &Arc<LeaderTime>,
    to: u64,
    limit: Duration,
) -> bool {
    let mut server = raft.server_metrics();
    let vote = server.borrow_watched().vote;
    let (watched, time) = (raft.clone(), Arc::clone(time));
    // In a task of its own, because the caller may hang up.
    tokio::spawn(async move {
        let deposed = async {
            loop {
                let leads = {
                    let now = server.borrow_watched();
                    now.state == ServerState::Leader && now.vote == vote
                };
                if !leads || server.changed().await.is_err() {
                    return;
                }
            }
        };
        if timeout(limit, deposed).await.is_err() {
            let term = vote.leader_id.term;
            if !time.has_successor(term) {
                tracing::warn!(to, "the leadership transfer failed: this node steps down");
            }
            let last = watched.metrics().borrow_watched().last_log_index;
            let last = last.map(|index| LogId::new(CommittedLeaderId::new(term), index));
            let request = VoteRequest::new(Vote::new(term + 1, to), last);
            drop(watched.vote(VoteRequest { leadership_transfer: true, ..request }).await);
        }
    });
    raft.trigger().transfer_leader(to).await.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_of_the_senders_term_counts() {
        for (term, counts) in [(4, false), (5, true), (6, false)] {
            let leader_commit = Some(LogId::new(CommittedLeaderId::new(term), 9));
            let (vote, entries) = (Vote::new_committed(5, 1), Vec::new());
            let sent = AppendEntriesRequest::<TypeConfig> {
                vote,
                prev_log_id: None,
                entries,
                leader_commit,
            };
            let taken = checked(sent.into()).unwrap().leader_commit;
            assert_eq!(taken, leader_commit.filter(|_| counts), "term {term}");
        }
    }
}
