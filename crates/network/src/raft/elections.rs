//! When this node stands for election, and how long it waits for votes. openraft's own timeouts are
//! fixed, and no election succeeds if a sync takes longer.
//!
//! A candidacy is only delayed, by a bounded time, and no vote is held back. A sick member may have the
//! only complete log.

use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

use openraft::raft::VoteRequest;
use parking_lot::Mutex;
use tenure_storage::{LogStore, TypeConfig};
use tokio::sync::watch;
use tokio::time::Instant;

use super::rivals::Rivals;

/// A sick node stands after this many election timeouts without a leader. Others take two at most.
const YIELD: u32 = 3;
/// The timeout doubles after each failed election, this often.
const MAX_DOUBLINGS: u64 = 3;
/// The syncs in a row that an election takes: of two votes, and of the winner's on both nodes.
const SYNCS: u32 = 4;
/// Maximum split votes in a row that cause no backoff.
const MAX_SPLITS: usize = 3;

#[derive(Debug)]
pub(crate) struct Elections {
    log: LogStore,
    /// The longest election timeout of the settings.
    timeout: Duration,
    state: Mutex<State>,
    rivals: Mutex<Rivals>,
    /// The node that last got a pre-vote from this one.
    candidate: watch::Sender<u64>,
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

impl Elections {
    pub(crate) fn new(log: LogStore, timeout: Duration) -> Self {
        let settled = log.reached().map_or(0, |reached| reached.term);
        Self {
            log,
            timeout,
            state: Mutex::new(State { settled, ..State::default() }),
            rivals: Mutex::new(Rivals::new(timeout)),
            candidate: watch::Sender::default(),
            transferred: Mutex::default(),
        }
    }

    pub(crate) fn set_yielding(&self, is_yielding: bool) {
        self.state.lock().is_yielding = is_yielding;
    }

    /// This leader hands over its term. If that fails, openraft stands again after one timeout, and the
    /// longest log would win back the leadership that this node wants to give up.
    pub(crate) fn transferring(&self, term: u64) {
        let mut transferred = self.transferred.lock();
        transferred.take_if(|(earlier, _)| *earlier < term);
        transferred.get_or_insert((term, Instant::now()));
    }

    /// This term has a leader.
    pub(super) fn settle(&self, term: u64) {
        let mut state = self.state.lock();
        *state = State { settled: term, is_yielding: state.is_yielding, ..State::default() };
    }

    /// Notes a pre-vote that this node grants. False if it must refuse, because it stands itself.
    pub(super) fn grant(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let grants = self.rivals.lock().grant(request);
        if grants {
            self.candidate.send_replace(request.vote.leader_id.voted_for);
        }
        grants
    }

    /// Whether this node stands, now that it has won the round of pre-votes that `began`.
    pub(super) fn stand(&self, own: &VoteRequest<TypeConfig>, began: Instant) -> bool {
        self.rivals.lock().stand(own, began)
    }

    /// Changes to the candidate of each pre-vote that this node grants.
    pub(crate) fn watch_candidate(&self) -> watch::Receiver<u64> {
        self.candidate.subscribe()
    }

    /// An error if this node makes way for a rival, in its round of pre-votes that `began`.
    pub(super) fn check_rivals(
        &self,
        own: &VoteRequest<TypeConfig>,
        began: Instant,
    ) -> io::Result<()> {
        if self.rivals.lock().go_first(own, began) {
            return Err(io::Error::other("this node makes way for another candidate"));
        }
        Ok(())
    }

    /// A voter has refused this node after `took`, because it has voted for another node in `term`.
    pub(super) fn split(&self, term: u64, took: Duration) {
        let splits = &mut self.state.lock().splits;
        if took < self.timeout / 2 && splits.len() < MAX_SPLITS {
            splits.insert(term);
        }
    }

    /// The election timeout for `term`, after the failed elections before it.
    fn grown(&self, state: &State, term: u64) -> Duration {
        self.timeout * (1 << term.saturating_sub(state.settled + 1).min(MAX_DOUBLINGS))
    }

    /// An error while this node should not stand for `term`. It has heard no leader for `silence`.
    pub(super) fn check_due(&self, term: u64, silence: Option<Duration>) -> io::Result<()> {
        let mut state = self.state.lock();
        if state.next.is_none_or(|(next, _)| next != term) {
            let grown = self.grown(&state, term);
            // Raft's own timeout resolves one failure, and a longer wait does not prevent a split.
            let slow = self.grown(&state, term.saturating_sub(state.splits.len() as u64));
            let backoff = (slow / 2).saturating_sub(self.timeout);
            let syncs = (self.log.sync_latency() * SYNCS).min((grown - self.timeout) * SYNCS);
            let delay = (backoff + syncs).mul_f64(rand::random_range(1.0..2.0));
            state.next = Some((term, Instant::now() + delay));
        }
        let yields = state.is_yielding && silence.is_some_and(|time| time < self.timeout * YIELD);
        let hands_over = self.transferred.lock().is_some_and(|(of, since)| {
            of >= state.settled && since.elapsed() < self.timeout * YIELD
        });
        // Raft asks again only after a whole timeout, which a short delay is not worth.
        let is_early = state.next.is_some_and(|(_, due)| Instant::now() + self.timeout / 4 < due);
        if yields || hands_over || is_early {
            Err(io::Error::other("this node delays its candidacy"))
        } else {
            Ok(())
        }
    }

    /// How long to wait for a vote. openraft counts a late one while the election is still running.
    pub(super) fn vote_timeout(&self, term: u64) -> Duration {
        self.grown(&self.state.lock(), term) * 2
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use tenure_storage::{Disk, SimulatedDisk};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(1);

    /// Whether a node stands at once after this many split votes, each refused after `took`.
    fn stands_at_once(splits: u64, took: Duration) -> bool {
        let disk = Disk::simulated(&SimulatedDisk::default());
        let storage = tenure_storage::open(&disk, Path::new("node"), 1, Some("test")).unwrap();
        let elections = Elections::new(storage.log.clone(), TIMEOUT);
        (1..=splits).for_each(|term| elections.split(term, took));
        elections.check_due(splits + 1, None).is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn prompt_split_votes_cause_no_backoff_until_they_are_too_many() {
        assert!(stands_at_once(3, TIMEOUT / 4));
        assert!(!stands_at_once(3, TIMEOUT), "slow voters need the longer timeout");
        assert!(!stands_at_once(6, TIMEOUT / 4));
    }
}
