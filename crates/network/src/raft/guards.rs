//! Checks on the Raft messages of other nodes, before openraft gets them.

use std::io;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use tenure_storage::{TypeConfig, Vote};

use crate::raft::messages::{Append, Candidacy};

/// An append as Raft may take it: with a commit index only if that is of the sender's own term.
///
/// A deposed leader that sent the commit index of its successor would commit entries that the
/// successor has replaced.
pub(super) fn checked(append: Append) -> io::Result<AppendEntriesRequest<TypeConfig>> {
    let mut request = AppendEntriesRequest::<TypeConfig>::try_from(append)?;
    let term = request.vote.leader_id.term;
    request.leader_commit.take_if(|commit| commit.committed_leader_id().term != term);
    Ok(request)
}

/// A vote request for a node whose vote is `own`.
///
/// The wire format has only a flag for a transfer, and openraft wants the leader that authorized it.
/// That is the leader of the term before the candidate's, so a late request overrides no other lease.
pub(super) fn vote_request(candidacy: Candidacy, own: Vote) -> io::Result<VoteRequest<TypeConfig>> {
    let is_authorized = candidacy.leadership_transfer
        && own.committed
        && candidacy.vote.term.checked_sub(1) == Some(own.leader_id.term);
    let leadership_transfer_from = is_authorized.then_some(own);
    Ok(VoteRequest { leadership_transfer_from, ..candidacy.try_into()? })
}

#[cfg(test)]
mod tests {
    use openraft::vote::leader_id_std::CommittedLeaderId;
    use tenure_storage::LogId;

    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_previous_term() {
        for (leadership_transfer, own, overrides) in [
            (true, Vote::new_committed(4, 1), true),
            (false, Vote::new_committed(4, 1), false),
            (true, Vote::new(4, 1), false),
            (true, Vote::new_committed(3, 1), false),
            (true, Vote::new_committed(5, 3), false),
        ] {
            let vote = Vote::new(5, 2).into();
            let sent = Candidacy { vote, last_log_id: None, leadership_transfer };
            let request = vote_request(sent, own).unwrap();
            assert_eq!(request.leadership_transfer_from, overrides.then_some(own), "{own}");
            assert_eq!(Candidacy::from(request).leadership_transfer, overrides);
        }
    }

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
