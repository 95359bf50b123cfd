//! The leader's part of early answers. `router::early` has the voter's, and
//! `docs/internals/early-answers.md` the argument.
//!
//! - The leader *offers* an entry to a voter if that voter's acknowledgement would commit it:
//!   the entry is of the leader's term, and the voter and those that have synced it are a quorum of
//!   the latest members in the log. The voter is recorded as seen, as for an acknowledgement.
//! - A read index is at least the last entry that was offered. A voter may have answered by it.
//! - Only voters whose region differs from the leader's get offers, and only for commands that write
//!   to the log. There is none for an operator's command, for an acquire that continues to wait, or
//!   for a batch in which some command needs no log entry.

use std::collections::BTreeSet;
use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;
use openraft::vote::leader_id_std::CommittedLeaderId;
use openraft::{EntryPayload, RaftMetrics, ServerState};
use parking_lot::Mutex;
use tenure_api::frame::Position;
use tenure_state_machine::Entry;
use tenure_storage::{LogId, LogStore, Raft, SeenVoters, TypeConfig};

use crate::request::offer_recipient::OfferRecipient;

/// Makes the offers of this node while it leads.
#[derive(Debug)]
pub(crate) struct Offers {
    raft: Raft,
    log: LogStore,
    seen: Arc<SeenVoters>,
    /// The last entry that was offered. A restart may forget it: the node then leads only in a later
    /// term, whose first entry covers it.
    last: Mutex<Option<LogId>>,
}

/// An entry that was given to Raft, and the nodes that want an offer of it.
#[derive(Debug)]
pub(crate) struct Wanted {
    pub(crate) entry: Arc<Entry>,
    /// The term that the proposal is bound to.
    pub(crate) term: u64,
    /// The entry is not before this index. Raft tells its index only with the answers.
    pub(crate) from: u64,
    /// Each with the first slot of its request.
    pub(crate) recipients: Vec<(u32, Arc<dyn OfferRecipient>)>,
}

impl Offers {
    pub(crate) fn new(raft: Raft, log: LogStore, seen: Arc<SeenVoters>) -> Self {
        Self { raft, log, seen, last: Mutex::default() }
    }

    /// The index that the next entry gets, or an earlier one.
    pub(crate) fn next_index(&self) -> u64 {
        self.log.bounds().1 + 1
    }

    /// The last entry that was offered.
    pub(crate) fn last(&self) -> Option<LogId> {
        *self.last.lock()
    }

    /// Offers an entry to each node once its acknowledgement would commit it. Returns when all have
    /// their offer, or when this node no longer leads in the entry's term.
    pub(crate) async fn make(&self, mut wanted: Wanted) {
        let (mut metrics, mut found) = (self.raft.metrics(), None);
        loop {
            found = found.or_else(|| self.find(&mut wanted));
            let Some(voters) = self.voters(&metrics.borrow_watched(), wanted.term, found) else {
                return;
            };
            if let Some(id) = found.filter(|_| !voters.is_empty()) {
                self.note(id);
                let (term, index) = (wanted.term, id.index);
                let due =
                    wanted.recipients.extract_if(.., |(_, to)| voters.contains(&to.node_id()));
                due.for_each(|(slot, to)| to.offer(Position { term, index, slot }));
            }
            if wanted.recipients.is_empty() || metrics.changed().await.is_err() {
                return;
            }
        }
    }

    /// The id of the entry, once it is in the log. Two entries can be equal, so its address counts.
    fn find(&self, wanted: &mut Wanted) -> Option<LogId> {
        let appended = self.log.read(wanted.from, u64::MAX).ok()?;
        appended.into_iter().find_map(|entry| {
            wanted.from = entry.log_id.index + 1;
            let EntryPayload::Normal(it) = &entry.payload else { return None };
            Arc::ptr_eq(it, &wanted.entry).then_some(entry.log_id)
        })
    }

    /// The voters that may get an offer of an entry. None if this node does not lead in `term`.
    fn voters(
        &self,
        now: &RaftMetrics<TypeConfig>,
        term: u64,
        entry: Option<LogId>,
    ) -> Option<Vec<u64>> {
        if now.state != ServerState::Leader || now.current_term != term {
            return None;
        }
        let Some(entry) = entry else { return Some(Vec::new()) };
        // The leader is among these, with what it has synced itself.
        let matched = now.replication.iter().flatten();
        let synced: BTreeSet<u64> =
            matched.filter(|(_, last)| **last >= Some(entry)).map(|(id, _)| *id).collect();
        let members = now.membership_config.membership();
        let completes = |voter: &u64| completes_quorum(members.get_joint_config(), &synced, *voter);
        let is_seen = |voter: &u64| self.seen.reached(*voter).is_some();
        Some(members.voter_ids().filter(completes).filter(is_seen).collect())
    }

    /// Records an offer before it leaves, so that later reads wait for its entry.
    fn note(&self, offered: LogId) {
        let mut last = self.last.lock();
        *last = last.max(Some(offered));
    }
}

/// Whether `voter` and those that have `synced` are a majority of each configuration.
fn completes_quorum(configurations: &[BTreeSet<u64>], synced: &BTreeSet<u64>, voter: u64) -> bool {
    configurations.iter().all(|voters| {
        2 * voters.iter().filter(|id| **id == voter || synced.contains(id)).count() > voters.len()
    })
}

/// The index that a read waits for, from Raft's and from the last offer before the read. An offer
/// of an earlier term is covered by Raft's, or was never taken.
pub(crate) fn read_index(term: u64, of_raft: u64, offered: Option<LogId>) -> u64 {
    let offered = offered.filter(|id| *id.committed_leader_id() == CommittedLeaderId::new(term));
    of_raft.max(offered.map_or(0, |id| id.index))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_completes_a_quorum_of_every_configuration() {
        let completing = |configurations: &[&[u64]], synced: &[u64]| -> Vec<u64> {
            let set = |ids: &[u64]| ids.iter().copied().collect::<BTreeSet<_>>();
            let configurations: Vec<_> = configurations.iter().map(|ids| set(ids)).collect();
            (1..=5).filter(|id| completes_quorum(&configurations, &set(synced), *id)).collect()
        };
        assert_eq!(completing(&[&[1, 2, 3]], &[]), [0_u64; 0]);
        assert_eq!(completing(&[&[1, 2, 3]], &[1]), [2, 3]);
        assert_eq!(completing(&[&[1, 2, 3, 4, 5]], &[1]), [0_u64; 0]);
        assert_eq!(completing(&[&[1, 2, 3, 4, 5]], &[1, 2]), [3, 4, 5]);
        assert_eq!(completing(&[&[1, 2, 3], &[1, 3, 4]], &[1]), [3]);
        assert_eq!(completing(&[&[1, 2, 3], &[1, 2, 3, 4]], &[1]), [0_u64; 0]);
    }

    #[test]
    fn a_read_waits_only_for_offers_of_its_term() {
        let offered = |term, index| Some(LogId::new(CommittedLeaderId::new(term), index));
        let offers = [None, offered(5, 6), offered(5, 9), offered(4, 9)];
        assert_eq!(offers.map(|offered| read_index(5, 7, offered)), [7, 7, 9, 7]);
    }
}
