//! Logical calls. Each is one request of a caller, with all its retries.

pub(crate) mod client;
pub(crate) mod cluster_time;
pub(crate) mod config;
mod connections;
mod credential;
mod dial;
pub(crate) mod error;
mod extended;
pub(crate) mod home;
mod http;
mod monitor;
pub(crate) mod operations;
pub(crate) mod outage;
mod overdue;
mod probes;
pub(crate) mod route;
pub(crate) mod send;
pub(crate) mod settle;
mod trace;
pub(crate) mod wait_log;
mod watch;
