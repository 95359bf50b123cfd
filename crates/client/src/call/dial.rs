//! Opens connections to the client's cluster: to an RPC port, or through an HTTP port.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesOrdered;
use parking_lot::Mutex;
use tenure_api::gateway::summary;
use tenure_api::handshake::{Hello, Role};
use tenure_state_machine::Incarnation;
use tenure_transport::wire::Broken;
use tenure_transport::{Connection, DialError, Dialler};
use tokio::time::{Instant, sleep, timeout};

use crate::call::config::Config;
use crate::call::credential::Credential;
use crate::call::http::{self, Response};
use crate::call::monitor::Monitor;

/// What a secured node and nginx answer to plain text.
const ONLY_TLS: [&str; 2] = ["this port speaks only TLS", "was sent to HTTPS port"];
/// Time for a member to answer before the next one is dialled, too.
const HEAD_START: Duration = Duration::from_millis(100);

type Dialled = Result<Arc<Connection>, DialError>;

/// All routes of a client share one.
#[derive(Debug)]
pub(super) struct Connector {
    pub(super) config: Config,
    pub(super) credential: Credential,
    pub(super) has_connected: AtomicBool,
    pub(super) monitor: Monitor,
    net: Arc<dyn Dialler>,
    /// The configured cluster, or that of the first node reached. Other clusters are refused.
    cluster_id: OnceLock<String>,
    /// The latest incarnation of the cluster that was seen. Earlier and other ones are refused.
    incarnation: Mutex<Option<Incarnation>>,
    /// The endpoints that have upgraded a connection.
    upgrading: Mutex<BTreeSet<String>>,
}

impl Connector {
    pub(super) fn new(config: Config, net: Arc<dyn Dialler>) -> Self {
        let cluster_id = config.cluster_id.clone().map_or_else(OnceLock::new, OnceLock::from);
        let credential =
            Credential::new(config.credential.clone(), config.credential_file.as_deref());
        Self {
            config,
            credential,
            has_connected: AtomicBool::new(false),
            monitor: Monitor::default(),
            net,
            cluster_id,
            incarnation: Mutex::default(),
            upgrading: Mutex::default(),
        }
    }

    /// Whether the node of a connection is of the latest incarnation that the client has seen.
    pub(super) fn is_current(&self, connection: &Connection) -> bool {
        *self.incarnation.lock() == connection.incarnation()
    }

    /// Whether a connection is open, and has the credential that the client now uses.
    pub(super) fn is_usable(&self, connection: &Connection) -> bool {
        !connection.is_closed() && self.credential.is_current(connection.credential())
    }

    /// Whether the node of a connection is in the client's region.
    pub(super) fn is_home(&self, connection: &Connection) -> bool {
        connection.region().is_some_and(|region| Some(region) == self.config.region.as_ref())
    }

    /// Dials an RPC or HTTP address.
    pub(super) async fn dial(&self, address: &str) -> Dialled {
        let has_upgraded = self.upgrading.lock().contains(address);
        if !has_upgraded {
            match self.dial_rpc(address).await {
                Err(DialError::Hello { source: Broken::Http, .. }) => {}
                dialled => return dialled,
            }
        }
        match self.upgrade(address).await {
            // The gateway has picked a node that is down, and will pick another.
            Err(error @ DialError::Upgrade { status: 500.., .. }) if has_upgraded => Err(error),
            Err(error @ (DialError::Upgrade { .. } | DialError::Hello { .. })) => {
                self.upgrading.lock().remove(address);
                self.dial_members(address, error).await
            }
            dialled => dialled,
        }
    }

    pub(super) async fn dial_rpc(&self, address: &str) -> Dialled {
        let began = Instant::now();
        let dialled = Connection::dial(&*self.net, address, self.hello(), self.config.dial);
        self.check(dialled.await?, began)
    }

