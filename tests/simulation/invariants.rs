//! The invariants of the nodes, checked after each step.
//!
//! - **One leader.** A term has one leader (Raft, 5.2).
//! - **Same log.** All nodes apply the same entry at the same index (Raft, 5.4).
//! - **State follows log.** A node's state is the result of its applied log: clock, term and every
//!   record. It is compared with the pure state machine, which applies the same log.
//! - **Monotonic progress.** Applied index and cluster clock of a running node never go back.
//! - **Clock speed.** From any committed stamp on, cluster time moves no faster than the fastest
//!   clock. This holds for the current time of every leader that can still commit, too.
//! - **Committed answer.** The log id in every answer is that of a committed entry.
//! - **No early steal.** No lease is stolen before it has run out in real time, measured by the
//!   fastest clock, unless it was abandoned.
//!
//! *One action* and *one result* are in `holders`.
//!
//! - **Bound holds.** No leader that can still commit is ahead of the bound of any node.
//! - **Fresh replay.** A node with a bound has applied everything that was committed longer ago than
//!   a tick counts.
//! - **Applied is committed.** What any node has applied is committed: a quorum of the voters has
//!   synced it, or a later entry, in that entry's term (Raft, 5.4.2).
//!
//! Two more are checked at the end, for each answer:
//!
//! - **Fresh read.** A read sees every entry that any node had applied when it was sent, and a
//!   command comes after them. Listings and local replays may be older.
//! - **Right slot.** The slot that an answer names holds its command, and the pure state machine has
//!   given the same answer there.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use openraft::entry::RaftEntry as _;
use openraft::{EntryPayload, RaftLogReader as _};
use tenure_checkers::floors::Seen;
use tenure_checkers::history::{Event, Op, Outcome};
use tenure_state_machine::{
    Answers, Command, Counters, MemoryStore, Name, Record, Store as _, apply,
};
use tenure_storage::{Applied, LogEntry, StateStore};

use crate::clock::{BLACKOUT, LeaderTime, birth_ms};
use crate::machine::{Bound, Machine, Running, Status};

mod answers;
mod commands;
mod disks;

pub(crate) use answers::Exchange;
pub(crate) use commands::Logged;
use disks::Disks;

/// Records of each node that are checked in one step.
const LOOKED_AT: usize = 4;
/// Largest rounding error of a duration, in milliseconds.
const ROUNDING_MS: u64 = 5;
/// The margin of a node's bound, in milliseconds. It is there for blackouts only.
const MARGIN_MS: u64 = 1000;

/// The versions of a record, each with the index of the entry that wrote it.
type Versions = Vec<(u64, Option<Arc<Record>>)>;

/// Checks all nodes against each other.
pub(crate) struct Checker {
    /// Seconds that the fastest clock counts in one real second.
    fastest: f64,
    /// The longest time that a tick counts, measured by the slowest clock.
    fresh: Duration,
    /// The committed log.
    log: Vec<LogEntry>,
    /// When each of its entries was first seen as applied.
    seen_at: Vec<Duration>,
    /// The cluster clock after each entry.
    clocks: Vec<u64>,
    /// The answers to each entry.
    answers: Vec<Answers>,
    disks: Disks,
    /// The node that was the first to apply the last entry.
    first_to_apply: u64,
    /// Set for the step in which there was one.
    pub(crate) early: Option<EarlyCommit>,
    counters: Counters,
    store: MemoryStore,
    names: Vec<Name>,
    versions: BTreeMap<Name, Versions>,
    leaders: BTreeMap<u64, u64>,
    /// The upper bound of cluster time at the start of the run. Each stamp, moved back to the
    /// start by the fastest clock, can lower it.
    start_ms: f64,
    /// Cluster time of each term's leader: at first, and whenever it has stood still.
    leader_times: BTreeMap<u64, Vec<LeaderTime>>,
    /// The last known term of each node.
    terms: BTreeMap<u64, u64>,
    last_seen: BTreeMap<u64, LastSeen>,
    /// New leaders, for the trace.
    pub(crate) new_leaders: Vec<String>,
    pub(crate) seen: Seen,
    pub(crate) wrong: Vec<String>,
}

