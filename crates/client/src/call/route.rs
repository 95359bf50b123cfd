//! Selects the connection for a call: to the leader if it is known, else to the next endpoint.
//!
//! Every node accepts requests and forwards them to the leader. So calls can use a connection to a
//! follower while the client dials the leader.

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use tenure_api::NodeAddress;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::call::config::Config;
use crate::call::dial::{Connector, is_unanswered};
use crate::call::error::Obstacle;
use crate::call::probes::Probes;
use tenure_transport::{Connection, DialError, Dialler};

/// The pause after a failed dial to the leader. It doubles with each further failure.
const PROBE_PAUSE_MIN: Duration = Duration::from_secs(1);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often a round dials a single endpoint again while its earlier dials are slow.
const REDIALS: usize = 2;
/// The dials of each redial. Of two consecutive connections, a round-robin balancer gives at most one
/// to a silent node. Single ones can all meet it, if other clients take the turns in between.
const DIALS_PER_REDIAL: usize = 2;
/// Most connections that a route opens because the others are full. Further calls queue.
pub(crate) const CONNECTIONS: usize = 8;

#[derive(Debug)]
pub(crate) struct Route {
    pub(super) connector: Arc<Connector>,
    pub(super) probes: Arc<Probes>,
    state: Mutex<State>,
    /// Locked while endpoints are dialled, so that callers without a connection share one round of
    /// dials.
    round: tokio::sync::Mutex<Option<FailedRound>>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Connection>>,
    /// Earlier connections that were full, oldest first. Each closes with its last call.
    full: Vec<Weak<Connection>>,
    /// The index of the endpoint to dial next.
    next: usize,
    /// The address to dial first: a leader that a refusal has named, or a node that has responded
    /// while another was silent.
    leader: Option<String>,
    /// The leader that the last probe has not reached.
    unreachable: Option<Backoff>,
    /// The background task that dials the leader.
    following: Option<JoinHandle<()>>,
    /// Another route. The first dial goes to the node that it is connected to.
    beside: Option<Arc<Route>>,
    /// The last node of the client's region that has failed a call.
    failed_home: Option<String>,
}

#[derive(Debug)]
struct Backoff {
    address: String,
    since: Instant,
    pause: Duration,
}

impl State {
    fn backoff(&self, address: &str) -> Option<&Backoff> {
        self.unreachable.as_ref().filter(|backoff| backoff.address == address)
    }
}

/// A round in which no endpoint could be dialled.
#[derive(Debug)]
struct FailedRound {
    began: Instant,
    error: Arc<DialError>,
}

impl Route {
    pub(crate) fn new(config: Config, net: Arc<dyn Dialler>) -> Self {
        let connector = Arc::new(Connector::new(config, net));
        let (state, round) = (Mutex::default(), tokio::sync::Mutex::default());
        Self { connector, probes: Arc::default(), state, round }
    }

    /// Makes another route to the same cluster, with its own connections. Its first connection goes
    /// to the same node as this route's.
    pub(crate) fn beside(self: &Arc<Self>) -> Self {
        let state = State { beside: Some(Arc::clone(self)), ..State::default() };
        let (state, round) = (Mutex::new(state), tokio::sync::Mutex::default());
        Self { connector: Arc::clone(&self.connector), probes: Arc::default(), state, round }
    }

