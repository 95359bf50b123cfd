//! Turmoil's sockets, for nodes and clients. Connections can also be broken on purpose.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tenure_transport::{Accepting, Dialler, Dialling, Listener, Socket};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use turmoil::net::{TcpListener, TcpStream};

use crate::wan::Wan;

const PORT: u16 = 7700;

/// The host of all clients.
pub(crate) const CLIENTS: &str = "clients";
/// How long a message takes over a healthy link.
pub(crate) const LATENCY: RangeInclusive<Duration> =
    Duration::from_millis(1)..=Duration::from_millis(10);

/// Opens connections over the simulated network. Clones share their state.
#[derive(Debug, Clone)]
pub(crate) struct Links {
    links: Arc<Mutex<BTreeMap<Ends, Link>>>,
    /// None if all nodes are close to each other.
    pub(crate) wan: Option<Wan>,
}

/// The addresses of two hosts, the smaller one first.
type Ends = (IpAddr, IpAddr);

/// Counts of the connections between two hosts.
#[derive(Debug, Default)]
struct Link {
    /// How often all of them were broken.
    breaks: watch::Sender<u64>,
    /// How many have ended, for any reason.
    ended: u64,
}

/// One end of a connection. Counts as ended when it is dropped.
struct Open {
    links: Links,
    ends: Ends,
}

/// The listener of a node.
pub(crate) struct Port {
    listener: TcpListener,
    links: Links,
}

/// One direction of a connection. Returns errors once the connection is broken.
struct Half<T> {
    half: T,
    broken: Pin<Box<dyn Future<Output = ()> + Send + Sync>>,
    is_broken: bool,
    _open: Arc<Open>,
}

/// The name of a node's host.
pub(crate) fn host(id: u64) -> String {
    format!("node-{id}")
}

/// The address of a node's port.
pub(crate) fn address(id: u64) -> String {
    format!("{}:{PORT}", host(id))
}

/// The node on a host. None for the clients' host.
fn node_at(ip: IpAddr) -> Option<u64> {
    turmoil::reverse_lookup(ip)?.strip_prefix("node-")?.parse().ok()
}

impl Links {
    pub(crate) fn new(wan: Option<Wan>) -> Self {
        Self { links: Arc::default(), wan }
    }

    /// Breaks all connections between two hosts.
    pub(crate) fn break_between(&self, a: IpAddr, b: IpAddr) {
        let ends = (a.min(b), a.max(b));
        self.between(ends, |link| link.breaks.send_modify(|times| *times += 1));
    }

    /// How many connections have ended between all other hosts.
    pub(crate) fn ended_without(&self, host: IpAddr) -> u64 {
        let links = self.links.lock();
        let others = links.iter().filter(|((a, b), _)| *a != host && *b != host);
        others.map(|(_, link)| link.ended).sum()
    }

    fn between<R>(&self, ends: Ends, act: impl FnOnce(&mut Link) -> R) -> R {
        let mut links = self.links.lock();
        act(links.entry(ends).or_default())
    }

    fn socket(&self, stream: TcpStream) -> io::Result<Socket> {
        let (a, b) = (stream.local_addr()?.ip(), stream.peer_addr()?.ip());
        let has_dialled = stream.peer_addr()?.port() == PORT;
        let (read, write) = stream.into_split();
        let ends = (a.min(b), a.max(b));
        let open = Arc::new(Open { links: self.clone(), ends });
        let write = Half::new(write, &open);
        let (Some(wan), Some(this), Some(other)) = (&self.wan, node_at(a), node_at(b)) else {
            return Ok(Socket::new(Half::new(read, &open), write));
        };
        let read = wan.delay(read, other, this, if has_dialled { this } else { other });
        Ok(Socket::new(Half::new(read, &open), write))
    }

    /// Opens the port of the host that this runs on.
    pub(crate) async fn listen(&self) -> io::Result<Port> {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
        Ok(Port { listener, links: self.clone() })
    }
}

impl Dialler for Links {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        async move { self.socket(TcpStream::connect(address).await?) }.boxed()
    }
}

impl Listener for Port {
    fn accept(&self) -> Accepting<'_> {
        async {
            let (stream, from) = self.listener.accept().await?;
            Ok((self.links.socket(stream)?, from))
        }
        .boxed()
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.links.between(self.ends, |link| link.ended += 1);
    }
}

impl<T> Half<T> {
    fn new(half: T, open: &Arc<Open>) -> Self {
        let mut breaks = open.links.between(open.ends, |link| link.breaks.subscribe());
        let broken = Box::pin(async move { drop(breaks.changed().await) });
        Self { half, broken, is_broken: false, _open: Arc::clone(open) }
    }

    fn check(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.is_broken = self.is_broken || self.broken.as_mut().poll(context).is_ready();
        if self.is_broken { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(()) }
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Half<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check(context)?;
        Pin::new(&mut self.half).poll_read(context, bytes)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Half<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check(context)?;
        Pin::new(&mut self.half).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(context)
    }
}

impl fmt::Debug for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Port")
    }
}