/// A follower has applied an entry, and its leader does not know yet that it is committed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct EarlyCommit {
    pub(crate) leader: u64,
    pub(crate) follower: u64,
}

/// What was last seen of a running node.
#[derive(Default)]
struct LastSeen {
    /// The log is compared up to this index, exclusive.
    compared: u64,
    applied: Applied,
    /// The last record that was checked, as an index into `names`.
    next: usize,
    built: u64,
    installed: u64,
}

impl Checker {
    /// For a cluster that begins with `first` nodes. Clocks are wrong by `drift` at most, as a
    /// fraction. A tick counts for the time `local_replay`.
    pub(crate) fn new(drift: f64, first: u64, local_replay: Duration) -> Self {
        Self {
            fastest: 1.0 + drift,
            fresh: local_replay.div_f64(1.0 - drift),
            seen_at: Vec::new(),
            start_ms: birth_ms(first) as f64,
            leader_times: BTreeMap::new(),
            terms: BTreeMap::new(),
            log: Vec::new(),
            clocks: Vec::new(),
            answers: Vec::new(),
            disks: Disks::default(),
            first_to_apply: 0,
            early: None,
            counters: Counters::default(),
            store: MemoryStore::default(),
            names: Vec::new(),
            versions: BTreeMap::new(),
            leaders: BTreeMap::new(),
            last_seen: BTreeMap::new(),
            new_leaders: Vec::new(),
            seen: Seen::default(),
            wrong: Vec::new(),
        }
    }

    /// The node has ended. After a restart, its applied index may be lower.
    pub(crate) fn ended(&mut self, id: u64) {
        self.last_seen.remove(&id);
    }

    /// The disk of the node is wiped, or put back to an earlier copy.
    pub(crate) fn disk_replaced(&mut self, id: u64) {
        self.disks.replaced(id);
    }

    /// The number of committed entries that were seen.
    pub(crate) fn committed(&self) -> usize {
        self.log.len()
    }

    /// Checks every running node.
    pub(crate) fn step(&mut self, machines: &BTreeMap<u64, Arc<Machine>>, elapsed: Duration) {
        let (mut leaders, mut bounds) = (Vec::new(), Vec::new());
        let committed = self.log.len();
        for (id, machine) in machines {
            let Some(running) = machine.running() else { continue };
            let status = running.status();
            if let Some(status) = &status {
                self.terms.insert(*id, status.term);
                self.disks.appended(&status.members);
            }
            if let Some(time) = running.leader_time {
                self.note_time(time);
            }
            let mut last = self.last_seen.remove(id).unwrap_or_default();
            let looked = self.check_node(*id, &running, status.as_ref(), &mut last, elapsed);
            self.last_seen.insert(*id, last);
            if let Err(wrong) = looked {
                self.wrong.push(format!("node {id}: {wrong}"));
            }
            bounds.extend(running.bound.map(|bound| (*id, bound, running.state.applied())));
            leaders.extend(status.zip(running.leader_time));
        }
        self.wrong.extend(self.disks.check(machines).err());
        self.early = if self.log.len() > committed { self.early_commit(machines) } else { None };
        if self.early.is_some() {
            self.seen.count("early commits", 1);
        }
        leaders.retain(|(status, time)| self.may_commit(status, *time));
        for (id, bound, applied) in bounds {
            if let Err(wrong) = self.check_bound(bound, applied, &leaders) {
                self.wrong.push(format!("node {id}: {wrong}"));
            }
        }
    }

    fn note_time(&mut self, time: LeaderTime) {
        let times = self.leader_times.entry(time.term).or_default();
        times.pop_if(|last| last.ms == time.ms);
        if times.last().is_none_or(|last| last.present_ms(time.at) > (time.ms + ROUNDING_MS) as f64)
        {
            times.push(time);
        }
    }

    /// Whether the last entry was applied while its leader still waits for a quorum.
    fn early_commit(&self, machines: &BTreeMap<u64, Arc<Machine>>) -> Option<EarlyCommit> {
        let last = self.log.last()?.log_id;
        let term = last.committed_leader_id().term;
        let leader = *self.leaders.get(&term)?;
        let running = machines.get(&leader)?.running()?;
        let leads = running.status().is_some_and(|status| status.leads && status.term == term);
        let is_early = leads && running.log.committed() < Some(last);
        // A later leader may have committed it.
        let is_last_term = self.terms.values().all(|other| *other <= term);
        (is_early && is_last_term).then_some(EarlyCommit { leader, follower: self.first_to_apply })
    }

