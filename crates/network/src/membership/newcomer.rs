//! The id of a node whose disk is empty, if its operator has not chosen one.
//!
//! The leader draws it: the next id that was never used (`--id auto`). It adds the node at once, so
//! that no other node gets the same id. If the answer is lost, the node asks again and gets the same
//! id, because it is the newest member at its addresses and was never heard.
//!
//! A node with a fixed name, like a pod of a `StatefulSet`, keeps its settings when it loses its disk.
//! Its old id is refused then. `tenure cluster replace` sets a new one aside for its addresses,
//! and the node takes that.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tenure_api::frame::{Ask, Change, Reply};
use tenure_api::{NEXT_ID, NodeAddress, Refusal};
use tenure_storage::Member;
use tenure_transport::Dialler;
use tokio::time::{Instant, sleep};

use crate::error::StartError;
use crate::membership::enter;
use crate::raft::net::MemberNet;
use crate::security::Security;

/// Time for the handshake with a member.
const HANDSHAKE: Duration = Duration::from_secs(1);
/// Time for the leader to add the node.
const ANSWER: Duration = Duration::from_secs(5);
/// Pause between two tries.
const RETRY: Duration = Duration::from_millis(100);
/// Time to find a leader that can say whether an id was set aside.
const LOOK: Duration = Duration::from_secs(10);

/// A node with an empty disk that has no id yet.
#[derive(Debug)]
pub struct Newcomer {
    /// The node's own addresses.
    pub address: Member,
    /// The RPC addresses of some members.
    pub members: Vec<String>,
    /// The cluster's id, if it is known.
    pub cluster_id: Option<String>,
    net: Arc<MemberNet>,
}

impl Newcomer {
    /// A node that reaches the members over `net`. Connections are encrypted if `security` says so.
    #[must_use]
    pub fn new(
        address: Member,
        members: Vec<String>,
        cluster_id: Option<String>,
        (net, security): (Arc<dyn Dialler>, &Security),
    ) -> Self {
        Self { address, members, cluster_id, net: Arc::new(MemberNet::new(net, security.clone())) }
    }

    /// Adds the node to the cluster as a learner, and returns its id. Asks until a member answers.
    ///
    /// # Errors
    /// The refusal of the leader. It is final.
    pub fn draw_id(&self) -> BoxFuture<'_, Result<u64, StartError>> {
        let added = async {
            let mut is_logged = false;
            loop {
                for member in &self.members {
                    let why = match self.ask(member, Change::Add).await {
                        Ok(Ok(id)) => return Ok(id),
                        Ok(Err(Refusal::InvalidArgument { reason, .. })) => {
                            return Err(StartError::NoId { reason });
                        }
                        Ok(Err(refusal)) => refusal.to_string(),
                        Err(error) => error.to_string(),
                    };
                    if !is_logged {
                        tracing::info!(member, why, "no id yet");
                        is_logged = true;
                    }
                }
                sleep(RETRY).await;
            }
        };
        added.boxed()
    }

    /// The id that was set aside for this node, because it has lost its disk. None if there is none,
    /// or if no leader answers in time.
    pub fn id_set_aside(&self) -> BoxFuture<'_, Option<u64>> {
        let found = async {
            let until = Instant::now() + LOOK;
            while Instant::now() < until {
                for member in &self.members {
                    match self.ask(member, Change::Join).await {
                        Ok(Ok(id)) => return Some(id),
                        Ok(Err(Refusal::InvalidArgument { .. })) => return None,
                        Ok(Err(_)) | Err(_) => {}
                    }
                }
                sleep(RETRY).await;
            }
            None
        };
        found.boxed()
    }

    async fn ask(
        &self,
        member: &str,
        change: impl Fn(NodeAddress) -> Change,
    ) -> io::Result<Result<u64, Refusal>> {
        let Member { http, rpc } = &self.address;
        let node = NodeAddress { id: NEXT_ID, http: http.clone(), rpc: rpc.clone() };
        let connection =
            enter::connect(&self.net, member, self.cluster_id.clone(), HANDSHAKE).await?;
        let answer = connection.call(Ask::Change(change(node)), ANSWER, false).await;
        let status = match answer.map_err(io::Error::other)?.reply {
            Ok(Reply::Changed(status)) => status,
            Ok(_) => return Err(io::ErrorKind::InvalidData.into()),
            Err(refusal) => return Ok(Err(refusal)),
        };
        let mut members = status.members.iter();
        let newest = members.rfind(|member| member.http == *http && member.rpc == *rpc);
        newest.map(|member| Ok(member.id)).ok_or(io::ErrorKind::NotFound.into())
    }
}
