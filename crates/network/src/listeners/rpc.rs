//! The RPC port: it exchanges handshakes, then serves a peer or a client.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::Refusal;
use tenure_api::handshake::{self, Hello, MAGIC, Role, Welcome};
use tenure_transport::wire::Frames;
use tenure_transport::{ReadHalf, Socket, WriteHalf};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::listeners::connection_limits::{self, Place, Port};
use crate::listeners::native::{self, Session};
use crate::listeners::socket;
use crate::membership::copies;
use crate::raft::identity::Identity;
use crate::raft::receive::{self, PeerService};
use crate::request::origin::{Authority, Origin, Reach};
use crate::router::Router;
use crate::router::logins::{Login, Logins};
use crate::security::{IsPeer, Security};
use tenure_transport::Listener;

/// Time for the handshake to arrive, with that of TLS before it.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// What the port needs to serve its connections.
#[derive(Debug)]
pub(crate) struct Service {
    pub(crate) identity: Arc<Identity>,
    pub(crate) security: Security,
    pub(crate) logins: Arc<Logins>,
    pub(crate) router: Arc<Router>,
    pub(crate) peers: PeerService,
    /// Cancelled to close the client connections after their requests are answered.
    pub(crate) drain: CancellationToken,
}

/// Accepts connections until it is cancelled, then closes all of them.
pub(crate) async fn listen(
    listener: Box<dyn Listener>,
    port: Arc<Port>,
    service: Arc<Service>,
    cancel: CancellationToken,
) {
    let mut connections = JoinSet::new();
    while let Some((socket, peer, place)) = socket::accept(&*listener, &port, &cancel).await {
        let service = Arc::clone(&service);
        connections.spawn(async move {
            let accepted = service.security.accept_rpc(socket, peer.ip());
            match place.run_until_evicted(serve(accepted, peer.ip(), &service, &place)).await {
                Some(Ok(())) => {}
                Some(Err(error)) => tracing::debug!(%peer, %error, "connection closed"),
                None => tracing::debug!(%peer, "connection evicted to admit a new one"),
            }
        });
        while connections.try_join_next().is_some() {}
    }
}

/// What is known of a connection after its handshake.
struct Handshake {
    frames: Frames<ReadHalf>,
    write: WriteHalf,
    hello: Hello,
    is_peer: IsPeer,
}

async fn shake_hands((socket, is_peer): (Socket, IsPeer)) -> io::Result<Handshake> {
    let Socket { mut read, write } = socket;
    let mut magic = [0; MAGIC.len()];
    read.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not this protocol"));
    }
    let mut frames = Frames::new(read);
    let hello = frames.handshake().await.map_err(io::Error::other)?;
    Ok(Handshake { frames, write, hello, is_peer })
}

/// Serves a connection that the HTTP port has upgraded. It keeps its place there.
pub(super) async fn serve_upgraded(
    socket: Socket,
    from: IpAddr,
    service: &Service,
    place: &Place,
) -> io::Result<()> {
    let is_peer = Err("this is the HTTP port".to_owned());
    serve(async { Ok((socket, is_peer)) }, from, service, place).await
}

async fn serve(
    accepted: impl Future<Output = io::Result<(Socket, IsPeer)>>,
    from: IpAddr,
    service: &Service,
    place: &Place,
) -> io::Result<()> {
    let dialled = timeout(HANDSHAKE, async { shake_hands(accepted.await?).await }).await;
    let dialled = dialled.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
    let Handshake { frames, mut write, hello, is_peer } = dialled;
    let role = hello.role;
    let welcome = service.welcome(&hello, &is_peer).await;
    if let (Role::Peer { .. }, Err(_)) = (role, &is_peer) {
        let authority = Authority::Client(None);
        let origin = Origin { reach: Reach::Cluster, authority, from: Some(from), span: None };
        service.router.audit.denied(&origin, "raft", &Refusal::Unauthenticated);
    }
    let mut bytes = Vec::new();
    handshake::push(&mut bytes, &welcome);
    write.write_all(&bytes).await?;
    match (welcome, role) {
        (
            Welcome::Refused { reason }
            | Welcome::LostItsData { reason }
            | Welcome::RunsTwice { reason }
            | Welcome::Removed { reason },
            _,
        ) => Err(io::Error::other(reason)),
        (Welcome::OtherProtocols { protocols, .. }, _) => {
            Err(io::Error::other(format!("no protocol in common with {protocols}")))
        }
        (Welcome::Accepted { .. }, Role::Peer { node_id, founding, .. }) => {
            place.take(connection_limits::Role::Peer, true).map_err(io::Error::other)?;
            let allowed = service.identity.check_peer(node_id, founding);
            receive::serve(frames, write, &service.peers, node_id, allowed).await
        }
        (Welcome::Accepted { .. }, Role::Client) => {
            let connected = service.security.connected(&hello, &is_peer);
            let login = Login::new(&service.logins, from, connected.authority());
            let (router, drain) = (Arc::clone(&service.router), service.drain.clone());
            let region = service.identity.sites.own.region.as_ref();
            let forwarder = hello.forwarder.filter(|node| node.gets_offers(region));
            let offers_to = forwarder.map(|node| node.node_id);
            let session = Session { connected, login, from, offers_to };
            let serving = native::serve(frames, write, router, drain, place, session);
            service.router.clients.track_future(serving).await
        }
    }
}

impl Service {
    async fn welcome(&self, hello: &Hello, is_peer: &IsPeer) -> Welcome {
        if hello.role == Role::Client && self.drain.is_cancelled() {
            return Welcome::Refused { reason: "this node is shutting down".to_owned() };
        }
        if let (Role::Peer { .. }, Err(why)) = (hello.role, is_peer) {
            // A peer needs a node certificate of this cluster.
            let reason = format!("only nodes of this cluster may send Raft messages: {why}");
            return Welcome::Refused { reason };
        }
        let refusal = copies::refuse_caller(&self.router.members.dialler, hello).await;
        refusal.unwrap_or_else(|| self.identity.welcome(hello))
    }
}
