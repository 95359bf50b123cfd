//! Held leases: their guards, their heartbeats, how they end, and the clock on which they are counted.

pub(crate) mod background;
pub(crate) mod boottime;
pub(crate) mod ending;
pub(crate) mod guard;
pub(crate) mod handle;
pub(crate) mod heartbeat;
pub(crate) mod held;
pub(crate) mod hold;
mod idempotency_key;
pub(crate) mod pending;
pub(crate) mod steps;
pub(crate) mod thread;
