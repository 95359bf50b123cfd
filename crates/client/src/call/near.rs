//! The connection to the nearest node of the client's region.
//!
//! That node may know the result of a duplicate, and learns of a commit before the leader could tell
//! it. So it gets the first send of each call, except an operator's. Retries go to the leader.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_state_machine::placement::Region;
use tenure_transport::Connection;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::call::route::Route;

/// Time between two searches.
const REST: Duration = Duration::from_secs(10);
/// Calls wait this long for a search of a new client. A node that needs longer is not near.
const FIRST_SEARCH: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(crate) struct Near {
    region: Region,
    route: Arc<Route>,
    state: Mutex<State>,
    /// Calls wait for the first search only. So a region that is down costs one timeout, once.
    has_searched: watch::Sender<bool>,
    /// The region gets nothing before this time. All connections of a client share it.
    left_until: Arc<Mutex<Option<Instant>>>,
}

#[derive(Debug, Default)]
struct State {
    current: Option<Arc<Connection>>,
    /// No search begins before this time.
    rests_until: Option<Instant>,
}

impl Near {
    pub(crate) fn new(region: Region, route: Arc<Route>) -> Arc<Self> {
        Self::sharing(region, route, Arc::default())
    }

    /// The same with its own connection, for a route that [`Route::beside`] has made.
    pub(crate) fn beside(&self, route: &Arc<Route>) -> Arc<Self> {
        Self::sharing(self.region.clone(), Arc::clone(route), Arc::clone(&self.left_until))
    }

    fn sharing(
        region: Region,
        route: Arc<Route>,
        left_until: Arc<Mutex<Option<Instant>>>,
    ) -> Arc<Self> {
        let (state, has_searched) = (Mutex::default(), watch::Sender::new(false));
        Arc::new(Self { region, route, state, has_searched, left_until })
    }

    /// The connection, if there is one with room. If there is none, a search begins in the background.
    /// A call spends at most half of its time on it.
    pub(crate) async fn connection(self: &Arc<Self>, deadline: Instant) -> Option<Arc<Connection>> {
        let now = Instant::now();
        let left_until = *self.left_until.lock();
        if left_until.is_some_and(|until| now < until) {
            self.state.lock().current = None;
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
        // CC7: the other route may have met a later incarnation.
        if state.current.take_if(|old| old.is_closed() || !self.route.is_current(old)).is_some() {
            debug!("the node of the region is gone");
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
            dials.spawn(async move { route.dial_either(&endpoint).await });
        }
        while let Some(dialled) = dials.join_next().await {
            if let Ok(Ok(connection)) = dialled
                && connection.region() == Some(&self.region)
            {
                debug!(address = connection.address(), "calls go to a node of the region");
                self.state.lock().current = Some(connection);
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
            *self.left_until.lock() = Some(Instant::now() + REST);
        }
    }
}
