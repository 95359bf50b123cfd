//! Connections that carry frames. Clients use them to reach nodes, and nodes to reach each other.
//!
//! **This crate is internal to Tenure.** Its interface promises nothing, and can change in any release.
//! Applications use `tenure-client`, `tenure-idempotency` or `tenure-testing`.
//!
//! A [`Dialler`] makes connections and a [`Listener`] accepts them: over TCP ([`Tcp`]), in memory
//! ([`Memory`]), or over simulated links. Any of them can be encrypted ([`tls`]). Every connection
//! begins with a handshake (`tenure_api::handshake`) and then carries frames ([`wire`]). A
//! [`Connection`] can have many requests in flight, and their answers arrive in any order.
//!
//! # Invariants
//!
//! - The buffers of a connection grow with the bytes that arrive, not with the length that a
//!   frame announces. This is why `tokio_util`'s length-delimited codec is not used here: it
//!   reserves the whole length at once. An idle connection keeps no buffer over 256 KiB.
//! - Before the handshake, no frame may be larger than
//!   [`HANDSHAKE_BYTES`](tenure_api::handshake::HANDSHAKE_BYTES).
//! - An error tells whether any byte of the request may have been sent
//!   ([`ConnectionError::is_sent`]).
//! - The requests in flight on a connection hold at most 16 MiB, even if the node does not
//!   read.
//! - The connection to a silent node is given up within 8 s, whether its requests have long
//!   or short deadlines.
//! - A large request or answer may take until its caller's deadline. While its bytes move,
//!   the node does not count as silent ([`Budget`]).
//!
//! # What is durable when
//!
//! Nothing. This crate does not write to disk.
//!
//! # Caveats
//!
//! - Connections are encrypted only if they are made by a dialler of [`tls`].
//! - Only Linux has a timeout for sent data that is not acknowledged (`TCP_USER_TIMEOUT`). On other
//!   systems, the limit for a silent node does the same for requests.

mod calls;
mod connection;
mod dial;
mod error;
#[cfg(feature = "http")]
pub mod http;
mod memory;
mod net;
mod reset;
mod tcp;
pub mod tls;
pub mod wire;

pub use calls::{Envelope, MAX_QUIET, Sender, places, places_for};
pub use connection::{Budget, Connection, Watch};
pub use dial::{DialError, DialTimeouts};
pub use error::{ConnectionError, NotSent};
pub use memory::Memory;
pub use net::{Accepting, Dialler, Dialling, Listener, ReadHalf, Resolving, Socket, WriteHalf};
pub use tcp::Tcp;

#[cfg(test)]
use tenure_seed as _;
