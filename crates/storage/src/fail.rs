//! Stopping a node that cannot trust its disk.

use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};

use tokio::sync::Notify;

use crate::damage::{DamageMarker, NO_DESCRIPTOR};

/// The first failure after which this node must stop. All parts of the node share it, and none of
/// them writes after it.
#[derive(Debug, Clone, Default)]
pub struct FailStop(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    reason: OnceLock<String>,
    raised: Notify,
    /// A panic leaves nothing in it half changed.
    marker: Option<AssertUnwindSafe<DamageMarker>>,
}

impl FailStop {
    pub(crate) fn with_marker(marker: DamageMarker) -> Self {
        Self(Arc::new(Inner { marker: Some(AssertUnwindSafe(marker)), ..Inner::default() }))
    }

    /// Stops the node. Only the first reason is kept: later failures may be consequences of it.
    pub fn raise(&self, reason: impl std::fmt::Display) {
        if self.0.reason.set(reason.to_string()).is_ok() {
            tracing::error!(reason = %reason, "this node cannot continue and stops");
            self.0.raised.notify_waiters();
        }
    }

    /// The reason why the node must stop, if it must.
    #[must_use]
    pub fn reason(&self) -> Option<&str> {
        self.0.reason.get().map(String::as_str)
    }

    /// Waits until the node must stop, and returns the reason.
    pub async fn raised(&self) -> String {
        loop {
            // Created before the reason is read, so that a concurrent `raise` is not missed.
            let raised = self.0.raised.notified();
            if let Some(reason) = self.reason() {
                return reason.to_owned();
            }
            raised.await;
        }
    }

    /// Fails if the node must stop. Called before every write.
    pub(crate) fn check(&self) -> io::Result<()> {
        self.reason().map_or(Ok(()), |reason| Err(io::Error::other(reason.to_owned())))
    }

    /// Like [`FailStop::guard`], for work on the state's tables. Damage is also remembered.
    pub(crate) fn guard_state<T>(&self, what: &str, result: io::Result<T>) -> io::Result<T> {
        if let (Err(error), Some(marker)) = (&result, &self.0.marker)
            && let Err(error) = marker.note(what, error)
        {
            tracing::error!(%error, "the damage could not be recorded for the next start");
        }
        self.guard(what, result)
    }

    /// Returns `result`. An error also stops the node: nothing is skipped and nothing is retried.
    pub(crate) fn guard<T>(&self, what: &str, result: io::Result<T>) -> io::Result<T> {
        match &result {
            Ok(_) => {}
            Err(error) if error.to_string().contains(NO_DESCRIPTOR) => self.raise(format_args!(
                "{what}: {error}: no file descriptor is left, which is not a disk fault: raise \
                 the limit of open files and start the node again"
            )),
            Err(error) => self.raise(format_args!("{what}: {error}")),
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_open_files_are_not_reported_as_a_bad_disk() {
        let reason = |errno| {
            let fail = FailStop::default();
            let failed: io::Result<()> = Err(io::Error::from_raw_os_error(errno));
            assert!(fail.guard("a snapshot could not be built", failed).is_err());
            fail.reason().unwrap().to_owned()
        };
        let (emfile, enfile, eio) = (24, 23, 5);
        assert!(reason(emfile).contains("no file descriptor is left"));
        assert!(reason(enfile).contains("no file descriptor is left"));
        assert!(!reason(eio).contains("descriptor"));
    }
}
