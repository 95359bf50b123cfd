//! A model test of [`LeaderTime`] and of the [`Bound`] of followers: three nodes use the real types, and
//! the test compares their clocks with the true time.
//!
//! The model of Raft is simple: elections take no time, logs are never lost, and only appends can
//! be delayed or lost. The tests first replay known histories in which a lease once ended early,
//! then random variations of them.

use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tenure_storage::{Applied, SnapshotMeta, Vote};

use super::{Heard, LeaderTime};
use crate::clock::ManualClock;
use crate::local_replay::bound::{Bound, MARGIN_MS};
use crate::raft::messages::PeerMessage;

const NODES: usize = 3;
const HOUR: u64 = 3_600_000;
/// How much a clock may be wrong, in nanoseconds per millisecond.
const ERROR_NS: u64 = 500;
const MS_NS: u64 = 1_000_000;
const CAP: Duration = Duration::from_secs(3);

/// Two sets of nodes.
#[derive(Debug, Clone, Copy)]
struct Clocks {
    /// The others have a slow clock.
    fast: u8,
    /// The others have no cap, as during an upgrade.
    capped: u8,
}

/// One step of a history. A node is named by its number, a set of nodes by a bit mask.
#[derive(Debug, Clone, Copy)]
enum Event {
    /// This many milliseconds pass.
    Pass(u64),
    /// A node asks the nodes in the set for their votes, and becomes leader if it has a majority.
    Elect(usize, u8),
    /// A leader sends missing entries to the nodes in the set, twice. The second message tells them
    /// what is committed.
    Beat(usize, u8),
    /// A leader appends a stamped entry.
    Tick(usize),
    /// A node asks a leader for such an entry, for its bound.
    Ask(usize, usize),
    /// A leader sends an append, which stays in flight.
    Send(usize, usize),
    /// The append in flight with this number arrives.
    Arrive(usize),
    /// A leader's snapshot is installed on another node.
    Snapshot(usize, usize),
    /// A process is restarted.
    Restart(usize),
    /// A machine is suspended, and its clock stops.
    Sleep(usize),
    /// A machine is resumed.
    Wake(usize),
}
use Event::{Arrive, Ask, Beat, Elect, Pass, Restart, Send, Sleep, Snapshot, Tick, Wake};

/// The beginning of all histories that do not test the bootstrap.
const LED: [Event; 4] = [Elect(0, 7), Beat(0, 7), Tick(0), Beat(0, 7)];
/// Two nodes lose an hour in an outage. The third one was partitioned. It gets a snapshot and is
/// elected.
const BY_SNAPSHOT: [Event; 10] = [
    Pass(HOUR),
    Restart(0),
    Restart(1),
    Elect(1, 1),
    Beat(1, 1),
    Tick(1),
    Beat(1, 1),
    Snapshot(1, 2),
    Elect(2, 1),
    Beat(2, 1),
];
/// A snapshot brings a stamp but no reading of the leader, whose clock is slow.
const SILENT_SNAPSHOT: [Event; 6] =
    [Pass(HOUR), Tick(0), Beat(0, 2), Snapshot(0, 2), Elect(2, 2), Beat(2, 2)];
/// A deposed leader gets a message from a leader without an anchor before it notices that it was
/// deposed. Then it is elected again.
const OWN_LINE: [Event; 12] = [
    Pass(HOUR),
    Restart(1),
    Restart(2),
    Elect(1, 4),
    Beat(1, 4),
    Tick(1),
    Beat(1, 4),
    Elect(2, 2),
    Send(2, 0),
    Arrive(0),
    Elect(0, 2),
    Beat(0, 2),
];
/// A leader is deposed and elected again. It sends the time of its first term in messages of its
/// second term.
const OTHER_TERM: [Event; 13] = [
    Pass(HOUR),
    Elect(1, 4),
    Send(1, 0),
    Arrive(0),
    Elect(0, 2),
    Beat(0, 2),
    Tick(0),
    Beat(0, 2),
    Elect(1, 4),
    Send(1, 2),
    Arrive(0),
    Elect(2, 2),
    Beat(2, 2),
];
/// The wall clocks of the nodes were hours apart at the bootstrap.
const BIRTH: [Event; 9] = [
    Elect(0, 2),
    Beat(0, 2),
    Tick(0),
    Beat(0, 2),
    Elect(1, 4),
    Send(1, 2),
    Arrive(0),
    Elect(2, 2),
    Beat(2, 2),
];

