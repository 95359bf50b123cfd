//! How the connections of both ports are accepted.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_transport::{Listener, Socket};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::listeners::connection_limits::{Place, Port};

/// Pause after a failed accept, for example because of too many open files.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts the next connection and gives it a place. None when it is cancelled.
pub(crate) async fn accept(
    listener: &dyn Listener,
    port: &Arc<Port>,
    cancel: &CancellationToken,
) -> Option<(Socket, SocketAddr, Place)> {
    loop {
        let next = async {
            let (socket, peer) = listener.accept().await?;
            let place = port.enter(peer.ip()).await?;
            Ok::<_, io::Error>((place.watch(socket), peer, place))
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