    /// Checks *bound holds* and *fresh replay*.
    fn check_bound(
        &mut self,
        bound: Bound,
        applied: Applied,
        leaders: &[(Status, LeaderTime)],
    ) -> Result<(), String> {
        let margin_ms = if bound.had_blackout { 0 } else { MARGIN_MS };
        let latest_ms = bound.latest_ms.saturating_sub(margin_ms);
        for (status, time) in leaders {
            let present_ms = time.present_ms(bound.at);
            holds(present_ms <= (latest_ms + ROUNDING_MS) as f64, || {
                format!("bound holds: {bound:?}, and node {} is at {present_ms:.1}", status.id)
            })?;
        }
        self.seen.count("bounds", 1);
        let blackout = if bound.had_blackout { BLACKOUT } else { Duration::ZERO };
        let old = bound.at.saturating_sub(self.fresh + blackout);
        let known = self.seen_at.partition_point(|seen_at| *seen_at < old);
        holds(applied.index + 1 >= known as u64, || {
            format!(
                "fresh replay: {bound:?} at {applied:?}, and {known} entries were known at {old:?}"
            )
        })
    }

    fn check_node(
        &mut self,
        id: u64,
        running: &Running,
        status: Option<&Status>,
        last: &mut LastSeen,
        elapsed: Duration,
    ) -> Result<(), String> {
        let applied = running.state.applied();
        if let Some(Status { leads: true, term, .. }) = status {
            let leader = *self.leaders.entry(*term).or_insert_with(|| {
                self.new_leaders.push(format!("node {id} leads in term {term}"));
                id
            });
            holds(leader == id, || format!("one leader: {leader} leads in term {term} too"))?;
        }
        if let Some((status, time)) = status.zip(running.leader_time) {
            self.check_present(status, time, elapsed)?;
        }
        self.compare_log(id, running, applied, last, elapsed)?;
        let before = last.applied;
        last.applied = applied;
        holds(before.index <= applied.index && before.clock_ms <= applied.clock_ms, || {
            format!("monotonic progress: {before:?} came before {applied:?}")
        })?;
        self.check_applied(applied, elapsed)?;
        if before != applied {
            self.count_snapshots(&running.state, last);
            self.check_records(&running.state, LOOKED_AT, last)?;
        }
        Ok(())
    }

    /// Whether an anchored node leads and can still commit. It cannot once half of the voters are in
    /// a later term. A later leader shows that too: a node that shuts down is hidden, but still votes.
    fn may_commit(&self, status: &Status, time: LeaderTime) -> bool {
        let is_later = |id: &u64| self.terms.get(id).is_some_and(|term| *term > time.term);
        let voters = || status.members.voter_ids();
        status.leads
            && status.term == time.term
            && self.leaders.range(time.term + 1..).next().is_none()
            && (!self.terms.keys().any(is_later)
                || 2 * voters().filter(is_later).count() < voters().count())
    }

    /// Checks *clock speed* for a leader's current time.
    fn check_present(
        &self,
        status: &Status,
        time: LeaderTime,
        elapsed: Duration,
    ) -> Result<(), String> {
        let (present, most) = (time.present_ms(elapsed), self.most_ms(elapsed));
        holds(!self.may_commit(status, time) || present <= most, || {
            format!("clock speed: its present is {present:.1} after {elapsed:?}, not {most:.1}")
        })
    }

    /// The upper bound of cluster time.
    fn most_ms(&self, elapsed: Duration) -> f64 {
        self.start_ms + elapsed.as_secs_f64() * 1000.0 * self.fastest + ROUNDING_MS as f64
    }