/// A node asks for a tick, gets it a while later, and is suspended. The leader's clock goes on.
const ASKED: [Event; 8] =
    [Ask(2, 0), Pass(3000), Beat(0, 6), Pass(HOUR), Sleep(2), Pass(HOUR), Wake(2), Elect(1, 1)];

/// A leader stands still for an hour, while the estimates run on. A follower then gets its stamp, and is
/// elected.
const STOOD_STILL: [Event; 9] = [
    Pass(HOUR),
    Tick(0),
    Beat(0, 2),
    Pass(600),
    Tick(0),
    Beat(0, 2),
    Pass(600),
    Elect(1, 4),
    Beat(1, 4),
];

/// A stamp, and the true time at which it was taken.
#[derive(Debug, Clone, Copy)]
struct Stamp {
    ms: u64,
    taken_ms: u64,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    term: u64,
    stamp: Option<Stamp>,
}

struct Append {
    from: usize,
    to: usize,
    term: u64,
    /// The number of entries before these.
    before: usize,
    entries: Vec<Entry>,
    committed: usize,
    reading: Option<u64>,
    is_snapshot: bool,
}

struct Node {
    clock: ManualClock,
    cap: Option<Duration>,
    time: LeaderTime,
    bound: Bound,
    /// A tick that this node has asked for: when, its place in the log, and its term.
    asked: Option<(Duration, usize, u64)>,
    /// How many nanoseconds its clock counts in one true millisecond.
    ms_ns: u64,
    sleeps: bool,
    term: u64,
    leads: bool,
    /// The node was deposed and has not noticed it yet.
    missed_step_down: bool,
    log: Vec<Entry>,
    committed: usize,
    /// How many entries each follower is known to have.
    matched: [usize; NODES],
}

struct World {
    now_ms: u64,
    nodes: [Node; NODES],
    in_flight: Vec<Append>,
    committed: Vec<Stamp>,
    committed_index: usize,
}

/// A bound that counts for longer than any history lasts.
fn bound(clock: &ManualClock) -> Bound {
    Bound::new(Arc::new(clock.clone()), Duration::from_millis(1000 * HOUR))
}

impl Node {
    fn new(number: usize, Clocks { fast, capped }: Clocks) -> Self {
        let (clock, is_fast) = (ManualClock::default(), fast >> number & 1 == 1);
        let cap = (capped >> number & 1 == 1).then_some(CAP);
        let time = LeaderTime::new(Arc::new(clock.clone())).with_cap(cap);
        time.bootstrap(HOUR * (1 + u64::try_from(number).unwrap()));
        Self {
            bound: bound(&clock),
            asked: None,
            clock,
            cap,
            time,
            ms_ns: if is_fast { MS_NS + ERROR_NS } else { MS_NS - ERROR_NS },
            sleeps: false,
            term: 0,
            leads: false,
            missed_step_down: false,
            log: Vec::new(),
            committed: 0,
            matched: [0; NODES],
        }
    }

    fn last(&self) -> (u64, usize) {
        (self.log.last().map_or(0, |entry| entry.term), self.log.len())
    }

    fn enter(&mut self, term: u64) {
        self.term = term;
        self.missed_step_down |= std::mem::take(&mut self.leads);
    }