    pub(crate) fn endpoints(&self) -> &[String] {
        &self.connector.config.endpoints
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// The current connection, if it is usable and not full.
    fn current(&self) -> Option<Arc<Connection>> {
        let current = self.lock().current.clone()?;
        if self.connector.monitor.is_lost(&current) {
            self.move_on(&current);
            return None;
        }
        Some(current).filter(|c| self.connector.is_usable(c) && !c.is_full())
    }

    /// Whether calls have filled a connection that is still open.
    pub(super) fn has_overflowed(&self) -> bool {
        let state = self.lock();
        state.current.as_ref().is_some_and(|current| current.is_full())
            || state.full.iter().any(|full| full.strong_count() > 0)
    }

    /// Returns the current connection, or dials a new one before `deadline`.
    pub(crate) async fn connection(&self, deadline: Instant) -> Result<Arc<Connection>, Obstacle> {
        if let Some(connection) = self.current() {
            return Ok(connection);
        }
        // Boxed because it is rare and large. Otherwise every call's future would be as large.
        let dialled = Box::pin(timeout_at(deadline, self.dial_any(deadline))).await;
        dialled.unwrap_or(Err(Obstacle::NoConnection))
    }

    async fn dial_any(&self, deadline: Instant) -> Result<Arc<Connection>, Obstacle> {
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
        if let Some(connection) = self.probed_abroad() {
            return Ok(self.take(connection, None));
        }
        let began = Instant::now();
        let last = match self.dial_candidates(deadline).await {
            Ok(connection) => return Ok(connection),
            Err(last) => last,
        };
        // A full connection is better than none. The call waits there until another call ends.
        if let Some(full) = self.lock().current.clone().filter(|c| !c.is_closed()) {
            return Ok(full);
        }
        let error = last.ok_or(Obstacle::NoEndpoints)?;
        *round = Some(FailedRound { began, error: Arc::clone(&error) });
        Err(Obstacle::Dial(error))
    }

    /// After the region's node has failed: a probe's connection to another region, which saves the
    /// three round trips of a dial.
    fn probed_abroad(&self) -> Option<Arc<Connection>> {
        self.lock().failed_home.as_ref()?;
        let Self { connector, probes, .. } = self;
        probes.take(|it| {
            connector.is_usable(it) && !connector.is_home(it) && !connector.monitor.is_lost(it)
        })
    }

    /// Dials the candidates in turn. A slow dial goes on beside the next, and the first to succeed
    /// wins. If none does, returns the error that says most.
    async fn dial_candidates(
        &self,
        deadline: Instant,
    ) -> Result<Arc<Connection>, Option<Arc<DialError>>> {
        let mut candidates = self.candidates().into_iter();
        // A balancer or a DNS name may lead to another node each time.
        let mut redials = match self.endpoints() {
            [only] => vec![vec![(only.clone(), Some(0)); DIALS_PER_REDIAL]; REDIALS],
            _ => Vec::new(),
        };
        // A single endpoint whose connections are full is slow because it is busy.
        let is_busy = !redials.is_empty() && self.has_overflowed();
        // Across regions, slow dials are normal. But what has cut the region's node off from the
        // leader cuts off its clients too.
        let has_home_failed = self.lock().failed_home.is_some();
        let races = (self.connector.config.region.is_none() || has_home_failed) && !is_busy;
        let delay = self.connector.monitor.dial_delay(deadline);
        let (mut dials, mut is_slow) = (FuturesUnordered::new(), false);
        let mut last: Option<Arc<DialError>> = None;
        let mut home = None;
        loop {
            let next = match candidates.next() {
                Some(candidate) => vec![candidate],
                None => redials.pop_if(|_| is_slow).unwrap_or_default(),
            };
            for (address, endpoint) in next {
                self.trying(endpoint);
                dials.push(async move { (self.connector.dial(&address).await, address, endpoint) });
            }
            let has_more = candidates.len() + redials.len() > 0;
            let ended = tokio::select! {
                biased;
                ended = dials.next() => Some(ended),
                () = head_start(delay), if races && has_more => None,
            };
            is_slow = ended.is_none();
            match ended {
                None => {}
                Some(None) => return home.map(|home| self.take(home, None)).ok_or(last),
                // A node of the region would win every race, even if it is cut off.
                Some(Some((Ok(connection), ..)))
                    if !dials.is_empty() && self.connector.is_home(&connection) =>
                {
                    home = Some(connection);
                }
                Some(Some((Ok(connection), address, endpoint))) => {
                    // If the endpoint has named another address, `trying` has moved on already: the
                    // next round begins with another endpoint.
                    let endpoint = endpoint.filter(|_| connection.address() == address);
                    return Ok(self.take(connection, endpoint));
                }
                Some(Some((Err(error), ..))) => {
                    debug!(%error, "an endpoint is not responding");
                    // A bad certificate says more than a node that is down. But that node may come
                    // back, so no error is kept that would end the call.
                    let yields = |last: &DialError| {
                        is_unanswered(last)
                            || matches!(
                                last,
                                DialError::OnlyTls { .. } | DialError::Protocol { .. }
                            )
                    };
                    if !is_unanswered(&error) || last.as_deref().is_none_or(yields) {
                        last = Some(Arc::new(error));
                    }
                }
            }
        }
    }

    /// If the current connection is full: an earlier one to its node that has room again, or else
    /// the next in turn if no more may be opened.
    fn instead_of_full(&self) -> Option<Arc<Connection>> {
        let mut state = self.lock();
        let current = state.current.clone().filter(|c| !c.is_closed())?;
        let is_other = |c: &Arc<Connection>| {
            self.connector.is_usable(c)
                && c.address() == current.address()
                && !Arc::ptr_eq(c, &current)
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
            let endpoints = self.endpoints().len().max(1);
            self.lock().next = endpoint.wrapping_add(1) % endpoints;
        }
    }

    /// The addresses to dial, best first: the node of a connection that is only full, a leader that
    /// a node has named, the node of the route beside this one, and then all endpoints in turn. A
    /// node of the region that has failed is last. Endpoints come with their index.
    fn candidates(&self) -> Vec<(String, Option<usize>)> {
        let mut state = self.lock();
        let full = state.current.as_ref().filter(|c| !c.is_closed()).map(|c| c.address().into());
        let leader = state.leader.take();
        let beside = state.beside.take().and_then(|route| route.current());
        let beside = beside.map(|connection| connection.address().to_owned());
        let first = state.next;
        let endpoints = self.endpoints();
        let turns = (0..endpoints.len()).filter_map(|turn| {
            let place = first.wrapping_add(turn) % endpoints.len();
            Some((endpoints.get(place)?.clone(), Some(place)))
        });
        let named = Vec::from_iter(full.into_iter().chain(leader).chain(beside));
        // A second dial to a silent node would only delay the other endpoints.
        let turns = turns.filter(|(address, _)| endpoints.len() == 1 || !named.contains(address));
        let mut turns = Vec::from_iter(turns);
        turns.sort_by_key(|(address, _)| state.failed_home.as_ref() == Some(address));
        named.iter().map(|address| (address.clone(), None)).chain(turns).collect()
    }

    fn take(&self, connection: Arc<Connection>, endpoint: Option<usize>) -> Arc<Connection> {
        let mut state = self.lock();
        if let Some(endpoint) = endpoint {
            state.next = endpoint;
        }
        (state.current, state.leader) = (Some(Arc::clone(&connection)), None);
        connection
    }

    /// Stops using `connection` for new calls. The next call goes to another endpoint.
    pub(crate) fn leave(&self, connection: &Arc<Connection>) {
        let mut state = self.lock();
        if state.current.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
            state.current = None;
            state.full.clear();
            self.pass_over(&mut state, connection.address());
        }
    }

