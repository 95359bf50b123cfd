//! Work that goes on behind the calls of a client, and the wait for it.

use tokio::runtime::Handle;
use tokio::sync::watch;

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

    /// Returns at the next [`Background::close`].
    pub(crate) fn closing(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut closes = self.0.subscribe();
        async move { drop(closes.changed().await) }
    }

    /// Waits until all tasks have ended.
    pub(crate) async fn close(&self) {
        self.0.send_replace(());
        self.0.closed().await;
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
