//! The members of the cluster: how a node becomes one, and how they change.

pub(crate) mod changes;
pub(crate) mod copies;
pub(crate) mod creation;
pub(crate) mod enter;
pub(crate) mod newcomer;
