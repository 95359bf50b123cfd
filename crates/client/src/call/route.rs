//! Selects the connection for a call: to the leader if it is known, else to the next endpoint.
//!
//! Every node accepts requests and forwards them to the leader. So calls can use a connection to a
//! follower while the client dials the leader.

use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tenure_api::NodeAddress;
use tenure_api::handshake::{Hello, Role};
use tenure_state_machine::Incarnation;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use crate::call::config::Config;
use crate::call::either_port::rpc_addresses;
use crate::call::error::Obstacle;
use tenure_transport::wire::Broken;
use tenure_transport::{Connection, DialError, DialTimeouts, Dialler};

/// How long the client waits after a failed dial to a leader, before it dials a leader again.
const HINT_REST: Duration = Duration::from_secs(1);
/// Most connections that a route opens because the others are full. Further calls queue.
pub(crate) const CONNECTIONS: usize = 8;

#[derive(Debug)]
pub(crate) struct Route {
    config: Config,
    net: Arc<dyn Dialler>,
    state: Mutex<State>,
    /// Locked while endpoints are dialled, so that callers without a connection share one round of
    /// dials.
    round: tokio::sync::Mutex<Option<FailedRound>>,
    /// The configured cluster, or that of the first node reached. Other clusters are refused (CC7).
    cluster_id: Arc<OnceLock<String>>,
    /// The latest incarnation of the cluster that was seen. Earlier and other ones are refused
    /// (CC7).
    incarnation: Arc<Mutex<Option<Incarnation>>>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Connection>>,
    /// Earlier connections that were full, oldest first. Each closes with its last call.
    full: Vec<Weak<Connection>>,
    /// The index of the endpoint to dial next.
    next: usize,
    /// A leader's address from a refusal. It is not dialled yet.
    leader: Option<String>,
    /// No leader is dialled in the background before this time.
    hints_rest_until: Option<Instant>,
    /// The background task that dials the leader.
    following: Option<JoinHandle<()>>,
    /// Another route. The first dial goes to the node that it is connected to.
    beside: Option<Arc<Route>>,
}

/// A round in which no endpoint could be dialled.
#[derive(Debug)]
struct FailedRound {
    began: Instant,
    error: Arc<DialError>,
}

impl Route {
    pub(crate) fn new(config: Config, net: Arc<dyn Dialler>) -> Self {
        let cluster_id = Arc::<OnceLock<_>>::default();
        if let Some(id) = &config.cluster_id {
            let _ = cluster_id.set(id.clone());
        }
        let (state, round) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { config, net, state, round, cluster_id, incarnation: Arc::default() }
    }

    /// Makes another route to the same cluster, with its own connections. Its first connection goes
    /// to the same node as this route's.
    pub(crate) fn beside(self: &Arc<Self>) -> Self {
        let (config, net) = (self.config.clone(), Arc::clone(&self.net));
        let state = State { beside: Some(Arc::clone(self)), ..State::default() };
        let (state, round) = (Mutex::new(state), tokio::sync::Mutex::default());
        let (cluster_id, incarnation) = (&self.cluster_id, &self.incarnation);
        let (cluster_id, incarnation) = (Arc::clone(cluster_id), Arc::clone(incarnation));
        Self { config, net, state, round, cluster_id, incarnation }
    }

    pub(crate) fn endpoints(&self) -> &[String] {
        &self.config.endpoints
    }

    /// Whether the node of a connection is of the latest incarnation that the client has seen.
    pub(crate) fn is_current(&self, connection: &Connection) -> bool {
        *self.incarnation.lock() == connection.incarnation()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The current connection, if it is open and not full.
    fn current(&self) -> Option<Arc<Connection>> {
        let state = self.lock();
        state.current.as_ref().filter(|c| !c.is_closed() && !c.is_full()).cloned()
    }

    /// Returns the current connection, or dials a new one before `deadline`.
    pub(crate) async fn connection(&self, deadline: Instant) -> Result<Arc<Connection>, Obstacle> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        // Boxed because it is rare and large. Otherwise every call's future would be as large.
        let dialled = Box::pin(timeout_at(deadline, self.dial_any())).await;
        dialled.unwrap_or(Err(Obstacle::NoConnection))
    }

