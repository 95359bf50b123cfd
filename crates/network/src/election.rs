//! The rules that Tenure adds to openraft's elections. `docs/internals/leadership.md` has an overview,
//! and each module gives its reasons.
//!
//! These modules do no I/O, and name the reason for each refusal:
//!
//! - [`candidacy`]: when this node may stand.
//! - [`rivals`]: which of two nodes stands.
//! - [`suspicion`]: when a follower stops waiting for its leader.
//! - [`damping`]: when it ignores silence, after a false alarm.
//! - [`comeback`]: when a deposed leader stands again at once.
//! - [`quiet`]: when a leader without a majority lets its followers vote.
//! - [`timeout`]: the election timeout of the profile `auto`.
//!
//! Only [`control`] enables elections, or begins or forges a transfer.
//! [`reasons`] logs why this node stands or resigns.
//!
//! Other rules stay in their modules, because moving them here would make a cycle:
//!
//! | rule | module |
//! |---|---|
//! | the settings | `config` |
//! | admission: no vote before the checks of a start | `node::enter` |
//! | the veto on a candidate that lacks a committed entry | `raft::identity` |
//! | the successor of an unhealthy leader | `health::judge::succession` |
//! | the preferred region | `health::prefer` |
//! | the dismissal of a leader that has resigned | `autopilot::board` |
//! | the checks before a transfer, and the successor at a shutdown or removal | `membership::changes` |
//! | the only lease that a vote request for a transfer overrides | `raft::guards` |
//! | the connections that a failover opens and closes | `node::failover` |
//! | the end of forwarded requests, and the leader that responses name | `router::route`, `router` |
//!
//! So do the tasks that drive the rules: `raft::leader_watch`, `raft::deposed`, `raft::roles`,
//! `regions::timing` and `autopilot`.

pub(crate) mod candidacy;
pub(crate) mod comeback;
pub(crate) mod control;
pub(crate) mod damping;
pub(crate) mod quiet;
pub(crate) mod reasons;
pub(crate) mod rivals;
pub(crate) mod suspicion;
pub(crate) mod timeout;

use openraft::raft::{VoteRequest, VoteResponse};
use parking_lot::Mutex;
use tenure_storage::TypeConfig;
use tokio::sync::watch;

use self::candidacy::Candidacy;
use self::quiet::Quiet;
use self::reasons::Reasons;
use self::rivals::Rivals;
use self::suspicion::Suspicion;
use crate::config::Config;
use crate::time::cluster_time::LastMessage;

/// The state of these rules on one node.
#[derive(Debug)]
pub(crate) struct Leadership {
    pub(crate) candidacy: Candidacy,
    pub(crate) rivals: Mutex<Rivals>,
    pub(crate) suspicion: Suspicion,
    pub(crate) quiet: Quiet,
    pub(crate) reasons: Reasons,
    /// The node that last got a pre-vote from this one, or asked for its vote.
    candidate: watch::Sender<u64>,
}

/// Why this node refuses a pre-vote.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    #[error(transparent)]
    Suspicion(#[from] suspicion::Refusal),
    #[error(transparent)]
    Rivals(#[from] rivals::Standing),
}

impl Leadership {
    /// `term` is the one in which this node starts.
    pub(crate) fn new(config: &Config, term: u64) -> Self {
        Self {
            candidacy: Candidacy::new(config.election_max, term),
            rivals: Mutex::new(Rivals::new(config.election_max)),
            suspicion: Suspicion::default(),
            quiet: Quiet::new(config.election_max, config.time_to_elect()),
            reasons: Reasons::new(term),
            candidate: watch::Sender::default(),
        }
    }

    /// Grants a pre-vote, or refuses it. `raft` is Raft's own response, and `last` is the latest message
    /// of a leader.
    pub(crate) fn grant(
        &self,
        request: &VoteRequest<TypeConfig>,
        raft: &VoteResponse<TypeConfig>,
        last: Option<LastMessage>,
    ) -> Result<(), Refusal> {
        if !raft.vote_granted {
            self.suspicion.overrule(request, raft, last)?;
        }
        self.rivals.lock().grant(request)?;
        self.note_candidate(request);
        Ok(())
    }

    /// Notes a node that may be about to lead.
    pub(crate) fn note_candidate(&self, request: &VoteRequest<TypeConfig>) {
        self.candidate.send_replace(request.vote.leader_id.voted_for);
    }

    /// Changes to the candidate of each pre-vote that this node grants, and of each vote request.
    pub(crate) fn watch_candidate(&self) -> watch::Receiver<u64> {
        self.candidate.subscribe()
    }
}
