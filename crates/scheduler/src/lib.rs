//! Decides what enters a leader's log, and in which order.
//!
//! **This crate is internal to Tenure.** Its interface promises nothing, and can change in any release.
//! Applications use `tenure-client`, `tenure-idempotency` or `tenure-testing`.
//!
//! Like the state machine, it has no task, lock, clock or disk. The node's *shell* reports events to a
//! [`Scheduler`], and carries out what [`Scheduler::ready`] and [`Waiters::woken`] return. Times are
//! durations since any fixed moment. [`plan`] decides whether a command needs the log at all, and
//! [`Waiters::step`] what a waiting acquire does next. [`Forwards`] is the queue of a follower.
//!
//! # Invariants
//!
//! The cheap ones are asserted where the state changes, most only with debug assertions.
//!
//! - **Returned once.** Each proposal comes back exactly once: whole in one entry, or rejected.
//! - **Claimed first.** A proposal enters the log only if its [`Precondition`] holds in the entry's
//!   term, and the shell has claimed it for its caller.
//! - **No starvation.** Heartbeats go first, and each lower class gets a tenth of the capacity.
//! - **No wasted capacity.** A proposal that would commit after its deadline yields to its tenant's
//!   newer ones. It stays queued while its caller waits.
//! - **Bounded window.** Entries in flight are bounded in number, and in bytes by the commit delay.
//! - **Bounded entry.** Only an entry of a single proposal may exceed the size of an entry.
//! - **One turn per queue.** Each tenant with queued proposals of a class has exactly one turn in it.
//! - **Zero when idle.** An empty queue has no weight, an empty window has no bytes, and no resend waits
//!   while both are empty. Without a line, no waiter is counted.
//! - **Arrival order.** Waiters with the same limit get their turns in order of arrival. A position
//!   belongs to an attempt, and outlasts its request by a few seconds.
//! - **No missed turn.** A waiter is woken when it is first and its record changes, or when it becomes
//!   first because another one has left or reserved a slot.
//! - **One slot per attempt.** An attempt has at most one [`Reservation`]. That lasts until its acquire
//!   is decided, and counts only in the term in which the shell has read all slots.
//! - **Handover.** The first waiter's acquire follows a release or an abandon in the same entry, unless
//!   a [`Watcher::OfState`] must see the record absent.
//! - **Withdrawn stays withdrawn.** After a withdrawal, its attempt's acquires enter the log as too late.
//! - **One copy of a result.** A resend of a large complete waits for the first copy.

mod admission;
mod fair_queue;
mod forwards;
mod pacing;
mod plan;
mod proposal;
mod recent;
mod scheduler;
#[cfg(test)]
mod tests;
mod waiters;
mod window;
mod withdrawals;

pub use forwards::Forwards;
pub use pacing::Wait;
pub use plan::{Plan, needs_record, plan};
pub use proposal::{Precondition, Proposal, Rejection, Reservation, WatchId};
pub use scheduler::{Entry, InFlight, Next, Ready, Requester, Scheduler, Shell};
pub use waiters::step::{
    After, Ending, Look, Moment, SlotsView, Step, Waiter, held_by, lease_until_ms,
};
pub use waiters::{AcquirerId, Turn, Waiters, Watcher, WatcherId};
pub use withdrawals::FreshTokens;
