//! What happens to a record whose action has failed.

/// What happens to the record after its action has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OnError {
    /// The record is released, and the next caller runs the action at once. This is right if the
    /// action had no effect.
    #[default]
    Release,
    /// The lease runs out. Then the next caller takes over, and is told so
    /// ([`LeaseHandle::took_over`](crate::LeaseHandle::took_over)). This is right if the action may
    /// have had its effect, for example after the timeout of a payment.
    Keep,
}

/// Decides what happens to the record after an error `E` of its action. [`OnError`] is the same
/// decision for all errors. A closure decides for each:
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
    /// What happens after this error.
    fn after(&self, error: &E) -> OnError;

    /// What happens if no error of this run can tell whether there was an effect: the action has
    /// panicked or was dropped, or it has failed and may have run before
    /// ([`LeaseHandle::may_have_run`](crate::LeaseHandle::may_have_run)). A closure keeps the lease
    /// then. So the next holder knows that it has to look. With `Release`, an error is still judged
    /// by [`ErrorPolicy::after`].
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
