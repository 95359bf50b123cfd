//! Replaces a lost leader without waiting for openraft's lease and for the election timeout after it.
//!
//! A follower *suspects* its leader if the leader's port refuses connections, or if the leader is silent
//! and responds to no dial. The leader's next message ends the suspicion. Until then, the follower:
//!
//! - grants the pre-votes that only the lease stands against, and
//! - asks for pre-votes itself. With a majority it stands, as if the leader had transferred to it.
//!
//! So one follower's mistake changes nothing in Raft, and a majority's mistake costs one election.
//!
//! Invariant: no read or response relies on the leader's lease. Reads ask a majority
//! (`leader::read_index`), and so does the proof of a local replay (`local_replay::bound`).

use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tenure_storage::{TypeConfig, Vote};
use tokio::sync::{Notify, watch};

use crate::time::cluster_time::LastMessage;

/// Why this node suspects its leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    Refusal,
    Silence,
}

impl Evidence {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Refusal => "connection refused",
            Self::Silence => "no response",
        }
    }
}

/// Why Raft's refusal of a pre-vote stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("this node suspects no leader")]
    NoSuspicion,
    #[error("the candidate's term is over")]
    OldTerm,
    #[error("the candidate has a shorter log")]
    ShorterLog,
}

/// What the handlers of peers' messages share with `raft::leader_watch`.
#[derive(Debug, Default)]
pub(crate) struct Suspicion {
    /// The last message of the leader that was last suspected.
    after: Mutex<Option<LastMessage>>,
    /// A leader's connection for appends has ended.
    pub(crate) stream_ended: Notify,
    /// A node with a shorter log has lost the leader too, so this node should ask again at once.
    pub(crate) is_needed: watch::Sender<()>,
}

impl Suspicion {
    /// Suspects the leader whose latest message is `last`, until its next one.
    pub(crate) fn begin(&self, last: Option<LastMessage>) {
        *self.after.lock() = last;
    }

    /// Whether this node suspects the leader that has its `vote`. `last` is the latest message.
    pub(crate) fn holds(&self, vote: Vote, last: Option<LastMessage>) -> bool {
        is_from(last, vote) && last == *self.after.lock()
    }

    /// Grants a pre-vote that Raft has refused with `raft`, if only the lease stands against it.
    pub(super) fn overrule(
        &self,
        request: &VoteRequest<TypeConfig>,
        raft: &VoteResponse<TypeConfig>,
        last: Option<LastMessage>,
    ) -> Result<(), Refusal> {
        if !self.holds(raft.vote, last) {
            return Err(Refusal::NoSuspicion);
        }
        if request.vote.leader_id.term <= raft.vote.leader_id.term {
            return Err(Refusal::OldTerm);
        }
        if request.last_log_id < raft.last_log_id {
            self.is_needed.send_replace(());
            return Err(Refusal::ShorterLog);
        }
        Ok(())
    }
}

/// Whether `vote` is for an elected leader, which has sent this message.
pub(crate) fn is_from(message: Option<LastMessage>, vote: Vote) -> bool {
    vote.committed && message.is_some_and(|(term, _)| term == vote.leader_id.term)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use openraft::vote::leader_id_std::CommittedLeaderId;
    use tenure_storage::LogId;

    use super::*;

    const LAST: Option<LastMessage> = Some((4, Duration::from_secs(7)));

    /// This node's log ends at index 9.
    fn grants(it: &Suspicion, own: Vote, last: Option<LastMessage>, term: u64, index: u64) -> bool {
        let log_id = |index| Some(LogId::new(CommittedLeaderId::new(4), index));
        let request = VoteRequest::new(Vote::new(term, 3), log_id(index));
        it.overrule(&request, &VoteResponse::new(own, log_id(9), false), last).is_ok()
    }

    #[test]
    fn a_suspicion_overrides_only_the_lease_and_ends_with_the_next_message() {
        let (suspicion, own) = (Suspicion::default(), Vote::new_committed(4, 1));
        assert!(!grants(&suspicion, own, LAST, 5, 9) && !grants(&suspicion, own, None, 5, 9));
        suspicion.begin(LAST);
        assert!(grants(&suspicion, own, LAST, 5, 9));
        assert!(!grants(&suspicion, own, LAST, 4, 9), "the term is over");
        assert!(!grants(&suspicion, own, Some((4, Duration::from_secs(8))), 5, 9));
        assert!(!grants(&suspicion, Vote::new(5, 2), LAST, 6, 9), "it has voted since");
        assert!(!grants(&suspicion, Vote::new_committed(5, 2), LAST, 6, 9), "another leader");
    }

    #[test]
    fn a_candidate_with_a_shorter_log_is_refused_and_prompts_this_node() {
        let suspicion = Suspicion { after: Mutex::new(LAST), ..Suspicion::default() };
        let is_needed = suspicion.is_needed.subscribe();
        assert!(!grants(&suspicion, Vote::new_committed(4, 1), LAST, 5, 8));
        assert!(is_needed.has_changed().unwrap());
    }
}
