//! Ends a TCP connection with a reset. After an ordinary close, the kernel keeps sending what was
//! written, and delivers it when a partition heals.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::AsyncWrite;
use tokio::net::tcp::OwnedWriteHalf;

/// Makes a socket discard its unsent bytes when it is dropped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Reset(Arc<AtomicBool>);

impl Reset {
    pub(crate) fn arm(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The writing half of a TCP connection that obeys a [`Reset`].
pub(crate) struct Resettable {
    /// None only during the drop.
    half: Option<OwnedWriteHalf>,
    reset: Reset,
}

impl Resettable {
    pub(crate) fn new(half: OwnedWriteHalf, reset: Reset) -> Self {
        Self { half: Some(half), reset }
    }

    fn half(&mut self) -> io::Result<Pin<&mut OwnedWriteHalf>> {
        self.half.as_mut().map(Pin::new).ok_or_else(|| io::ErrorKind::NotConnected.into())
    }
}

impl Drop for Resettable {
    fn drop(&mut self) {
        if let Some(half) = self.half.take().filter(|_| self.reset.0.load(Ordering::Relaxed)) {
            // If this fails, the close is an ordinary one.
            drop(SockRef::from(half.as_ref()).set_linger(Some(Duration::ZERO)));
            half.forget();
        }
    }
}

impl AsyncWrite for Resettable {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.half()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.half()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.half.as_ref().is_some_and(AsyncWrite::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.half()?.poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.half()?.poll_shutdown(context)
    }
}
