//! Decides which connections a port keeps when it has more than it can keep.
//!
//! Each port has a fixed number of places for each role: clients, peers and operators. A new
//! connection has no role yet, and is *unclassified*. Its first request gives it a role. So
//! any number of clients cannot take the places of peers or of the operator.
//!
//! - If all places of a role are taken, a new connection replaces the one of that role that
//!   was idle longest. A connection with a request in flight is not idle.
//! - An unclassified connection has no request in flight. So a new connection always gets a
//!   place, once the port has read what the other new ones have sent. Requests that are answered at
//!   once, such as the health checks of an orchestrator, do not need a role.
//! - If a request finds no place, it is refused before any work is done for it. Heartbeats,
//!   completes and releases are not refused: a holder must not lose its lease because many others
//!   wait. Their connection stays unclassified, but it is not idle while the request is in flight.
//! - A connection that is replaced is closed before the new one is served. So a port has at
//!   most as many file descriptors as places, plus one for the connection that it is accepting.
//! - If one address has more than a quarter of the unclassified places, its own connections are
//!   replaced first. So one machine that opens connections without end, or begins TLS handshakes and
//!   does not go on, costs itself its places, and not others.
//! - A connection is *authenticated* if its caller needs no credential, or has one that this node
//!   knows to be valid. An unauthenticated one never gets the place of an operator. A request in flight
//!   does not protect it, nor does an answer that it has not read, and it is replaced before
//!   authenticated ones. So an outsider cannot take the places of those for whom the node works.
//! - In the place of an operator, only a caller that may operate counts as authenticated. So no
//!   client can keep the operator from revoking its credential.
//! - One address has at most [`Slots::per_address`] places of clients. Beyond that, replacement and
//!   refusal hold among its own connections.
//! - If all places of clients are taken, a credential replaces a connection of the credential that
//!   has the most, if that has at least two more. It takes an idle one if there is any, and else the
//!   newest, even with requests in flight. So one credential cannot keep the others out.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_api::frame::IN_FLIGHT;
use tenure_state_machine::access::{CredentialId, Principal};
use tenure_transport::Socket;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::config::slots::Slots;
use crate::request::budget::overloaded;
use crate::request::shares::Owner;

/// Most requests in flight on one connection. A client keeps to [`IN_FLIGHT`], but requests that it
/// has given up may still run here.
pub(crate) const MAX_REQUESTS: usize = 2 * IN_FLIGHT;
/// A connection from which more data may be ready to read.
const ACTIVE: u8 = 0;
/// All data was read.
const QUIET: u8 = 1;
/// All data was read, and the last search for an idle connection has already passed it once.
const IDLE: u8 = 2;
/// Pause before the next try to find a place, when many connections arrive at once and none was
/// read yet.
const RETRY: Duration = Duration::from_millis(1);

impl Slots {
    fn of(&self, role: Role) -> usize {
        let places = match role {
            Role::Unclassified => self.strangers,
            Role::Client => self.clients,
            Role::Peer => self.peers,
            Role::Operator => self.operators,
        };
        places.max(1)
    }
}

/// What a connection is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Unclassified,
    Client,
    Peer,
    Operator,
}

const ROLES: [Role; 4] = [Role::Unclassified, Role::Client, Role::Peer, Role::Operator];

/// The connections of one port.
#[derive(Debug)]
pub(crate) struct Port {
    places: Slots,
    connections: Mutex<Connections>,
    /// Each connection has a permit until it is closed.
    open: Arc<Semaphore>,
}

#[derive(Debug, Default)]
struct Connections {
    roles: BTreeMap<Role, SameRole>,
    /// The last number that was given to a connection.
    last: u64,
}

/// The connections of one role, by number.
#[derive(Debug, Default)]
struct SameRole {
    connections: BTreeMap<u64, Arc<Connection>>,
    /// The search for an idle connection starts at this number.
    hand: u64,
}

#[derive(Debug)]
struct Connection {
    /// The address of the other side.
    from: IpAddr,
    /// [`ACTIVE`], [`QUIET`] or [`IDLE`].
    state: AtomicU8,
    /// Whether an answer waits because the other side does not read.
    has_unread: AtomicBool,
    /// Whether the connection was authenticated at its last request.
    is_authenticated: AtomicBool,
    /// The credential of the last request.
    caller: Mutex<Option<Principal>>,
    /// Requests in flight hold its permits, [`MAX_REQUESTS`] at most.
    requests: Arc<Semaphore>,
    /// Cancelled when another connection gets its place.
    evicted: CancellationToken,
}