    /// Tells [`LeaderTime`] what was applied, as the state store and `roles` do.
    fn apply(&mut self) {
        let applied = &self.log[..self.committed];
        let Some(last) = applied.last() else { return };
        let earlier = applied.iter().rev().find(|entry| entry.term < last.term);
        let stamps = applied.iter().filter_map(|entry| entry.stamp);
        let applied = Applied {
            index: 0,
            term: last.term,
            earlier_term: earlier.map_or(0, |entry| entry.term),
            clock_ms: stamps.map(|stamp| stamp.ms).max().unwrap_or(0),
        };
        if let Some((asked, place, term)) = self.asked
            && let Some(entry) = self.log[..self.committed].get(place)
        {
            if entry.term == term {
                self.bound.learn(asked, applied.clock_ms);
            }
            self.asked = None;
        }
        self.time.applied(applied.clock_ms);
        if self.leads && applied.term == self.term {
            self.time.anchor(applied);
        }
    }

    /// Returns whether the message was accepted. The entries before those of the message are always
    /// there, because the leader learned its position from this node.
    fn accept(&mut self, append: &Append) -> bool {
        if self.sleeps || append.term < self.term {
            return false;
        }
        if append.term > self.term {
            self.enter(append.term);
        }
        for (at, entry) in (append.before..).zip(&append.entries) {
            if self.log.get(at).is_some_and(|own| own.term != entry.term) {
                self.log.truncate(at);
            }
            if at == self.log.len() {
                self.log.push(*entry);
            }
        }
        let known = append.before + append.entries.len();
        self.committed = self.committed.max(append.committed.min(known));
        let vote = Vote::new_committed(append.term, 0).into();
        let meta = Box::new((&SnapshotMeta::default()).into());
        if !append.is_snapshot || (PeerMessage::SnapshotEnd { vote, meta }).leads_in().is_some() {
            let has_stamps =
                append.is_snapshot || append.entries.iter().any(|entry| entry.stamp.is_some());
            let heard = Heard::of(append.reading, has_stamps);
            self.time.observe(append.term, heard, self.time.monotonic());
        }
        self.apply();
        true
    }
}

impl World {
    fn new(clocks: Clocks) -> Self {
        Self {
            now_ms: 0,
            nodes: std::array::from_fn(|number| Node::new(number, clocks)),
            in_flight: Vec::new(),
            committed: Vec::new(),
            committed_index: 0,
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Pass(ms) => self.pass(ms),
            Elect(number, others) => self.elect(number, others),
            Beat(from, to) => {
                for to in (0..2 * NODES).map(|to| to % NODES).filter(|other| to >> other & 1 == 1) {
                    if let Some(append) = self.append(from, to) {
                        self.arrive(&append);
                    }
                }
            }
            Tick(number) => {
                self.tick(number);
            }
            Ask(number, leader) if !self.nodes[number].sleeps => {
                let asked = self.nodes[number].bound.now();
                if let Some((place, term)) = self.tick(leader) {
                    self.nodes[number].asked = Some((asked, place, term));
                }
            }
            Ask(..) => {}
            Send(from, to) => {
                let append = self.append(from, to);
                self.in_flight.extend(append);
            }
            Arrive(which) if which < self.in_flight.len() => {
                let append = self.in_flight.swap_remove(which);
                self.arrive(&append);
            }
            Arrive(_) => {}
            Snapshot(from, to) => self.snapshot(from, to),
            Restart(number) => {
                let node = &mut self.nodes[number];
                node.time = LeaderTime::new(Arc::new(node.clock.clone())).with_cap(node.cap);
                (node.bound, node.asked) = (bound(&node.clock), None);
                (node.leads, node.missed_step_down, node.sleeps) = (false, false, false);
            }
            Sleep(number) => self.nodes[number].sleeps = true,
            Wake(number) => self.nodes[number].sleeps = false,
        }
    }

    /// Returns the place of the new entry in the log, and its term.
    fn tick(&mut self, number: usize) -> Option<(usize, u64)> {
        let (node, taken_ms) = (&mut self.nodes[number], self.now_ms);
        let ms = node.time.reading(node.term).filter(|_| node.leads && !node.sleeps)?;
        node.log.push(Entry { term: node.term, stamp: Some(Stamp { ms, taken_ms }) });
        Some((node.log.len() - 1, node.term))
    }

