//! The handshake that begins a connection, and the errors of a dial.

use std::io;
use std::time::Duration;

use tenure_api::defaults::DIAL_TIMEOUT_MS;
use tenure_api::handshake::{self, Build, Hello, MAGIC, PROTOCOLS, SPEAKS_TLS, Welcome};
use tenure_state_machine::placement::Region;
use tenure_state_machine::{ClusterVersion, Incarnation, Reached, Versions};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

use crate::wire::{Broken, Frames};

/// The time limits for the steps of a dial.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DialTimeouts {
    /// For resolving the name and making the TCP connection.
    pub connect: Duration,
    /// For the node's answer to the hello.
    pub hello: Duration,
}

impl Default for DialTimeouts {
    fn default() -> Self {
        let limit = Duration::from_millis(DIAL_TIMEOUT_MS);
        Self { connect: limit, hello: limit }
    }
}

/// Why a dial has failed. No request was sent.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DialError {
    /// The TCP connection failed.
    #[error("cannot connect to {address}")]
    Connect {
        /// The address dialled.
        address: String,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// A step took too long.
    #[error("{address} did not {} within {limit:?}", .step.replace("greet", "complete the handshake"))]
    Timeout {
        /// The address dialled.
        address: String,
        /// The step that took too long.
        step: &'static str,
        /// The time limit of this step.
        limit: Duration,
    },
    /// The other side is not a node of this protocol, or it closed the connection.
    #[error("{address} did not complete the handshake")]
    Hello {
        /// The address dialled.
        address: String,
        /// What happened.
        #[source]
        source: Broken,
    },
    /// The node has refused the connection.
    #[error("{address} refuses: {reason}")]
    Refused {
        /// The address dialled.
        address: String,
        /// The node's reason, for people.
        reason: String,
    },
    /// The node is secured, and this side has begun in plain text. No retry can help.
    #[error("{address} speaks only TLS: give the CA of its cluster")]
    OnlyTls {
        /// The address dialled.
        address: String,
    },
    /// The node and this build have no protocol in common.
    #[error(
        "{address} runs build {build} and speaks protocol {found}, this build speaks {PROTOCOLS}: \
         update the older one"
    )]
    Protocol {
        /// The address dialled.
        address: String,
        /// The node's build.
        build: String,
        /// The protocols that the node speaks.
        found: Versions,
    },
    /// The node belongs to another cluster, which has other records and tokens.
    #[error("{address} belongs to cluster {found}, not {wanted}")]
    Cluster {
        /// The address dialled.
        address: String,
        /// The expected cluster.
        wanted: String,
        /// The node's cluster.
        found: String,
    },
    /// The node belongs to a cluster of the same name that is not the one from before: an earlier
    /// one, which a restore has replaced, or one that began by itself.
    #[error("{address} is from incarnation {found} of the cluster, but {wanted} was expected")]
    Incarnation {
        /// The address dialled.
        address: String,
        /// The latest known incarnation.
        wanted: Incarnation,
        /// The node's incarnation.
        found: Incarnation,
    },
    /// An HTTP port, or a gateway before it, has not switched to the native protocol.
    #[error("{address} did not upgrade the connection ({status}: {reason})")]
    Upgrade {
        /// The address dialled.
        address: String,
        /// The HTTP status.
        status: u16,
        /// What the response says, for people.
        reason: String,
    },
}

pub(crate) async fn shake_hands<R, W>(
    frames: &mut Frames<R>,
    write: &mut W,
    hello: &Hello,
) -> Result<Welcome, Broken>
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let mut bytes = MAGIC.to_vec();
    handshake::push(&mut bytes, hello);
    write.write_all(&bytes).await?;
    frames.handshake().await
}

/// The node at the other end, as its handshake says.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) build: Build,
    pub(crate) cluster_id: String,
    pub(crate) node_id: u64,
    pub(crate) version: ClusterVersion,
    /// The incarnation of its cluster.
    pub(crate) incarnation: Option<Incarnation>,
    /// The node's HTTP address. None if it has none.
    pub(crate) http: Option<String>,
    pub(crate) region: Option<Region>,
    pub(crate) process: Option<String>,
    pub(crate) last: Option<Reached>,
}

pub(crate) fn welcomed(
    address: &str,
    wanted: Option<String>,
    welcome: Welcome,
) -> Result<Node, DialError> {
    let address = address.to_owned();
    match welcome {
        Welcome::Refused { reason } if reason == SPEAKS_TLS => Err(DialError::OnlyTls { address }),
        Welcome::Refused { reason }
        | Welcome::LostItsData { reason }
        | Welcome::RunsTwice { reason }
        | Welcome::Removed { reason } => Err(DialError::Refused { address, reason }),
        Welcome::OtherProtocols { protocols: found, build } => {
            Err(DialError::Protocol { address, build: build.build, found })
        }
        Welcome::Accepted { protocol, build, .. } if !PROTOCOLS.include(protocol) => {
            let found = Versions { min: protocol, max: protocol };
            Err(DialError::Protocol { address, build: build.build, found })
        }
        Welcome::Accepted {
            build,
            cluster_id,
            node_id,
            version,
            founding,
            http,
            region,
            process,
            last,
            ..
        } => match wanted {
            Some(wanted) if wanted != cluster_id => {
                Err(DialError::Cluster { address, wanted, found: cluster_id })
            }
            _ => {
                let incarnation = founding.map(|founding| founding.incarnation);
                Ok(Node {
                    build,
                    cluster_id,
                    node_id,
                    version,
                    incarnation,
                    http,
                    region,
                    process,
                    last,
                })
            }
        },
    }
}
