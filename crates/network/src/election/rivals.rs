//! Lets only one of two nodes stand if they ask for pre-votes at the same time.
//!
//! A node that has granted a pre-vote makes way for that rival for a while. If two rounds cross, each
//! node gets the other's request before its own response, and only the higher rank stands. If a
//! request is later than that, it finds a node that has decided to stand, and is refused.

use std::cmp::Reverse;
use std::time::Duration;

use openraft::raft::VoteRequest;
use tenure_storage::{LogId, TypeConfig};
use tokio::time::Instant;

/// How often a node makes way in one term. A rival may be unable to win.
const MAX_TURNS: u32 = 2;
/// That count is forgotten after this many election timeouts, because pre-votes do not end a term.
const FORGET: u32 = 10;

/// The longer log ranks higher, and then the lower ID.
type Rank = (Option<LogId>, Reverse<u64>);

fn rank(request: &VoteRequest<TypeConfig>) -> Rank {
    (request.last_log_id, Reverse(request.vote.leader_id.voted_for))
}

/// Why this node makes way for a rival that got its pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Rival {
    #[error("this node makes way for a candidate that asked first")]
    Earlier,
    #[error("this node makes way for a candidate with a longer log or a lower ID")]
    Better,
}

/// Why this node refuses a rival's pre-vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this node has decided to stand")]
pub(crate) struct Standing;

#[derive(Debug)]
pub(crate) struct Rivals {
    /// The maximum election timeout. A turn lasts half as long.
    timeout: Duration,
    latest: Option<Turn>,
    /// The term for which this node has last decided to stand, and when. Raft knows that a moment later.
    standing: Option<(u64, Instant)>,
    /// When this node first asked, while it repeats its rounds against a suspected leader. Each later
    /// round follows a rival's request, so all nodes would otherwise make way for each other.
    pub(crate) first_round: Option<Instant>,
}

/// A period in which this node makes way.
#[derive(Debug, Clone, Copy)]
struct Turn {
    term: u64,
    /// Counts from 1 in each term.
    number: u32,
    began: Instant,
    /// Of the nodes that got a pre-vote in this period.
    best: Rank,
}

impl Rivals {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, latest: None, standing: None, first_round: None }
    }

    /// Notes a pre-vote that this node grants, unless it stands itself.
    pub(super) fn grant(&mut self, request: &VoteRequest<TypeConfig>) -> Result<(), Standing> {
        let (term, best) = (request.vote.leader_id.term, rank(request));
        if self.standing.is_some_and(|(own, at)| own == term && at.elapsed() < self.timeout / 2) {
            return Err(Standing);
        }
        let turn = |number| Turn { term, number, began: Instant::now(), best };
        self.latest.take_if(|it| it.term < term || it.began.elapsed() > self.timeout * FORGET);
        self.latest = Some(match self.latest {
            None => turn(1),
            Some(it) if self.is_running(&it, term) => Turn { best: best.max(it.best), ..it },
            Some(it) if it.term == term && it.number < MAX_TURNS => turn(it.number + 1),
            Some(it) => it,
        });
        Ok(())
    }

    /// Decides to stand with a majority of pre-votes, unless [a rival goes first](Self::check).
    pub(crate) fn stand(
        &mut self,
        own: &VoteRequest<TypeConfig>,
        began: Instant,
    ) -> Result<(), Rival> {
        self.check(own, began)?;
        self.standing = Some((own.vote.leader_id.term, Instant::now()));
        Ok(())
    }

    /// Fails if a rival got this node's pre-vote before its `own` first round `began`, or a better one since.
    pub(crate) fn check(&self, own: &VoteRequest<TypeConfig>, began: Instant) -> Result<(), Rival> {
        match self.latest.filter(|turn| self.is_running(turn, own.vote.leader_id.term)) {
            Some(turn) if turn.began < self.first_round.unwrap_or(began) => Err(Rival::Earlier),
            Some(turn) if turn.best > rank(own) => Err(Rival::Better),
            Some(_) | None => Ok(()),
        }
    }

    fn is_running(&self, turn: &Turn, term: u64) -> bool {
        turn.term == term && turn.began.elapsed() < self.timeout / 2
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::leader_id_std::CommittedLeaderId;
    use tenure_storage::Vote;
    use tokio::time::advance;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);
    const MOMENT: Duration = Duration::from_millis(1);

    fn request(term: u64, id: u64, index: u64) -> VoteRequest<TypeConfig> {
        VoteRequest::new(Vote::new(term, id), Some(LogId::new(CommittedLeaderId::new(1), index)))
    }

    /// Whether node 1 makes way if it starts a round for `term` just after it has granted `rival`.
    async fn makes_way(rivals: &mut Rivals, rival: &VoteRequest<TypeConfig>, term: u64) -> bool {
        assert!(rivals.grant(rival).is_ok());
        advance(MOMENT).await;
        rivals.check(&request(term, 1, 9), Instant::now()) == Err(Rival::Earlier)
    }

    #[tokio::test(start_paused = true)]
    async fn of_two_rounds_that_cross_the_longer_log_stands_and_then_the_lower_id() {
        for (winner, loser) in [((3, 8), (2, 7)), ((2, 7), (3, 7))] {
            let [winner, loser] = [winner, loser].map(|(id, index)| request(5, id, index));
            let began = Instant::now();
            advance(MOMENT).await;
            let gives_up = |own, rival| {
                let mut rivals = Rivals::new(TIMEOUT);
                assert!(rivals.grant(rival).is_ok());
                rivals.check(own, began) == Err(Rival::Better)
            };
            assert!(!gives_up(&winner, &loser) && gives_up(&loser, &winner));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_round_makes_way_only_for_a_better_rival() {
        let mut rivals = Rivals { first_round: Some(Instant::now()), ..Rivals::new(TIMEOUT) };
        assert!(!makes_way(&mut rivals, &request(5, 2, 9), 5).await);
        assert_eq!(rivals.check(&request(5, 3, 9), Instant::now()), Err(Rival::Better));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_decided_to_stand_refuses_a_better_rival() {
        let (mut rivals, better) = (Rivals::new(TIMEOUT), request(5, 2, 8));
        assert!(rivals.stand(&request(5, 3, 7), Instant::now()).is_ok());
        assert_eq!(rivals.grant(&better), Err(Standing));
        advance(TIMEOUT / 2).await;
        assert!(rivals.grant(&better).is_ok(), "Raft may have ignored the decision");
    }

    #[tokio::test(start_paused = true)]
    async fn a_rival_that_cannot_win_goes_first_only_twice_per_term() {
        let (mut rivals, deaf) = (Rivals::new(TIMEOUT), request(5, 2, 7));
        for expected in [true, true, false, false] {
            assert_eq!(makes_way(&mut rivals, &deaf, 5).await, expected);
            advance(TIMEOUT / 2).await;
        }
        advance(TIMEOUT * FORGET).await;
        assert!(makes_way(&mut rivals, &deaf, 5).await, "a later outage in the same term");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pre_vote_counts_only_for_its_term() {
        let mut rivals = Rivals::new(TIMEOUT);
        assert!(!makes_way(&mut rivals, &request(4, 2, 7), 5).await);
        assert!(makes_way(&mut rivals, &request(5, 2, 7), 5).await);
        assert!(makes_way(&mut rivals, &request(4, 3, 7), 5).await, "an older term ends no turn");
    }
}
