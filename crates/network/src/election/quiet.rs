//! When a leader without a majority stops sending to a follower.
//!
//! Each append renews a follower's lease on its leader, and keeps the follower from voting. A leader
//! that reaches too few voters must therefore fall silent, so that they can elect one that reaches more.
//!
//! openraft has such a pause, but it silences all members for a fixed time, and cancels snapshots. After
//! a stalled link, that holds up the very member that restores the majority. This pause covers only the
//! voters that keep responding without making a majority, and no snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Why a member gets no append.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this leader has no majority, and lets the member vote")]
pub(crate) struct Paused;

#[derive(Debug)]
pub(crate) struct Quiet {
    /// The length of a follower's lease on its leader.
    lease: Duration,
    /// Long enough for that lease to end, and for an election. Two pauses are as far apart.
    pause: Duration,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The other voters, while this node leads.
    voters: BTreeSet<u64>,
    responding: BTreeMap<u64, Responses>,
    /// The voters of the last pause, and when it began.
    paused: Option<(BTreeSet<u64>, Instant)>,
}

/// A voter's latest responses, of which no two are a lease apart.
#[derive(Debug, Clone, Copy)]
struct Responses {
    first: Instant,
    last: Instant,
}

impl Quiet {
    pub(super) fn new(lease: Duration, pause: Duration) -> Self {
        Self { lease, pause, state: Mutex::default() }
    }

    /// Begins or ends a pause. `voters` are the other voters if this node leads, and otherwise none. A
    /// majority has acknowledged a message that was sent at `acknowledged`.
    pub(crate) fn judge(&self, voters: BTreeSet<u64>, acknowledged: Option<Instant>) {
        let state = &mut *self.state.lock();
        state.responding.retain(|id, it| voters.contains(id) && it.last.elapsed() < self.lease);
        if voters.is_empty() || acknowledged.is_some_and(|at| at.elapsed() < self.lease) {
            state.paused = None;
        }
        state.voters = voters;
        state.paused.take_if(|(_, began)| began.elapsed() >= self.pause * 2);
        let is_in_vain = |it: &Responses| {
            let since = acknowledged.map_or(it.first, |at| at.max(it.first));
            it.last.saturating_duration_since(since) >= self.lease
        };
        if state.paused.is_none() && state.responding.values().any(is_in_vain) {
            state.paused = Some((state.responding.keys().copied().collect(), Instant::now()));
        }
    }

    /// Notes a response to an append, however late. A voter that completes a majority ends the pause.
    pub(crate) fn responded(&self, id: u64) {
        let state = &mut *self.state.lock();
        let now = Instant::now();
        if !state.voters.contains(&id) {
            return;
        }
        let recent = state.responding.get(&id).filter(|it| now - it.last < self.lease);
        let first = recent.map_or(now, |it| it.first);
        state.responding.insert(id, Responses { first, last: now });
        let ended = state.paused.take_if(|(paused, _)| {
            let others = state.responding.keys().filter(|id| !paused.contains(id)).count();
            // This node counts on both sides.
            let is_majority = (paused.len() + others + 1) * 2 > state.voters.len() + 1;
            is_majority && !paused.contains(&id)
        });
        if ended.is_some() {
            // The new majority gets a whole lease to acknowledge.
            state.responding.clear();
        }
    }

    /// An error while no append may be sent to a member.
    pub(crate) fn check(&self, id: u64) -> Result<(), Paused> {
        match &self.state.lock().paused {
            Some((paused, began)) if paused.contains(&id) && began.elapsed() < self.pause => {
                Err(Paused)
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs rounds of 250 ms, in which these voters respond unless they are paused. Returns for each
    /// round whether node 2 is paused.
    async fn rounds(
        quiet: &Quiet,
        voters: u64,
        lost: Instant,
        responding: &[u64],
        count: usize,
    ) -> String {
        let mut seen = String::new();
        for _ in 0..count {
            tokio::time::advance(Duration::from_millis(250)).await;
            let reached = responding.iter().filter(|id| quiet.check(**id).is_ok());
            reached.for_each(|id| quiet.responded(*id));
            quiet.judge((2..=voters).collect(), Some(lost));
            seen.push(if quiet.check(2).is_ok() { '.' } else { 'P' });
        }
        seen
    }

    fn leader(voters: u64) -> (Quiet, Instant) {
        let quiet = Quiet::new(Duration::from_secs(1), Duration::from_secs(2));
        quiet.judge((2..=voters).collect(), Some(Instant::now()));
        quiet.responded(2);
        (quiet, Instant::now())
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_that_makes_no_majority_is_paused_in_turns() {
        let (quiet, lost) = leader(5);
        assert_eq!(rounds(&quiet, 5, lost, &[2], 21).await, "...PPPPPPPP........PP");
        assert!(quiet.check(3).is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn a_voter_is_not_paused_for_a_stall_of_its_link() {
        let (quiet, lost) = leader(3);
        assert_eq!(rounds(&quiet, 3, lost, &[], 9).await, ".........");
        assert_eq!(rounds(&quiet, 3, lost, &[2], 4).await, "....");
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_ends_when_another_voter_completes_a_majority() {
        for (voters, expected) in [(4, "."), (5, "."), (6, "P"), (7, "P")] {
            let (quiet, lost) = leader(voters);
            assert_eq!(rounds(&quiet, voters, lost, &[2], 4).await, "...P");
            // Node 9 is a learner.
            assert_eq!(rounds(&quiet, voters, lost, &[9], 1).await, "P");
            assert_eq!(rounds(&quiet, voters, lost, &[3], 1).await, expected, "{voters} voters");
        }
    }
}
