//! Dials other members, also while DNS is slow or down.
//!
//! - Each dial looks its name up, because machines move. After a short head start, the name's last
//!   addresses are dialled, too.
//! - An address counts only once its handshake has passed, because another pod may have inherited it.
//! - An address is forgotten if the other side fails the handshake. It stays if the connection just
//!   breaks: a member that restarts must be found again without DNS.
//! - The address that has last passed a peer's handshake outlasts any lookup. A client's handshake does
//!   not count, because another node or incarnation can pass it.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tenure_api::handshake::{Hello, OTHER_CLUSTER};
use tenure_transport::wire::Broken;
use tenure_transport::{Connection, DialError, DialTimeouts, Dialler, Dialling};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::identity::check_called;
use super::names::Names;
use crate::security::Security;

/// How long after the start of a lookup the last addresses are dialled.
const HEAD_START: Duration = Duration::from_millis(50);
/// The next address is dialled if the one before it has not responded for this long.
const NEXT_ADDRESS: Duration = Duration::from_millis(150);
/// A failed lookup is repeated after this time while the last addresses are silent. The name of a pod
/// disappears until the pod has its new address.
const NEXT_LOOKUP: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(crate) struct MemberNet {
    net: Arc<dyn Dialler>,
    security: Security,
    names: Arc<Names>,
}

/// Connects to one IP address, while TLS above it still sees the name.
#[derive(Debug)]
struct Pinned {
    net: Arc<dyn Dialler>,
    address: String,
}

impl Dialler for Pinned {
    fn dial<'a>(&'a self, _name: &'a str) -> Dialling<'a> {
        self.net.dial(&self.address)
    }
}

impl MemberNet {
    pub(crate) fn new(net: Arc<dyn Dialler>, security: Security) -> Self {
        Self { net, security, names: Arc::default() }
    }

    /// Connects as a client does, to the node `called` or else to any. The connection and the handshake
    /// may each take `limit`.
    pub(crate) async fn connect(
        &self,
        address: &str,
        called: Option<u64>,
        hello: &Hello,
        limit: Duration,
    ) -> io::Result<Connection> {
        let timeouts = DialTimeouts { connect: limit, hello: limit };
        let shake_hands = |net: Arc<dyn Dialler>| async move {
            let dialled = Connection::dial(&*net, address, hello.clone(), timeouts).await;
            let connection = dialled.map_err(dial_error)?;
            check_called(called.unwrap_or(connection.node_id()), connection.node_id())
                .map_err(wrong_peer)?;
            Ok(connection)
        };
        self.race(address, limit * 2, shake_hands, drop).await
    }

    /// Returns the first connection to `address` that `shake_hands` makes with the dialler it gets. That
    /// function reports a failed handshake with [`wrong_peer`]. The error is `TimedOut` only if an
    /// address was dialled and has not responded within `limit`.
    pub(crate) async fn dial<T, F: Future<Output = io::Result<T>>>(
        &self,
        address: &str,
        limit: Duration,
        shake_hands: impl Fn(Arc<dyn Dialler>) -> F,
    ) -> io::Result<T> {
        self.race(address, limit, shake_hands, |ip| self.names.confirm(address, ip)).await
    }

    /// Dials the IP addresses of a name, and calls `passed` with the first whose handshake passes.
    async fn race<T, F: Future<Output = io::Result<T>>>(
        &self,
        address: &str,
        limit: Duration,
        shake_hands: impl Fn(Arc<dyn Dialler>) -> F,
        passed: impl FnOnce(SocketAddr),
    ) -> io::Result<T> {
        let deadline = Instant::now() + limit;
        let Some(first) = self.names.look_up(&*self.net, address) else {
            let dialled = shake_hands(self.security.dialler(Arc::clone(&self.net)));
            return timeout_at(deadline, Box::pin(dialled)).await?;
        };
        let attempt = |ip: SocketAddr| {
            let pinned = Pinned { net: Arc::clone(&self.net), address: ip.to_string() };
            shake_hands(self.security.dialler(Arc::new(pinned))).map(move |it| (ip, it))
        };
        let (mut lookup, mut awaits_first) = (first.found.boxed().fuse(), true);
        let (mut untried, mut due) =
            (VecDeque::from(self.names.remembered(address)), first.began + HEAD_START);
        let (mut attempts, mut tried, mut failed) = (FuturesUnordered::new(), Vec::new(), None);
        while awaits_first || !untried.is_empty() || !attempts.is_empty() {
            tokio::select! {
                biased;
                Some((ip, dialled)) = attempts.next() => match dialled {
                    Ok(connection) => {
                        passed(ip);
                        return Ok(connection);
                    }
                    Err(error) => {
                        if io::Error::kind(&error) == WRONG_PEER {
                            self.names.forget(address, ip);
                        }
                        (failed, due) = (Some(error), Instant::now());
                    }
                },
                found = &mut lookup => {
                    (awaits_first, due) = (false, Instant::now());
                    match found {
                        Ok(found) => untried = found.into_iter().filter(|ip| !tried.contains(ip)).collect(),
                        Err(error) => {
                            failed.get_or_insert_with(|| not_found(address, &error));
                            lookup = self.look_up_again(address).boxed().fuse();
                        }
                    }
                }
                () = until(due), if !untried.is_empty() => {
                    tried.extend(untried.front().copied());
                    attempts.extend(untried.pop_front().map(&attempt));
                    due = Instant::now() + NEXT_ADDRESS;
                }
                () = sleep_until(deadline) => break,
            }
        }
        if !attempts.is_empty() {
            return Err(io::ErrorKind::TimedOut.into());
        }
        Err(failed.unwrap_or_else(|| not_found(address, "the lookup has not ended yet")))
    }

    async fn look_up_again(&self, address: &str) -> Result<Vec<SocketAddr>, String> {
        sleep(NEXT_LOOKUP).await;
        let Some(lookup) = self.names.look_up(&*self.net, address) else { return Ok(Vec::new()) };
        lookup.found.await
    }
}

/// A timer would round a moment that has just passed up to the next millisecond.
async fn until(due: Instant) {
    if Instant::now() < due {
        sleep_until(due).await;
    }
}

fn not_found(address: &str, why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("cannot resolve {address}: {why}"))
}

/// The TLS library reports a failed handshake with this kind, too.
pub(crate) const WRONG_PEER: io::ErrorKind = io::ErrorKind::InvalidData;

/// The other side has responded, but not as the member that was dialled.
pub(super) fn wrong_peer(error: impl std::error::Error + Send + Sync + 'static) -> io::Error {
    io::Error::new(WRONG_PEER, error)
}

/// The error of a handshake that could not be read.
pub(super) fn handshake_error(broken: Broken) -> io::Error {
    if is_foreign(&broken) { wrong_peer(broken) } else { io::Error::other(broken) }
}

fn is_foreign(broken: &Broken) -> bool {
    !matches!(broken, Broken::Closed | Broken::Io(_))
}

fn dial_error(error: DialError) -> io::Error {
    let is_wrong = match &error {
        DialError::Connect { source, .. } => source.kind() == WRONG_PEER,
        DialError::Hello { source, .. } => is_foreign(source),
        // The right member refuses clients while it shuts down.
        DialError::Refused { reason, .. } => reason.starts_with(OTHER_CLUSTER),
        DialError::Timeout { .. } => false,
        _ => true,
    };
    if is_wrong { wrong_peer(error) } else { io::Error::other(error) }
}
