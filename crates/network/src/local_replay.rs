//! Local replay: a node answers duplicates by itself.
//!
//! A COMPLETE record changes only when its ttl has passed. So a node that
//! has applied the completion knows what the leader would answer, as long as it also knows that
//! cluster time has not reached `expires`. For this it keeps a *bound*: an upper bound of the present
//! of every leader that can still commit.
//!
//! - A node asks its leader for a *tick*, and notes its own clock `s` before it asks. When it
//!   has applied that tick, its cluster clock is at `c`. From then on, at the time `t` of its clock, no
//!   leader's present is later than `c + 1.2 x (t - s)`, plus 1 ms for rounding.
//! - `s` and `t` come from the clock that goes on while the machine is suspended.
//! - A tick counts only after this node has applied it. Then this node has also applied
//!   everything that was committed before it asked.
//! - A tick counts only for [`Config::local_replay`](crate::Config::local_replay), measured from
//!   `s`. So a node that has a bound knows of everything that was committed longer ago, for example
//!   that a record was erased.
//! - The leader has the same incarnation as this node. The handshake shows this, so each
//!   tick is asked for on a connection of its own.
//!
//! - A node answers by itself only if the record is COMPLETE in its state and its `expires` is
//!   later than the bound. A `not_after_ms` must not be earlier than the bound. Every other request is
//!   forwarded: what this node does not have may exist.
//! - The caller must be allowed to have the answer, by the credentials that this node has applied.
//!   They are as fresh as the bound. If they do not allow it, the leader decides.
//! - A leader whose quorum is in another region does the same, with ticks that it commits itself.
//!   A read index would cost it a round trip there. The bound does not rest on its leadership.
//!
//! So an erase, or a credential that was revoked, can go on at other nodes for
//! [`Config::local_replay`](crate::Config::local_replay), measured by their clocks. A slow clock makes
//! that up to a fifth longer. All other answers are linearizable: nothing that this node has missed
//! can change the record before `expires`.
//!
//! In a batch this holds for each acquire that is the first command on its record. The other commands
//! are forwarded as a smaller batch.
//!
//! An acquire that waits is forwarded too. If the leader grants it and this answer is lost, the lease
//! runs out unused. The caller may then get the result of the next holder from this node. Other callers
//! see the same as after an unknown outcome and a retry.
//!
//! `docs/internals/local-replay.md` has the proof, and what breaks it. The simulator knows the
//! true time, and compares the bounds of all nodes with all leaders at every step.
//!
//! A node asks for ticks only while it gets requests for COMPLETE records. A tick is a small log
//! entry, or a part of an entry that is written anyway.

mod answer;
pub(crate) mod bound;
pub(crate) mod ticks;

pub(crate) use answer::{answer, batch, wait};
