//! The defaults and limits of all clients, in one table.
//!
//! The Rust client, `tenure run` and the clients in other languages behave alike because they share
//! it. `tests/defaults.json` has the same values for languages that cannot use these constants. A
//! test keeps the two equal. Times are in milliseconds.

use tenure_state_machine::limits;

/// How long a holder is protected without a heartbeat.
pub const LEASE_MS: u64 = limits::LEASE_DEFAULT_MS;
/// The shortest lease.
pub const LEASE_MIN_MS: u64 = limits::LEASE_MIN_MS;
/// The longest lease.
pub const LEASE_MAX_MS: u64 = limits::LEASE_MAX_MS;
/// Heartbeats for each lease: a holder sends one after a third of its lease.
pub const HEARTBEATS: u32 = 3;
/// The holder stops this part of its lease before the end: a tenth.
pub const MARGIN_PART: u32 = 10;

/// How long a record is kept, counted again from its completion. A later retry runs again.
pub const TTL_MS: u64 = limits::TTL_DEFAULT_MS;
/// The shortest ttl.
pub const TTL_MIN_MS: u64 = limits::TTL_MIN_MS;
/// The longest ttl.
pub const TTL_MAX_MS: u64 = limits::TTL_MAX_MS;

/// How long a caller waits while another one holds the record. An acquire, an action that runs
/// once, and `tenure run` do not wait by default.
pub const WAIT_MS: u64 = 0;
/// The longest wait of a caller. A longer one is refused.
pub const WAIT_MAX_MS: u64 = 24 * 60 * 60 * 1000;
/// The longest wait of one request to a node. For a longer wait, a client asks again with the same
/// attempt.
pub const REQUEST_WAIT_MAX_MS: u64 = limits::WAIT_MAX_MS;

/// Time limit for a call with all its retries, not counting a wait.
pub const TIMEOUT_MS: u64 = 10 * 1000;
/// How long one send may have no answer, not counting a wait. Then the client asks another node. It
/// is longer than a node's own limit for a request.
pub const SEND_TIMEOUT_MS: u64 = 4 * 1000;
/// Time limit for making a connection.
pub const DIAL_TIMEOUT_MS: u64 = 1000;
/// The first pause between two sends of a call. The pauses double, with jitter.
pub const PAUSE_MIN_MS: u64 = 10;
/// The longest pause, unless a node asks for a longer one.
pub const PAUSE_MAX_MS: u64 = 500;
/// How long `tenure run` and the idempotency layer try to record the result of an action that has
/// run.
pub const RECORD_WITHIN_MS: u64 = 5 * 60 * 1000;
