//! How long this node has failed to apply committed entries.

use std::time::Duration;

use tokio::time::Instant;

use crate::health::judge::DISK_HANGS;

/// Under heavy writes, apply waits for flushes of the state, which take up to this many syncs.
const FLUSH_SYNCS: u32 = 32;

/// Whether a disk with syncs of this length explains a stall of apply. Any member with such a disk has
/// these stalls, each at other moments, so they are no reason to move leadership.
pub(super) fn is_flush(stall: Duration, sync: Duration, election: Duration) -> bool {
    stall < (sync * FLUSH_SYNCS).min(election * DISK_HANGS)
}

/// The applied index, and since when committed entries have been waiting behind it.
#[derive(Debug, Default)]
pub(super) struct ApplyProgress(Option<(u64, Instant)>);

impl ApplyProgress {
    pub(super) fn note(&mut self, committed: u64, applied: u64) {
        let unchanged = self.0.filter(|(before, _)| *before == applied);
        self.0 = (committed > applied).then(|| unchanged.unwrap_or((applied, Instant::now())));
    }

    pub(super) fn stall(&self, applied: u64) -> Duration {
        let waiting = self.0.filter(|(before, _)| *before == applied);
        waiting.map_or(Duration::ZERO, |(_, since)| since.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_waiting_entries_without_progress_are_a_stall() {
        let mut progress = ApplyProgress::default();
        for (committed, applied, seconds) in [(5, 5, 0), (9, 5, 1), (12, 5, 2), (20, 6, 1)] {
            progress.note(committed, applied);
            advance(Duration::from_secs(1)).await;
            assert_eq!(progress.stall(applied).as_secs(), seconds, "{committed}, {applied}");
        }
        assert_eq!(progress.stall(7), Duration::ZERO);
    }

    #[test]
    fn slow_syncs_explain_a_stall_until_the_disk_counts_as_hanging() {
        let ms = Duration::from_millis;
        for (stall, sync, election, expected) in [
            (4000, 400, 3000, true),
            (1500, 100, 1000, true),
            (1000, 5, 1000, false),
            (8000, 400, 1000, false),
        ] {
            assert_eq!(is_flush(ms(stall), ms(sync), ms(election)), expected, "{stall}, {sync}");
        }
    }
}
