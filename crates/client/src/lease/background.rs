//! Work that goes on behind the calls of a client, and the wait for it.

use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::call::client::Client;

/// The background tasks of a client. Each holds a receiver until it ends.
#[derive(Debug, Default)]
pub(crate) struct Background(watch::Sender<()>);

impl Background {
    pub(crate) fn spawn(&self, runtime: &Handle, work: impl Future<Output = ()> + Send + 'static) {
        let ticket = self.0.subscribe();
        runtime.spawn(async move {
            work.await;
            drop(ticket);
        });
    }

    /// Returns at the next [`Client::close`].
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut closes = self.0.subscribe();
        async move { drop(closes.changed().await) }
    }
}

impl Client {
    /// Waits for all that goes on behind the calls of this client and its clones: results that are
    /// not recorded yet, and the leases of dropped calls and guards. Call it before the program
    /// exits, or an action that has returned may run again. In an outage it can take as long as
    /// [`ClientBuilder::record_for`](crate::ClientBuilder::record_for) says.
    ///
    /// It does not wait for actions that still run, and the client can be used afterwards.
    ///
    /// # Dropping
    /// The work goes on.
    pub async fn close(&self) {
        let Background(tasks) = &self.shared.background;
        tasks.send_replace(());
        tasks.closed().await;
    }
}

/// Calls a function when it is dropped, unless it was disarmed.
pub(crate) struct OnDrop<F: FnOnce()>(Option<F>);

impl<F: FnOnce()> OnDrop<F> {
    pub(crate) fn new(call: F) -> Self {
        Self(Some(call))
    }

    pub(crate) fn disarm(mut self) {
        self.0 = None;
    }
}

impl<F: FnOnce()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            call();
        }
    }
}
