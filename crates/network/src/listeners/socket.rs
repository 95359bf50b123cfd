//! What all connections have in common: how they are accepted, and how frames are read.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_transport::wire::{self, Frames};
use tenure_transport::{Listener, ReadHalf, Socket};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::listeners::slots::{Port, Slot};

/// Time for a whole frame to arrive after its first byte.
const FRAME: Duration = Duration::from_secs(30);
/// Pause after a failed accept, for example because of too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts the next connection and gives it a slot. None when it is cancelled.
pub(crate) async fn accept(
    listener: &dyn Listener,
    port: &Arc<Port>,
    cancel: &CancellationToken,
) -> Option<(Socket, SocketAddr, Slot)> {
    loop {
        let next = async {
            let (socket, peer) = listener.accept().await?;
            let slot = port.enter(peer.ip()).await?;
            Ok::<_, io::Error>((slot.watch(socket), peer, slot))
        };
        tokio::select! {
            () = cancel.cancelled() => return None,
            next = next => match next {
                Ok(next) => return Some(next),
                Err(error) => {
                    tracing::warn!(%error, "a connection could not be accepted");
                    sleep(PAUSE).await;
                }
            },
        }
    }
}

/// Reads and decodes one frame, and returns its size in bytes too. A connection may be idle for
/// ever, but a frame that has begun must arrive in time.
pub(crate) async fn next<T: serde::de::DeserializeOwned>(
    frames: &mut Frames<ReadHalf>,
) -> io::Result<(T, usize)> {
    let mut begun = false;
    loop {
        match timeout(FRAME, frames.next()).await {
            Ok(frame) => {
                let frame = frame.map_err(io::Error::other)?;
                return Ok((wire::decode(&frame).map_err(io::Error::other)?, frame.len()));
            }
            Err(_) if begun && frames.is_partial() => return Err(io::ErrorKind::TimedOut.into()),
            Err(_) => begun = frames.is_partial(),
        }
    }
}