    /// Checks *same log* for the applied part of a node's log.
    ///
    /// While a node installs a snapshot, its log may have uncommitted entries below the snapshot's
    /// index. So the log must contain the last applied entry: then all entries before it match too
    /// (Log Matching, Raft, 5.3).
    fn compare_log(
        &mut self,
        id: u64,
        running: &Running,
        applied: Applied,
        last: &mut LastSeen,
        elapsed: Duration,
    ) -> Result<(), String> {
        if applied.index < last.compared || applied.index == 0 {
            return Ok(());
        }
        let range = last.compared..applied.index + 1;
        let read = running.log.clone().try_get_log_entries(range).now_or_never();
        // A node whose disk fails stops by itself.
        let Some(Ok(entries)) = read else { return Ok(()) };
        let matches = entries.last().is_some_and(|last| {
            let term = last.log_id().committed_leader_id().term;
            (last.index(), term) == (applied.index, applied.term)
        });
        if !matches {
            // Only entries that a snapshot covers can be applied without being in the log.
            let covers = running.state.current_snapshot().map_or(0, |snapshot| snapshot.index());
            let missing = || format!("same log: {applied:?}, and its log does not have that entry");
            return holds(applied.index <= covers, missing);
        }
        for entry in entries {
            let index = entry.index();
            let at = usize::try_from(index).unwrap_or(usize::MAX);
            match self.log.get(at) {
                Some(known) => holds(*known == entry, || {
                    format!("same log: {known:?} was committed, and the node has {entry:?}")
                })?,
                None if at == self.log.len() => {
                    self.extend(entry);
                    self.seen_at.push(elapsed);
                    self.first_to_apply = id;
                }
                None => {
                    return Err(format!("same log: {index} is committed after an unseen entry"));
                }
            }
        }
        last.compared = applied.index + 1;
        Ok(())
    }

    /// Applies the next committed entry to the pure state machine.
    fn extend(&mut self, entry: LogEntry) {
        let index = entry.index();
        let mut answers = Answers::default();
        if let EntryPayload::Normal(normal) = &entry.payload {
            let term = entry.log_id().committed_leader_id().term;
            let times = self.leader_times.get(&term).map_or(&[][..], Vec::as_slice);
            if let Some(time) = times.iter().rfind(|time| time.ms < normal.stamp_ms) {
                let taken_ms = time.elapsed_ms(normal.stamp_ms);
                let start_ms = normal.stamp_ms as f64 - taken_ms * self.fastest;
                self.start_ms = self.start_ms.min(start_ms);
            }
            let applied = apply(&mut self.counters, &mut self.store, normal);
            answers = applied.unwrap_or_else(|never| match never {});
            let purges = normal.commands.iter().any(|c| matches!(c, Command::Purge(_)));
            let mut touched: Vec<Name> =
                normal.commands.iter().flat_map(Command::names).cloned().collect();
            if purges {
                touched.extend(self.names.iter().cloned());
            }
            touched.into_iter().for_each(|name| self.remember(name, index));
        }
        self.clocks.push(self.counters.clock_ms);
        self.answers.push(answers);
        self.disks.applied(&entry);
        self.log.push(entry);
    }

    fn remember(&mut self, name: Name, index: u64) {
        let now = self.store.get(&name).unwrap_or_else(|never| match never {});
        let versions = self.versions.entry(name.clone()).or_default();
        if versions.is_empty() {
            self.names.push(name);
        }
        if versions.last().is_none_or(|(_, last)| *last != now) {
            versions.push((index, now));
        }
    }

    /// Checks *state follows log* and *clock speed* for a node's applied log id and clock.
    fn check_applied(&self, applied: Applied, elapsed: Duration) -> Result<(), String> {
        if applied == Applied::default() {
            return Ok(());
        }
        let at = usize::try_from(applied.index).unwrap_or(usize::MAX);
        let Some((entry, clock_ms)) = self.log.get(at).zip(self.clocks.get(at)) else {
            return Err(format!("state follows log: {applied:?}, and that entry was not seen"));
        };
        let term = entry.log_id().committed_leader_id().term;
        holds((applied.term, applied.clock_ms) == (term, *clock_ms), || {
            format!(
                "state follows log: {applied:?}, and the log says term {term}, clock {clock_ms}"
            )
        })?;
        let most = self.most_ms(elapsed);
        holds(applied.clock_ms as f64 <= most, || {
            format!(
                "clock speed: its clock is {} after {elapsed:?}, not {most:.1}",
                applied.clock_ms
            )
        })
    }