    fn pass(&mut self, ms: u64) {
        self.now_ms += ms;
        for node in &mut self.nodes {
            let passed = Duration::from_nanos(ms * node.ms_ns);
            if node.sleeps {
                node.clock.suspend(passed);
                continue;
            }
            node.clock.advance(passed);
            if std::mem::take(&mut node.missed_step_down) && !node.leads {
                node.time.step_down();
            }
        }
    }

    fn elect(&mut self, number: usize, others: u8) {
        let last = self.nodes[number].last();
        let votes = |other: &usize| {
            let node = &self.nodes[*other];
            let is_asked = *other == number || others >> other & 1 == 1;
            is_asked && !node.sleeps && node.last() <= last
        };
        let voters: Vec<usize> = (0..NODES).filter(votes).collect();
        if voters.len() <= NODES / 2 || !voters.contains(&number) {
            return;
        }
        let term = 1 + voters.iter().map(|voter| self.nodes[*voter].term).max().unwrap();
        voters.iter().for_each(|voter| self.nodes[*voter].enter(term));
        let leader = &mut self.nodes[number];
        leader.leads = true;
        leader.log.push(Entry { term, stamp: None });
        leader.matched = [0; NODES];
    }

    fn append(&self, from: usize, to: usize) -> Option<Append> {
        let node = &self.nodes[from];
        let before = node.matched[to];
        (from != to && node.leads && !node.sleeps).then(|| Append {
            from,
            to,
            term: node.term,
            before,
            entries: node.log[before..].to_vec(),
            committed: node.committed,
            reading: node.time.reading(node.term),
            is_snapshot: false,
        })
    }

    fn arrive(&mut self, append: &Append) {
        let is_accepted = self.nodes[append.to].accept(append);
        let leader = &mut self.nodes[append.from];
        if is_accepted && leader.leads && !leader.sleeps && leader.term == append.term {
            let matched = &mut leader.matched[append.to];
            *matched = (*matched).max(append.before + append.entries.len());
            self.commit(append.from);
        }
    }

    /// Commits what a majority has, if the last of these entries is of the leader's term (Raft
    /// paper, 5.4.2).
    fn commit(&mut self, number: usize) {
        let leader = &mut self.nodes[number];
        let mut matched = leader.matched;
        matched[number] = leader.log.len();
        matched.sort_unstable();
        let majority = matched[NODES / 2];
        if majority > leader.committed && leader.log[majority - 1].term == leader.term {
            leader.committed = majority;
            let new = leader.log[self.committed_index.min(majority)..majority].iter();
            self.committed.extend(new.filter_map(|entry| entry.stamp));
            self.committed_index = self.committed_index.max(majority);
            leader.apply();
        }
    }

    /// Treats the snapshot as an accepted append of all committed entries.
    fn snapshot(&mut self, from: usize, to: usize) {
        let Some(mut append) = self.append(from, to) else { return };
        let entries = &self.nodes[from].log[..append.committed];
        if self.nodes[to].committed < entries.len() {
            (append.before, append.entries) = (0, entries.to_vec());
            append.is_snapshot = true;
            self.arrive(&append);
        }
    }

