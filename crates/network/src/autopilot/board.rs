//! What a node knows of the health of all members: its own measurements, their reports, and the last
//! verdict of a leader.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::health::{Condition, Finding, Health};
use tenure_storage::{Disk, LogStore, StateStore, Storage};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::broken_links::BrokenLinks;
use super::link::Link;
use super::probes::ProbeState;
use super::progress::{ApplyProgress, is_flush};
use super::splits::Splits;
use super::stalls::Stalls;
use crate::config::Config;
use crate::health::judge::{ROUNDS, SLOW_DISK};
use crate::health::probed::ProbedLinks;
use crate::health::space::Space;
use crate::health::{Details, Report, Verdict, explain, log_loss};
use crate::leader::formation::Formation;

/// An idle log is synced after this pause, so that a slow disk is known before a request meets it.
const PROBE_PAUSE: Duration = Duration::from_secs(2);

/// A wait for a safe stop ends after this many times [`Board::fresh_for`] without a majority. No
/// election takes that long, and a stop cannot make the outage worse.
const OUTAGE: u32 = 4;

#[derive(Debug)]
pub(crate) struct Board {
    id: u64,
    /// Time between two measurements, polls and verdicts.
    pub(super) round: Duration,
    /// An older report or verdict says nothing of the present.
    fresh_for: Duration,
    log: LogStore,
    state: StateStore,
    applying: Mutex<ApplyProgress>,
    pub(crate) disk: (Disk, PathBuf),
    own: Mutex<Report>,
    pub(super) links: Mutex<BTreeMap<u64, Link>>,
    broken_links: Mutex<BrokenLinks>,
    pub(crate) stalls: Stalls,
    /// Signals that the probes of any link have stopped passing.
    pub(super) probe_failures: watch::Sender<()>,
    pub(crate) splits: Splits,
    formation: Formation,
    /// When a read was last seen waiting for a slow disk.
    slow_read: Mutex<Option<Instant>>,
    /// Whether this node's reads were slow when it last resigned.
    resigned_with_slow_reads: AtomicBool,
    verdict: Mutex<(Verdict, Option<Instant>)>,
    /// The term of the last leader that has resigned for a delay, and when this node heard of it.
    resigned: Mutex<Option<(u64, Instant)>>,
    /// Why a leader has last resigned. None if this node has not heard of a resignation.
    last_resignation: Mutex<Option<Condition>>,
    /// The last decision of this node as the leader.
    pub(super) space: Mutex<Space>,
    /// The last index and the size of this node's snapshot.
    pub(super) snapshot: Mutex<(u64, u64)>,
    /// Notified when this node has judged.
    pub(super) published: Notify,
}

impl Board {
    pub(crate) fn new(storage: &Storage, disk: (Disk, PathBuf), config: &Config) -> Self {
        let damage = disk.0.known_damage(&disk.1);
        if let Some(reason) = &damage {
            tracing::error!(reason, "the data of this node is damaged: run `tenure doctor`");
        }
        let own = Report {
            free_bytes: u64::MAX,
            min_free_bytes: config.min_free_disk,
            is_damaged: damage.is_some(),
            voters: config.voters.map(Into::into),
            ..Report::default()
        };
        Self {
            id: storage.identity.node_id,
            round: config.election_max / ROUNDS,
            fresh_for: config.silent(),
            log: storage.log.clone(),
            state: storage.state.clone(),
            applying: Mutex::default(),
            disk,
            own: Mutex::new(own),
            links: Mutex::default(),
            broken_links: Mutex::default(),
            stalls: Stalls::new(config.election_max / 2),
            probe_failures: watch::Sender::default(),
            splits: Splits::new(config),
            formation: Formation::new(config),
            slow_read: Mutex::default(),
            resigned_with_slow_reads: AtomicBool::default(),
            verdict: Mutex::default(),
            resigned: Mutex::default(),
            last_resignation: Mutex::default(),
            space: Mutex::default(),
            snapshot: Mutex::default(),
            published: Notify::new(),
        }
    }

