//! The parts with which a leader responds to requests.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_scheduler::FreshTokens;
use tenure_storage::StateStore;
use tokio::sync::Notify;

use super::gate::Gate;
use super::propose::Proposer;
use super::rates::Rates;
use super::read_index::ReadIndex;
use super::schedule::Schedule;
use super::waiters::Waiters;
use crate::time::cluster_time::LeaderTime;

/// Each node has one, and uses it while it leads.
#[derive(Debug)]
pub(crate) struct LeaderService {
    pub(crate) state: StateStore,
    pub(crate) time: Arc<LeaderTime>,
    pub(crate) gate: Arc<Gate>,
    pub(crate) rates: Rates,
    pub(crate) read_index: ReadIndex,
    pub(crate) schedule: Arc<Schedule>,
    pub(crate) proposer: Proposer,
    pub(crate) waiters: Arc<Waiters>,
    /// Outside the scheduler's lock, for which apply must not wait.
    pub(crate) fresh_tokens: Arc<Mutex<FreshTokens>>,
    /// Notified when a quota is set, so that it begins to count.
    pub(crate) quota_set: Notify,
}
