//! Closes a client's connections when it is dropped.

use std::sync::Arc;

use crate::call::home::Home;
use crate::call::route::Route;

/// The routes of calls, of background work and of heartbeats. A withdrawal that will be repeated
/// keeps the routes alive for over a minute, which should not keep their sockets open.
#[derive(Debug)]
pub(super) struct Connections(pub(super) [(Arc<Route>, Option<Arc<Home>>); 3]);

impl Drop for Connections {
    fn drop(&mut self) {
        for (route, home) in &self.0 {
            disconnect(route, home.as_deref());
        }
    }
}

/// Closes the connections once their calls have ended. The next call dials again.
pub(super) fn disconnect(route: &Route, home: Option<&Home>) {
    route.disconnect();
    home.inspect(|home| home.disconnect());
}