    /// Checks what the module guarantees. The error describes the violation.
    fn check(&self) -> Result<(), String> {
        let is_ahead = |ms: u64, now_ms: u64, stamp: &&Stamp| {
            let most_ns = (now_ms - stamp.taken_ms) * (MS_NS + ERROR_NS) + MS_NS;
            ms.saturating_sub(stamp.ms) * MS_NS > most_ns
        };
        for (number, leader) in self.nodes.iter().enumerate().filter(|(_, node)| node.leads) {
            let may_follow = self.nodes.iter().filter(|node| node.term <= leader.term).count();
            let Some(ms) = leader.time.reading(leader.term).filter(|_| may_follow > NODES / 2)
            else {
                continue;
            };
            if let Some(stamp) = self.committed.iter().find(|s| is_ahead(ms, self.now_ms, s)) {
                return Err(format!("{number} is at {ms}, at {}, after {stamp:?}", self.now_ms));
            }
            let awake = self.nodes.iter().filter(|node| !node.sleeps);
            let latest_ms = awake.filter_map(|node| node.bound.latest_ms()).min();
            if let Some(latest_ms) = latest_ms.filter(|latest_ms| ms + MARGIN_MS > *latest_ms) {
                return Err(format!("{number} is at {ms}, and a node's bound is {latest_ms}"));
            }
        }
        Ok(())
    }
}

fn run(clocks: Clocks, history: &[Event]) -> Result<(), String> {
    let mut world = World::new(clocks);
    history.iter().try_for_each(|event| {
        world.handle(*event);
        world.check()
    })
}

/// Runs a history. If it fails, shortens it as far as it still fails, and panics with that.
#[track_caller]
fn holds(about: &str, clocks: Clocks, mut history: Vec<Event>) {
    let without = |history: &[Event], at: usize| [&history[..at], &history[at + 1..]].concat();
    if run(clocks, &history).is_err() {
        while let Some(shorter) = (0..history.len())
            .map(|at| without(&history, at))
            .find(|shorter| run(clocks, shorter).is_err())
        {
            history = shorter;
        }
        panic!("{about}: {:?} by {history:?}, {clocks:?}", run(clocks, &history));
    }
}

fn histories() -> Vec<(&'static str, Vec<Event>)> {
    let led = |events: &[Event]| [&LED, events].concat();
    vec![
        ("by snapshot", led(&BY_SNAPSHOT)),
        ("silent snapshot", led(&SILENT_SNAPSHOT)),
        ("own line", led(&OWN_LINE)),
        ("other term", led(&OTHER_TERM)),
        ("asked", led(&ASKED)),
        ("stood still", led(&STOOD_STILL)),
        ("birth", BIRTH.to_vec()),
    ]
}

#[test]
fn no_lease_ends_early_in_the_known_bad_histories() {
    for (name, history) in histories() {
        for capped in 0..1 << NODES {
            (0..1 << NODES).for_each(|fast| holds(name, Clocks { fast, capped }, history.clone()));
        }
    }
}

#[test]
fn no_lease_ends_early_in_random_variations_of_them() {
    for seed in [1, rand::random()] {
        let mut rng = StdRng::seed_from_u64(seed);
        let histories = histories();
        for _ in 0..20_000 {
            let (_, mut history) = histories[rng.random_range(0..histories.len())].clone();
            for _ in 0..rng.random_range(1..7) {
                let at = rng.random_range(0..history.len());
                match rng.random_range(0..4) {
                    0 if history.len() > 1 => drop(history.remove(at)),
                    1 => history[at] = random_event(&mut rng),
                    _ => history.insert(at, random_event(&mut rng)),
                }
            }
            let [fast, capped] = [(); 2].map(|()| rng.random_range(0..1 << NODES));
            holds(&format!("seed {seed}"), Clocks { fast, capped }, history);
        }
    }
}

fn random_event(rng: &mut StdRng) -> Event {
    let (one, other) = (rng.random_range(0..NODES), rng.random_range(0..NODES));
    let set = rng.random_range(0..1 << NODES);
    match rng.random_range(0..18) {
        0..3 => Pass([1, 600, 3000, HOUR][rng.random_range(0..4)]),
        3..5 => Elect(one, set),
        5..8 => Beat(one, set),
        8..10 => Tick(one),
        10 => Send(one, other),
        11 => Arrive(rng.random_range(0..3)),
        12 => Snapshot(one, other),
        13 => Restart(one),
        14 => Sleep(one),
        15 => Wake(one),
        _ => Ask(one, other),
    }
}