    /// As [`Route::leave`], for a node that is silent or has been replaced as the leader. The next
    /// call goes to the address that has shown this, unless the region's node has failed there.
    pub(super) fn move_on(&self, connection: &Arc<Connection>) {
        self.leave(connection);
        let responsive = self.connector.monitor.responsive();
        let mut state = self.lock();
        if state.current.is_none() {
            state.leader = responsive.filter(|it| state.failed_home.as_ref() != Some(it));
        }
    }

    /// Sends the next call elsewhere, after the region's node has failed on its own connection.
    pub(crate) fn avoid(&self, address: &str) {
        let mut state = self.lock();
        state.current.take_if(|current| current.address() == address);
        if state.current.is_none() {
            state.full.clear();
        }
        self.pass_over(&mut state, address);
        state.failed_home = Some(address.to_owned());
    }

    /// Closes the connection once its calls have ended. The next call dials again.
    pub(crate) fn disconnect(&self) {
        let mut state = self.lock();
        state.following.take().inspect(JoinHandle::abort);
        state.current = None;
    }

    fn pass_over(&self, state: &mut State, address: &str) {
        let endpoints = self.endpoints();
        if endpoints.get(state.next).is_some_and(|next| next == address) {
            state.next = state.next.wrapping_add(1) % endpoints.len();
        }
    }

    /// Stops using `connection` for new calls. The next call goes to the leader, which the node has
    /// named in a refusal, unless that is known to be unreachable.
    pub(crate) fn go_to(&self, connection: &Arc<Connection>, leader: &NodeAddress) {
        self.leave(connection);
        let mut state = self.lock();
        let may_answer = !leader.rpc.is_empty() && state.backoff(&leader.rpc).is_none();
        state.leader = may_answer.then(|| leader.rpc.clone());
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
        let resting = state.backoff(&leader.rpc).is_some_and(|it| it.since.elapsed() < it.pause);
        // A task whose runtime has ended is finished, too.
        let is_following = state.following.as_ref().is_some_and(|task| !task.is_finished());
        if known || resting || is_following {
            return;
        }
        let (route, address) = (Arc::clone(self), leader.rpc.clone());
        state.following = Some(tokio::spawn(async move { route.follow(&address).await }));
    }

    async fn follow(&self, address: &str) {
        let dialled = self.connector.dial_rpc(address).await;
        let mut state = self.lock();
        match dialled {
            Ok(connection) => {
                debug!(address, "calls go to the leader now");
                (state.current, state.unreachable) = (Some(connection), None);
            }
            Err(error) => {
                debug!(%error, "cannot connect to the leader; a follower forwards requests");
                let pause = state.backoff(address).map_or(PROBE_PAUSE_MIN, |last| last.pause * 2);
                let (address, pause) = (address.to_owned(), pause.min(PROBE_PAUSE_MAX));
                state.unreachable = Some(Backoff { address, since: Instant::now(), pause });
            }
        }
    }
}

/// Sleeps in steps, so that a stall of the runtime uses up only one of them.
async fn head_start(delay: Duration) {
    const STEPS: u32 = 5;
    for _ in 0..STEPS {
        sleep(delay / STEPS).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_node_is_not_dialled_again_before_the_other_endpoints() {
        let config = Config::new(["1", "2"].map(String::from).into());
        let route = Route::new(config, Arc::new(tenure_transport::Memory::default()));
        route.lock().leader = Some("1".to_owned());
        assert_eq!(route.candidates(), [("1".to_owned(), None), ("2".to_owned(), Some(1))]);
    }
}
