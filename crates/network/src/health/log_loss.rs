//! The warning of a node that has lost a file of its write-ahead log.

use std::time::Duration;

use tenure_api::health::Finding;
use tenure_storage::LogLoss;

/// Long enough to last from one run of a daily job to the next.
const REPORTED_FOR: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn warning(id: u64, loss: LogLoss) -> Option<Finding> {
    describe(id, loss.found.elapsed(), loss.obstacle)
}

fn describe(id: u64, age: Duration, obstacle: Option<&str>) -> Option<Finding> {
    let lost = format!("node {id} lost a file of its log {} min ago", age.as_secs() / 60);
    let (reason, advice) = match obstacle {
        Some(obstacle) => (
            format!("{lost}, and cannot save the log from memory, because {obstacle}"),
            "fix that, and do not stop the node before it has saved its log",
        ),
        None if age < REPORTED_FOR => (
            format!("{lost}, and has saved the log from memory"),
            "exclude its data directory from logrotate and cleanup jobs: the files log/*.log are data",
        ),
        None => return None,
    };
    Some(Finding::new(Some(id), reason, advice.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_warning_ends_after_a_day_unless_the_log_is_still_unsaved() {
        let warns = |hours: u64, obstacle| {
            describe(1, Duration::from_secs(hours * 3600), obstacle).is_some()
        };
        assert_eq!(
            [warns(23, None), warns(24, None), warns(24, Some("full"))],
            [true, false, true]
        );
    }
}
