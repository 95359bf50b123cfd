//! Logs why this node stands or resigns, once per term. `docs/operate/troubleshooting.md` lists the
//! reasons.

use parking_lot::Mutex;

use super::suspicion::Evidence;

/// Why this node stands for election.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Standing {
    #[error("it has known no leader since its start")]
    NoLeader,
    #[error("the election timeout has passed")]
    ElectionTimeout,
    #[error("the leader's port refuses connections")]
    LeaderRefuses,
    #[error("the leader is silent")]
    LeaderIsSilent,
    #[error("the leader has transferred leadership to it")]
    Transfer,
    #[error("the candidate that has deposed it cannot win")]
    CandidateMustLose,
}

impl From<Evidence> for Standing {
    fn from(evidence: Evidence) -> Self {
        match evidence {
            Evidence::Refusal => Self::LeaderRefuses,
            Evidence::Silence => Self::LeaderIsSilent,
        }
    }
}

/// Why this leader gives up its term.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resignation {
    /// Has the finding.
    Unhealthy(String),
    PreferredRegion,
    Operator,
    Shutdown,
    Removal,
}

#[derive(Debug)]
pub(crate) struct Reasons(Mutex<Logged>);

#[derive(Debug)]
struct Logged {
    /// The last term for which this node has stood, or the one in which it has started.
    stood: u64,
    resigned: Option<u64>,
    /// The term for which this node was told to stand, and why. Raft may ignore that.
    expected: Option<(u64, Standing)>,
}

impl Reasons {
    /// `term` is the one in which this node starts.
    pub(super) fn new(term: u64) -> Self {
        Self(Mutex::new(Logged { stood: term, resigned: None, expected: None }))
    }

    /// Raft is about to be told to stand for `term`.
    pub(crate) fn will_stand(&self, term: u64, reason: Standing) {
        self.0.lock().expected = Some((term, reason));
    }

    /// Raft has voted for this node in `term`. Returns the reason if it was logged now.
    pub(crate) fn stands(&self, term: u64, has_known_leader: bool) -> Option<Standing> {
        let mut logged = self.0.lock();
        if term <= logged.stood {
            return None;
        }
        logged.stood = term;
        let reason = match logged.expected.take() {
            Some((expected, reason)) if expected == term => reason,
            _ if has_known_leader => Standing::ElectionTimeout,
            _ => Standing::NoLeader,
        };
        tracing::info!(term, "this node stands for election: {reason}");
        Some(reason)
    }

    /// This leader gives up `term` for the voter `to`. Returns whether that was logged now.
    pub(crate) fn resigns(&self, term: u64, to: u64, reason: &Resignation) -> bool {
        if self.0.lock().resigned.replace(term) == Some(term) {
            return false;
        }
        match reason {
            Resignation::Unhealthy(finding) => {
                tracing::warn!(
                    term,
                    to,
                    "this node is unhealthy, and transfers leadership: {finding}"
                );
            }
            Resignation::PreferredRegion => {
                tracing::info!(term, to, "leadership moves to a preferred region");
            }
            Resignation::Operator => {
                tracing::info!(term, to, "this node transfers leadership at an operator's request");
            }
            Resignation::Removal => {
                tracing::info!(term, to, "this node transfers leadership before its removal");
            }
            Resignation::Shutdown => {
                tracing::info!(term, to, "this node is stopping, and transfers leadership");
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_counts_once_and_only_for_its_term() {
        let reasons = Reasons::new(4);
        assert_eq!(reasons.stands(4, false), None, "the vote is from before the start");
        assert_eq!(reasons.stands(5, false), Some(Standing::NoLeader));
        reasons.will_stand(6, Standing::LeaderIsSilent);
        assert_eq!(
            [6, 6].map(|term| reasons.stands(term, true)),
            [Some(Standing::LeaderIsSilent), None]
        );
        reasons.will_stand(7, Standing::Transfer);
        assert_eq!(reasons.stands(8, true), Some(Standing::ElectionTimeout));
        let resigns = |term| reasons.resigns(term, 2, &Resignation::Shutdown);
        assert_eq!([8, 8, 9].map(resigns), [true, false, true]);
    }
}
