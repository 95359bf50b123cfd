//! When this node stands for election, and how long it waits for votes. openraft's own timeouts are
//! fixed, and no election succeeds if a sync takes longer.
//!
//! A candidacy is only delayed, by a bounded time, and no vote is held back. An unhealthy member may
//! have the only complete log.

use std::collections::BTreeSet;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// An unhealthy node stands after this many election timeouts without a leader. Others take two at most.
const YIELD: u32 = 3;
/// The timeout doubles after each failed election, this often.
const MAX_DOUBLINGS: u64 = 3;
/// The syncs in a row that an election takes: of two votes, and of the winner's on both nodes.
const SYNCS: u32 = 4;
/// Maximum split votes in a row that cause no backoff.
const MAX_SPLITS: usize = 3;

/// Why this node does not stand yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Delay {
    #[error("this node is unhealthy, and lets the others stand first")]
    Yielding,
    #[error("this node has handed over its term, and lets the others stand first")]
    HoldingOff,
    #[error("this node backs off after failed elections")]
    BackingOff,
}

#[derive(Debug)]
pub(crate) struct Candidacy {
    /// The longest election timeout of the settings.
    timeout: Duration,
    state: Mutex<State>,
    /// The last term in which this node has begun a transfer as the leader, and when.
    transferred: Mutex<Option<(u64, Instant)>>,
}

#[derive(Debug, Default)]
struct State {
    is_yielding: bool,
    /// The last term that had a leader, or the one in which this node has started.
    settled: u64,
    /// The term for which this node wants to stand, and from when on it may.
    next: Option<(u64, Instant)>,
    /// The terms since `settled` in which a voter has promptly refused this node for a rival.
    splits: BTreeSet<u64>,
}

impl Candidacy {
    /// `settled` is the term in which this node starts.
    pub(super) fn new(timeout: Duration, settled: u64) -> Self {
        let state = Mutex::new(State { settled, ..State::default() });
        Self { timeout, state, transferred: Mutex::default() }
    }

    pub(crate) fn set_yielding(&self, is_yielding: bool) {
        self.state.lock().is_yielding = is_yielding;
    }

    /// This leader hands over its term. If that fails, openraft stands again after one timeout, and the
    /// longest log would win back the leadership that this node wants to give up.
    pub(super) fn transferring(&self, term: u64) {
        let mut transferred = self.transferred.lock();
        transferred.take_if(|(earlier, _)| *earlier < term);
        transferred.get_or_insert((term, Instant::now()));
    }

    /// This term has a leader.
    pub(crate) fn settle(&self, term: u64) {
        let mut state = self.state.lock();
        *state = State { settled: term, is_yielding: state.is_yielding, ..State::default() };
    }

    /// A voter has refused this node after `took`, because it has voted for another node in `term`.
    pub(crate) fn split(&self, term: u64, took: Duration) {
        let splits = &mut self.state.lock().splits;
        if took < self.timeout / 2 && splits.len() < MAX_SPLITS {
            splits.insert(term);
        }
    }

    /// The election timeout for `term`, after the failed elections before it.
    fn grown(&self, state: &State, term: u64) -> Duration {
        self.timeout * (1 << term.saturating_sub(state.settled + 1).min(MAX_DOUBLINGS))
    }

    /// Whether this node may stand for `term`. It has heard no leader for `silence`, and its log takes
    /// `sync` to sync.
    pub(crate) fn check_due(
        &self,
        term: u64,
        silence: Option<Duration>,
        sync: Duration,
    ) -> Result<(), Delay> {
        let mut state = self.state.lock();
        if state.next.is_none_or(|(next, _)| next != term) {
            let grown = self.grown(&state, term);
            // Raft's own timeout resolves one failure, and a longer wait does not prevent a split.
            let slow = self.grown(&state, term.saturating_sub(state.splits.len() as u64));
            let backoff = (slow / 2).saturating_sub(self.timeout);
            let syncs = (sync * SYNCS).min((grown - self.timeout) * SYNCS);
            let delay = (backoff + syncs).mul_f64(rand::random_range(1.0..2.0));
            state.next = Some((term, Instant::now() + delay));
        }
        let yields = state.is_yielding && silence.is_some_and(|time| time < self.timeout * YIELD);
        let hands_over = self.transferred.lock().is_some_and(|(of, since)| {
            of >= state.settled && since.elapsed() < self.timeout * YIELD
        });
        // Raft asks again only after a whole timeout, which a short delay is not worth.
        let is_early = state.next.is_some_and(|(_, due)| Instant::now() + self.timeout / 4 < due);
        match (yields, hands_over, is_early) {
            (true, ..) => Err(Delay::Yielding),
            (_, true, _) => Err(Delay::HoldingOff),
            (.., true) => Err(Delay::BackingOff),
            (false, false, false) => Ok(()),
        }
    }

    /// How long to wait for a vote. openraft counts a late one while the election is still running.
    pub(crate) fn vote_timeout(&self, term: u64) -> Duration {
        self.grown(&self.state.lock(), term) * 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Whether a node stands at once after this many split votes, each refused after `took`.
    fn stands_at_once(splits: u64, took: Duration) -> bool {
        let candidacy = Candidacy::new(TIMEOUT, 0);
        (1..=splits).for_each(|term| candidacy.split(term, took));
        candidacy.check_due(splits + 1, None, Duration::ZERO).is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn prompt_split_votes_cause_no_backoff_until_they_are_too_many() {
        assert!(stands_at_once(3, TIMEOUT / 4));
        assert!(!stands_at_once(3, TIMEOUT), "slow voters need the longer timeout");
        assert!(!stands_at_once(6, TIMEOUT / 4));
    }

    #[tokio::test(start_paused = true)]
    async fn each_delay_has_its_reason_and_an_end() {
        let candidacy = Candidacy::new(TIMEOUT, 4);
        let check = |term, silence| candidacy.check_due(term, Some(silence), Duration::ZERO);
        candidacy.set_yielding(true);
        assert_eq!((check(5, TIMEOUT), check(5, TIMEOUT * YIELD)), (Err(Delay::Yielding), Ok(())));
        candidacy.set_yielding(false);
        candidacy.transferring(4);
        assert_eq!(check(5, TIMEOUT), Err(Delay::HoldingOff));
        tokio::time::advance(TIMEOUT * YIELD).await;
        assert_eq!((check(5, TIMEOUT), check(8, TIMEOUT)), (Ok(()), Err(Delay::BackingOff)));
        tokio::time::advance(TIMEOUT * 6).await;
        assert_eq!(check(8, TIMEOUT), Ok(()));
    }
}
