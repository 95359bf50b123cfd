//! What the node and all commands share: flags, the HTTP client, signals, output and backup directories.

pub(crate) mod access;
pub(crate) mod backups;
pub(crate) mod connect;
pub(crate) mod durations;
pub(crate) mod http;
pub(crate) mod input;
pub(crate) mod interrupt;
pub(crate) mod listing;
pub(crate) mod output;
pub(crate) mod owner;
pub(crate) mod reply;
pub(crate) mod shell;
pub(crate) mod stop;
pub(crate) mod terminal;
pub(crate) mod url;
