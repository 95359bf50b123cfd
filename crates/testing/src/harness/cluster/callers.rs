//! The ways in which a test reaches the nodes of its cluster.

use tenure_api::handshake::Secret;
use tenure_client::Client;
use tenure_transport::DialError;

use super::Cluster;
use crate::harness::caller::Caller;
use crate::harness::http::Http;
use crate::harness::secured::Access;
use crate::harness::until::{LIMIT, eventually};

impl Cluster {
    /// A connection to a node that bypasses its proxy, so faults of links do not affect it.
    ///
    /// # Panics
    /// When the node sends no handshake in time.
    pub async fn caller(&self, id: u64) -> Caller {
        let rpc = &self.running(id).rpc;
        eventually(&format!("node {id} accepts a connection"), async || {
            Caller::dial(rpc, None, self.access().as_ref()).await.ok()
        })
        .await
    }

    /// A connection to a node through its proxy.
    ///
    /// # Errors
    /// When the connection is not established in time.
    pub async fn caller_through(&self, id: u64) -> Result<Caller, DialError> {
        let address = self.machines[&id].proxy.address.to_string();
        Caller::dial(&address, None, self.access().as_ref()).await
    }

    /// A connection that demands this cluster id. It bypasses the proxy.
    ///
    /// # Errors
    /// When the node refuses it.
    pub async fn caller_of(&self, id: u64, cluster_id: &str) -> Result<Caller, DialError> {
        Caller::dial(&self.running(id).rpc, Some(cluster_id), self.access().as_ref()).await
    }

    /// A connection in another way than the harness's own. It bypasses the proxy.
    ///
    /// # Errors
    /// When it is not established.
    pub async fn caller_with(&self, id: u64, access: Option<&Access>) -> Result<Caller, DialError> {
        Caller::dial(&self.running(id).rpc, None, access).await
    }

    /// A connection to the leader that bypasses its proxy.
    pub async fn leader_caller(&self) -> Caller {
        let leader = self.leader().await;
        self.caller(leader).await
    }

    /// A client of the client crate that knows all nodes, through their proxies.
    #[must_use]
    pub fn client(&self) -> Client {
        let endpoints =
            self.machines.values().map(|machine| machine.proxy.address.to_string()).collect();
        let mut config = tenure_client::Config::new(endpoints);
        config.timeout = LIMIT;
        if let Some(Access { tls, credential }) = self.access() {
            config.tls = Some(tls);
            config.credential = credential.map(Secret);
        }
        Client::new(config).unwrap()
    }

    /// The address on which a node listens for frames. It bypasses the proxy.
    pub(crate) fn rpc(&self, id: u64) -> String {
        self.running(id).rpc.clone()
    }

    /// A node's HTTP API.
    #[must_use]
    pub fn http(&self, id: u64) -> Http {
        self.running(id).http.clone()
    }

    /// The value of a node's metric, by its name without the prefix `tenure_`.
    ///
    /// # Panics
    /// When there is no metric of that name.
    pub async fn metric(&self, id: u64, name: &str) -> u64 {
        let page = self.http(id).get("/metrics").await.unwrap().text;
        let prefix = format!("tenure_{name} ");
        let value = page.lines().find_map(|line| line.strip_prefix(&prefix));
        value.unwrap_or_else(|| panic!("no {name} in:\n{page}")).parse().unwrap()
    }

    /// Waits until a node has exactly `count` waiters.
    pub async fn waiters(&self, id: u64, count: u64) {
        eventually(&format!("{count} waiters on node {id}"), async || {
            (self.metric(id, "waiters").await == count).then_some(())
        })
        .await;
    }
}
