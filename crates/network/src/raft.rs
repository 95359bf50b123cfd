//! Raft between nodes: its messages, how they are sent and received, and which node leads.

pub mod messages;
pub(crate) mod receive;
pub(crate) mod roles;
pub(crate) mod send;
pub(crate) mod spares;
