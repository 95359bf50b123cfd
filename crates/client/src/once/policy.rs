//! What happens to a record whose action has failed.

use crate::lease::ending::{Cause, OnError};
use crate::lease::guard::Lease;

/// Decides what happens to the record after an error `E` of its action. [`OnError`] is the same
/// decision for all errors. A closure decides for each, but its `Release` counts as `Keep` if an
/// earlier attempt may have run:
///
/// ```
/// use std::io::{Error, ErrorKind};
/// use tenure_client::{Client, OnError};
///
/// # fn of(client: Client) {
/// let charge = client.once("charge", "order-1").on_error(|error: &Error| match error.kind() {
///     ErrorKind::ConnectionRefused => OnError::Release,
///     _ => OnError::Keep,
/// });
/// # }
/// ```
pub trait ErrorPolicy<E> {
    /// Decides whether the lease is released, abandoned or left to expire after the action returns
    /// `error`. If an earlier attempt may have run, [`ErrorPolicy::after_break`] replaces a
    /// `Release`.
    fn after(&self, error: &E) -> OnError;

    /// Decides how the lease ends when an error cannot show whether the side effect happened: the
    /// action panicked, or [`ErrorPolicy::after`] chose `Release` although an earlier attempt [may
    /// have run](crate::LeaseHandle::may_have_run). The default, `Keep`, lets the lease expire. The
    /// lease of a dropped action is left to expire if this returns `Keep`, and otherwise ends with
    /// [`Cause::CutOff`].
    fn after_break(&self) -> OnError {
        OnError::Keep
    }
}

impl<E> ErrorPolicy<E> for OnError {
    fn after(&self, _: &E) -> OnError {
        *self
    }

    fn after_break(&self) -> OnError {
        *self
    }
}

impl<E, F: Fn(&E) -> OnError> ErrorPolicy<E> for F {
    fn after(&self, error: &E) -> OnError {
        self(error)
    }
}

/// The policy of a call, if the program has chosen one. It turns the end of an action into a cause.
#[derive(Debug, Clone)]
pub(crate) struct Choice<P>(pub(crate) Option<P>);

impl<P> Choice<P> {
    /// The cause if the action is dropped.
    pub(crate) fn dropped<E>(&self) -> Cause
    where
        P: ErrorPolicy<E>,
    {
        let keeps = self.0.as_ref().is_some_and(|policy| policy.after_break() == OnError::Keep);
        if keeps { Cause::Unsure } else { Cause::CutOff }
    }

    /// The cause after this error, or else after a panic.
    pub(crate) fn failed<E>(&self, lease: &Lease, error: Option<&E>) -> Cause
    where
        P: ErrorPolicy<E>,
    {
        let Some(policy) = &self.0 else { return Cause::Failed };
        // An error says nothing of an earlier run, which may have had its effect.
        let own = error.map(|error| policy.after(error));
        let own =
            own.filter(|own| *own != OnError::Release || !lease.hold.held.grant.may_have_run());
        Cause::Chosen(own.unwrap_or_else(|| policy.after_break()))
    }
}
