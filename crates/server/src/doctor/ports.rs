//! Whether the node's ports are free or its own, and whether it reaches the other nodes.

use std::io::ErrorKind;

use tenure_api::ClusterStatus;
use tenure_api::greeting::{Hello, Role};
use tenure_storage::Survey;
use tenure_transport::{Connection, DialError, DialTimeouts, Dialler, Tcp};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use super::Finding;
use crate::cli::access::{Access, Keys};
use crate::node::config::{Config, Entrance};

const PORT: &str = "port";
const PEER: &str = "peer";

/// What is needed to speak with the nodes: their CA, and the credential that the environment names.
pub(super) fn keys(config: &Config) -> Result<Keys, Finding> {
    let Some(tls) = &config.tls else { return Ok(Keys::default()) };
    Access::with_ca(&tls.ca).keys(&[]).map_err(|invalid| {
        let advice = "correct TENURE_CREDENTIAL_FILE or TENURE_CREDENTIAL, or unset them";
        Finding::problem("credential", invalid.to_string(), advice)
    })
}

/// Greets a node as a client.
async fn greet(
    keys: &Keys,
    address: &str,
    cluster_id: Option<String>,
) -> Result<Connection, DialError> {
    let hello =
        Hello { credential: keys.credential.clone(), ..Hello::new(cluster_id, Role::Client) };
    let net: &dyn Dialler = keys.tls.as_ref().map_or(&Tcp, |tls| tls);
    Connection::dial(net, address, hello, DialTimeouts::default()).await
}

/// The id of the node that answers at the address of this one.
pub(super) async fn answering(config: &Config, keys: &Keys) -> Option<u64> {
    let greeted = greet(keys, &config.node.rpc, config.cluster_id.clone()).await;
    greeted.ok().map(|connection| connection.node_id())
}

/// The two ports of the node.
pub(super) async fn own(config: &Config, runs: bool) -> [Finding; 2] {
    [
        own_port("--bind-http", &config.bind_http, runs).await,
        own_port("--bind-rpc", &config.bind_rpc, runs).await,
    ]
}

async fn own_port(flag: &str, address: &str, runs: bool) -> Finding {
    let Err(error) = TcpListener::bind(address).await else {
        return Finding::ok(PORT, format!("{address} is free"));
    };
    let is_taken = error.kind() == ErrorKind::AddrInUse;
    if is_taken && runs {
        return Finding::ok(PORT, format!("the node listens on {address}"));
    }
    let advice = if is_taken {
        let port = address.rsplit_once(':').map_or(address, |(_, port)| port);
        format!("`ss -ltnp sport = :{port}` shows which process does: stop that, or give {flag}")
    } else if error.kind() == ErrorKind::AddrNotAvailable {
        format!("no network interface of this machine has it: give {flag} one that has")
    } else {
        format!("give another {flag}")
    };
    Finding::problem(PORT, format!("cannot listen on {address}: {error}"), advice)
}

/// The other nodes of the cluster.
#[derive(Debug)]
pub(super) struct Peers {
    cluster_id: Option<String>,
    /// Their RPC addresses, with their ids if these are known.
    peers: Vec<(Option<u64>, String)>,
    /// Whether the cluster may only begin, so that some nodes may not have been started yet.
    begins: bool,
    /// The largest id in the settings, if the peers are from there. A node with a larger one has
    /// replaced a first node.
    last_first: Option<u64>,
}

impl Peers {
    /// The members as the cluster has them, or else as the node has them on disk, or else as the
    /// settings do.
    pub(super) fn of(
        config: &Config,
        status: Option<ClusterStatus>,
        stored: Option<Survey>,
    ) -> Self {
        let cluster_id = config.cluster_id.clone();
        let stored = stored.filter(|stored| !stored.members.is_empty());
        let begins = status.is_none() && stored.is_none();
        let mut peers: Vec<(Option<u64>, String)> = match (status, stored, &config.entrance) {
            (Some(status), _, _) => {
                status.members.into_iter().map(|member| (Some(member.id), member.rpc)).collect()
            }
            (None, Some(stored), _) => {
                stored.members.into_iter().map(|member| (Some(member.id), member.rpc)).collect()
            }
            (None, None, Entrance::Bootstrap(nodes)) => {
                nodes.iter().map(|node| (Some(node.id), node.rpc.clone())).collect()
            }
            (None, None, Entrance::Join(address)) => vec![(None, address.clone())],
            (None, None, Entrance::Members(members)) => {
                members.iter().map(|rpc| (None, rpc.clone())).collect()
            }
            (None, None, Entrance::None) => Vec::new(),
        };
        let last_first = peers.iter().filter_map(|(id, _)| *id).max().filter(|_| begins);
        peers.retain(|(id, _)| *id != Some(config.node.id));
        Self { cluster_id, peers, begins, last_first }
    }

    /// Greets all of them at once.
    pub(super) async fn examine(self, keys: &Keys) -> Vec<Finding> {
        let mut greeting = JoinSet::new();
        for (place, (id, address)) in self.peers.into_iter().enumerate() {
            let (keys, cluster_id) = (keys.clone(), self.cluster_id.clone());
            greeting.spawn(async move {
                let greeted = greet(&keys, &address, cluster_id).await;
                let found = greeted.as_ref().ok().map(|connection| connection.node_id());
                let is_replaced = self.last_first.is_some_and(|last| found > Some(last));
                let id = id.filter(|_| !is_replaced);
                (place, judge(id, &address, greeted, self.begins))
            });
        }
        let mut findings = greeting.join_all().await;
        findings.sort_by_key(|(place, _)| *place);
        findings.into_iter().map(|(_, finding)| finding).collect()
    }
}

fn judge(
    id: Option<u64>,
    address: &str,
    greeted: Result<Connection, DialError>,
    begins: bool,
) -> Finding {
    let error = match greeted {
        Ok(connection) => {
            let found = connection.node_id();
            return match id.filter(|id| *id != found) {
                None => Finding::ok(PEER, format!("node {found} answers at {address}")),
                Some(id) => Finding::problem(
                    PEER,
                    format!("node {found} answers at {address}, where node {id} should be"),
                    format!("give each node its own address, and start node {id} at this one"),
                ),
            };
        }
        Err(error) => error,
    };
    let is_away = matches!(error, DialError::Connect { .. } | DialError::Timeout { .. });
    let name = id.map_or_else(String::new, |id| format!("node {id}: "));
    let found = format!("{name}{:#}", anyhow::Error::from(error));
    let port = address.rsplit_once(':').map_or(address, |(_, port)| port);
    if is_away {
        let advice = format!("start it, and let connections to its port {port} through firewalls");
        if begins {
            Finding::warning(PEER, found, advice)
        } else {
            Finding::problem(PEER, found, advice)
        }
    } else {
        Finding::problem(PEER, found, "the log of that node may say more")
    }
}
