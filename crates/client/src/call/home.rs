//! The connection to the home node: the nearest node of the client's region.
//!
//! That node may know the result of a duplicate, and learns of a commit before the leader could tell
//! it. So it gets the first send of each call, except an operator's. Retries go to the leader.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::frame::{Ask, Consistency, Reply};
use tenure_api::{Refusal, View, ViewState};
use tenure_state_machine::{Acquire, Replay};
use tenure_transport::Connection;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::call::error::Obstacle;
use crate::call::overdue::{MIN_GAP, Named};
use crate::call::route::Route;
use crate::call::send::Failure;

/// The limits of the time for which a node is avoided. It doubles while the node keeps failing.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_MAX: Duration = Duration::from_secs(30);
/// A node that fails within this time of its return has kept failing.
const RELAPSE: Duration = Duration::from_secs(10);
/// The maximum time after a search that has found nothing.
const SEARCH_GAP: Duration = Duration::from_secs(10);
/// Calls wait this long for a search of a new client. A node that needs longer is too far away.
const FIRST_SEARCH: Duration = Duration::from_millis(500);
/// Longest time for a read that the node can answer by itself.
const LOOKUP: Duration = Duration::from_millis(500);
/// Most such reads in flight, so that a burst leaves room on the connection.
const MAX_LOOKUPS: usize = 128;

#[derive(Debug)]
pub(crate) struct Home {
    route: Arc<Route>,
    state: Mutex<State>,
    lookups: Semaphore,
    /// Calls wait for the first search only. So a region that is down costs one timeout, once.
    has_searched: watch::Sender<bool>,
    /// All connections of a client share it.
    avoidance: Arc<Mutex<Option<Avoidance>>>,
}

/// The last time that the client has left the region's node.
#[derive(Debug, Clone, Copy)]
struct Avoidance {
    /// The region gets nothing before this time.
    until: Instant,
    rest: Duration,
    returned_at: Option<Instant>,
}

/// One call's use of the region's node.
#[derive(Debug, Clone)]
pub(crate) struct Visit {
    pub(crate) connection: Arc<Connection>,
    /// How long the call has waited for the node.
    pub(crate) cost: Duration,
    /// The leader that the node had named when the call began.
    leader: Option<u64>,
    may_retry: bool,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Connection>>,
    /// The node that was left. It is asked for duplicates as long as it answers them.
    left: Option<Arc<Connection>>,
    /// No search begins before this time.
    rests_until: Option<Instant>,
    /// The time between two searches. None unless the node was left.
    gap: Option<Duration>,
}

impl State {
    fn leave(&mut self, avoidance: Avoidance) {
        self.left = self.current.take().or(self.left.take());
        (self.rests_until, self.gap) = (Some(avoidance.until), Some(avoidance.rest));
    }
}

impl Home {
    pub(crate) fn new(route: Arc<Route>) -> Arc<Self> {
        Self::sharing(route, Arc::default())
    }

    /// A copy with its own connection, for a route that [`Route::beside`] has made.
    pub(crate) fn beside(&self, route: &Arc<Route>) -> Arc<Self> {
        Self::sharing(Arc::clone(route), Arc::clone(&self.avoidance))
    }

    fn sharing(route: Arc<Route>, avoidance: Arc<Mutex<Option<Avoidance>>>) -> Arc<Self> {
        let (state, has_searched) = (Mutex::default(), watch::Sender::new(false));
        Arc::new(Self {
            route,
            state,
            lookups: Semaphore::new(MAX_LOOKUPS),
            has_searched,
            avoidance,
        })
    }

    /// The node, if it has a connection with room. If there is none, a search begins in the background.
    /// A call spends at most half of its time on it.
    pub(crate) async fn visit(self: &Arc<Self>, deadline: Instant) -> Option<Visit> {
        let now = Instant::now();
        let avoidance = *self.avoidance.lock();
        if let Some(avoidance) = avoidance.filter(|it| now < it.until) {
            self.state.lock().leave(avoidance);
            return None;
        }
        self.search_if_due(now);
        if avoidance.is_none() && !*self.has_searched.borrow() {
            let until = now + FIRST_SEARCH.min(deadline.saturating_duration_since(now) / 2);
            let mut searched = self.has_searched.subscribe();
            if timeout_at(until, searched.wait_for(|has| *has)).await.is_err() {
                self.has_searched.send_replace(true);
            }
        }
        let connection = self.state.lock().current.clone().filter(|it| !it.is_full())?;
        let leader = self.named_by(&connection).leader;
        Some(Visit { connection, cost: Duration::ZERO, leader, may_retry: true })
    }

    fn named_by(&self, connection: &Connection) -> Named {
        self.route.connector.monitor.rules.lock().named_by(connection.node_id())
    }

    fn search_if_due(self: &Arc<Self>, now: Instant) {
        let mut state = self.state.lock();
        // The other route may have met a later incarnation.
        if state
            .current
            .take_if(|old| {
                !self.route.connector.is_usable(old) || !self.route.connector.is_current(old)
            })
            .is_some()
        {
            debug!("the node in this region is unavailable");
        }
        if state.current.is_none() && state.rests_until.is_none_or(|until| until <= now) {
            state.gap = state.gap.map(|gap| SEARCH_GAP.min(gap * 2));
            state.rests_until = Some(now + state.gap.unwrap_or(SEARCH_GAP));
            tokio::spawn(Arc::clone(self).search());
        }
    }

