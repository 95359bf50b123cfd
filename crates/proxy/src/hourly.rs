//! Limits a recurring warning.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

const HOUR: Duration = Duration::from_secs(60 * 60);

/// When a warning was last logged.
#[derive(Debug, Default)]
pub(crate) struct Hourly(Mutex<Option<Instant>>);

impl Hourly {
    /// True at the first call, and then at most once per hour.
    pub(crate) fn is_due(&self) -> bool {
        self.is_due_at(Instant::now())
    }

    fn is_due_at(&self, now: Instant) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| now >= last + HOUR);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_is_repeated_after_an_hour() {
        let (warning, start) = (Hourly::default(), Instant::now());
        let due =
            [0, 1, 59, 60, 119, 500].map(|minute| warning.is_due_at(start + HOUR / 60 * minute));
        assert_eq!(due, [true, false, false, true, false, true]);
    }
}
