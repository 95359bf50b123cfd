//! The connection to the nearest node of the client's region.
//!
//! That node may know the result of a duplicate, and learns of a commit before the leader could tell
//! it. So it gets the first send of each call, except an operator's. Retries go to the leader.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::frame::{Ask, Consistency, Reply};
use tenure_api::{View, ViewState};
use tenure_state_machine::placement::Region;
use tenure_state_machine::{Acquire, Replay};
use tenure_transport::{Budget, Connection, Sender};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::call::route::Route;

/// Time between two searches.
const REST: Duration = Duration::from_secs(10);
/// Calls wait this long for a search of a new client. A node that needs longer is not near.
const FIRST_SEARCH: Duration = Duration::from_millis(500);
/// Longest time for a read that the node can answer by itself.
const LOOKUP: Duration = Duration::from_millis(500);
/// Most such reads in flight, so that a burst leaves room on the connection.
const MAX_LOOKUPS: usize = 128;

#[derive(Debug)]
pub(crate) struct Near {
    region: Region,
    route: Arc<Route>,
    state: Mutex<State>,
    lookups: Semaphore,
    /// Calls wait for the first search only. So a region that is down costs one timeout, once.
    has_searched: watch::Sender<bool>,
    /// The region gets nothing before this time. All connections of a client share it.
    left_until: Arc<Mutex<Option<Instant>>>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Connection>>,
    /// The node that was left. It is asked for duplicates as long as it answers them.
    left: Option<Arc<Connection>>,
    /// No search begins before this time.
    rests_until: Option<Instant>,
}

impl Near {
    pub(crate) fn new(region: Region, route: Arc<Route>) -> Arc<Self> {
        Self::sharing(region, route, Arc::default())
    }

    /// A copy with its own connection, for a route that [`Route::beside`] has made.
    pub(crate) fn beside(&self, route: &Arc<Route>) -> Arc<Self> {
        Self::sharing(self.region.clone(), Arc::clone(route), Arc::clone(&self.left_until))
    }

    fn sharing(
        region: Region,
        route: Arc<Route>,
        left_until: Arc<Mutex<Option<Instant>>>,
    ) -> Arc<Self> {
        let (state, has_searched) = (Mutex::default(), watch::Sender::new(false));
        Arc::new(Self {
            region,
            route,
            state,
            lookups: Semaphore::new(MAX_LOOKUPS),
            has_searched,
            left_until,
        })
    }

    /// The connection, if there is one with room. If there is none, a search begins in the background.
    /// A call spends at most half of its time on it.
    pub(crate) async fn connection(self: &Arc<Self>, deadline: Instant) -> Option<Arc<Connection>> {
        let now = Instant::now();
        let left_until = *self.left_until.lock();
        if left_until.is_some_and(|until| now < until) {
            let mut state = self.state.lock();
            state.left = state.current.take().or(state.left.take());
            return None;
        }
        self.search_if_due(now);
        if !*self.has_searched.borrow() {
            let until = now + FIRST_SEARCH.min(deadline.saturating_duration_since(now) / 2);
            let mut searched = self.has_searched.subscribe();
            if timeout_at(until, searched.wait_for(|has| *has)).await.is_err() {
                self.has_searched.send_replace(true);
            }
        }
        self.state.lock().current.clone().filter(|connection| !connection.is_full())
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
            state.rests_until = Some(now + REST);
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
                && connection.region() == Some(&self.region)
            {
                debug!(address = connection.address(), "calls go to a node of the region");
                let mut state = self.state.lock();
                (state.current, state.left) = (Some(connection), None);
                break;
            }
        }
        self.has_searched.send_replace(true);
    }

    /// Leaves a node for a while, after the leader has answered a call that this node could not, or
    /// after it has failed and taken most of a call's time. A failure alone is no reason: in a region
    /// that is cut off, the node still answers duplicates.
    pub(crate) fn leave(&self, connection: &Arc<Connection>) {
        let mut state = self.state.lock();
        if state.current.take_if(|current| Arc::ptr_eq(current, connection)).is_some() {
            state.left = Some(Arc::clone(connection));
            *self.left_until.lock() = Some(Instant::now() + REST);
        }
    }

    /// Whether calls go past the node, to the leader.
    pub(crate) fn is_left(&self) -> bool {
        self.left_until.lock().is_some_and(|until| Instant::now() < until)
            || self.state.lock().left.is_some()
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
        let answer =
            node.call_as(Sender::Own, None, ask, Budget { silence: limit, whole: limit }).await;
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