/// The place of a connection. Dropping it frees the place.
#[derive(Debug)]
pub(crate) struct Place {
    port: Arc<Port>,
    connection: Arc<Connection>,
    /// The role, and the number of the connection.
    at: Mutex<(Role, u64)>,
    open: Option<OwnedSemaphorePermit>,
}

impl Port {
    pub(crate) fn new(places: Slots) -> Arc<Self> {
        let all = ROLES.iter().map(|role| places.of(*role)).sum();
        Arc::new(Self {
            places,
            connections: Mutex::default(),
            open: Arc::new(Semaphore::new(all)),
        })
    }

    /// Gives a new connection an unclassified place. If it replaces another one, waits until that
    /// is closed.
    pub(crate) async fn enter(self: &Arc<Self>, from: IpAddr) -> io::Result<Place> {
        let connection = Arc::new(Connection {
            from,
            state: AtomicU8::new(ACTIVE),
            has_unread: AtomicBool::new(false),
            is_authenticated: AtomicBool::new(false),
            caller: Mutex::default(),
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
            evicted: CancellationToken::new(),
        });
        let number = loop {
            if let Some(number) =
                self.connections.lock().admit(Role::Unclassified, &self.places, &connection)
            {
                break number;
            }
            sleep(RETRY).await;
        };
        let at = Mutex::new((Role::Unclassified, number));
        let mut place = Place { port: Arc::clone(self), connection, at, open: None };
        let open = Arc::clone(&self.open).acquire_owned().await;
        place.open = Some(open.map_err(io::Error::other)?);
        Ok(place)
    }

    /// Marks the connections whose credential is no longer valid as unauthenticated. They stay
    /// open, so that their callers learn why, unless they hold memory for answers that nobody reads.
    pub(crate) fn demote(&self, is_valid: impl Fn(Principal) -> bool) {
        let all: Vec<_> = {
            let roles = &self.connections.lock().roles;
            roles.values().flat_map(|role| role.connections.values().cloned()).collect()
        };
        for connection in all {
            let caller = *connection.caller.lock();
            if caller.is_some_and(|caller| !is_valid(caller)) {
                connection.is_authenticated.store(false, Ordering::Relaxed);
                if connection.has_unread.load(Ordering::Relaxed) {
                    connection.evicted.cancel();
                }
            }
        }
    }
}

impl Connections {
    fn role_group(&mut self, role: Role) -> &mut SameRole {
        self.roles.entry(role).or_default()
    }

    /// Gives a connection a place of this role, and returns its number. It may replace an idle one.
    /// None if there is no idle one.
    fn admit(&mut self, role: Role, places: &Slots, connection: &Arc<Connection>) -> Option<u64> {
        let number = self.last + 1;
        let role_group = self.role_group(role);
        let is_own = |other: &Connection| other.from == connection.from;
        let own = || role_group.connections.values().filter(|other| is_own(other)).count();
        if role == Role::Client && places.per_address.is_some_and(|most| own() >= most.get()) {
            role_group.evict(role_group.idle(is_own)?);
        } else if role_group.connections.len() >= places.of(role) {
            let first = if role == Role::Unclassified {
                let greedy = role_group.greedy();
                greedy.and_then(|from| role_group.idle(|connection| connection.from == from))
            } else {
                let owner = connection.owner().filter(|_| role == Role::Client);
                let outsider = role_group.idle(|connection| !connection.is_authenticated());
                outsider.or_else(|| role_group.reclaim_for(owner?))
            };
            let idle = first.or_else(|| role_group.idle(|_| true))?;
            role_group.evict(idle);
        }
        role_group.connections.insert(number, Arc::clone(connection));
        self.last = number;
        Some(number)
    }
}

impl SameRole {
    fn evict(&mut self, number: u64) {
        self.hand = number + 1;
        if let Some(closed) = self.connections.remove(&number) {
            closed.evicted.cancel();
        }
    }

    /// Finds an idle connection by the clock algorithm: the first round marks quiet connections,
    /// the second finds one that is still marked. Only those that `may_go` are looked at.
    fn idle(&self, may_go: impl Fn(&Connection) -> bool) -> Option<u64> {
        let round = || {
            let (before, after) = (..self.hand, self.hand..);
            self.connections.range(after).chain(self.connections.range(before))
        };
        let mut looks = round().chain(round());
        let found = looks.find(|(_, connection)| may_go(connection) && connection.is_idle());
        found.map(|(number, _)| *number)
    }

