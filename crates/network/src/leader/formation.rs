//! Keeps a new cluster from granting leases until it has all its voters.
//!
//! A node joins only one cluster. So if two founders start by mistake, they cannot both get all voters.
//!
//! Snapshots keep only the last membership, so nothing records that a cluster once had all its voters.
//! Instead, a cluster is *new* until it has issued a token. A restored or recovered one is never new.

use tenure_api::Refusal;
use tenure_storage::StateStore;

use crate::config::Config;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Formation {
    /// None if the first nodes are all the voters.
    voters: Option<usize>,
    token_floor: u64,
}

impl Formation {
    pub(crate) fn new(config: &Config) -> Self {
        Self { voters: config.voters.map(|it| it.get() as usize), token_floor: config.token_floor }
    }

    /// The refusal of all acquires, while the cluster waits.
    pub(crate) fn refusal(&self, state: &StateStore) -> Option<Refusal> {
        let wanted = self.voters.filter(|_| self.is_new(state))?;
        let members = state.membership();
        let voters = members.voter_ids().count();
        let learners = members.nodes().count() - voters;
        (voters < wanted).then(|| Refusal::awaiting_voters(wanted, voters, learners))
    }

    fn is_new(&self, state: &StateStore) -> bool {
        // Any other token is from a grant, also if the floor was raised since.
        [0, self.token_floor].contains(&state.last_token())
            && state.founding().is_some_and(|founding| founding.incarnation.generation == 1)
    }
}
