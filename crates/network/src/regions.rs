//! A cluster over several regions: where the leader is, and timing from measured round trips.
//!
//! Each node says its region in its handshakes ([`crate::raft::sites`]). A node with a region, or
//! another profile than `lan`, probes the other members once a second ([`probes`]). A probe measures
//! the round trip, and brings the number of first attempts at the other node.
//!
//! - Nothing here decides an answer. A wrong region or a wrong measurement costs time only.
//! - The leader writes the region of each member into the log. So all nodes know it, also
//!   while the member is down.
//! - The leader moves only to a voter that has caught up, that is healthy, and whose
//!   region has had no failure lately ([`crate::health`]).
//! - Two moves are at least a minute apart. The leader commits the time of a move before it
//!   moves, so later leaders keep this rule, too.
//! - Measurements only delay an election, and by a bounded, random time ([`timing`]). They
//!   never hold back a vote. So the node with the shortest timeout can win, whatever the others have.
//!
//! How a follower answers duplicates is in [`crate::local_replay`].

pub(crate) mod probes;
pub(crate) mod publish;
pub(crate) mod timing;
