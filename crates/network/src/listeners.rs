//! The two ports of a node: their connections, and the decoding and encoding of JSON and frames.
//!
//! The other modules do not know the format of a request. A port gives each connection a place by
//! its role ([`connection_limits`]). Each protocol has a folder: [`http`] on the HTTP port, and [`native`] and
//! [`peers`] on the [`rpc`] port. The first two decode requests, let [`crate::router`] answer them,
//! and write the answers.

pub(crate) mod app;
pub(crate) mod connection_limits;
pub(crate) mod http;
pub(crate) mod native;
pub(crate) mod peers;
pub(crate) mod rpc;
pub(crate) mod socket;
