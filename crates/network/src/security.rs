//! How a node protects its ports.
//!
//! - On a secured node, both ports speak only TLS. Only a connection with a certificate of the
//!   cluster is a peer's: it may carry Raft messages, and requests that another node forwards.
//! - On an open node, every process that reaches a port may do everything. So the server lets
//!   an open node listen only on loopback, unless the operator insists.
//!
//! A connection that was upgraded on the HTTP port is never a peer's, on either kind of node.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use axum::http::HeaderValue;
use tenure_api::Refusal;
use tenure_api::handshake::{self, Hello, SPEAKS_TLS, Welcome};
use tenure_state_machine::access::Principal;
use tenure_transport::tls::{NodeTls, NotAccepted, NotAfter, turn_away};
use tenure_transport::{Dialler, Socket};

use crate::request::origin::Authority;

/// The answer to a request in plain text on a secured HTTP port.
const SPEAKS_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\n\
    Connection: close\r\nContent-Length: 41\r\n\r\nthis port speaks only TLS: use https://\r\n";

/// How a node protects its ports.
#[derive(Debug, Clone, Default)]
pub enum Security {
    /// Nothing is encrypted, and every caller may do everything.
    #[default]
    Open,
    /// Both ports are encrypted, and clients need credentials.
    Secured {
        /// The node's certificate.
        tls: NodeTls,
        /// The operator's first credential. It counts while the cluster has none.
        first_admin: Option<Principal>,
    },
}

/// Whether a connection is a peer's. The error says why not.
pub(crate) type IsPeer = Result<(), String>;

/// What the requests on a connection may do.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Connected {
    /// Everything: this node is open.
    Openly,
    /// Everything except forwarding: the request came to an open node through the HTTP port.
    OpenClient,
    /// Another node: it asks for itself, and forwards the requests of its clients.
    Peer,
    /// A client with this credential, or with none.
    Client(Option<Principal>),
}

impl Connected {
    /// On whose behalf a request is made that names no client. A node asks for itself, or forwards
    /// what another node has asked.
    pub(crate) fn authority(self) -> Authority {
        match self {
            Self::Openly | Self::OpenClient => Authority::Open,
            Self::Peer => Authority::Full,
            Self::Client(credential) => Authority::Client(credential),
        }
    }

    /// On whose behalf a request is made that a node forwards for this `client`.
    pub(crate) fn authority_for(self, client: Option<Principal>) -> Authority {
        match self {
            Self::Peer => Authority::Client(client),
            Self::Openly | Self::OpenClient | Self::Client(_) => self.authority(),
        }
    }

    /// Only a node of this cluster may forward requests.
    ///
    /// # Errors
    /// [`Refusal::PermissionDenied`] if a client claims to forward a request.
    pub(crate) fn check_forwards(self) -> Result<(), Refusal> {
        match self {
            Self::Openly | Self::Peer => Ok(()),
            Self::OpenClient | Self::Client(_) => {
                Err(Refusal::PermissionDenied { verb: "forward".to_owned() })
            }
        }
    }
}

impl Security {
    /// The operator's first credential. It counts while the cluster has none.
    pub(crate) fn first_admin(&self) -> Option<Principal> {
        match self {
            Self::Open => None,
            Self::Secured { first_admin, .. } => *first_admin,
        }
    }

    /// Until when the node's certificates are valid. None if it has none.
    pub(crate) fn not_after(&self) -> Option<NotAfter> {
        match self {
            Self::Open => None,
            Self::Secured { tls, .. } => Some(tls.not_after()),
        }
    }

    /// Whether the node's certificate is for this DNS name.
    pub(crate) fn has_name(&self, host: &str) -> bool {
        matches!(self, Self::Secured { tls, .. } if tls.has_name(host))
    }

    /// Makes the connections to other nodes, over those of `net`.
    pub(crate) fn dialler(&self, net: Arc<dyn Dialler>) -> Arc<dyn Dialler> {
        match self {
            Self::Open => net,
            Self::Secured { tls, .. } => tls.dialler(net),
        }
    }

    /// Begins a connection to the RPC port.
    pub(crate) async fn accept_rpc(
        &self,
        socket: Socket,
        from: IpAddr,
    ) -> io::Result<(Socket, IsPeer)> {
        let Self::Secured { tls, .. } = self else { return Ok((socket, Ok(()))) };
        match tls.accept_rpc(socket).await {
            Ok(accepted) => Ok(accepted),
            Err(NotAccepted::Failed(error)) => {
                tls.report(from, &error);
                Err(error)
            }
            Err(NotAccepted::PlainText(socket)) => {
                let reason = SPEAKS_TLS.to_owned();
                let mut answer = Vec::new();
                handshake::push(&mut answer, &Welcome::Refused { reason });
                turn_away(socket, &answer).await;
                Err(plain_text())
            }
        }
    }

    /// What a client or a node that has connected like one may do.
    pub(crate) fn connected(&self, hello: &Hello, is_peer: &IsPeer) -> Connected {
        match self {
            Self::Open if is_peer.is_ok() => Connected::Openly,
            Self::Open => Connected::OpenClient,
            Self::Secured { .. } if is_peer.is_ok() => Connected::Peer,
            Self::Secured { .. } => {
                let credential = hello.credential.as_ref();
                // A text that is no credential counts as none, like a credential that is not known.
                let credential = credential.and_then(|text| Principal::from_text(&text.0).ok());
                Connected::Client(credential)
            }
        }
    }

    /// On whose behalf an HTTP request is made: the credential is a bearer token.
    pub(crate) fn authority(&self, authorization: Option<&HeaderValue>) -> Authority {
        let Self::Secured { .. } = self else { return Authority::Open };
        let text = authorization.and_then(|value| value.to_str().ok());
        let text = text.and_then(|text| text.split_once(' '));
        let text = text.filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
        let credential = text.and_then(|(_, text)| Principal::from_text(text.trim()).ok());
        Authority::Client(credential)
    }

    /// Begins a connection to the HTTP port. Also returns whether it has a node's certificate.
    pub(crate) async fn accept_http(&self, socket: Socket) -> io::Result<(Socket, bool)> {
        let Self::Secured { tls, .. } = self else { return Ok((socket, false)) };
        match tls.accept_http(socket).await {
            Ok(accepted) => Ok(accepted),
            Err(NotAccepted::Failed(error)) => Err(error),
            Err(NotAccepted::PlainText(socket)) => {
                turn_away(socket, SPEAKS_HTTPS.as_bytes()).await;
                Err(plain_text())
            }
        }
    }
}

fn plain_text() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "plain text on a port that speaks TLS")
}
