//! The shell around `tenure_scheduler`: it reads records, talks to Raft, and responds to callers.
//!
//! A single command needs no task. [`LeaderService::decide`] plans it, decides it by a read index or by
//! a log entry, and gives the result to its [`caller::Caller`]: a future for HTTP, and an entry in a
//! table for a frame. `tests/workspace.rs` has the order in which these modules may use each other.
//!
//! - Every answer is judged at the applied clock. If a deadline that decides the answer lies
//!   between that clock and the leader's present, the leader first commits a tick, or proposes the
//!   command.
//! - A read sees a state that covers a read index taken after the request arrived, or a log
//!   entry of its own (Raft thesis, section 6.4).
//! - [`LeaderService`] returns `NotProposed` only if it is certain that nothing
//!   was proposed. So it is safe to send the request to another node.

mod admit;
mod answer;
mod batch;
pub(crate) mod caller;
mod decide;
pub(crate) mod formation;
pub(crate) mod full_disk;
pub(crate) mod gate;
pub(crate) mod load;
pub(crate) mod offers;
pub(crate) mod propose;
pub(crate) mod rates;
mod read;
pub(crate) mod read_index;
pub(crate) mod schedule;
mod service;
pub(crate) mod settle;
pub(crate) mod waiters;
mod waiting;
mod watching;
mod withdraw;

pub(crate) use read::read_at;
pub(crate) use service::LeaderService;
