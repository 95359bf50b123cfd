//! The task that lets a deposed leader stand again, by the rule of `election::comeback`.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::StreamExt as _;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::VoteRequest;
use tenure_storage::{Raft, Vote};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::election::{comeback, control};
use crate::raft::pre_votes;
use crate::raft::send::PeerDialler;

pub(crate) struct Deposed {
    pub(crate) raft: Raft,
    pub(crate) dialler: PeerDialler,
    /// A node that is stopping does not stand.
    pub(crate) stopping: CancellationToken,
    pub(crate) heartbeat: Duration,
    pub(crate) election_min: Duration,
}

impl Deposed {
    pub(crate) async fn run(self) {
        let mut server = self.raft.server_metrics();
        while server.wait_until(|now| now.state == ServerState::Leader).await.is_ok()
            && server.wait_until(|now| now.state != ServerState::Leader).await.is_ok()
        {
            // After that, Raft's own election timeout applies.
            drop(timeout(self.election_min, self.watch_candidate(self.vote())).await);
        }
    }

    fn vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    /// Whether the candidate of this vote still campaigns, as far as this node knows.
    fn is_open(&self, vote: Vote) -> bool {
        let PeerDialler { identity, time, .. } = &self.dialler;
        let has_leader = time.last_message().is_some_and(|(term, _)| term >= vote.leader_id.term);
        !(vote.committed || has_leader || self.stopping.is_cancelled())
            && vote.leader_id.voted_for != identity.node_id
            && identity.is_active()
            && self.vote() == vote
    }

    /// Asks again and again, because this node's last entries may still be on their way to a voter.
    async fn watch_candidate(&self, vote: Vote) {
        while self.is_open(vote) {
            if self.must_lose(vote).await && self.is_open(vote) {
                let term = vote.leader_id.term + 1;
                return control::stand_again(&self.raft, &self.dialler.leadership, term).await;
            }
            sleep(self.heartbeat / 4).await;
        }
    }

    /// The response to a pre-vote has the last entry of its voter.
    async fn must_lose(&self, vote: Vote) -> bool {
        let (own, candidate) = (self.dialler.identity.node_id, vote.leader_id.voted_for);
        let members = self.raft.server_metrics().borrow_watched().membership_config.clone();
        let last_log_id = self.raft.data_metrics().borrow_watched().last_log;
        let voters = members.voter_ids().filter(|id| *id != own);
        let voters = voters.filter_map(|id| Some((id, members.get_node(&id)?.clone())));
        let request = VoteRequest::new(Vote::new(vote.leader_id.term + 1, own), last_log_id);
        let mut responses = pre_votes::ask(&self.dialler, voters, &request, self.election_min);
        let mut logs = BTreeMap::from([(own, last_log_id)]);
        while let Some((id, response)) = responses.next().await {
            let Some(response) = response else { continue };
            // The candidate has won, or another election has begun.
            if response.vote > vote {
                return false;
            }
            logs.insert(id, response.last_log_id);
            if comeback::must_lose(candidate, &logs, members.get_joint_config()) {
                return true;
            }
        }
        false
    }
}
