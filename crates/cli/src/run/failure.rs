//! What the end of a command means for its record. The client decides how the lease then ends.

use tenure_client::{Cause, OnError};

/// What to do with the record after a failure: an exit code other than 0, or a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OnFailure {
    /// Delete the record, even after a takeover or in a manual scope, because the command had no
    /// effect. After a signal or --timeout, the record is abandoned instead
    Release,
    /// End the lease now and keep the record. The next caller gets TENURE_TOOK_OVER; in a manual
    /// scope, the record waits for an operator
    Abandon,
    /// Like abandon, but let the lease expire first
    Keep,
    /// Store the failure as the result
    Record,
}

/// What is known of a command that was started.
#[derive(Debug, Clone, Copy)]
pub(super) struct End {
    pub(super) code: u8,
    /// Whether the command was told to end: by a signal to this process, or by `--timeout`.
    pub(super) was_interrupted: bool,
    /// Whether all of the command's processes have certainly stopped after a failure.
    pub(super) has_stopped: bool,
}

impl End {
    /// Why the lease ends without a result. `None` if the run is recorded.
    pub(super) fn cause(self, on_failure: Option<OnFailure>, is_lock: bool) -> Option<Cause> {
        if self.code == 0 {
            return is_lock.then_some(Cause::Released);
        }
        // Shells report signal n, of 64, as 128 + n. So this covers the commands of a script.
        let was_cut_off = self.was_interrupted || matches!(self.code, 129..=192);
        Some(match on_failure {
            Some(OnFailure::Record) => return None,
            Some(OnFailure::Keep) => Cause::Unsure,
            _ if !self.has_stopped => Cause::Unsure,
            // `Cause::CutOff` would release a lock.
            _ if was_cut_off => Cause::Chosen(OnError::Abandon),
            Some(OnFailure::Release) => Cause::Chosen(OnError::Release),
            Some(OnFailure::Abandon) => Cause::Chosen(OnError::Abandon),
            None if is_lock => Cause::Released,
            None => Cause::Failed,
        })
    }
}
