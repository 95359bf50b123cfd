//! What a service counts about its records: how often actions ran, were replayed, and so on.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use tenure_api::not_kept::Oversized;
use tenure_state_machine::Name;
use tracing::{debug, info, warn};

/// An event for metrics, such as a run, a replay or a takeover. Low-level commands, such as
/// [`Client::acquire`], report only [`Event::OversizedResult`].
///
/// [`Client::acquire`]: crate::Client::acquire
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// An action has run, and its record is complete, with or without a stored result. An action
    /// that fails is not reported.
    Ran,
    /// A duplicate found its key completed, and did not run the action. This is reported even if
    /// the stored result is missing or cannot be decoded.
    Replayed,
    /// A caller took over from a holder whose lease had expired or was abandoned.
    TookOver,
    /// A holder lost its lease, and is not known to have stored a result. This is reported when the
    /// holder ends the lease or drops its guard, not at the moment of the loss.
    Lost,
    /// A call that was allowed to wait for another holder spent this time on its acquire. This is
    /// also reported if there was no other holder, or if the acquire failed.
    Waited(Duration),
    /// A result cannot be decoded as its own type. It is stored, and duplicates fail to read it.
    UndecodableResult,
    /// A result decodes to different data. It is not stored, and duplicates get
    /// [`NotKept`](crate::NotKept).
    LossyResult,
    /// The cluster discarded a result that exceeds its scope's maximum size. The record is
    /// complete, and later duplicates get [`NotKept`](crate::NotKept).
    OversizedResult(Oversized),
    /// A call has [returned early](crate::Once::return_early), and then its result could not be recorded.
    /// The action may run again.
    NotRecorded,
}

/// Receives events for metrics. Register it with
/// [`ClientBuilder::observer`](crate::ClientBuilder::observer). A closure implements this trait.
/// The observer is called from any thread, and must not block. If it panics, the event is lost and
/// the call continues.
pub trait Observer: Send + Sync {
    /// Called for each event, with the scope of the event's record.
    fn happened(&self, scope: &str, event: Event);

    /// Called instead of `happened` for an HTTP request whose route's template the idempotency layer
    /// knows, such as `/orders/{id}`. Implement it to count duplicates per route. By default it calls
    /// `happened`.
    fn happened_on_route(&self, scope: &str, _route: &str, event: Event) {
        self.happened(scope, event);
    }
}

impl<F: Fn(&str, Event) + Send + Sync> Observer for F {
    fn happened(&self, scope: &str, event: Event) {
        self(scope, event);
    }
}

/// Where a client reports its events: the observer, if there is one, and the log.
#[derive(Clone, Default)]
pub(crate) struct Events {
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) route: Option<Arc<str>>,
}

impl Events {
    pub(crate) fn emit(&self, record: &Name, event: Event) {
        let scope = record.scope();
        match event {
            Event::Ran => debug!(scope, %record, "an action has run, and its result is recorded"),
            Event::Replayed => debug!(scope, %record, "a call got the result of an earlier run"),
            Event::TookOver => info!(scope, %record, "took over from an expired lease"),
            Event::Lost => {
                warn!(scope, %record, "lease lost: another holder may have run concurrently")
            }
            Event::Waited(waited) => debug!(scope, %record, ?waited, "a call got its response"),
            Event::UndecodableResult => {
                warn!(scope, %record, "the result cannot be decoded as its type: duplicates will fail");
            }
            Event::LossyResult => {
                warn!(scope, %record, "the result would replay as different data, so it is not stored");
            }
            Event::OversizedResult(oversized) => {
                warn!(scope, %record, "the result was not kept, so duplicates will fail: {oversized}");
            }
            Event::NotRecorded => {
                warn!(scope, %record, "the call returned early, but its result was not recorded: the action may run again");
            }
        }
        let Some(observer) = &self.observer else { return };
        let tell = || match &self.route {
            Some(route) => observer.happened_on_route(scope, route, event),
            None => observer.happened(scope, event),
        };
        // A panic here would lose a lease or a result, and abort the process in a drop.
        if catch_unwind(AssertUnwindSafe(tell)).is_err() {
            warn!(scope, ?event, "the observer has panicked");
        }
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Events").field(&self.observer.is_some()).finish()
    }
}
