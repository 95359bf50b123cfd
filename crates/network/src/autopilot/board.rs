//! What a node knows of the health of all members: its own measurements, their reports, and the last
//! verdict of a leader.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::health::Health;
use tenure_storage::{Disk, LogStore, Storage};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::link::Link;
use crate::config::{Config, Policy};
use crate::health::judge::ROUNDS;
use crate::health::{Report, Verdict};

/// An idle log is synced after this pause, so that a slow disk is known before a request meets it.
const PROBE_PAUSE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Board {
    id: u64,
    /// Time between two measurements, polls and verdicts.
    pub(super) round: Duration,
    /// An older report or verdict says nothing of the present.
    fresh_for: Duration,
    log: LogStore,
    disk: (Disk, PathBuf),
    own: Mutex<Report>,
    pub(super) links: Mutex<BTreeMap<u64, Link>>,
    verdict: Mutex<(Verdict, Option<Instant>)>,
    /// The term of the last leader that has resigned for a delay, and when this node heard of it.
    resigned: Mutex<Option<(u64, Instant)>>,
    /// Notified when this node has judged.
    pub(super) published: Notify,
}

impl Board {
    pub(crate) fn new(
        storage: &Storage,
        disk: (Disk, PathBuf),
        config: &Config,
        policy: &Policy,
    ) -> Self {
        let damage = disk.0.known_damage(&disk.1);
        if let Some(reason) = &damage {
            tracing::error!(reason, "the data of this node is damaged: run `tenure doctor`");
        }
        let own = Report {
            free_bytes: u64::MAX,
            min_free_bytes: config.min_free_disk,
            is_damaged: damage.is_some(),
            voters: policy.voters.map(Into::into),
            ..Report::default()
        };
        Self {
            id: storage.identity.node_id,
            round: config.election_max / ROUNDS,
            fresh_for: config.silent(),
            log: storage.log.clone(),
            disk,
            own: Mutex::new(own),
            links: Mutex::default(),
            verdict: Mutex::default(),
            resigned: Mutex::default(),
            published: Notify::new(),
        }
    }

    /// Begins a round, after one whose timers were up to this `late`. A leader's entries wait for
    /// its link for the time `queueing`.
    pub(super) fn measure(&self, late: Duration, queueing: Duration) {
        self.log.probe(PROBE_PAUSE);
        let free = self.disk.0.free_bytes(&self.disk.1);
        let mut own = self.own.lock();
        let was_full = own.is_full();
        (own.scheduling, own.network) = (late, queueing);
        match free {
            Ok(free) => own.free_bytes = free,
            Err(error) => tracing::warn!(%error, "the free disk space could not be read"),
        }
        if own.is_full() != was_full {
            let (free, min_free, is_full) = (own.free_bytes, own.min_free_bytes, !was_full);
            tracing::warn!(free, min_free, is_full, "free disk space");
        }
    }

    /// This node's report. Does not touch the disk, so it also works while that hangs.
    pub(crate) fn report(&self) -> Report {
        let links = self.links.lock();
        let answering = links.values().filter(|link| link.report(self.fresh_for).is_some());
        let network = answering.filter_map(|link| link.excess(self.round * ROUNDS));
        let own = *self.own.lock();
        let network = network.min().unwrap_or_default().max(own.network);
        Report { sync: self.log.sync_latency(), network, ..own }
    }

    pub(super) fn report_of(&self, id: u64) -> Option<Report> {
        if id == self.id {
            return Some(self.report());
        }
        self.links.lock().get(&id)?.report(self.fresh_for)
    }

    pub(super) fn report_age(&self, id: u64) -> Option<Duration> {
        self.links.lock().get(&id)?.report_age()
    }

    pub(super) fn is_older_build(&self, id: u64) -> bool {
        self.links.lock().get(&id).is_some_and(|link| link.is_older_build)
    }

    /// Keeps a verdict, unless there is one of a later leader.
    pub(crate) fn hear(&self, verdict: Verdict) {
        let mut last = self.verdict.lock();
        if verdict.term >= last.0.term {
            if verdict.leader != self.id && verdict.has_resigned(self.round) {
                let mut resigned = self.resigned.lock();
                resigned.take_if(|(term, _)| *term < verdict.term);
                resigned.get_or_insert((verdict.term, Instant::now()));
            }
            *last = (verdict, Some(Instant::now()));
        }
    }

    /// HE6: whether this node takes no appends from the leader of this term.
    pub(crate) fn is_dismissed(&self, term: u64) -> bool {
        let resigned = self.resigned.lock().filter(|(of, _)| *of == term);
        resigned.is_some_and(|(_, heard)| (self.round..self.fresh_for).contains(&heard.elapsed()))
    }

    /// Whether a poll of any member was slow lately.
    pub(super) fn suspects_network(&self) -> bool {
        self.links.lock().values().any(|link| link.has_stalled_within(self.fresh_for))
    }

    pub(super) fn publish(&self, verdict: Verdict) {
        self.hear(verdict);
        self.published.notify_waiters();
    }

    /// However old it is.
    pub(crate) fn last_verdict(&self) -> Verdict {
        self.verdict.lock().0.clone()
    }

    fn verdict_within(&self, age: Duration) -> Option<Verdict> {
        let (verdict, at) = &*self.verdict.lock();
        (at.as_ref()?.elapsed() < age).then(|| verdict.clone())
    }

    /// The verdict, while this node is the one that judges.
    pub(super) fn own_verdict(&self) -> Option<Verdict> {
        self.verdict_within(self.round * 2).filter(|verdict| verdict.leader == self.id)
    }

    /// Whether another node leads, and has a majority by its own recent word.
    pub(crate) fn hears_other_leader(&self) -> bool {
        let verdict = self.verdict_within(self.round * ROUNDS);
        verdict.is_some_and(|verdict| verdict.leader != self.id && verdict.has_quorum())
    }

    pub(super) fn should_yield(&self) -> bool {
        self.verdict.lock().0.should_yield(self.id)
    }

    /// None without a leader, and under one of an older build.
    pub(crate) fn health(&self) -> Option<Health> {
        self.verdict_within(self.fresh_for).map(|verdict| verdict.explain())
    }
}
