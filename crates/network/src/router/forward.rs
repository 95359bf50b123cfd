//! Forwards requests to the leader, for clients that asked another node.
//!
//! Each range of sizes has its own connections, so no heartbeat waits for the transfer of a result.

mod line;

use std::collections::HashMap;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::extension::{Detail, Extension, cause_of};
use tenure_api::frame::{Ask, Reply};
use tenure_api::handshake::{self, Hello, Role};
use tenure_api::{Cause, NodeAddress};
use tenure_transport::{Connection, Envelope, Sender};
use tokio::time::{Instant, timeout_at};

use self::line::{Line, Turn};
use crate::raft::identity::Identity;
use crate::raft::net::MemberNet;
use crate::request::admitted::Admitted;
use crate::request::budget::overloaded;
use crate::request::operation::{commands, only_acquires};
use crate::request::origin::{Authority, Origin};
use crate::request::undecided::Undecided;
use crate::request::weight;
use crate::router::early::Early;

/// Maximum connections of a lane. Each carries some thousand requests, including long waits.
const CONNECTIONS: usize = 32;
/// The maximum bytes of a request in the first two lanes: of a single command with a small result, and of
/// a batch without results.
const LANE_BYTES: [usize; 2] = [2 * 1024, 32 * 1024];
/// A connection that has written nothing for this long is not just slow.
const STALLED: Duration = Duration::from_secs(2);

/// The connections to the leader. All forwarded requests share them.
#[derive(Debug)]
pub(crate) struct Forwarder {
    identity: Arc<Identity>,
    /// For each step of a dial.
    timeout: Duration,
    net: Arc<MemberNet>,
    /// How this node asks for offers. None if it has no region.
    introduction: Option<handshake::Forwarder>,
    early: Early,
    /// From the smallest requests to the largest.
    lanes: [Lane; 3],
    /// The leader that has last failed a request, when, and why.
    obstacle: Mutex<Option<(u64, Instant, Cause)>>,
}

/// The connections for requests of one size.
#[derive(Debug, Default)]
struct Lane {
    connections: Mutex<Vec<Arc<Link>>>,
    dials: Mutex<HashMap<String, Arc<Dial>>>,
}

/// A connection, and the requests that wait to be written to it.
#[derive(Debug)]
struct Link {
    connection: Connection,
    line: Arc<Line>,
}

impl Lane {
    /// A connection to the leader that is not full. If all are full and no more are allowed, the
    /// last one.
    fn current(&self, leader: &NodeAddress) -> Option<Arc<Link>> {
        let mut links = self.connections.lock();
        links.retain(|link| {
            let open = &link.connection;
            open.address() == leader.rpc && open.node_id() == leader.id && !open.is_closed()
        });
        let roomy = links.iter().find(|link| !link.connection.is_full());
        let last = links.last().filter(|_| links.len() >= CONNECTIONS);
        roomy.or(last).cloned()
    }
}

/// Locked by the request that dials an address, so that the others wait and do not dial too. Holds
/// the time of the last failure. It counts for all requests that were waiting at that time.
type Dial = tokio::sync::Mutex<Option<Instant>>;

impl Forwarder {
    pub(crate) fn new(
        identity: Arc<Identity>,
        net: Arc<MemberNet>,
        timeout: Duration,
        early: Early,
    ) -> Self {
        let has_offers = identity.build.own_protocols().include(handshake::Forwarder::PROTOCOL);
        let region = identity.sites.own.region.clone().filter(|_| has_offers);
        Self {
            introduction: region
                .map(|region| handshake::Forwarder { node_id: identity.node_id, region }),
            early,
            identity,
            timeout,
            net,
            lanes: Default::default(),
            obstacle: Mutex::default(),
        }
    }

    /// Why this leader has not taken a request within the last `age`, if that is known.
    pub(crate) fn obstacle(&self, leader: &NodeAddress, age: Duration) -> Option<Cause> {
        let (id, at, cause) = (*self.obstacle.lock())?;
        (id == leader.id && at.elapsed() < age).then_some(cause)
    }

    fn note(&self, leader: &NodeAddress, cause: Cause) {
        *self.obstacle.lock() = Some((leader.id, Instant::now(), cause));
    }

    /// Sends `ask` to the leader, and waits for the answer until `deadline`.
    pub(crate) async fn forward(
        &self,
        leader: &NodeAddress,
        ask: Ask,
        origin: &Origin,
        deadline: Instant,
    ) -> Result<Reply, Undecided> {
        self.send(leader, (ask, None), origin, deadline, &Mutex::default()).await
    }

    /// Forwards a request to the leader with the extension of an admitted request, which gets the
    /// details of the response.
    pub(crate) async fn forward_admitted(
        &self,
        leader: &NodeAddress,
        ask: Ask,
        Admitted { extension, origin, details, .. }: &Admitted,
        deadline: Instant,
    ) -> Result<Reply, Undecided> {
        self.send(leader, (ask, extension.clone()), origin, deadline, details).await
    }