    /// The connection that `owner` may replace. None if no credential has two more than it.
    fn reclaim_for(&self, owner: CredentialId) -> Option<u64> {
        let mut counts: BTreeMap<CredentialId, usize> = BTreeMap::new();
        for other in self.connections.values().filter_map(|connection| connection.owner()) {
            *counts.entry(other).or_default() += 1;
        }
        let own = counts.get(&owner).copied().unwrap_or(0);
        let largest = counts.into_iter().max_by_key(|(_, count)| *count);
        let (largest, _) = largest.filter(|(_, count)| *count > own + 1)?;
        let is_its = |connection: &Connection| connection.owner() == Some(largest);
        let newest = || self.connections.iter().rfind(|(_, it)| is_its(it)).map(|(it, _)| *it);
        self.idle(is_its).or_else(|| self.idle(|_| true)).or_else(newest)
    }

    /// The address with more than a quarter of all connections. The one with most, if there are
    /// several.
    fn greedy(&self) -> Option<IpAddr> {
        let mut counts: BTreeMap<IpAddr, usize> = BTreeMap::new();
        for connection in self.connections.values() {
            *counts.entry(connection.from).or_default() += 1;
        }
        let (from, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
        (4 * count > self.connections.len()).then_some(from)
    }
}

impl Connection {
    fn is_authenticated(&self) -> bool {
        self.is_authenticated.load(Ordering::Relaxed)
    }

    fn owner(&self) -> Owner {
        self.caller.lock().as_ref().filter(|_| self.is_authenticated()).map(|caller| caller.id)
    }

    fn is_idle(&self) -> bool {
        let has_requests = self.requests.available_permits() < MAX_REQUESTS;
        if !has_requests && !self.has_unread.load(Ordering::Relaxed) {
            return self.change_state(QUIET, IDLE) == IDLE;
        }
        // It may never become quiet: while an answer waits, the port does not read on.
        !self.is_authenticated() && self.state.swap(IDLE, Ordering::Relaxed) == IDLE
    }

    /// Changes the state from `from` to `next`, if it is `from`. Returns the previous state.
    fn change_state(&self, from: u8, next: u8) -> u8 {
        let turned = self.state.compare_exchange(from, next, Ordering::Relaxed, Ordering::Relaxed);
        turned.unwrap_or_else(|other| other)
    }
}

impl Place {
    /// Notes the credential of a request. Called before each [`Place::take`].
    pub(crate) fn note_caller(&self, caller: Option<Principal>) {
        *self.connection.caller.lock() = caller;
    }

    /// Gives the connection a place of this role, or that of a client if its caller is not
    /// authenticated. Called before each request.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if all other connections of that role have requests in flight, or if
    /// this one is being closed.
    pub(crate) fn take(&self, role: Role, is_authenticated: bool) -> Result<(), Refusal> {
        self.connection.is_authenticated.store(is_authenticated, Ordering::Relaxed);
        let role = if is_authenticated { role } else { Role::Client };
        let mut at = self.at.lock();
        if at.0 == role {
            return Ok(());
        }
        let mut connections = self.port.connections.lock();
        let is_open = connections.role_group(at.0).connections.contains_key(&at.1);
        let places = &self.port.places;
        let number = is_open.then(|| connections.admit(role, places, &self.connection)).flatten();
        let Some(number) = number else {
            return Err(overloaded("all connections of this kind have requests in flight"));
        };
        connections.role_group(at.0).connections.remove(&at.1);
        *at = (role, number);
        Ok(())
    }

    /// Withdraws the protection of an operator's place from a caller that may not operate. Called
    /// after each [`Place::take`], whatever it has returned.
    pub(crate) fn check_operator(&self, operates: impl FnOnce() -> bool) {
        let (role, _) = *self.at.lock();
        if role == Role::Operator && !operates() {
            self.connection.is_authenticated.store(false, Ordering::Relaxed);
        }
    }

    /// Each request in flight on this connection holds one of these permits.
    pub(crate) fn requests(&self) -> Arc<Semaphore> {
        Arc::clone(&self.connection.requests)
    }

    /// Serves the connection to its end. Returns none if another connection gets its place before
    /// that.
    pub(crate) async fn run_until_evicted<T>(&self, serving: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            served = serving => Some(served),
            () = self.connection.evicted.cancelled() => None,
        }
    }