    /// Begins a round, after one whose timers were up to this `late`. A leader's entries wait for
    /// its link for the time `queueing`.
    pub(super) fn measure(&self, late: Duration, queueing: Duration, committed: u64) {
        self.applying.lock().note(committed, self.state.applied().index);
        if self.state.oldest_read() >= SLOW_DISK || self.tables_hang() {
            *self.slow_read.lock() = Some(Instant::now());
        }
        let verdict = self.verdict_within(self.election()).unwrap_or_default();
        let topology = verdict.topology(&self.all_details(), self.election());
        self.broken_links.lock().note(topology.broken_links());
        // A member that no result can pass counts as one whose network is too slow to serve.
        let blocked = if self.drops_large_packets() { self.election() } else { Duration::ZERO };
        self.log.probe(PROBE_PAUSE);
        let free = self.disk.0.free_bytes(&self.disk.1);
        let mut own = self.own.lock();
        let was_full = own.is_full();
        (own.scheduling, own.network) = (late, queueing.max(blocked));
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
        let sync = self.log.sync_latency().max(self.stall());
        let links = self.links.lock();
        let answering = links.values().filter(|link| link.report(self.fresh_for).is_some());
        let network = answering.filter_map(|link| link.excess(self.election()));
        let own = *self.own.lock();
        let network = network.min().unwrap_or_default().max(own.network);
        Report { sync, network, ..own }
    }

    /// How long all reads or apply have been stuck, if that is an election timeout or more. Shorter
    /// times cannot be compared between members, because followers read much less than a leader.
    fn stall(&self) -> Duration {
        let applied = self.state.applied().index;
        let applying = Some(self.applying.lock().stall(applied))
            .filter(|stall| !is_flush(*stall, self.log.sync_latency(), self.election()));
        let stall = applying.unwrap_or_default().max(self.state.read_stall());
        if stall < self.election() { Duration::ZERO } else { stall }
    }

    /// Whether reads or apply are stuck, and not because of the log.
    pub(super) fn tables_hang(&self) -> bool {
        !self.stall().is_zero() && self.log.sync_latency() < self.round
    }

    pub(super) fn has_slow_reads(&self) -> bool {
        self.slow_read.lock().is_some_and(|seen| seen.elapsed() < self.fresh_for)
    }

    /// Notes that this node resigns as the leader.
    pub(super) fn resign(&self) {
        self.resigned_with_slow_reads.store(self.has_slow_reads(), Ordering::Relaxed);
    }

    pub(crate) fn resigned_with_slow_reads(&self) -> bool {
        self.resigned_with_slow_reads.load(Ordering::Relaxed)
    }

    /// The other members whose reads were slow when they last resigned.
    pub(super) fn others_resigned_with_slow_reads(&self) -> BTreeSet<u64> {
        let links = self.links.lock();
        links.iter().filter(|(_, link)| link.resigned_with_slow_reads).map(|(id, _)| *id).collect()
    }

    pub(super) fn election(&self) -> Duration {
        self.round * ROUNDS
    }

    pub(crate) fn details(&self) -> Details {
        let record_bytes = self.state.record_bytes();
        let responds = |link: &Link| link.report(self.election()).is_some();
        let links = self.links.lock();
        let reaches = links.iter().filter(|(_, link)| responds(link)).map(|(id, _)| *id).collect();
        Details { reaches, record_bytes }
    }

    /// The details of this node, and of the members that have sent them lately.
    pub(super) fn all_details(&self) -> BTreeMap<u64, Details> {
        let own = (self.id, self.details());
        let links = self.links.lock();
        let fresh = links.iter().filter(|(_, link)| link.report(self.fresh_for).is_some());
        fresh.filter_map(|(id, link)| Some((*id, link.details.clone()?))).chain([own]).collect()
    }

    /// Whether large packets pass, for each member of which this node's probes have shown that.
    pub(crate) fn own_probes(&self) -> BTreeMap<u64, bool> {
        let links = self.links.lock();
        let fresh = links.iter().filter(|(_, link)| link.report(self.fresh_for).is_some());
        let known = fresh.filter(|(_, link)| !matches!(link.probes, ProbeState::Unknown { .. }));
        known.map(|(id, link)| (*id, link.probes == ProbeState::Passing)).collect()
    }

    /// The results of this node's probes, and of those that the members have reported lately.
    pub(super) fn probed_links(&self) -> ProbedLinks {
        let own = self.own_probes();
        let links = self.links.lock();
        let fresh = links.iter().filter(|(_, link)| link.report(self.fresh_for).is_some());
        let all = fresh.map(|(id, link)| (*id, &link.probed)).chain([(self.id, &own)]);
        let each =
            all.flat_map(|(from, probed)| probed.iter().map(move |(to, it)| ((from, *to), *it)));
        ProbedLinks(each.collect())
    }

