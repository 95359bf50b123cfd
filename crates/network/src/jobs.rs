//! Work of the leader that runs in the background, or takes many log entries.

pub(crate) mod erase;
pub(crate) mod first_admin;
pub(crate) mod idle;
pub(crate) mod purge;
pub(crate) mod quotas;