    async fn dial_any(&self) -> Result<Arc<Connection>, Obstacle> {
        let arrived = Instant::now();
        let mut round = self.round.lock().await;
        if let Some(connection) = self.current().or_else(|| self.instead_of_full()) {
            return Ok(connection);
        }
        if let Some(failed) = round.as_ref().filter(|failed| failed.began >= arrived) {
            return Err(Obstacle::Dial(Arc::clone(&failed.error)));
        }
        // The connection may have ended because its node is silent, so start with another endpoint.
        let ended = self.lock().current.clone().filter(|connection| connection.is_closed());
        if let Some(ended) = ended {
            self.leave(&ended);
        }
        let began = Instant::now();
        let mut last = None;
        for (address, endpoint) in self.candidates() {
            self.trying(endpoint);
            match self.dial_either(&address).await {
                Ok(connection) => {
                    // Behind an HTTP port, `trying` has moved on already: the next round begins
                    // with another endpoint.
                    let endpoint = endpoint.filter(|_| connection.address() == address);
                    return Ok(self.take(connection, endpoint));
                }
                Err(error) => {
                    debug!(%error, "an endpoint does not answer");
                    last = Some(Arc::new(error));
                }
            }
        }
        // A full connection is better than none. The call waits there until another call ends.
        if let Some(full) = self.lock().current.clone().filter(|c| !c.is_closed()) {
            return Ok(full);
        }
        let error = last.ok_or(Obstacle::NoEndpoints)?;
        *round = Some(FailedRound { began, error: Arc::clone(&error) });
        Err(Obstacle::Dial(error))
    }

    /// If the current connection is full: an earlier one to its node that has room again, or else
    /// the next in turn if no more may be opened.
    fn instead_of_full(&self) -> Option<Arc<Connection>> {
        let mut state = self.lock();
        let current = state.current.clone().filter(|c| !c.is_closed())?;
        let is_other = |c: &Arc<Connection>| {
            !c.is_closed() && c.address() == current.address() && !Arc::ptr_eq(c, &current)
        };
        let mut others: Vec<_> =
            state.full.iter().filter_map(Weak::upgrade).filter(is_other).collect();
        let with_room = others.iter().position(|other| !other.is_full());
        let next = with_room.or((others.len() + 1 >= CONNECTIONS).then_some(0));
        let next = next.map(|place| others.remove(place));
        state.full = others.iter().chain([&current]).map(Arc::downgrade).collect();
        state.current = next.clone().or(Some(current));
        next
    }

    /// Makes the next round start after this endpoint, in case this round is cancelled during the
    /// dial.
    fn trying(&self, endpoint: Option<usize>) {
        if let Some(endpoint) = endpoint {
            let endpoints = self.config.endpoints.len().max(1);
            self.lock().next = endpoint.wrapping_add(1) % endpoints;
        }
    }

    /// The addresses to dial, best first: the node of a connection that is only full, a leader that
    /// a node has named, the node of the route beside this one, and then all endpoints in turn.
    /// Endpoints come with their index.
    fn candidates(&self) -> Vec<(String, Option<usize>)> {
        let mut state = self.lock();
        let full = state.current.as_ref().filter(|c| !c.is_closed()).map(|c| c.address().into());
        let leader = state.leader.take();
        let beside = state.beside.take().and_then(|route| route.current());
        let beside = beside.map(|connection| connection.address().to_owned());
        let first = state.next;
        let endpoints = &self.config.endpoints;
        let turns = (0..endpoints.len()).filter_map(|turn| {
            let place = first.wrapping_add(turn) % endpoints.len();
            Some((endpoints.get(place)?.clone(), Some(place)))
        });
        let named = full.into_iter().chain(leader).chain(beside).map(|address| (address, None));
        named.chain(turns).collect()
    }

