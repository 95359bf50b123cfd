//! Processes a queue's message once. A broker counts every error as a failure of the message, so
//! this call waits where [`Client::once`] fails.

pub(crate) mod call;
pub(crate) mod outcome;

use std::time::Duration;

use tenure_state_machine::Fingerprint;
use tracing::Instrument as _;

use crate::call::client::Client;
use crate::consume::call::Call;
use crate::consume::outcome::{ConsumeError, Consumed};
use crate::lease::ending::OnError;
use crate::lease::handle::LeaseHandle;
use crate::once::policy::{Choice, ErrorPolicy};
use crate::once::request::LeaseRequest;
use crate::value::key::Key;

/// A builder for processing one message of a queue. Create it with [`Client::consume`], and call
/// [`Consume::run`].
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is run"]
pub struct Consume<P = OnError> {
    request: LeaseRequest,
    wait: Duration,
    policy: Choice<P>,
}

impl Client {
    /// Prepares an action for a queue's message, which runs unless it has already completed for
    /// this scope and key. Unlike [`Client::once`], the call waits through another caller's lease,
    /// an outage and every refusal of the cluster, so that these never use up the message's
    /// delivery attempts.
    pub fn consume(&self, scope: &str, key: impl Key) -> Consume {
        Consume { request: self.lease_for(scope, key), wait: Duration::MAX, policy: Choice(None) }
    }
}

impl<P> Consume<P> {
    /// Limits the time from the start of the call until it fails with
    /// [`ConsumeError::RetryLater`]. The limit includes outages, but never interrupts the action.
    /// Zero makes one try. By default there is no limit.
    pub fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Sets how long the lease lasts without a heartbeat. See [`Once::lease`](crate::Once::lease).
    pub fn lease(self, lease: Duration) -> Self {
        Self { request: self.request.lease(lease), ..self }
    }

    /// Sets how long duplicates are suppressed. See [`Once::ttl`](crate::Once::ttl).
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { request: self.request.ttl(ttl), ..self }
    }

    /// Sets a hash of the message. See [`Once::fingerprint`](crate::Once::fingerprint).
    pub fn fingerprint(self, fingerprint: Fingerprint) -> Self {
        Self { request: self.request.fingerprint(fingerprint), ..self }
    }

    /// Sets the lease's display name. See [`Once::holder`](crate::Once::holder).
    pub fn holder(self, holder: impl Into<Box<str>>) -> Self {
        Self { request: self.request.holder(holder), ..self }
    }

    /// Sets how long before its expiry the lease counts as lost. See
    /// [`Once::margin`](crate::Once::margin).
    pub fn margin(self, margin: Duration) -> Self {
        Self { request: self.request.margin(margin), ..self }
    }

    /// Limits how long each run of the action may take. See
    /// [`Once::max_hold`](crate::Once::max_hold).
    pub fn max_hold(self, limit: Duration) -> Self {
        Self { request: self.request.max_hold(limit), ..self }
    }

    /// Sets how the lease ends if the action fails. See [`Once::on_error`](crate::Once::on_error).
    pub fn on_error<Q>(self, policy: Q) -> Consume<Q> {
        Consume { request: self.request, wait: self.wait, policy: Choice(Some(policy)) }
    }

    /// Runs the action, unless the message is a duplicate. When this returns `Ok`, the message is
    /// done: acknowledge it. The action's value is ignored.
    ///
    /// If the lease is lost, the action is dropped. It then runs again with
    /// [`LeaseHandle::may_have_run`], as it does if it fails while its lease is lost or its receipt
    /// is busy, for up to three runs. An action that stops early must return an error: once it has
    /// returned `Ok`, it never runs again in this call. If the cluster cannot store that within one
    /// lease period, the call still succeeds: see [`Consumed::recorded`].
    ///
    /// The error of a run that has lost its lease or found its receipt busy is not returned. A
    /// warning names only its type, because `E` need not be printable: log details in the action.
    ///
    /// # Errors
    /// [`ConsumeError`].
    ///
    /// # Dropping the future
    /// As with [`Once::run`](crate::Once::run).
    pub async fn run<T, E, F, R>(self, mut action: F) -> Result<Consumed, ConsumeError<E>>
    where
        F: FnMut(LeaseHandle) -> R,
        R: Future<Output = Result<T, E>>,
        P: ErrorPolicy<E>,
    {
        let mut call = Box::new(self.begin::<E>()?);
        while let Some(lease) = Box::pin(call.acquire::<E>()).await? {
            let handle = lease.handle();
            let acting = async { action(handle.clone()).await.map(drop) };
            let ended = Box::pin(handle.run(acting.instrument(handle.span()))).await;
            drop(handle);
            if let Some(consumed) = Box::pin(call.conclude(lease, ended)).await? {
                return Ok(consumed);
            }
        }
        Ok(Consumed::DUPLICATE)
    }

    pub(crate) fn begin<E>(self) -> Result<Call<P>, ConsumeError<E>> {
        Ok(Call::new(self.request, self.wait, self.policy)?)
    }
}
