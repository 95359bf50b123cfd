//! The traits and types that are common to all kinds of connections.

use std::fmt;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::reset::Reset;

/// The future of a new connection.
pub type Dialling<'a> = Pin<Box<dyn Future<Output = io::Result<Socket>> + Send + 'a>>;
/// The future of the IP addresses of a name.
pub type Resolving = Pin<Box<dyn Future<Output = io::Result<Vec<SocketAddr>>> + Send>>;
/// The future of the next incoming connection and the address it comes from.
pub type Accepting<'a> =
    Pin<Box<dyn Future<Output = io::Result<(Socket, SocketAddr)>> + Send + 'a>>;

/// Makes connections.
pub trait Dialler: fmt::Debug + Send + Sync {
    /// Connects to `address` (host:port).
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a>;

    /// Looks up the host of `address`, for a caller that then dials one of its IP addresses. None if
    /// `address` must be dialled as it is, which is the default.
    fn resolve_host(&self, _address: &str) -> Option<Resolving> {
        None
    }
}

/// Accepts connections.
pub trait Listener: fmt::Debug + Send + Sync {
    /// Waits for the next connection. When the future is dropped, no connection is lost.
    fn accept(&self) -> Accepting<'_>;
}

/// An open connection, as one half for each direction.
#[derive(Debug)]
pub struct Socket {
    /// Reads from the connection.
    pub read: ReadHalf,
    /// Writes to the connection.
    pub write: WriteHalf,
}

/// The reading half of a connection. Dropping both halves closes it.
pub struct ReadHalf(Box<dyn AsyncRead + Send + Sync + Unpin>);

/// The writing half of a connection.
pub struct WriteHalf {
    stream: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    segment_bytes: usize,
    /// Only the TCP connections that this side has dialled have one.
    reset: Option<Reset>,
}

/// The maximum segment size on Ethernet, for connections that do not know their own.
const DEFAULT_SEGMENT: usize = 1460;

impl WriteHalf {
    /// The payload of a full packet in bytes: TCP's maximum segment size when the connection began.
    #[must_use]
    pub fn segment_bytes(&self) -> usize {
        self.segment_bytes
    }

    pub(crate) fn reset(&self) -> Option<Reset> {
        self.reset.clone()
    }
}

impl Socket {
    /// Makes a connection from its two halves.
    pub fn new(
        read: impl AsyncRead + Send + Sync + Unpin + 'static,
        write: impl AsyncWrite + Send + Sync + Unpin + 'static,
    ) -> Self {
        let write =
            WriteHalf { stream: Box::new(write), segment_bytes: DEFAULT_SEGMENT, reset: None };
        Self { read: ReadHalf(Box::new(read)), write }
    }

    pub(crate) fn with_segment(mut self, bytes: usize) -> Self {
        self.write.segment_bytes = bytes;
        self
    }

    pub(crate) fn with_reset(mut self, reset: Option<Reset>) -> Self {
        self.write.reset = reset;
        self
    }
}

/// A socket reads and writes as one stream, for code that does not split a connection.
impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.read).poll_read(context, bytes)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.write).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.write.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.write).poll_shutdown(context)
    }
}

impl AsyncRead for ReadHalf {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, bytes)
    }
}

impl AsyncWrite for WriteHalf {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl fmt::Debug for ReadHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ReadHalf")
    }
}

impl fmt::Debug for WriteHalf {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WriteHalf")
    }
}
