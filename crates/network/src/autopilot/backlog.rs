//! How long a leader's entries wait for its link. On a thin link with fair queueing, polls and
//! heartbeats stay quick while replication falls behind.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use crate::health::Report;
use crate::health::judge::ROUNDS;

/// A link of this speed is busy and not sick, however much waits for it.
const BYTES_PER_MS: u64 = 10_000;
/// An overload is over after this time without a backlog.
const CALM: Duration = Duration::from_secs(60);
/// A leader cannot serve if its entries wait for this many election timeouts.
const BLOCKED: u32 = 2;
const MARKS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    marks: VecDeque<Mark>,
    /// The last backlog that a move of leadership has not cured.
    overloaded: Option<Instant>,
}

/// The end of the log in one round.
#[derive(Debug, Clone, Copy)]
struct Mark {
    index: u64,
    /// All bytes that were written to the log.
    bytes: u64,
    at: Instant,
}

impl Backlog {
    pub(super) fn note(&mut self, index: u64, bytes: u64) {
        self.marks.push_back(Mark { index, bytes, at: Instant::now() });
        if self.marks.len() > MARKS {
            self.marks.pop_front();
        }
    }

    /// The delay that only the leader's link explains. `followers` are the voters that answer, with
    /// their last entries. `has_moved` says that an earlier leader has just resigned for its network.
    pub(super) fn delay(
        &mut self,
        followers: &[(u64, Report)],
        round: Duration,
        has_moved: bool,
    ) -> Duration {
        let unexplained = |(matched, report): &(u64, Report)| {
            self.waited(*matched).saturating_sub(round + report.sync * 2 + report.scheduling)
        };
        // With one follower, the fault may be at either end.
        let delay = followers.iter().map(unexplained).min().filter(|_| followers.len() > 1);
        let delay = delay.unwrap_or_default();
        // Followers send too little to compare with. If the next leader has a backlog, too, all links
        // are equally thin.
        if !delay.is_zero() && (has_moved || self.overloaded.is_some_and(|at| at.elapsed() < CALM))
        {
            self.overloaded = Some(Instant::now());
            return Duration::ZERO;
        }
        if delay >= round * ROUNDS * BLOCKED {
            return delay;
        }
        // Less than an election timeout, so that cooldown and probation hold.
        delay.min(round * (ROUNDS - 1))
    }

    /// The age of the first entry after `matched`, without the time that a good link would take.
    fn waited(&self, matched: u64) -> Duration {
        let first = self.marks.partition_point(|mark| mark.index <= matched);
        let (Some(before), Some(waiting), Some(last)) =
            (self.marks.get(first.saturating_sub(1)), self.marks.get(first), self.marks.back())
        else {
            return Duration::ZERO;
        };
        let transfer = Duration::from_millis((last.bytes - before.bytes) / BYTES_PER_MS);
        waiting.at.elapsed().saturating_sub(transfer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_backlog_without_another_cause_counts() {
        let ms = Duration::from_millis;
        // Entry 1 is 750 ms old. Each follower has a last entry, and a sync time.
        for (case, entry_bytes, followers, has_moved, delay) in [
            ("a thin link", 0, &[(0, 0), (0, 0)][..], false, 500),
            ("one keeps up", 0, &[(0, 0), (3, 0)], false, 0),
            ("one is dead", 0, &[(0, 0)], false, 0),
            ("slow disks", 0, &[(0, 300), (0, 300)], false, 0),
            ("a busy link", 2_000_000, &[(0, 0), (0, 0)], false, 0),
            ("a move has not helped", 0, &[(0, 0), (0, 0)], true, 0),
        ] {
            let mut backlog = Backlog::default();
            for index in 0..4 {
                backlog.note(index, index * entry_bytes);
                advance(ms(250)).await;
            }
            let follower = |&(last, sync)| (last, Report { sync: ms(sync), ..Report::default() });
            let followers: Vec<_> = followers.iter().map(follower).collect();
            assert_eq!(backlog.delay(&followers, ms(250), has_moved), ms(delay), "{case}");
            assert_eq!(backlog.delay(&followers, ms(250), false), ms(delay), "{case}, later");
        }
    }
}