    async fn send(
        &self,
        leader: &NodeAddress,
        (ask, extension): (Ask, Option<Extension>),
        origin: &Origin,
        deadline: Instant,
        details: &Mutex<Vec<Detail>>,
    ) -> Result<Reply, Undecided> {
        let lane = self.lane(weight::request(&ask));
        let (link, turn) = self.take_turn(lane, leader, &ask, origin, deadline).await?;
        let connection = &link.connection;
        let budget = deadline.saturating_duration_since(Instant::now());
        let sender = match origin.authority {
            Authority::Full | Authority::Open => Sender::Forwarded,
            Authority::Client(client) => Sender::ForwardedFor(client),
        };
        let gets_offers = self
            .introduction
            .as_ref()
            .filter(|_| extension.is_none())
            .is_some_and(|this| this.gets_offers(connection.protocol(), connection.region()));
        let (offered, expected) = gets_offers.then(|| self.early.expect(&ask)).flatten().unzip();
        let mut envelope = Envelope::from(sender);
        envelope.trace = origin.span.map(|span| span.own);
        envelope.is_droppable = only_acquires(&ask, extension.as_ref());
        (envelope.extension, envelope.offered) = (extension, offered);
        let mut written = pin!(connection.call_with(envelope, ask, budget));
        let mut turn = Some(turn);
        // The first poll puts the request into the connection's buffer.
        let call = poll_fn(|context| {
            let polled = written.as_mut().poll(context);
            drop(turn.take());
            polled
        });
        let answered = match expected {
            None => call.await,
            // The first answer counts.
            Some(expected) => tokio::select! {
                biased;
                answered = call => answered,
                early = Box::pin(self.early.answer(leader.id, expected)) => return early.map_err(Undecided::Refused),
            },
        };
        match answered {
            Ok((frame, its_details)) => {
                match cause_of(&its_details) {
                    Some(cause) => self.note(leader, cause),
                    None => *details.lock() = its_details,
                }
                frame.reply.map_err(Undecided::from)
            }
            Err(error) if error.is_sent() => Err(Undecided::Unknown),
            Err(_) => Err(Undecided::NotProposed),
        }
    }

    /// Waits until `ask` may be written to one of the lane's connections.
    async fn take_turn(
        &self,
        lane: &Lane,
        leader: &NodeAddress,
        ask: &Ask,
        origin: &Origin,
        deadline: Instant,
    ) -> Result<(Arc<Link>, Turn), Undecided> {
        let credential = origin.authority.credential();
        loop {
            let Ok(Some(link)) = timeout_at(deadline, self.link(lane, leader)).await else {
                self.note(leader, Cause::Unreachable);
                return Err(Undecided::NotProposed);
            };
            let Link { connection, line } = &*link;
            let turn = line.enter(connection, credential, commands(ask), deadline);
            let turn = timeout_at(deadline, turn).await.map_err(|_| congested(connection))?;
            // The requests ahead may have filled the connection, and long waits would keep it full.
            let is_still_best = || lane.current(leader).is_some_and(|it| Arc::ptr_eq(&it, &link));
            if !connection.is_full() || is_still_best() {
                return Ok((link, turn));
            }
        }
    }

    fn lane(&self, bytes: usize) -> &Lane {
        let [small, medium, large] = &self.lanes;
        match LANE_BYTES {
            [limit, _] if bytes <= limit => small,
            [_, limit] if bytes <= limit => medium,
            _ => large,
        }
    }

    /// Checks the node's incarnation. A cluster that was begun anew at the leader's address has
    /// none of the records, and would grant them again.
    fn check(&self, leader: &NodeAddress, connection: &Connection) -> io::Result<()> {
        let mine = self.identity.state.founding().map(|founding| founding.incarnation);
        if mine.is_none() || mine == connection.incarnation() {
            return Ok(());
        }
        Err(io::Error::other(format!("node {} is not of this node's incarnation", leader.id)))
    }

    async fn link(&self, lane: &Lane, leader: &NodeAddress) -> Option<Arc<Link>> {
        if let Some(open) = lane.current(leader) {
            return Some(open);
        }
        let asked = Instant::now();
        let dial = {
            let mut dials = lane.dials.lock();
            Arc::clone(dials.entry(leader.rpc.clone()).or_default())
        };
        let mut failed = dial.lock().await;
        if let Some(open) = lane.current(leader) {
            return Some(open);
        }
        if failed.is_some_and(|failed| failed >= asked) {
            return None;
        }
        let hello = Hello::new(Some(self.identity.cluster_id.clone()), Role::Client);
        let hello = Hello { forwarder: self.introduction.clone(), ..hello };
        let dialled = self.net.connect(&leader.rpc, Some(leader.id), &hello, self.timeout).await;
        let dialled =
            dialled.and_then(|connection| self.check(leader, &connection).map(|()| connection));
        match dialled {
            Ok(connection) => {
                let link = Arc::new(Link { connection, line: Line::new() });
                lane.connections.lock().push(Arc::clone(&link));
                Some(link)
            }
            Err(error) => {
                tracing::debug!(%error, "the leader could not be reached");
                *failed = Some(Instant::now());
                None
            }
        }
    }
}

/// Why a request has had no turn until its deadline. A leader that reads nothing may be gone.
fn congested(connection: &Connection) -> Undecided {
    if connection.has_written_within(STALLED) {
        return Undecided::Refused(overloaded("this node's link to the leader is full"));
    }
    Undecided::NotProposed
}