    async fn upgrade(&self, address: &str) -> Dialled {
        let began = Instant::now();
        let upgraded = async {
            let failed = |source| DialError::Connect { address: address.to_owned(), source };
            let mut socket = self.net.dial(address).await.map_err(failed)?;
            match http::upgrade(&mut socket, address).await {
                Ok(Response { status: 101, .. }) => Ok(socket),
                Ok(response) => Err(not_upgraded(address.to_owned(), &response)),
                Err(error) => {
                    Err(DialError::Hello { address: address.to_owned(), source: error.into() })
                }
            }
        };
        let (step, limit) = ("upgrade the connection", self.http_timeout());
        let late = |_| DialError::Timeout { address: address.to_owned(), step, limit };
        let socket = timeout(limit, upgraded).await.map_err(late)??;
        self.upgrading.lock().insert(address.to_owned());
        let greeted = Connection::over(socket, address, self.hello(), self.config.dial.hello);
        self.check(greeted.await?, began)
    }

    /// For a gateway that drops upgrades: dials the RPC addresses that the node
    /// names. If they are unreachable, the `error` of the upgrade is what a user must mend.
    async fn dial_members(&self, address: &str, mut error: DialError) -> Dialled {
        let asked = async {
            let socket = self.net.dial(address).await.ok()?;
            http::rpc_addresses(socket, self.credential.current().as_ref()).await
        };
        let addresses = timeout(self.http_timeout(), asked).await.ok().flatten();
        let addresses = addresses.unwrap_or_default();
        // The dials overlap, so that silent addresses cost one timeout together.
        let mut dials = FuturesOrdered::new();
        for (place, address) in (0..).zip(&addresses) {
            dials.push_back(async move {
                sleep(HEAD_START * place).await;
                self.dial_rpc(address).await
            });
        }
        while let Some(dialled) = dials.next().await {
            match dialled {
                Ok(connection) => return Ok(connection),
                Err(failed) if is_unanswered(&failed) => {}
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    fn http_timeout(&self) -> Duration {
        self.config.dial.connect.saturating_add(self.config.dial.hello)
    }

    fn hello(&self) -> Hello {
        let credential = self.credential.current();
        Hello { credential, ..Hello::new(self.cluster_id.get().cloned(), Role::Client) }
    }

    fn check(&self, connection: Connection, began: Instant) -> Dialled {
        let found = connection.cluster_id();
        let wanted = self.cluster_id.get_or_init(|| found.to_owned());
        if wanted != found {
            return Err(DialError::Cluster {
                address: connection.address().to_owned(),
                wanted: wanted.clone(),
                found: found.to_owned(),
            });
        }
        self.check_incarnation(&connection)?;
        self.has_connected.store(true, Ordering::Relaxed);
        self.monitor.connected(&connection, began);
        Ok(Arc::new(connection))
    }

    /// Refuses a node of a cluster that was replaced by a restore, or that began by itself.
    fn check_incarnation(&self, connection: &Connection) -> Result<(), DialError> {
        let mut known = self.incarnation.lock();
        let address = || connection.address().to_owned();
        match (*known, connection.incarnation()) {
            (Some(wanted), Some(found)) if !wanted.yields_to(found) => {
                Err(DialError::Incarnation { address: address(), wanted, found })
            }
            // It may be the first node of a new cluster.
            (Some(_), None) => {
                let reason = "it has not joined its cluster yet".to_owned();
                Err(DialError::Refused { address: address(), reason })
            }
            (_, found) => {
                *known = found;
                Ok(())
            }
        }
    }
}

/// Whether nothing has answered at the address. Any other error says more.
pub(super) fn is_unanswered(error: &DialError) -> bool {
    // That is the kind of all errors of TLS.
    matches!(error, DialError::Connect { source, .. } if source.kind() != ErrorKind::InvalidData)
        || matches!(error, DialError::Timeout { .. })
}

fn not_upgraded(address: String, response: &Response) -> DialError {
    let (status, page) = (response.status, summary(&response.body));
    let reason = match response.detail() {
        Some(detail) => summary(detail.as_bytes()),
        None if ONLY_TLS.iter().any(|words| page.contains(words)) => {
            return DialError::OnlyTls { address };
        }
        // Some web server, which knows neither protocol.
        None if status == 400 => return DialError::Hello { address, source: Broken::Http },
        None => page,
    };
    DialError::Upgrade { address, status, reason }
}
