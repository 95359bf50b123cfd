//! Whether this node refuses commands for lack of space, and which leases have expired meanwhile.
//!
//! Cluster time runs on while the disk is full, because expiry frees space. But heartbeats and completes
//! are refused. So when space returns, the holders get a head start over their duplicates. Only memory
//! has this, so a new leader knows it only if its own disk was full, too.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_state_machine::time;
use tenure_storage::StateStore;

use crate::request::budget::overloaded;
use crate::time::cluster_time::LeaderTime;

/// In milliseconds of cluster time. Clients resend a refused complete several times within it.
const HEAD_START_MS: u64 = 5000;

#[derive(Debug)]
pub(crate) struct FullDisk {
    is_full: AtomicBool,
    /// None if holders get no head start.
    periods: Option<Mutex<Vec<Period>>>,
    state: StateStore,
    time: Arc<LeaderTime>,
}

/// The cluster times at which the disk was full.
#[derive(Debug, Clone, Copy)]
struct Period {
    began_ms: u64,
    ended_ms: Option<u64>,
}

impl Period {
    fn matters_at(&self, now_ms: u64) -> bool {
        self.ended_ms.is_none_or(|ms| !time::has_passed(time::after(ms, HEAD_START_MS), now_ms))
    }

    fn contains(&self, ms: u64) -> bool {
        self.began_ms < ms && self.ended_ms.is_none_or(|ended_ms| ms <= ended_ms)
    }
}

impl FullDisk {
    pub(crate) fn new(state: &StateStore, time: &Arc<LeaderTime>, delays_takeovers: bool) -> Self {
        Self {
            is_full: AtomicBool::new(false),
            periods: delays_takeovers.then(Mutex::default),
            state: state.clone(),
            time: Arc::clone(time),
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    /// Only one task may call this.
    pub(crate) fn set(&self, is_full: bool) {
        if let Some(periods) = self.periods.as_ref().filter(|_| is_full != self.is_full()) {
            let applied = self.state.applied();
            let estimate = self.time.estimate_of(applied.term);
            let now_ms = estimate.map_or(applied.clock_ms, |it| it.ms - it.excess_ms);
            let mut periods = periods.lock();
            periods.retain(|period| period.matters_at(now_ms));
            match periods.last_mut() {
                Some(last) if !is_full => last.ended_ms = Some(now_ms),
                _ => periods.push(Period { began_ms: now_ms, ended_ms: None }),
            }
        }
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// The refusal of a takeover, if the lease has expired while the disk was full.
    pub(super) fn refuse_takeover(&self, lease_until_ms: u64, now_ms: u64) -> Option<Refusal> {
        let periods = self.periods.as_ref()?.lock();
        let period =
            periods.iter().find(|it| it.contains(lease_until_ms) && it.matters_at(now_ms))?;
        Some(match period.ended_ms {
            None => Refusal::StorageFull,
            Some(_) => overloaded(
                "the lease expired while the disk was full, so its holder has 5 seconds to complete",
            ),
        })
    }
}