    /// Dials an address that may be the HTTP port of a node. Then it dials the RPC addresses that
    /// this node names, in turn.
    pub(crate) async fn dial_either(&self, address: &str) -> Result<Arc<Connection>, DialError> {
        let mut error = match self.dial(address).await {
            Err(error @ DialError::Hello { source: Broken::Http, .. }) => error,
            dialled => return dialled,
        };
        let DialTimeouts { connect, hello } = self.config.dial;
        let asked = rpc_addresses(&*self.net, address, self.config.credential.as_ref());
        let asked = timeout(connect + hello, asked).await;
        let addresses = asked.unwrap_or_else(|late| Err(late.into()));
        let addresses = match addresses {
            Ok(addresses) => addresses,
            Err(refused) if refused.kind() == io::ErrorKind::ConnectionRefused => {
                return Err(DialError::OnlyTls { address: address.to_owned() });
            }
            Err(error) => {
                debug!(%error, "no node behind an HTTP port");
                Vec::new()
            }
        };
        for address in addresses {
            match self.dial(&address).await {
                Ok(connection) => return Ok(connection),
                Err(failed) => error = failed,
            }
        }
        Err(error)
    }

    async fn dial(&self, address: &str) -> Result<Arc<Connection>, DialError> {
        let cluster_id = self.cluster_id.get().cloned();
        let credential = self.config.credential.clone();
        let hello = Hello { credential, ..Hello::new(cluster_id, Role::Client) };
        let connection = Connection::dial(&*self.net, address, hello, self.config.dial).await?;
        let found = connection.cluster_id();
        let wanted = self.cluster_id.get_or_init(|| found.to_owned());
        if wanted != found {
            return Err(DialError::Cluster {
                address: address.to_owned(),
                wanted: wanted.clone(),
                found: found.to_owned(),
            });
        }
        self.check_incarnation(&connection)?;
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

    fn take(&self, connection: Arc<Connection>, endpoint: Option<usize>) -> Arc<Connection> {
        let mut state = self.lock();
        if let Some(endpoint) = endpoint {
            state.next = endpoint;
        }
        state.current = Some(Arc::clone(&connection));
        connection
    }

    /// Stops using `connection` for new calls. The next call goes to another endpoint.
    pub(crate) fn leave(&self, connection: &Arc<Connection>) {
        let mut state = self.lock();
        if state.current.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
            state.current = None;
            self.pass_over(&mut state, connection.address());
        }
    }

    /// Sends the next call elsewhere, after a node has failed on a connection that is not the route's.
    pub(crate) fn avoid(&self, address: &str) {
        let mut state = self.lock();
        state.current.take_if(|current| current.address() == address);
        if state.current.is_none() {
            self.pass_over(&mut state, address);
        }
    }

    fn pass_over(&self, state: &mut State, address: &str) {
        state.full.clear();
        let endpoints = &self.config.endpoints;
        if endpoints.get(state.next).is_some_and(|next| next == address) {
            state.next = state.next.wrapping_add(1) % endpoints.len();
        }
    }

    /// Stops using `connection` for new calls. The next call goes to the leader, which the node has
    /// named in a refusal.
    pub(crate) fn go_to(&self, connection: &Arc<Connection>, leader: &NodeAddress) {
        self.leave(connection);
        self.lock().leader = Some(leader.rpc.clone()).filter(|rpc| !rpc.is_empty());
    }

    /// Handles the leader's address that came with an answer, and dials it in the background if it
    /// is new. Calls go on over the current connection until then.
    pub(crate) fn heard(self: &Arc<Self>, connection: &Connection, leader: Option<&NodeAddress>) {
        let Some(leader) = leader else { return };
        if leader.rpc.is_empty() || leader.rpc == connection.address() {
            return;
        }
        let mut state = self.lock();
        let known = state.current.as_ref().is_some_and(|c| c.address() == leader.rpc);
        let resting = state.hints_rest_until.is_some_and(|until| Instant::now() < until);
        // A task whose runtime has ended is finished, too.
        let is_following = state.following.as_ref().is_some_and(|task| !task.is_finished());
        if known || resting || is_following {
            return;
        }
        let (route, address) = (Arc::clone(self), leader.rpc.clone());
        state.following = Some(tokio::spawn(async move { route.follow(&address).await }));
    }

    async fn follow(&self, address: &str) {
        let dialled = self.dial(address).await;
        let mut state = self.lock();
        match dialled {
            Ok(connection) => {
                debug!(address, "calls go to the leader now");
                state.current = Some(connection);
            }
            Err(error) => {
                debug!(%error, "the leader cannot be dialled; a follower forwards");
                state.hints_rest_until = Some(Instant::now() + HINT_REST);
            }
        }
    }
}
