//! The connections to the leader for requests of one size, and the dials that open them.

use std::collections::HashMap;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::Shared;
use parking_lot::Mutex;
use tenure_api::NodeAddress;
use tenure_transport::Connection;
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::line::Line;

/// Maximum connections to one node. Each carries some thousand requests, including long waits.
const CONNECTIONS: usize = 32;
/// For this long, an unused connection is kept although another node leads. It may be to a candidate.
const ELECTION: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(super) struct Lane {
    links: Arc<Mutex<Vec<Arc<Link>>>>,
    /// The latest dial to each node, by its ID.
    dials: Mutex<HashMap<u64, Dial>>,
}

/// A connection, and the requests that wait to be written to it.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) connection: Connection,
    pub(super) line: Arc<Line>,
    opened: Instant,
}

/// Ends with an error if the dial fails.
type Dialled = Shared<oneshot::Receiver<Weak<Link>>>;

/// A dial has its own task. If it ended with the request that began it, the next request in line would
/// be the closest to its own deadline, and under a steady load no dial would ever finish.
#[derive(Debug)]
struct Dial {
    address: String,
    dialled: Dialled,
    _task: AbortOnDropHandle<()>,
}

impl Lane {
    /// A connection to the leader that is not full. If all are full and no more are allowed, the last.
    pub(super) fn current(&self, leader: &NodeAddress) -> Option<Arc<Link>> {
        let is_to_leader = |link: &Link| {
            link.connection.node_id() == leader.id && link.connection.address() == leader.rpc
        };
        let mut links = self.links.lock();
        links.retain(|link| {
            let is_needed = || Arc::strong_count(link) > 1 || link.opened.elapsed() < ELECTION;
            !link.connection.is_closed() && (is_to_leader(link) || is_needed())
        });
        let own = || links.iter().filter(|link| is_to_leader(link));
        let roomy = own().find(|link| !link.connection.is_full());
        roomy.or_else(|| own().nth(CONNECTIONS - 1)).cloned()
    }

    /// The [current](Self::current) connection. Without one, all callers share one call of `connect`.
    pub(super) async fn link<F>(
        &self,
        leader: &NodeAddress,
        connect: impl Fn() -> F,
    ) -> Option<Arc<Link>>
    where
        F: Future<Output = io::Result<Connection>> + Send + 'static,
    {
        loop {
            if let Some(link) = self.current(leader) {
                return Some(link);
            }
            let link = self.dial(leader, &connect).await.ok()?.upgrade()?;
            // The requests that waited with this one may have filled it.
            if !link.connection.is_full() {
                return Some(link);
            }
        }
    }

    /// Starts a dial, unless one is running.
    pub(super) fn dial<F>(&self, to: &NodeAddress, connect: impl FnOnce() -> F) -> Dialled
    where
        F: Future<Output = io::Result<Connection>> + Send + 'static,
    {
        let mut dials = self.dials.lock();
        if let Some(dial) = dials.get(&to.id).filter(|dial| dial.address == to.rpc)
            && dial.dialled.clone().now_or_never().is_none()
        {
            return dial.dialled.clone();
        }
        let (links, connecting) = (Arc::clone(&self.links), connect());
        let (sender, dialled) = oneshot::channel();
        let task = tokio::spawn(async move {
            match connecting.await {
                Ok(connection) => {
                    let link = Link { connection, line: Line::new(), opened: Instant::now() };
                    let link = Arc::new(link);
                    links.lock().push(Arc::clone(&link));
                    drop(sender.send(Arc::downgrade(&link)));
                }
                Err(error) => tracing::debug!(%error, "the leader could not be reached"),
            }
        });
        let (address, dialled) = (to.rpc.clone(), dialled.shared());
        let dial = Dial { address, dialled: dialled.clone(), _task: AbortOnDropHandle::new(task) };
        dials.insert(to.id, dial);
        dialled
    }

    /// Ends the dial and the connections to a node, and with them their requests.
    pub(super) fn close(&self, id: u64) {
        self.dials.lock().remove(&id);
        let mut links = self.links.lock();
        for link in links.extract_if(.., |link| link.connection.node_id() == id) {
            link.connection.give_up();
        }
    }
}
