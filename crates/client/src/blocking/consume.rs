//! [`crate::Consume`] for a thread.

use tokio::runtime::Handle;

use super::{Client, caught};
use crate::consume::outcome::{ConsumeError, Consumed};
use crate::lease::ending::OnError;
use crate::lease::handle::LeaseHandle;
use crate::once::policy::ErrorPolicy;
use crate::value::key::Key;

/// A builder for processing one message of a queue. Create it with [`Client::consume`], and call
/// `run`.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is run"]
pub struct Consume<P = OnError> {
    consume: crate::Consume<P>,
    runtime: Handle,
}

impl Client {
    /// Prepares an action for a queue's message. See [`crate::Client::consume`].
    pub fn consume(&self, scope: &str, key: impl Key) -> Consume {
        Consume { consume: self.client.consume(scope, key), runtime: self.runtime.clone() }
    }
}

impl<P> Consume<P> {
    /// Changes the settings, with the methods of [`crate::Consume`].
    pub fn with<Q>(self, set: impl FnOnce(crate::Consume<P>) -> crate::Consume<Q>) -> Consume<Q> {
        Consume { consume: set(self.consume), runtime: self.runtime }
    }

    /// Runs the action in this thread, unless the message is a duplicate. See
    /// [`Consume::run`](crate::Consume::run). Nothing stops the action if its lease is lost. An
    /// action that notices the loss and stops early must return an error.
    ///
    /// # Errors
    /// [`ConsumeError`].
    pub fn run<T, E>(
        self,
        mut action: impl FnMut(LeaseHandle) -> Result<T, E>,
    ) -> Result<Consumed, ConsumeError<E>>
    where
        P: ErrorPolicy<E>,
    {
        let Self { consume, runtime } = self;
        let mut call = consume.begin::<E>()?;
        while let Some(lease) = runtime.block_on(Box::pin(call.acquire::<E>()))? {
            let handle = lease.handle();
            let ended = caught(&lease, || handle.span().in_scope(|| action(handle).map(drop)));
            if let Some(consumed) = runtime.block_on(Box::pin(call.conclude(lease, ended)))? {
                return Ok(consumed);
            }
        }
        Ok(Consumed::DUPLICATE)
    }
}
