//! The parts with which a leader responds to requests.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_scheduler::FreshTokens;
use tokio::sync::Notify;

use super::gate::Gate;
use super::load::Loader;
use super::propose::Proposer;
use super::rates::Rates;
use super::read_index::ReadIndex;
use super::waiters::Waiters;

/// Each node has one, and uses it while it leads. A follower needs only the [`Gate`], the [`Loader`]
/// and the [`Waiters`], which the router has, too.
#[derive(Debug)]
pub(crate) struct LeaderService {
    pub(super) gate: Arc<Gate>,
    pub(super) loader: Loader,
    pub(super) rates: Rates,
    pub(super) read_index: ReadIndex,
    pub(super) proposer: Proposer,
    pub(super) waiters: Arc<Waiters>,
    /// Outside the scheduler's lock, for which apply must not wait.
    pub(super) fresh_tokens: Arc<Mutex<FreshTokens>>,
    /// Notified when a quota is set, so that it begins to count.
    pub(super) quota_set: Notify,
}

impl LeaderService {
    pub(crate) fn new(
        gate: Arc<Gate>,
        read_index: ReadIndex,
        proposer: Proposer,
        waiters: Arc<Waiters>,
        fresh_tokens: Arc<Mutex<FreshTokens>>,
    ) -> Self {
        Self {
            loader: Loader::new(Arc::clone(&gate)),
            gate,
            rates: Rates::default(),
            read_index,
            proposer,
            waiters,
            fresh_tokens,
            quota_set: Notify::new(),
        }
    }

    /// Returns when this leader has committed a change of a quota.
    pub(crate) async fn quota_changed(&self) {
        self.quota_set.notified().await;
    }
}
