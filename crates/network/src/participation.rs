//! Whether a node may start, may join, or must stop: one pure function, [`decide`].
//!
//! The rules, and why each is needed, are in [`crate::raft::identity`]. Callers gather the facts and
//! act on the decision.

use std::path::Path;

use tenure_api::handshake::Build;
use tenure_state_machine::{Founding, Incarnation, Reached};

use crate::error::StartError;

#[cfg(test)]
mod tests;

/// Most that the newest cluster versions of two builds may differ.
const VERSIONS_APART: u16 = 2;

/// What the node that decides knows of itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Own<'a> {
    pub(crate) id: u64,
    pub(crate) cluster_id: &'a str,
    pub(crate) dir: &'a Path,
    pub(crate) build: &'a Build,
    /// The index of the last entry that it has applied.
    pub(crate) applied: u64,
    /// The incarnation that it has applied.
    pub(crate) incarnation: Option<Incarnation>,
    /// How far its log and its votes have come. None for an empty disk.
    pub(crate) reached: Option<Reached>,
    pub(crate) has_entries: bool,
    /// Whether the node takes part in Raft already.
    pub(crate) is_active: bool,
}

/// An occasion to decide, with what is known at it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Facts<'a> {
    /// This node starts with a log.
    Restart { is_only_voter: bool, is_known_behind: bool },
    /// This node starts without a log, and without a way into a cluster.
    Empty,
    /// This node starts without a log, as one of the first nodes.
    Bootstrap {
        is_alone: bool,
        /// Whether another node has seen it vote, or has a member that is not on its list.
        was_member: bool,
        /// Whether another first node is of a later generation than the first.
        met_successor: bool,
    },
    /// This node leads, and a node without a log asks to join.
    Join(Joiner),
    /// A member that this node has called has answered. `seen` is how far it has seen this node come.
    Called { id: u64, founding: Option<Founding>, seen: Option<Reached> },
    /// The build of a member that this node has called.
    CalledBuild { id: u64, build: &'a Build },
    /// Another node has called this one.
    Caller { id: u64, founding: Option<Founding>, seen: Option<Reached>, was_removed: bool },
    /// A caller wants to send Raft messages.
    Sender { id: u64, founding: Option<Founding>, build: Option<&'a Build> },
    /// A process begins to act as node `id`, and another one does so at `rpc` already. Each has said
    /// where its log ends. The decision is about the newcomer.
    Copies { id: u64, rpc: &'a str, newcomer: Option<Reached>, running: Option<Reached> },
    /// All voters were called. A majority may have answered with another incarnation.
    Voters { foreign_majority: Option<Incarnation> },
}

/// What the leader knows of a node that asks to join.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Joiner {
    pub(crate) id: u64,
    pub(crate) is_member: bool,
    /// Whether the member with its id has other addresses.
    pub(crate) is_elsewhere: bool,
    pub(crate) is_voter: bool,
    /// Whether the leader has seen it vote or acknowledge.
    pub(crate) is_seen: bool,
    /// Whether another member has. None until they were asked.
    pub(crate) is_seen_by_others: Option<bool>,
}

/// What follows from the facts.
#[derive(Debug)]
pub(crate) enum Decision {
    Proceed,
    /// Decide again with [`Joiner::is_seen_by_others`].
    AskMembers,
    /// The other node is refused, and this one goes on.
    Refuse(Objection),
    /// This node stops, or does not start.
    Stop(StartError),
}

/// Why another node is refused.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Objection {
    #[error("node {id} is from incarnation {theirs}, and this node from {mine}")]
    Foreign { id: u64, theirs: Incarnation, mine: String },
    #[error("this node has an incarnation, and the other has none yet")]
    NoIncarnation,
    #[error("node {id} was removed from the cluster")]
    Removed { id: u64 },
    /// This node, by the word of a caller, or the node that asks to join.
    #[error("{}", StartError::LostItsData { id: *id })]
    LostItsData { id: u64 },
    #[error("is already a member, with other addresses: use a new id")]
    IdTaken,
    #[error(
        "an older copy of node {id} runs at {rpc}: stop that process, and let the address lead to the \
         one with the newer log"
    )]
    OlderCopy { id: u64, rpc: String },
    #[error(
        "node {id} runs build {} with cluster version {}, and this node build {} with {}: they are \
         too far apart, upgrade all nodes to a version between them first",
        theirs.build, theirs.max, mine.build, mine.max
    )]
    BuildsApart { id: u64, theirs: Build, mine: Build },
}