    /// Wraps the socket, so that the connection is not idle while data arrives or an answer waits
    /// to be read.
    pub(crate) fn watch(&self, socket: Socket) -> Socket {
        let Socket { read, write } = socket;
        let read = Watched { half: read, connection: Arc::clone(&self.connection) };
        Socket::new(read, Watched { half: write, connection: Arc::clone(&self.connection) })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let (role, number) = *self.at.lock();
        self.port.connections.lock().role_group(role).connections.remove(&number);
    }
}

/// One half of a socket that reports its activity.
struct Watched<H> {
    half: H,
    connection: Arc<Connection>,
}

impl<R: AsyncRead + Unpin> AsyncRead for Watched<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.half).poll_read(context, bytes);
        match &read {
            Poll::Ready(_) => self.connection.state.store(ACTIVE, Ordering::Relaxed),
            Poll::Pending => drop(self.connection.change_state(ACTIVE, QUIET)),
        }
        read
    }
}

impl<W: AsyncWrite + Unpin> Watched<W> {
    fn wrote(&self, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        self.connection.has_unread.store(written.is_pending(), Ordering::Relaxed);
        written
    }
}

impl<W: AsyncWrite + Unpin> AsyncWrite for Watched<W> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.half).poll_write(context, bytes);
        self.wrote(written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.half).poll_write_vectored(context, bytes);
        self.wrote(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.half.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.half).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;

    use futures_util::FutureExt as _;

    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

    fn port() -> Arc<Port> {
        Port::new(Slots { strangers: 2, clients: 3, peers: 1, operators: 1, per_address: None })
    }

    async fn stranger(port: &Arc<Port>) -> Place {
        let place = port.enter(HERE).await.unwrap();
        set(&place, QUIET);
        place
    }

    async fn client(port: &Arc<Port>) -> Result<Place, Refusal> {
        let place = stranger(port).await;
        place.take(Role::Client, true).map(|()| place)
    }

    fn is_closed(place: &Place) -> bool {
        place.run_until_evicted(std::future::pending::<()>()).now_or_never().is_some()
    }

    fn set(place: &Place, state: u8) {
        place.connection.state.store(state, Ordering::Relaxed);
    }

    #[tokio::test]
    async fn the_longest_idle_new_connection_is_closed_before_the_next_one_is_served() {
        let port = port();
        let mut others = Vec::new();
        for _ in 0..3 {
            others.push(client(&port).await.unwrap());
        }
        for role in [Role::Peer, Role::Operator] {
            let place = stranger(&port).await;
            place.take(role, true).unwrap();
            others.push(place);
        }
        let (first, second) = (stranger(&port).await, stranger(&port).await);
        let mut third = std::pin::pin!(port.enter(HERE));
        assert!(third.as_mut().now_or_never().is_none(), "the replaced connection is closed first");
        assert!(is_closed(&first) && !is_closed(&second));
        assert!(first.take(Role::Client, true).is_err(), "it is being closed");
        drop(first);
        drop(third.await.unwrap());
        assert!(
            others.iter().all(|place| !is_closed(place)),
            "a stranger replaces only a stranger"
        );
        // The connection that was dropped before it was served has left no entry.
        assert_eq!(port.connections.lock().role_group(Role::Unclassified).connections.len(), 1);
        drop((second, others));
        assert_eq!(port.open.available_permits(), 7);
    }

    #[tokio::test]
    async fn an_address_at_its_limit_replaces_only_its_own_clients() {
        let port = Port::new(Slots { per_address: NonZeroUsize::new(1), ..Slots::default() });
        let first = client(&port).await.unwrap();
        let request = first.requests().try_acquire_owned().unwrap();
        let other = port.enter([10, 0, 0, 1].into()).await.unwrap();
        set(&other, QUIET);
        other.take(Role::Client, true).unwrap();
        assert!(client(&port).await.is_err());
        drop(request);
        client(&port).await.unwrap();
        assert!(is_closed(&first) && !is_closed(&other));
    }

    #[tokio::test]
    async fn an_address_with_many_new_connections_loses_its_own_first() {
        let port = Port::new(Slots {
            strangers: 4,
            clients: 1,
            peers: 1,
            operators: 1,
            per_address: None,
        });
        let enter = async |last: u8| {
            let place = port.enter([10, 0, 0, last].into()).await.unwrap();
            set(&place, QUIET);
            place
        };
        // The other one is the longest idle.
        let other = enter(1).await;
        let first = enter(2).await;
        let mut flood = vec![enter(2).await, enter(2).await, enter(2).await];
        assert!(is_closed(&first) && !is_closed(&other));
        flood.push(enter(3).await);
        assert!(!is_closed(&other) && is_closed(&flood[0]));
    }

    #[tokio::test]
    async fn the_longest_idle_client_is_closed_but_none_with_a_request_in_flight() {
        let port = port();
        let (a, b, c) = (client(&port).await, client(&port).await, client(&port).await);
        let (a, b, c) = (a.unwrap(), b.unwrap(), c.unwrap());
        set(&c, IDLE);
        let request = b.requests().try_acquire_owned().unwrap();
        let d = client(&port).await.unwrap();
        assert!(is_closed(&c) && !is_closed(&a));
        let e = client(&port).await.unwrap();
        assert!(is_closed(&a) && !is_closed(&d) && !is_closed(&e));
        assert!(!is_closed(&b));
        drop(request);
    }

    #[tokio::test]
    async fn when_every_client_is_busy_the_next_is_refused_but_other_roles_are_not() {
        let port = port();
        let mut clients = Vec::new();
        for _ in 0..3 {
            let place = client(&port).await.unwrap();
            clients.push((place.requests().try_acquire_owned().unwrap(), place));
        }
        assert!(matches!(client(&port).await, Err(Refusal::Overloaded { .. })));
        let other = stranger(&port).await;
        other.take(Role::Operator, true).unwrap();
        other.take(Role::Peer, true).unwrap();
        drop(clients.pop());
        other.take(Role::Client, true).unwrap();
        assert!(clients.iter().all(|(_, place)| !is_closed(place)));
    }

    #[tokio::test]
    async fn callers_without_a_credential_take_no_place_of_others() {
        let port = port();
        let (a, operator) = (client(&port).await.unwrap(), stranger(&port).await);
        operator.take(Role::Operator, true).unwrap();
        let mut outsiders = Vec::new();
        for _ in 0..2 {
            let place = stranger(&port).await;
            place.take(Role::Operator, false).unwrap();
            // The port does not read on, because the caller does not read its answers.
            place.connection.has_unread.store(true, Ordering::Relaxed);
            set(&place, ACTIVE);
            outsiders.push((place.requests().try_acquire_owned().unwrap(), place));
        }
        assert!(!is_closed(&operator) && !is_closed(&a));
        let (b, c) = (client(&port).await.unwrap(), client(&port).await.unwrap());
        assert!(outsiders.iter().all(|(_, place)| is_closed(place)));
        assert!([&a, &b, &c].into_iter().all(|place| !is_closed(place)));
    }

    #[tokio::test]
    async fn a_revoked_credential_loses_its_places_first_and_its_unread_answers_at_once() {
        let port = port();
        let mut clients = Vec::new();
        for id in ["valid", "revoked", "revoked"] {
            let place = stranger(&port).await;
            place
                .note_caller(Some(Principal { id: CredentialId::new(id).unwrap(), hash: [0; 32] }));
            place.take(Role::Client, true).unwrap();
            clients.push((place.requests().try_acquire_owned().unwrap(), place));
        }
        let closed = || Vec::from_iter(clients.iter().map(|(_, place)| is_closed(place)));
        clients[2].1.connection.has_unread.store(true, Ordering::Relaxed);
        port.demote(|caller| caller.id.as_str() == "valid");
        assert_eq!(closed(), [false, false, true]);
        client(&port).await.unwrap();
        assert_eq!(closed(), [false, true, true]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_connection_of_a_burst_is_closed_before_it_was_read() {
        let port = port();
        let (first, second) = (port.enter(HERE).await.unwrap(), port.enter(HERE).await.unwrap());
        let third = Arc::clone(&port);
        let third = tokio::spawn(async move { third.enter(HERE).await.unwrap() });
        sleep(100 * RETRY).await;
        assert!(!is_closed(&first) && !is_closed(&second) && !third.is_finished());
        first.take(Role::Client, true).unwrap();
        third.await.unwrap();
        assert!(!is_closed(&first) && !is_closed(&second));
    }

    #[test]
    fn a_small_limit_is_divided_and_a_large_one_gives_the_defaults() {
        assert_eq!(Slots::within(1 << 20), Slots::default());
        let few =
            Slots { strangers: 48, clients: 216, peers: 96, operators: 24, per_address: None };
        assert_eq!(Slots::within(384), few);
    }
}
