//! The two ports of a node: their connections, and the decoding and encoding of JSON and frames.
//!
//! The other modules do not know the format of a request. A port gives each connection a place by
//! its role ([`places`]). [`http`] and [`client`] decode requests, let [`crate::router`] answer
//! them, and write the answers.

pub(crate) mod answers;
pub(crate) mod app;
pub(crate) mod client;
pub(crate) mod dates;
pub(crate) mod guard;
pub(crate) mod hangup;
pub(crate) mod http;
pub(crate) mod intake;
pub(crate) mod outbox;
pub(crate) mod peers;
pub(crate) mod pending;
pub(crate) mod places;
pub(crate) mod relay;
pub(crate) mod routes;
pub(crate) mod rpc;
pub(crate) mod socket;