/// Decides. Of the rules for an occasion, the first that applies counts.
pub(crate) fn decide(own: &Own<'_>, facts: Facts<'_>) -> Decision {
    use Decision::{AskMembers, Proceed, Refuse, Stop};
    let lost_its_data = Stop(StartError::LostItsData { id: own.id });
    match facts {
        // Nothing is committed without the only voter, so this disk is an older copy.
        Facts::Restart { is_only_voter: true, is_known_behind: true } => lost_its_data,
        Facts::Restart { .. } => Proceed,

        Facts::Empty => Stop(StartError::NoEntrance { id: own.id }),

        // It could vote twice, or begin a second cluster.
        Facts::Bootstrap { was_member: true, is_alone: true, .. } => {
            Stop(StartError::NotAlone { id: own.id })
        }
        Facts::Bootstrap { was_member: true, .. } => lost_its_data,
        // It would begin a cluster beside the restored one.
        Facts::Bootstrap { met_successor: true, .. } => Stop(StartError::BeganAgain { id: own.id }),
        Facts::Bootstrap { .. } => Proceed,

        Facts::Join(Joiner { is_elsewhere: true, .. }) => Refuse(Objection::IdTaken),
        Facts::Join(Joiner { is_member: false, .. }) => Proceed,
        // A member that comes without a log has lost it, if anybody has counted on it.
        Facts::Join(
            Joiner { id, is_seen: true, .. } | Joiner { id, is_seen_by_others: Some(true), .. },
        ) => Refuse(Objection::LostItsData { id }),
        Facts::Join(Joiner { is_voter: true, is_seen_by_others: None, .. }) => AskMembers,
        // Also a learner that has never answered: an earlier try of this join may have added it.
        Facts::Join(_) => Proceed,

        Facts::Called { id, founding, seen } => own
            .replaced(id, founding)
            .map(Stop)
            .or_else(|| own.foreign(id, founding).map(Refuse))
            .or_else(|| own.is_behind(seen).then_some(lost_its_data))
            .unwrap_or(Proceed),

        Facts::CalledBuild { id, build } => match own.builds_apart(id, build) {
            // The node that was there first goes on.
            Some(why) if !own.is_active && (own.build.max > build.max || !own.has_entries) => {
                Stop(StartError::Disk(why.to_string()))
            }
            why => why.map_or(Proceed, Refuse),
        },

        // Any caller can claim anything, so none makes this node stop.
        Facts::Caller { id, founding, seen, was_removed } => own
            .foreign(id, founding)
            .or_else(|| was_removed.then_some(Objection::Removed { id }))
            .or_else(|| own.is_behind(seen).then_some(Objection::LostItsData { id: own.id }))
            .map_or(Proceed, Refuse),

        Facts::Sender { id, founding, build } => {
            let lacks_incarnation = founding.is_none() && own.incarnation.is_some();
            own.foreign(id, founding)
                .or_else(|| own.builds_apart(id, build?))
                .or_else(|| lacks_incarnation.then_some(Objection::NoIncarnation))
                .map_or(Proceed, Refuse)
        }

        // The process with the newer log is kept out, but not stopped: it is the one to keep.
        Facts::Copies { id, rpc, newcomer, running } if running.is_some() && newcomer > running => {
            Refuse(Objection::OlderCopy { id, rpc: rpc.to_owned() })
        }
        Facts::Copies { id, rpc, .. } => Stop(StartError::RunsTwice { id, rpc: rpc.to_owned() }),

        Facts::Voters { foreign_majority } => {
            own.outnumbered(foreign_majority).map_or(Proceed, Stop)
        }
    }
}

/// The other node's incarnation, if it is of a later generation than this node's.
pub(crate) fn successor(
    mine: Option<Incarnation>,
    theirs: Option<Founding>,
) -> Option<Incarnation> {
    let theirs = theirs?.incarnation;
    (theirs.generation > mine?.generation).then_some(theirs)
}

impl Own<'_> {
    /// The other node's log is of another incarnation.
    fn foreign(&self, id: u64, theirs: Option<Founding>) -> Option<Objection> {
        let Founding { incarnation: theirs, index } = theirs?;
        let is_foreign = match self.incarnation {
            Some(mine) => mine != theirs,
            None => self.applied >= index,
        };
        let mine = || self.incarnation.map_or("none".to_owned(), |mine| mine.to_string());
        is_foreign.then(|| Objection::Foreign { id, theirs, mine: mine() })
    }

    /// This node's disk is the foreign one.
    fn outnumbered(&self, majority: Option<Incarnation>) -> Option<StartError> {
        let mine = self.incarnation?;
        let theirs = majority?;
        let id = self.id;
        let dir = self.dir.display();
        let cluster = self.cluster_id;
        Some(StartError::Disk(format!(
            "{dir} is from incarnation {mine} of cluster {cluster}, but the other nodes are from \
             incarnation {theirs}: start node {id} with its --data-dir from that incarnation, or \
             remove it and join with a new id and an empty data directory"
        )))
    }

    /// This node's log is behind what another node has seen of it. An empty disk is judged separately.
    fn is_behind(&self, seen: Option<Reached>) -> bool {
        self.reached.is_some_and(|reached| Some(reached) < seen)
    }

    /// The cluster was restored without this node.
    fn replaced(&self, id: u64, theirs: Option<Founding>) -> Option<StartError> {
        let mine = self.incarnation?;
        let theirs = successor(self.incarnation, theirs)?;
        let dir = self.dir.display();
        let cluster = self.cluster_id;
        Some(StartError::Disk(format!(
            "cluster {cluster} was restored: node {id} is from incarnation {theirs}, and {dir} is \
             from the earlier {mine}. Join with an empty --data-dir, and keep this directory"
        )))
    }

    /// No test runs the two builds together.
    fn builds_apart(&self, id: u64, theirs: &Build) -> Option<Objection> {
        (self.build.max.abs_diff(theirs.max) > VERSIONS_APART).then(|| Objection::BuildsApart {
            id,
            theirs: theirs.clone(),
            mine: self.build.clone(),
        })
    }
}
