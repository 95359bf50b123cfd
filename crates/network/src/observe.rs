//! What a node says of itself: metrics, traces and slow requests.
//!
//! `router::monitor` counts each answered request in the [`metrics`] and in a [`tally`]. For a slow or
//! traced request it also finds the [`stages`] in which the time went. Each second,
//! `maintenance::history` adds up the tallies of all members.
//!
//! - Nothing here changes an answer or makes a request wait. All queues and rings are bounded.
//! - No metric, span, sample or log line has a key, a holder or a payload. A log line names a
//!   record as the audit does. Metrics have only the scopes that an operator has set a limit for.
//! - A request is counted once, by the node that the client has asked. A forwarded request
//!   has spans on both nodes.
//! - A latency does not include the wait for a record: the caller has asked for that.

mod event;
pub(crate) mod exposition;
pub(crate) mod metrics;
pub(crate) mod names;
pub(crate) mod outcomes;
mod quotas;
pub(crate) mod rate_limit;
pub(crate) mod record;
pub(crate) mod spans;
pub(crate) mod stages;
mod store;
pub(crate) mod tally;
