//! The handshake: the first messages on a connection to an RPC port.
//!
//! The dialler sends the eight bytes of [`MAGIC`] and a [`Hello`]. The node answers with a
//! [`Welcome`]. Both are JSON in a frame. Later builds may add members, but must not change the
//! meaning of one. So any two builds understand each other's handshake, and can report why they do
//! not fit together.

use std::fmt;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tenure_state_machine::placement::Region;
use tenure_state_machine::{ClusterVersion, Founding, Reached, Versions};

/// The first bytes of every connection to an RPC port.
pub const MAGIC: [u8; 8] = *b"tenure\r\n";
/// The versions of all other frames that this build supports, with clients and with peers.
///
/// A new variant or field in a frame is a new version. A build also speaks the version of the last
/// release, for a rolling upgrade.
pub const PROTOCOLS: Versions = Versions { min: 12, max: 12 };
/// Largest handshake, in bytes.
pub const HANDSHAKE_BYTES: usize = 4096;
/// The reason with which a secured node refuses a handshake in plain text. Clients compare it, because
/// no retry can help them.
pub const SPEAKS_TLS: &str = "this node speaks only TLS: give the CA of its cluster";
/// How the reason begins with which a node refuses a hello for another cluster.
pub const OTHER_CLUSTER: &str = "this node belongs to cluster";

/// A build of this software.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Build {
    /// The version number of the build, for people.
    pub build: String,
    /// The oldest cluster version that the build knows.
    pub min: u16,
    /// The newest cluster version that the build knows.
    pub max: u16,
}

impl Build {
    /// This build.
    #[must_use]
    pub fn this() -> Self {
        Self::knowing(Versions::CLUSTER)
    }

    /// This build, but with other cluster versions, for tests of upgrades.
    #[must_use]
    pub fn knowing(Versions { min, max }: Versions) -> Self {
        Self { build: env!("CARGO_PKG_VERSION").to_owned(), min, max }
    }

    /// The cluster versions that the build knows.
    #[must_use]
    pub fn versions(&self) -> Versions {
        Versions { min: self.min, max: self.max }
    }
}

/// The first frame of a connection, from the dialler.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The protocol versions that the dialler supports.
    pub protocols: Versions,
    /// The build of the dialler.
    pub build: Build,
    /// The cluster that the dialler belongs to or expects. None means any cluster.
    pub cluster_id: Option<String>,
    /// What the connection is for.
    pub role: Role,
    /// The credential of a client, as text. A secured node needs it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub credential: Option<Secret>,
    /// The RPC address at which others reach the dialler, if it is a node. It may have moved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rpc: Option<String>,
    /// Random text that the dialler has drawn at its start, if it is a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// The last entry in the dialler's log, if it is a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Reached>,
    /// Who the dialler is, if it is a node that forwards requests and has a region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forwarder: Option<Forwarder>,
}

/// A node that takes [offers](crate::frame::Offer) for the requests that it forwards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarder {
    /// The node's id.
    pub node_id: u64,
    /// The node's region.
    pub region: Region,
}

impl Forwarder {
    /// Whether a connection to a node of this region has offers. Within a region the leader's answer
    /// is as fast.
    #[must_use]
    pub fn gets_offers(&self, leader: Option<&Region>) -> bool {
        leader.is_some_and(|region| *region != self.region)
    }
}

impl Hello {
    /// A handshake of this build.
    #[must_use]
    pub fn new(cluster_id: Option<String>, role: Role) -> Self {
        let (credential, rpc, process) = (None, None, None);
        Self {
            protocols: PROTOCOLS,
            build: Build::this(),
            cluster_id,
            role,
            credential,
            rpc,
            process,
            last: None,
            forwarder: None,
        }
    }
}

/// A text that must not appear in a log.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// What a connection is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    /// Requests, in [`ClientFrame`](crate::frame::ClientFrame)s.
    Client,
    /// Raft messages of the node with this id, in frames of the network crate.
    Peer {
        /// The id of the dialling node.
        node_id: u64,
        /// The id of the node that it wants to reach.
        called: u64,
        /// The incarnation in the dialler's log, and its index.
        founding: Option<Founding>,
        /// The furthest log position that the dialler has seen of the other node.
        seen: Option<Reached>,
    },
}

/// The answer to a [`Hello`]. After a refusal the connection is closed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "there is one for each connection")]
pub enum Welcome {
    /// The connection is accepted.
    Accepted {
        /// The protocol version for all further frames.
        protocol: u16,
        /// The build of the node.
        build: Build,
        /// The cluster id of the node.
        cluster_id: String,
        /// The cluster's version, as the node knows it.
        version: ClusterVersion,
        /// The node's id.
        node_id: u64,
        /// The incarnation in the node's log, and its index.
        founding: Option<Founding>,
        /// The furthest log position that the node has seen of the dialler, if that is a node.
        seen: Option<Reached>,
        /// For a peer: the last entry that the node knows to be committed.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        committed: Option<Reached>,
        /// The node's HTTP address, host:port, for clients that speak HTTP. None from a node that
        /// has none.
        http: Option<String>,
        /// The node's region, if it has one.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        region: Option<Region>,
        /// The name of the node's timing profile.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        profile: Option<String>,
        /// Random text that the node draws at each start. It tells apart two processes with the same
        /// node id.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        process: Option<String>,
        /// The last entry in the node's log.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        last: Option<Reached>,
    },
    /// The two builds have no protocol version in common.
    OtherProtocols {
        /// The protocol versions that the node supports.
        protocols: Versions,
        /// The build of the node.
        build: Build,
    },
    /// The dialler's handshake has shown the node that its own disk has lost data. The node stops.
    LostItsData {
        /// What to do, for people.
        reason: String,
    },
    /// The dialler was removed from the cluster.
    Removed {
        /// What happened, for people.
        reason: String,
    },
    /// Another process runs as the dialler, which must stop.
    RunsTwice {
        /// What to do, for people.
        reason: String,
    },
    /// The node refuses this dialler.
    Refused {
        /// The reason, for people.
        reason: String,
    },
}

/// A frame is not a handshake.
#[derive(Debug, thiserror::Error)]
#[error("not a handshake")]
pub struct Unreadable(#[source] serde_json::Error);

/// Appends a handshake as a frame.
pub fn push<T: Serialize>(bytes: &mut Vec<u8>, handshake: &T) {
    // This cannot fail: these types always have a JSON form.
    let json = serde_json::to_vec(handshake).unwrap_or_default();
    bytes.extend_from_slice(&u32::try_from(json.len()).unwrap_or(u32::MAX).to_le_bytes());
    bytes.extend_from_slice(&json);
}

/// Reads the bytes of a frame as a handshake.
///
/// # Errors
/// [`Unreadable`].
pub fn read<T: DeserializeOwned>(frame: &[u8]) -> Result<T, Unreadable> {
    serde_json::from_slice(frame).map_err(Unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_of_later_builds_are_ignored() {
        let later = r#"{"protocols":{"min":3,"max":99},"build":{"build":"2.0","min":4,"max":99,
            "color":1},"cluster_id":null,"role":"client","credential":"x"}"#;
        let hello: Hello = read(later.as_bytes()).unwrap();
        assert_eq!(hello.protocols.newest_common(PROTOCOLS), Some(PROTOCOLS.max));
    }
}
