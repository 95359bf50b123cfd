//! Raft between nodes: its messages, who may exchange them, how they are sent, and which node leads.

pub(crate) mod addresses;
mod early_credit;
pub(crate) mod guards;
pub(crate) mod identity;
pub mod messages;
pub(crate) mod roles;
pub(crate) mod send;
pub(crate) mod sites;
pub(crate) mod spares;
pub(crate) mod vitals;
