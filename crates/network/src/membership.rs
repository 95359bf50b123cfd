//! The members of the cluster: which nodes may exchange Raft messages, and how members change.

pub(crate) mod addresses;
pub(crate) mod changes;
pub(crate) mod copies;
pub(crate) mod enter;
pub(crate) mod identity;
pub(crate) mod newcomer;
