//! The state that a proxy shares with its connections.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};

use parking_lot::RwLock;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::metrics::Metrics;
use crate::table::Table;

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) table: RwLock<Arc<Table>>,
    /// The runtime that serves requests. Until it is set, no request has used a table.
    pub(crate) runtime: OnceLock<Handle>,
    /// The drains of the tables that a reload has replaced.
    pub(crate) retiring: TaskTracker,
    /// Cancelled when connections have had their time in a drain.
    pub(crate) closed: CancellationToken,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) is_unready: Arc<AtomicBool>,
    pub(crate) drain: CancellationToken,
}

impl Shared {
    /// The settings for a request or a connection that begins now.
    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }
}
