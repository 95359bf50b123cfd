//! What the polls of another member say of the link to it.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::probes::ProbeState;
use crate::health::judge::SLOW_ROUND_TRIP;
use crate::health::{Details, Report};

/// A round trip counts as the usual one for this long, unless a shorter one is measured.
const USUAL_FOR: Duration = Duration::from_secs(10 * 60);

#[derive(Debug, Default)]
pub(super) struct Link {
    /// This node's probes of the link.
    pub(super) probes: ProbeState,
    /// The results of the member's own probes, by the other end of each link.
    pub(super) probed: BTreeMap<u64, bool>,
    /// When the poll was sent that has no answer yet.
    pub(super) asked: Option<Instant>,
    /// Since when polls have failed.
    failing: Option<Instant>,
    report: Option<(Report, Instant)>,
    /// Sent with that report.
    pub(super) details: Option<Details>,
    /// Whether the member's reads were slow when it last resigned.
    pub(super) resigned_with_slow_reads: bool,
    round_trip: Duration,
    usual: Option<(Duration, Instant)>,
    /// The excess and the end of the last two slow polls, the later one first.
    stalls: [Option<(Duration, Instant)>; 2],
}

impl Link {
    pub(super) fn failed(&mut self) {
        self.failing = self.failing.or(self.asked.take());
    }

    pub(super) fn answered(&mut self, report: Report) {
        let now = Instant::now();
        self.round_trip = self.asked.take().map_or(Duration::ZERO, |asked| now - asked);
        self.report = Some((report, now));
        let usual =
            self.usual.filter(|(usual, at)| *usual < self.round_trip && now - *at <= USUAL_FOR);
        let (usual, _) = *self.usual.insert(usual.unwrap_or((self.round_trip, now)));
        let waited = self.failing.take().map_or(self.round_trip, |since| now - since);
        if waited >= usual + SLOW_ROUND_TRIP {
            self.stalls = [Some((waited - usual, now)), self.stalls[0]];
        }
    }

    pub(super) fn report(&self, fresh_for: Duration) -> Option<Report> {
        self.report.filter(|(_, at)| at.elapsed() < fresh_for).map(|(report, _)| report)
    }

    pub(super) fn report_age(&self) -> Option<Duration> {
        self.report.map(|(_, at)| at.elapsed())
    }

    pub(super) fn has_stalled_within(&self, window: Duration) -> bool {
        self.stalls[0].is_some_and(|(_, ended)| ended.elapsed() < window)
    }

    /// Whether polls have passed without a delay throughout the last `window`.
    pub(super) fn is_quick(&self, window: Duration) -> bool {
        self.failing.is_none()
            && self.report(window).is_some()
            && !self.has_stalled_within(window)
            && self.excess(window).is_some_and(|excess| excess < SLOW_ROUND_TRIP)
    }

    /// By how much a round trip is longer than usual. Packet loss and resets delay only some polls, so
    /// a stall that follows another within `window` counts for that time.
    pub(super) fn excess(&self, window: Duration) -> Option<Duration> {
        let pending = self.asked.map_or(Duration::ZERO, |asked| asked.elapsed());
        let repeated = match self.stalls {
            [Some((last, ended)), Some((earlier, before))]
                if ended.elapsed() < window && ended - before < window + last =>
            {
                last.min(earlier)
            }
            _ => Duration::ZERO,
        };
        Some(self.round_trip.max(pending).saturating_sub(self.usual?.0).max(repeated))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_repeated_stalls_outlast_a_quick_poll() {
        // The milliseconds of each poll. A negative one fails.
        for (polls, excess) in [
            (&[0_i64, 900, 0][..], 0),
            (&[0, 200, 0, 600, 0], 200),
            (&[0, -250, 0, -250, 0], 250),
            (&[0, -250, -250, 0], 0),
            (&[0, 200, 200, 90, 90, 0], 0),
            (&[0, 200, 90, 90, 200, 0], 0),
        ] {
            let mut link = Link::default();
            for ms in polls {
                link.asked = Some(Instant::now());
                advance(Duration::from_millis(ms.unsigned_abs())).await;
                if *ms < 0 { link.failed() } else { link.answered(Report::default()) }
            }
            let found = link.excess(Duration::from_millis(150));
            assert_eq!(found, Some(Duration::from_millis(excess)), "{polls:?}");
        }
    }
}