    /// Checks *state follows log* for the next `count` records.
    fn check_records(
        &self,
        state: &StateStore,
        count: usize,
        last: &mut LastSeen,
    ) -> Result<(), String> {
        for _ in 0..count.min(self.names.len()) {
            last.next = (last.next + 1) % self.names.len();
            let name = &self.names[last.next];
            let Ok((record, at)) = state.read(name) else { return Ok(()) };
            let versions = &self.versions[name];
            let changed = versions.partition_point(|(index, _)| *index <= at.index);
            let expected = changed.checked_sub(1).and_then(|last| versions[last].1.clone());
            holds(record == expected, || {
                format!(
                    "state follows log: at {at:?} {} is {record:?}, not {expected:?}",
                    name.key()
                )
            })?;
        }
        Ok(())
    }

    /// Checks *state follows log* for all records of a node.
    pub(crate) fn check_all(&mut self, id: u64, state: &StateStore) {
        let checked = self.check_records(state, self.names.len(), &mut LastSeen::default());
        if let Err(wrong) = checked {
            self.wrong.push(format!("node {id}: {wrong}"));
        }
    }

    fn count_snapshots(&mut self, state: &StateStore, last: &mut LastSeen) {
        let counters = state.counters();
        let (built, installed) =
            (counters.snapshots_built.get(), counters.snapshots_installed.get());
        if (built, installed) == (last.built, last.installed) {
            return;
        }
        self.seen.count("snapshots built", built - last.built);
        self.seen.count("snapshots installed", installed - last.installed);
        (last.built, last.installed) = (built, installed);
    }

    /// Checks *committed answer* and *no early steal* in the clients' history.
    pub(crate) fn check_history(&mut self, events: &[Event]) {
        for event in events {
            let Outcome::Answered(body) = &event.outcome else { continue };
            let at = &body["at"];
            let index = at["index"].as_u64().and_then(|index| usize::try_from(index).ok());
            let committed = index.and_then(|index| self.log.get(index));
            let term = committed.map(|entry| entry.log_id().committed_leader_id().term);
            if term != at["term"].as_u64() {
                self.wrong.push(format!("committed answer: committed in {term:?}: {event:?}"));
            }
        }
        let early = stolen_early(events, self.fastest);
        self.wrong.extend(early);
        self.seen.count("terms with a leader", self.leaders.len() as u64);
    }
}

/// An acknowledged acquire or extend protects the lease from the moment of the request on.
fn stolen_early(events: &[Event], fastest: f64) -> Vec<String> {
    let mut leases: BTreeMap<u64, Vec<(u64, u64)>> = BTreeMap::new();
    for event in events {
        let Outcome::Answered(body) = &event.outcome else { continue };
        let lease_ms = match (&event.op, body["outcome"].as_str()) {
            (Op::Acquire { lease_ms, .. }, Some("acquired")) => *lease_ms,
            (Op::Extend { lease_ms, .. }, Some("extended")) => *lease_ms,
            _ => continue,
        };
        let Some(token) = body["token"].as_u64() else { continue };
        let ns = Duration::from_millis(lease_ms.saturating_sub(ROUNDING_MS)).div_f64(fastest);
        let until = event.started + u64::try_from(ns.as_nanos()).unwrap_or(u64::MAX);
        leases.entry(token).or_default().push((event.started, until));
    }
    let mut found = Vec::new();
    for event in events {
        let Outcome::Answered(body) = &event.outcome else { continue };
        let Some(stolen) = body["took_over"]["token"].as_u64() else { continue };
        let abandons = |other: &Event| {
            let may_have = other.outcome.is_unknown()
                || other.outcome.body().is_some_and(|body| body["outcome"] == "abandoned");
            other.op == Op::Abandon { token: stolen } && may_have && other.started < event.ended
        };
        for (from, until) in leases.get(&stolen).into_iter().flatten() {
            if *until > event.ended && !events.iter().any(abandons) {
                found.push(format!(
                    "no early steal: held from {from} to {until}, stolen by {event:?}"
                ));
            }
        }
    }
    found
}

fn holds(is_so: bool, wrong: impl FnOnce() -> String) -> Result<(), String> {
    if is_so { Ok(()) } else { Err(wrong()) }
}
