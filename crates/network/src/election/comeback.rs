//! Whether a leader that a candidate has deposed should stand again at once.
//!
//! A leader that resumes during a vote can send one voter a new entry. That voter then refuses the
//! candidate, whose term has already deposed the leader, and all would wait for the election timeout.
//! But another term would depose a candidate that is about to win. So the deposed leader stands only
//! if the candidate is certain to lose.

use std::collections::{BTreeMap, BTreeSet};

use tenure_storage::LogId;

/// Whether too many voters have a longer log than the candidate, and so refuse it. `logs` has the last
/// entry of each node that is known, and `quorums` has the sets of voters that each need a majority.
pub(crate) fn must_lose(
    candidate: u64,
    logs: &BTreeMap<u64, Option<LogId>>,
    quorums: &[BTreeSet<u64>],
) -> bool {
    let Some(its_log) = logs.get(&candidate) else { return false };
    let may_grant = |voter: &&u64| logs.get(voter).is_none_or(|log| log <= its_log);
    quorums.iter().any(|voters| voters.iter().filter(may_grant).count() * 2 <= voters.len())
}

#[cfg(test)]
mod tests {
    use openraft::vote::leader_id_std::CommittedLeaderId;

    use super::*;

    #[test]
    fn a_candidate_must_lose_only_if_no_majority_can_grant_its_vote() {
        for (voters, indexes, loses) in [
            (3, &[(1, 8), (2, 7), (3, 8)][..], true),
            (3, &[(1, 8), (2, 7), (3, 7)], false),
            (3, &[(1, 8), (2, 7)], false),
            (3, &[(1, 8), (3, 8)], false),
            (4, &[(1, 8), (2, 7), (3, 8)], true),
            (5, &[(1, 8), (2, 7), (3, 8)], false),
        ] {
            let log = |&(id, index)| (id, Some(LogId::new(CommittedLeaderId::new(1), index)));
            let (logs, quorum) = (indexes.iter().map(log).collect(), (1..=voters).collect());
            assert_eq!(must_lose(2, &logs, &[quorum]), loses, "{voters}: {indexes:?}");
        }
    }
}
