//! The rules of a record, as a pure and deterministic state machine.
//!
//! **This crate is internal to Tenure.** Its interface promises nothing, and can change in any release.
//! Applications use `tenure-client`, `tenure-idempotency` or `tenure-testing`.
//!
//! A caller *acquires* a record named by (scope, key), runs its action under a lease, and
//! *completes* the record with the result. Every duplicate gets this result instead of running the
//! action again. Every transition is a [`Command`] in a log [`Entry`]. The entry also carries the
//! leader's time, its *stamp*. [`apply`] turns entries into state and answers. It uses no I/O, no
//! clock and no randomness, so all nodes that apply the same entries have the same state, byte for
//! byte.
//!
//! # Example
//!
//! ```
//! use tenure_state_machine::*;
//!
//! let mut counters = Counters::default();
//! let mut store = MemoryStore::default();
//! let mut at = |stamp_ms, command| {
//!     let entry = Entry { stamp_ms, commands: vec![command] };
//!     apply(&mut counters, &mut store, &entry).map(|done| done.answers)
//! };
//!
//! let name = Name::new("mail", "order-1")?;
//! let acquire = |attempt: &str| -> Result<Command, Invalid> {
//!     Ok(Command::Acquire(Acquire {
//!         name: name.clone(),
//!         attempt: Attempt::new(attempt)?,
//!         holder: Holder::default(),
//!         lease_ms: command::lease_ms(None)?,
//!         ttl_ms: command::ttl_ms(None)?,
//!         fingerprint: None,
//!         not_after_ms: None,
//!     }))
//! };
//!
//! let first = at(1000, acquire("a")?)?;
//! assert!(matches!(first[..], [Answer::Acquired { lease_until_ms: 31_000, .. }]));
//! let duplicate = at(2000, acquire("b")?)?;
//! assert!(matches!(duplicate[..], [Answer::InProgress { retry_after_ms: 29_000, .. }]));
//! let steal = at(31_000, acquire("b")?)?;
//! assert!(matches!(&steal[..], [Answer::Acquired { took_over: Some(_), .. }]));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Rules
//!
//! - A deadline d has passed iff clock >= d: [`time::has_passed`].
//! - COMPLETE past its ttl, or IN_PROGRESS past ttl *and* lease, is absent: [`visible`].
//! - complete, release, abandon and extend need the record IN_PROGRESS with their token. An
//!   expired lease alone never refuses its holder.
//! - Each acquisition takes a token larger than every earlier one in the cluster.
//! - Refusals change no record. One that went through the log still moves the clock.
//! - The ttl counts from the acquire, and again from the completion. From cluster version 12, an
//!   extend or a resumed acquire also restarts it.
//! - extend never shortens a lease. It revives an expired lease that was not stolen.
//! - The same attempt, or the token of a completion, gets the same answer again.
//! - Fingerprints are compared only when both sides carry one.
//! - After `not_after_ms` a command changes nothing.
//! - A purge deletes a bounded number of purgeable records, oldest deadline first.
//! - apply is total and deterministic. It depends on the cluster's version, which is part
//!   of the state, but not on the node's build.
//! - An erase deletes COMPLETE records. It deletes IN_PROGRESS records only if
//!   `in_progress` is set. If it concerns many records, it keeps those that were acquired after it
//!   began. So it may be repeated, or go on under another leader, and never deletes the result of a
//!   later run.
//! - A command on several records changes all of them or none. An acquire gives them one
//!   token, and never waits while it holds some of them, so there is no deadlock. It replays only if
//!   one token has completed all of them with the same payload.
//! - An abandon ends the lease at once and keeps the record, as if its holder had died. The
//!   first one keeps it for at least its ttl and at least a day. Its token can still complete or
//!   release it, but not extend it, and its attempt counts as another caller's.
//!
//! The rules of credentials are in [`access`], those of quotas in [`quota`], and those of steal
//! policies in [`policy`].
//!
//! # Invariants
//!
//! The random walk checks them after every step. Those that one command can show are also asserted in
//! [`apply`], most only with debug assertions. An assertion's message begins with the invariant's name.
//!
//! - **One holder.** At most one holder per name at any index.
//! - **Only the holder.** Only a record's token completes, releases, abandons or extends it.
//! - **Rising tokens.** Tokens strictly increase over the whole log.
//! - **Monotonic clock.** The clock never goes back.
//! - **Lease endings.** A lease ends only by release, abandon, completion, steal, purge, erase or
//!   hand-over.
//! - **Invisible purge.** No answer depends on whether a purge has run, except that a quota is exceeded.
//! - **Pure refusal.** A refusal changes no record and takes no token.
//! - **Equal replicas.** The same entries give byte-equal logical snapshots: [`snapshot`].
//! - **Total apply.** apply is total: its only error is the store's own I/O, and that stops the node.
//! - **Complete snapshot.** Restoring the snapshot of index i, and applying the entries after i,
//!   gives the same state as applying all entries.
//! - **Exact index.** The deadline index and the records agree exactly.
//!
//! What holds between a cluster and its successor, after a restore, is in [`restore`].
//!
//! # What is durable when
//!
//! Nothing, in this crate. The [`Store`] decides. It must make all changes of an entry durable
//! together with the entry's log id.
//!
//! # Caveats
//!
//! - Exclusive *effects* need a sink that compares tokens. A lease cannot guarantee them, because a
//!   paused holder may wake up after its lease was stolen.
//! - Commands from outside are checked by their types and by [`Command::check`]. apply trusts the
//!   log.
//! - Scopes have no settings but quotas and steal policies.

// A command that is added must be thought of in every rule.
#![warn(clippy::wildcard_enum_match_arm)]

pub mod access;
mod answer;
mod apply;
pub mod codec;
pub mod command;
mod incarnation;
mod invalid;
pub mod limits;
mod name;
mod name_key;
mod payload;
pub mod placement;
pub mod policy;
pub mod quota;
mod record;
pub mod restore;
pub mod snapshot;
mod store;
mod text;
pub mod time;
mod token;
mod version;

pub use answer::{Answer, Answers, At, Blocker, Completion, LeaseLost, Replay, TookOver, Via};
pub use apply::{AcquireVerdict, Counters, apply, judge_acquire, judge_acquire_all};
pub use command::{
    Acquire, All, Command, Complete, Entry, Erase, EraseMany, Extend, Purge, Release, Transition,
};
pub use incarnation::{Founding, Incarnation, Reached};
pub use invalid::Invalid;
pub use name::{HASH_CHARS, Name, check_scope, service_of};
pub use name_key::NameKey;
pub use payload::Payload;
pub use quota::Quotas;
pub use record::{Record, State, visible};
pub use store::{MemoryStore, Store};
pub use text::{Attempt, Fingerprint, Holder};
pub use token::Token;
pub use version::{ClusterVersion, Versions};
