//! The commands that call a cluster or read its files.

pub(crate) mod apply;
pub(crate) mod backup;
pub(crate) mod cluster;
pub(crate) mod completions;
mod coverage;
pub(crate) mod credential;
mod current;
mod erase;
mod erase_since;
pub(crate) mod find;
pub(crate) mod history;
pub(crate) mod lease;
mod list;
pub(crate) mod log_name;
mod members;
pub(crate) mod nodes;
mod pages;
mod partial;
mod payload;
pub(crate) mod quota;
pub(crate) mod records;
pub(crate) mod recover;
mod replace;
pub(crate) mod restore;
mod scrub;
pub(crate) mod test;
pub(crate) mod top;
