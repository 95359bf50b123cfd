//! A proxy from its start to its drain.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::RwLock;
use tenure_client::{Client, Invalid};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::metrics::Metrics;
use crate::settings::Settings;
use crate::shared::Shared;
use crate::table::Table;
use crate::{admin, listen};

/// Time for connections to end by themselves in a drain. Streams may never do so.
const GRACE: Duration = Duration::from_secs(10);
/// Time to send the responses of the last covered requests.
const FLUSH: Duration = Duration::from_secs(1);

/// A reverse proxy before one upstream. Clones share everything.
#[derive(Debug, Clone)]
pub struct Proxy(Arc<Shared>);

impl Proxy {
    /// Checks the settings. It connects to nothing yet.
    ///
    /// # Errors
    /// [`Invalid`], which names the setting.
    pub fn new(client: &Client, settings: Settings) -> Result<Self, Invalid> {
        let metrics = Metrics::new();
        let table = Table::new(settings, client, &metrics)?;
        Ok(Self(Arc::new(Shared {
            table: RwLock::new(Arc::new(table)),
            runtime: OnceLock::new(),
            retiring: TaskTracker::new(),
            closed: CancellationToken::new(),
            metrics: Arc::new(metrics),
            is_unready: Arc::default(),
            drain: CancellationToken::new(),
        })))
    }

    /// Uses another client and other settings for later requests. The old ones are dropped when their
    /// requests have ended.
    ///
    /// # Errors
    /// As [`Proxy::new`]. Then the old settings stay.
    pub fn reload(&self, client: &Client, settings: Settings) -> Result<(), Invalid> {
        let Shared { table, runtime, retiring, closed, metrics, .. } = &*self.0;
        let new = Arc::new(Table::new(settings, client, metrics)?);
        let old = std::mem::replace(&mut *table.write(), new);
        if let Some(runtime) = runtime.get() {
            retiring.spawn_on(old.drain(closed.clone()), runtime);
        }
        Ok(())
    }

    /// Serves at most `connections` callers, and probes and metrics on `admin`. After `stop` it turns
    /// unready. After [`Settings::drain_delay`] it takes no more,
    /// and returns when the covered requests have ended and are recorded.
    ///
    /// # Dropping the future
    /// Covered requests may run again.
    pub async fn serve(
        &self,
        callers: TcpListener,
        connections: usize,
        admin: Option<TcpListener>,
        stop: impl Future<Output = ()>,
    ) {
        let Shared { table, runtime, retiring, closed, metrics, is_unready, drain } = &*self.0;
        runtime.get_or_init(Handle::current);
        let _admin = admin.map(|listener| {
            let served = admin::listen(listener, Arc::clone(metrics), Arc::clone(is_unready));
            AbortOnDropHandle::new(tokio::spawn(served))
        });
        let stop = async {
            stop.await;
            is_unready.store(true, Ordering::Relaxed);
            let delay = table.read().drain_delay;
            sleep(delay).await;
        };
        let open = TaskTracker::new();
        tokio::select! {
            never = listen::listen(callers, connections, &self.0, &open) => match never {},
            () = stop => {}
        }
        drain.cancel();
        open.close();
        let _ = timeout(GRACE, open.wait()).await;
        closed.cancel();
        retiring.spawn(table.read().drain(closed.clone()));
        retiring.close();
        retiring.wait().await;
        let _ = timeout(FLUSH, open.wait()).await;
    }
}
