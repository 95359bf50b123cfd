//! The order to begin a new cluster.
//!
//! Nodes that have lost all their disks look like new ones. If they began a cluster by themselves, every
//! completed action would run again. So they wait until an administrator tells one of them. The others
//! follow when they see that this node has a log.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_api::health::Finding;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

/// Why a node without a cluster is not ready.
pub const WAITING: &str = "the node has no data, and waits for `tenure cluster create`";
/// What an operator does about such a node.
pub const ADVICE: &str = "create a cluster only if this is a new one. If it had data, mount \
    the volumes or restore a backup: an empty cluster would run completed actions again";
const RETRY_AFTER_MS: u64 = 500;

/// An order. Its receiver confirms it, and begins the cluster only if that succeeds. So an order
/// whose sender has given up has no effect.
pub(crate) type Order = oneshot::Sender<()>;

/// Carries orders from the HTTP port to the start of the node.
#[derive(Debug, Default)]
pub(crate) struct Creation(Mutex<Option<mpsc::Sender<Order>>>);

impl Creation {
    /// The node waits for an order until the receiver is dropped.
    pub(crate) fn await_orders(&self) -> mpsc::Receiver<Order> {
        let (sender, orders) = mpsc::channel(1);
        *self.0.lock() = Some(sender);
        orders
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.0.lock().as_ref().is_some_and(|orders| !orders.is_closed())
    }

    /// Returns when this node begins a cluster.
    ///
    /// # Errors
    /// [`Refusal::Overloaded`] if the other first nodes have not all responded within `limit`.
    /// [`Refusal::InvalidArgument`] if this node or one of them knows a cluster.
    pub(crate) async fn request(&self, limit: Duration) -> Result<(), Refusal> {
        let (orders, (order, confirmed)) = (self.0.lock().clone(), oneshot::channel());
        let given = async {
            orders?.send(order).await.ok()?;
            confirmed.await.ok()
        };
        let late =
            |_| Refusal::too_early("not all nodes of --bootstrap have responded", RETRY_AFTER_MS);
        timeout(limit, given).await.map_err(late)?.ok_or_else(|| {
            let reason = "no cluster was created: this node or another one of its --bootstrap list \
                          already has a cluster, or this node joins one";
            Refusal::InvalidArgument { field: None, reason: reason.to_owned() }
        })
    }
}

/// What `cluster health` says of a waiting node.
pub(crate) fn finding() -> Finding {
    Finding::new(None, WAITING.to_owned(), ADVICE.to_owned())
}
