//! Connections over TCP. Small frames are sent without delay, and a connection ends if its other
//! end is gone.
//!
//! A name is resolved at each dial, because machines move. If it has several addresses, all are
//! tried, and the first that answers counts. Each dial begins with another one: the first may lead to
//! a machine that answers, and is not the right one any more.

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use socket2::{SockRef, TcpKeepalive};
use tokio::io::AsyncWrite;
use tokio::net::tcp::OwnedWriteHalf;
use tokio::net::{TcpListener, TcpStream, lookup_host};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::net::{Accepting, Dialler, Dialling, Listener, Resolving, Socket};
use crate::reset::{Reset, Resettable};

/// How long a connection may be idle before the first keepalive probe.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// The time between two keepalive probes.
const INTERVAL: Duration = Duration::from_secs(5);
/// A connection ends if sent data is not acknowledged for this long. Without this, the end of a
/// partition is noticed only when the kernel sends the data again, which may take long.
#[cfg(target_os = "linux")]
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// The kernel buffers at most this many unsent bytes. By default it takes megabytes, which on a slow
/// link would delay a heartbeat for seconds, where no queue of ours could let it overtake.
#[cfg(target_os = "linux")]
const UNSENT_BYTES: u32 = 128 * 1024;

/// The next address of a name is tried if the one before has not answered for this long. A dial of a
/// node may take a second, so that some addresses of machines that are gone do no harm.
const NEXT: Duration = Duration::from_millis(150);
/// Most addresses of a name that are tried in one dial.
const ADDRESSES: usize = 16;

/// The number of dials so far. It says with which address the next one begins.
static DIALS: AtomicUsize = AtomicUsize::new(0);

/// Connections over TCP.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tcp;

impl Dialler for Tcp {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        Box::pin(async move {
            let mut addresses: Vec<_> = lookup_host(address).await?.collect();
            let first = DIALS.fetch_add(1, Ordering::Relaxed) % addresses.len().max(1);
            addresses.rotate_left(first);
            addresses.truncate(ADDRESSES);
            let socket = connect_any(addresses, TcpStream::connect).await?;
            tune(&socket)?;
            let reset = Reset::default();
            let socket = split(socket, |half| Resettable::new(half, reset.clone()));
            Ok(socket.with_reset(Some(reset)))
        })
    }

    fn resolve_host(&self, address: &str) -> Option<Resolving> {
        let name = address.parse::<SocketAddr>().is_err().then(|| address.to_owned())?;
        Some(Box::pin(async move { Ok(lookup_host(name).await?.collect()) }))
    }
}

/// Connects to the first of the `addresses` that answers. Each one gets a head start before the next.
async fn connect_any<A, S, F>(addresses: Vec<A>, connect: impl Fn(A) -> F) -> io::Result<S>
where
    S: Send + 'static,
    F: Future<Output = io::Result<S>> + Send + 'static,
{
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    let mut addresses = addresses.into_iter();
    // Dropping it ends what is still in flight.
    let mut dials = JoinSet::new();
    loop {
        if let Some(address) = addresses.next() {
            dials.spawn(connect(address));
        }
        let has_more = addresses.len() > 0;
        tokio::select! {
            dialled = dials.join_next() => match dialled {
                None => return Err(failed),
                Some(Ok(Ok(connected))) => return Ok(connected),
                Some(Ok(Err(error))) => failed = error,
                Some(Err(error)) => failed = io::Error::other(error),
            },
            () = sleep(NEXT), if has_more => {}
        }
    }
}

impl Listener for TcpListener {
    fn accept(&self) -> Accepting<'_> {
        Box::pin(async {
            let (socket, peer) = Self::accept(self).await?;
            tune(&socket)?;
            Ok((socket.into(), peer))
        })
    }
}

impl From<TcpStream> for Socket {
    fn from(socket: TcpStream) -> Self {
        split(socket, |half| half)
    }
}

fn split<W>(socket: TcpStream, wrap: impl FnOnce(OwnedWriteHalf) -> W) -> Socket
where
    W: AsyncWrite + Send + Sync + Unpin + 'static,
{
    #[cfg(unix)]
    let segment = SockRef::from(&socket).tcp_mss().ok().filter(|bytes| *bytes > 0);
    #[cfg(not(unix))]
    let segment: Option<u32> = None;
    let (read, write) = socket.into_split();
    let socket = Socket::new(read, wrap(write));
    match segment {
        Some(bytes) => socket.with_segment(bytes as usize),
        None => socket,
    }
}

fn tune(socket: &TcpStream) -> io::Result<()> {
    socket.set_nodelay(true)?;
    let socket = SockRef::from(socket);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE).with_interval(INTERVAL);
    socket.set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED))?;
    // Some sandboxes lack this option, and a connection works without it.
    #[cfg(target_os = "linux")]
    drop(socket.set_tcp_notsent_lowat(UNSENT_BYTES));
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::Instant;

    use super::*;

    /// Dials addresses that refuse, never answer, or answer after some milliseconds.
    async fn dial(addresses: &[Option<u64>]) -> (io::Result<u64>, Duration) {
        let (start, addresses) = (Instant::now(), addresses.to_vec());
        let connected = connect_any(addresses, |address| async move {
            match address {
                Some(0) => Err(io::ErrorKind::ConnectionRefused.into()),
                Some(ms) => {
                    sleep(Duration::from_millis(ms)).await;
                    Ok(ms)
                }
                None => pending().await,
            }
        });
        (connected.await, start.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn all_addresses_of_a_name_are_tried_and_the_first_that_answers_counts() {
        let (refuses, silent) = (Some(0), None);
        let (connected, after) = dial(&[refuses, refuses, Some(5)]).await;
        assert_eq!((connected.unwrap(), after), (5, Duration::from_millis(5)));
        let (connected, after) = dial(&[silent, silent, Some(5)]).await;
        assert_eq!((connected.unwrap(), after), (5, 2 * NEXT + Duration::from_millis(5)));
        let (connected, _) = dial(&[Some(200), Some(100)]).await;
        assert_eq!(connected.unwrap(), 200, "it had a head start");
        let (connected, _) = dial(&[refuses, refuses]).await;
        assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let (connected, _) = dial(&[]).await;
        assert_eq!(connected.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
