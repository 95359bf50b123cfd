//! Earlier names, so that the programs which use them still compile.

#![allow(deprecated, reason = "they name each other")]

use std::fmt::Debug;
use std::ops::Deref;

use tenure_api::handshake::Hello;
use tenure_transport::{DialError, DialTimeouts, Dialler, Dialling};

// Re-exports, because `use Acquisition::*` and the value `Tcp` do not work through a type alias.
#[deprecated(note = "use `AcquireOutcome`")]
pub use crate::call::operations::AcquireOutcome as Acquisition;
#[deprecated(note = "use `CompleteOutcome`")]
pub use crate::call::operations::CompleteOutcome as Conclusion;
#[deprecated(note = "use `ExtendOutcome`")]
pub use crate::call::operations::ExtendOutcome as Extension;
#[deprecated(note = "use `PurgeOutcome`")]
pub use crate::call::operations::PurgeOutcome as Purgation;
#[deprecated(note = "use `ReleaseOutcome`")]
pub use crate::call::operations::ReleaseOutcome as Withdrawal;
#[deprecated(note = "it is in `tenure_transport`")]
pub use tenure_transport::{ReadHalf, Tcp, WriteHalf, wire};

/// The future of a new connection.
#[deprecated(note = "use `Dialling`")]
pub type Connecting<'a> = Dialling<'a>;

/// Makes connections.
#[deprecated(note = "use `Dialler`")]
pub trait Net: Debug + Send + Sync {
    /// Connects to `address` (host:port).
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a>;
}

impl Net for Tcp {
    fn connect<'a>(&'a self, address: &'a str) -> Connecting<'a> {
        self.dial(address)
    }
}

impl Dialler for &dyn Net {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        self.connect(address)
    }
}

/// One connection to a node, made by a [`Net`].
#[deprecated(note = "use `tenure_transport::Connection`")]
#[derive(Debug)]
pub struct Connection(tenure_transport::Connection);

impl Connection {
    /// Connects to the node at `address`. See [`tenure_transport::Connection::dial`].
    ///
    /// # Errors
    /// [`DialError`]. No request was sent.
    pub async fn dial(
        net: &dyn Net,
        address: &str,
        hello: Hello,
        timeouts: DialTimeouts,
    ) -> Result<Self, DialError> {
        tenure_transport::Connection::dial(&net, address, hello, timeouts).await.map(Self)
    }
}

impl Deref for Connection {
    type Target = tenure_transport::Connection;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
