//! Raft between nodes: its messages, who may exchange them, how they travel, and which node leads.

pub(crate) mod addresses;
pub(crate) mod connection;
pub(crate) mod elections;
pub(crate) mod envelope;
mod guards;
pub(crate) mod identity;
pub mod messages;
mod names;
pub(crate) mod net;
pub(crate) mod quiet;
pub(crate) mod receive;
mod rivals;
pub(crate) mod roles;
pub(crate) mod send;
pub(crate) mod sites;
pub(crate) mod snapshot;
pub(crate) mod spares;
pub(crate) mod streams;
pub(crate) mod suspicion;
pub(crate) mod vitals;