    /// Whether large packets fail between this node and the majority, and pass between others.
    fn drops_large_packets(&self) -> bool {
        let voters = self.verdict.lock().0.voter_ids();
        let reaches = self.details().reaches;
        self.probed_links().single_out(self.id, &voters, |id| reaches.contains(&id))
    }

    pub(super) fn leader_reaches(&self, id: u64) -> bool {
        let member = self.verdict_within(self.election()).and_then(|mut it| it.members.remove(&id));
        member.is_some_and(|member| member.observed.silence < self.election())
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

    /// Keeps a verdict, unless there is one of a later leader.
    pub(crate) fn hear(&self, verdict: Verdict) {
        let mut last = self.verdict.lock();
        if verdict.term >= last.0.term {
            if verdict.leader != self.id && verdict.has_resigned(self.round) {
                let mut resigned = self.resigned.lock();
                resigned.take_if(|(term, _)| *term < verdict.term);
                resigned.get_or_insert((verdict.term, Instant::now()));
            }
            if let Some(condition) = verdict.resignation(self.round) {
                *self.last_resignation.lock() = Some(condition);
            }
            *last = (verdict, Some(Instant::now()));
        }
    }

    /// Whether an earlier leader has resigned in the last minute, for its network or an unknown reason.
    pub(super) fn has_moved_for_network(&self) -> bool {
        let has_moved = self.verdict.lock().0.has_moved(self.round);
        has_moved && self.last_resignation.lock().is_none_or(|why| why == Condition::SlowNetwork)
    }

    /// Whether this node takes no appends from the leader of this term.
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
        self.has_heard_other_leader(self.election())
    }

    /// As [`Board::hears_other_leader`], by a verdict of at most this age.
    pub(crate) fn has_heard_other_leader(&self, age: Duration) -> bool {
        let verdict = self.verdict_within(age);
        verdict.is_some_and(|verdict| verdict.leader != self.id && verdict.has_quorum())
    }

    pub(super) fn should_yield(&self) -> bool {
        self.verdict.lock().0.should_yield(self.id)
    }

    /// Returns once this node can be stopped without an outage. The error is the reason why it
    /// still cannot after `wait`.
    pub(crate) async fn wait_until_safe_to_stop(&self, wait: Duration) -> Result<(), String> {
        let (began, max_age) = (Instant::now(), self.round * 2);
        // A member that had stopped just before the call counts as responding for this long.
        sleep(self.election() + max_age).await;
        let mut had_quorum = began;
        loop {
            let verdict = self.verdict_within(max_age).filter(Verdict::has_quorum);
            let checked = verdict.map_or_else(
                || Err("this node knows no leader with a quorum".to_owned()),
                |verdict| {
                    had_quorum = Instant::now();
                    if self.log.last_loss().is_some_and(|loss| loss.obstacle.is_some()) {
                        return Err("this node has not saved its lost log yet".to_owned());
                    }
                    verdict.check_stop(self.id, &self.all_details(), self.election())
                },
            );
            let is_outage = had_quorum.elapsed() >= self.fresh_for * OUTAGE;
            if checked.is_ok() || began.elapsed() >= wait || is_outage {
                return checked;
            }
            sleep(self.round).await;
        }
    }

    /// Gives a leader that was just elected the time for its first verdict.
    pub(crate) async fn wait_for_verdict(&self) {
        let published = self.published.notified();
        if self.verdict_within(self.fresh_for).is_none() {
            drop(timeout(self.round * 2, published).await);
        }
    }

    /// The findings that need no verdict.
    pub(crate) fn causes(&self) -> Vec<Finding> {
        explain::causes(self.splits.findings(), self.formation.refusal(&self.state))
    }

    /// The problems of this node that do not make the cluster degraded.
    pub(crate) fn warnings(&self) -> Vec<Finding> {
        Vec::from_iter(self.log.last_loss().and_then(|loss| log_loss::warning(self.id, loss)))
    }

    /// None without a leader.
    pub(crate) fn health(&self) -> Option<Health> {
        let verdict = self.verdict_within(self.fresh_for)?;
        let mut health = verdict.explain(&self.probed_links());
        verdict.add_causes(&mut health, self.causes());
        health.findings.extend(self.broken_links.lock().findings(self.fresh_for));
        Some(health)
    }
}