    /// Dials all endpoints at once. The first node of the region that answers is the nearest.
    async fn search(self: Arc<Self>) {
        let mut dials = JoinSet::new();
        for endpoint in self.route.endpoints() {
            let (route, endpoint) = (Arc::clone(&self.route), endpoint.clone());
            dials.spawn(async move { route.connector.dial(&endpoint).await });
        }
        while let Some(dialled) = dials.join_next().await {
            if let Ok(Ok(connection)) = dialled
                && self.route.connector.is_home(&connection)
                && self.may_return_to(&connection).await
            {
                debug!(address = connection.address(), "calls go to a node of the region");
                if let Some(avoidance) = &mut *self.avoidance.lock() {
                    avoidance.returned_at.get_or_insert_with(Instant::now);
                }
                let mut state = self.state.lock();
                (state.current, state.left, state.gap) = (Some(connection), None, None);
                state.rests_until = Some(Instant::now() + REST_MIN);
                break;
            }
        }
        self.has_searched.send_replace(true);
    }

    /// A node that is still cut off names no leader, and would hold completes.
    async fn may_return_to(&self, connection: &Connection) -> bool {
        if self.avoidance.lock().is_none_or(|it| it.returned_at.is_some()) {
            return true;
        }
        let monitor = &self.route.connector.monitor;
        monitor.probe(connection).await;
        monitor.rules.lock().has_leader(connection.node_id())
    }

    /// Whether the node has handed a request back, because it has given its leader up. It then holds
    /// a retry for the next leader. It gets one retry per call or heartbeat.
    pub(crate) fn takes_retry(&self, visit: &mut Visit, failure: &Failure) -> bool {
        let is_same = visit.leader.is_some() && self.named_by(&visit.connection).is_current;
        let is_handed_back = self.has_new_leader(visit) || !(is_same || failure.is_timeout);
        matches!(failure.obstacle, Obstacle::Refusal(Refusal::OutcomeUnknown))
            && is_handed_back
            && std::mem::take(&mut visit.may_retry)
    }

    /// Probes the node until it follows a new leader. Then the old one has caused its failure.
    pub(crate) async fn until_new_leader(&self, visit: &Visit) {
        loop {
            sleep(MIN_GAP).await;
            self.route.connector.monitor.probe(&visit.connection).await;
            if self.has_new_leader(visit) {
                return;
            }
        }
    }

    /// A new client cannot tell, because the node had named no leader yet.
    fn has_new_leader(&self, visit: &Visit) -> bool {
        visit.leader.is_some() && self.named_by(&visit.connection).leader != visit.leader
    }

    /// Leaves a node for a while, after the leader has answered a call that this node could not, or
    /// after it has failed and taken most of a call's time. A failure alone is no reason: in a region
    /// that is cut off, the node still answers duplicates. If it follows a new leader, the old one has
    /// failed, and the node stays.
    pub(crate) fn leave(&self, visit @ Visit { connection, cost, .. }: &Visit) {
        if self.has_new_leader(visit) {
            return;
        }
        let mut state = self.state.lock();
        if state.current.as_ref().is_some_and(|current| Arc::ptr_eq(current, connection)) {
            let (now, mut last) = (Instant::now(), self.avoidance.lock());
            let is_recent = |at: Instant| now < at + *cost + RELAPSE;
            let relapsed = last.filter(|last| last.returned_at.is_none_or(is_recent));
            let rest = relapsed.map_or(*cost, |last| last.rest.max(*cost)) * 2;
            let rest = rest.clamp(REST_MIN, REST_MAX);
            state.leave(*last.insert(Avoidance { until: now + rest, rest, returned_at: None }));
        }
    }

    /// Closes the connections once their calls have ended.
    pub(crate) fn disconnect(&self) {
        *self.state.lock() = State::default();
    }

    /// Whether calls go past the node, to the leader.
    pub(crate) fn is_left(&self) -> bool {
        let is_avoided = self.avoidance.lock().is_some_and(|it| Instant::now() < it.until);
        is_avoided || self.state.lock().left.is_some()
    }

    /// The replay for an acquire, if the node has it. This only reads, and takes at most half of
    /// `timeout`. A stale read comes first, because any other would wait for the leader if the key is new.
    pub(crate) async fn lookup(&self, acquire: &Acquire, timeout: Duration) -> Option<Replay> {
        let limit = LOOKUP.min(timeout / 6);
        let _permit = timeout_at(Instant::now() + limit, self.lookups.acquire()).await.ok()?;
        self.read(acquire, Consistency::Stale, limit).await?;
        self.read(acquire, Consistency::Linearizable, limit).await
    }

    async fn read(
        &self,
        acquire: &Acquire,
        consistency: Consistency,
        limit: Duration,
    ) -> Option<Replay> {
        let node = {
            let state = self.state.lock();
            state.current.clone().or_else(|| state.left.clone())
        };
        let node = node.filter(|node| self.route.connector.is_current(node))?;
        let ask = Ask::Get { name: acquire.name.clone(), consistency };
        let answer = node.call(ask, limit, false).await;
        let Ok(Ok(Reply::Record { view, .. })) = answer.map(|frame| frame.reply) else {
            self.state.lock().left = None;
            return None;
        };
        let View { token, fingerprint, state, .. } = view?;
        let ViewState::Complete { completed_ms, expires_ms, payload } = state else { return None };
        let both = fingerprint.as_ref().zip(acquire.fingerprint.as_ref());
        both.is_none_or(|(stored, own)| stored == own).then_some(Replay {
            token,
            payload,
            completed_ms,
            expires_ms,
        })
    }
}
