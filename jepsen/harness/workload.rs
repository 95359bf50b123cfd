//! The workloads: threads that send requests to a cluster and record the history.
//!
//! Some workloads send random requests, which [`tenure_checkers::load`] draws. In the others each
//! worker follows a script. After an unknown outcome a worker continues with a new process number,
//! as the history format requires.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::client::Client;
use crate::sink::Sink;
use clap::ValueEnum;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::Value;
use tenure_checkers::history::{History, Op, Outcome};
use tenure_checkers::load::{self, Generator, KeyLimits, Mix, Process, Request, payload_bytes};

mod waiters;

/// The HTTP addresses of the members. The list changes with the membership.
pub type Endpoints = Arc<RwLock<Vec<String>>>;

/// Limits for each key of a random load.
const LIMITS: KeyLimits = KeyLimits { requests: 100, long_requests: 1500, unknown: UNKNOWN };
/// A scripted worker leaves a key after this number of writes with an unknown outcome.
const UNKNOWN: u64 = 5;
/// Longest pause of a worker between two requests, in milliseconds.
const PAUSE_MS: u64 = 20;
/// A worker gives a command up after this number of retries.
const TRIES: usize = 40;
/// A lease that is longer than every fault, in milliseconds.
const LONG_MS: u64 = 120_000;
/// How long a delivery waits for the record, in milliseconds.
const WAIT_MS: u64 = 600;
/// The ttl of records that must not expire during the run, in milliseconds.
const HOUR_MS: u64 = 3_600_000;

/// What the workers send.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Workload {
    /// All commands at random on few keys, with short leases and ttls.
    Lease,
    /// Duplicate deliveries: each key has one accepted effect, and each duplicate gets its result.
    Dedup,
    /// Many grants and releases: tokens always grow.
    Tokens,
    /// Leases that expire: none is stolen before its deadline.
    Expiry,
    /// Completed records that must still exist at the end.
    Durability,
    /// As lease, with membership changes and snapshots: equal log indexes have equal states.
    Membership,
    /// Holders that pause until they have lost their lease: their late writes are refused.
    Paused,
    /// Waiters that close their connection: none of them is granted the record later.
    HangUps,
    /// As dedup, in three regions with a preferred one: followers answer duplicates by themselves.
    Regions,
}

impl Workload {
    /// The workload's name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The mix of random requests. `None` for workloads in which each worker follows a script.
    fn mix(self) -> Option<Mix> {
        match self {
            Self::Lease | Self::Membership => Some(Mix::MIXED),
            Self::Tokens => Some(Mix::GRANTS),
            Self::Expiry => Some(Mix::EXPIRIES),
            Self::Dedup | Self::Durability | Self::Paused | Self::HangUps | Self::Regions => None,
        }
    }

    /// The minimum counts of a run of at least ten seconds: see [`tenure_checkers::floors`].
    pub fn floors(self) -> &'static [(&'static str, u64)] {
        match self {
            Self::Lease | Self::Membership => &[
                ("grants", 40),
                ("steals", 3),
                ("expiries", 5),
                ("completions", 5),
                ("replays", 5),
                ("releases", 5),
                ("abandons", 2),
                ("extensions", 5),
                ("late writes refused", 10),
                ("reads", 50),
            ],
            Self::Tokens => &[("grants", 100), ("releases", 30), ("expiries", 3)],
            Self::Expiry => &[("grants", 40), ("steals", 20)],
            Self::Dedup => &[("completions", 15), ("replays", 30), ("steals", 1)],
            Self::Regions => &[("completions", 15), ("local replays", 10)],
            Self::Durability => &[("completions", 40), ("replays", 40)],
            Self::HangUps => &[("hang-ups", 20), ("grants", 10), ("releases", 10)],
            Self::Paused => &[("steals", 5), ("late writes refused", 5), ("effects fenced", 3)],
        }
    }
}

/// To which nodes a worker sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Spread {
    /// Each request goes to a random node.
    AllNodes,
    /// As a client with a region: to one node, and after a request without an answer to any.
    OwnNode,
}

#[derive(Debug)]
struct Shared {
    workload: Workload,
    spread: Spread,
    history: Arc<History>,
    endpoints: Endpoints,
    sink: Sink,
    /// Draws the requests of a random load.
    generator: Option<Mutex<Generator>>,
    stop: AtomicBool,
    keys: AtomicU64,
    processes: AtomicU64,
    acknowledged: AtomicU64,
    /// Effects of late holders that the sink refused.
    fenced: AtomicU64,
    /// Effects of late holders that the sink accepted.
    accepted_late: AtomicU64,
}

impl Shared {
    /// The number of a new process.
    fn next_process(&self) -> u64 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }
}

/// Workers that send requests until they are stopped.
#[derive(Debug)]
pub struct Load {
    shared: Arc<Shared>,
    workers: Vec<JoinHandle<()>>,
}

/// The result of a load.
#[derive(Debug, Default)]
pub struct LoadResult {
    /// Descriptions of violations that the workload itself has found.
    pub violations: Vec<String>,
    /// Effects of late holders that the sink refused.
    pub effects_fenced: u64,
    /// Keys with an accepted effect.
    pub effects: u64,
    /// Workers that panicked, because of a defect of the harness.
    pub panicked_workers: usize,
}

impl Load {
    /// Starts `workers` threads. The requests of each are drawn from `seed`.
    pub fn start(
        workload: Workload,
        spread: Spread,
        history: Arc<History>,
        endpoints: Endpoints,
        workers: u64,
        seed: u64,
    ) -> Self {
        let shared = Arc::new(Shared {
            workload,
            spread,
            history,
            endpoints,
            sink: Sink::default(),
            generator: workload.mix().map(|mix| Mutex::new(Generator::new(mix, LIMITS))),
            stop: AtomicBool::new(false),
            keys: AtomicU64::new(0),
            processes: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
            fenced: AtomicU64::new(0),
            accepted_late: AtomicU64::new(0),
        });
        let start = |number: u64| {
            let worker = Worker::new(&shared, seed.wrapping_mul(1000).wrapping_add(number));
            std::thread::spawn(move || worker.run())
        };
        let workers = (0..workers).map(start).collect();
        Self { shared, workers }
    }

    /// The number of requests that were answered so far.
    pub fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops the workers, and returns how many of them had panicked.
    pub fn stop(&mut self) -> usize {
        self.shared.stop.store(true, Ordering::Relaxed);
        self.workers.drain(..).filter_map(|worker| worker.join().err()).count()
    }

    /// Stops the workers and checks the effects. If the cluster is healthy, it also reads and
    /// acquires every key once more.
    pub fn finish(mut self, is_healthy: bool) -> LoadResult {
        let mut result = LoadResult { panicked_workers: self.stop(), ..LoadResult::default() };
        let mut reader = Worker::new(&self.shared, 0);
        let events = self.shared.history.events();
        let keys: std::collections::BTreeSet<String> =
            events.into_iter().map(|event| event.key).collect();
        for key in keys.into_iter().filter(|_| is_healthy) {
            let mut was_read = false;
            for _ in 0..TRIES {
                if let Outcome::Answered(body) = reader.send(&key, Op::Get) {
                    was_read = true;
                    result.violations.extend(self.missing_effect(&key, &body));
                    break;
                }
                reader.pause();
            }
            if !was_read {
                result
                    .violations
                    .push(format!("the idle cluster does not respond to a read of {key}"));
            }
            let op = reader.acquire(format!("last of {key}"), 10..100, 100..200);
            reader.send(&key, op);
        }
        let accepted = self.shared.sink.accepted();
        for (key, tokens) in &accepted {
            if tokens.len() > 1 {
                result.violations.push(format!("{key} has several accepted effects: {tokens:?}"));
            }
        }
        let late = self.shared.accepted_late.load(Ordering::Relaxed);
        if late > 0 {
            result.violations.push(format!("{late} late effects were accepted"));
        }
        result.effects = accepted.len() as u64;
        result.effects_fenced = self.shared.fenced.load(Ordering::Relaxed);
        result
    }

    /// A violation if a key is complete, but the sink has no effect of it.
    fn missing_effect(&self, key: &str, body: &Value) -> Option<String> {
        let delivers = self.shared.generator.is_none();
        let has = self.shared.sink.accepted().contains_key(key);
        (delivers && body["state"] == "complete" && !has)
            .then(|| format!("{key} is complete, but has no effect"))
    }
}

/// What a holder does after it has acquired the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    /// Writes its effect, and completes the record.
    Completes,
    /// Sends nothing more, as after a crash.
    Crashes,
    /// Pauses until another holder has the record, and goes on as if it still held it.
    Pauses,
    Releases,
}

struct Worker {
    shared: Arc<Shared>,
    client: Client,
    rng: StdRng,
    process: Process,
    /// Workers take the nodes in turn, by this number.
    seat: usize,
    was_answered: bool,
}

impl Worker {
    fn new(shared: &Arc<Shared>, seed: u64) -> Self {
        Self {
            shared: Arc::clone(shared),
            client: Client::default(),
            rng: StdRng::seed_from_u64(seed),
            process: Process::new(shared.next_process()),
            seat: usize::try_from(seed % 1000).unwrap_or_default(),
            was_answered: true,
        }
    }

    fn run(mut self) {
        let shared = Arc::clone(&self.shared);
        while !self.stops() {
            match &shared.generator {
                Some(generator) => self.send_random(generator),
                None if self.shared.workload == Workload::HangUps => self.hold_with_waiters(),
                None => self.deliver(),
            }
            self.pause();
        }
    }

    fn stops(&self) -> bool {
        self.shared.stop.load(Ordering::Relaxed)
    }

    fn pause(&mut self) {
        std::thread::sleep(Duration::from_millis(self.rng.random_range(1..=PAUSE_MS)));
    }

    /// Sends a request, and adds it to the history.
    fn send(&mut self, key: &str, op: Op) -> Outcome {
        self.send_all(&[Request::new(key, op)]).remove(0)
    }

    /// Sends one request, or several commands as a batch.
    fn send_all(&mut self, requests: &[Request]) -> Vec<Outcome> {
        self.send_by(requests, |client, rng| client.send(requests, rng))
    }

    /// Adds requests to the history that `send` sends together.
    fn send_by(
        &mut self,
        requests: &[Request],
        send: impl FnOnce(&mut Client, &mut StdRng) -> Vec<Outcome>,
    ) -> Vec<Outcome> {
        let nodes = self.shared.endpoints.read().unwrap().clone();
        let own = nodes.chunks(1).cycle().nth(self.seat);
        let own = own.filter(|_| self.shared.spread == Spread::OwnNode && self.was_answered);
        self.client.set_nodes(own.unwrap_or(&nodes));
        let started = self.shared.history.now();
        let outcomes = send(&mut self.client, &mut self.rng);
        let ended = self.shared.history.now();
        let answered = outcomes.iter().filter(|outcome| outcome.body().is_some()).count();
        self.was_answered = answered > 0;
        self.shared.acknowledged.fetch_add(answered as u64, Ordering::Relaxed);
        let times = (started, ended);
        let next = || self.shared.next_process();
        let events = load::events(&mut self.process, requests, &outcomes, times, next);
        events.into_iter().for_each(|event| self.shared.history.add(event));
        outcomes
    }

    fn acquire(
        &mut self,
        attempt: impl Into<String>,
        lease_ms: std::ops::Range<u64>,
        ttl_ms: std::ops::Range<u64>,
    ) -> Op {
        self.process.acquire(attempt, lease_ms, ttl_ms, &mut self.rng)
    }

    /// Sends a random request or batch.
    fn send_random(&mut self, generator: &Mutex<Generator>) {
        let requests = generator.lock().unwrap().draw(&mut self.process, &mut self.rng);
        let outcomes = self.send_all(&requests);
        let mut generator = generator.lock().unwrap();
        requests.iter().zip(&outcomes).for_each(|(request, outcome)| {
            generator.learn(request, outcome);
        });
    }

    fn behaviour(&mut self) -> Behaviour {
        let drawn = self.rng.random_range(0..100);
        let (crashes, pauses, releases) = match self.shared.workload {
            Workload::Durability => (0, 0, 2),
            Workload::Paused => (2, 45, 5),
            Workload::Dedup
            | Workload::Lease
            | Workload::Tokens
            | Workload::Expiry
            | Workload::HangUps
            | Workload::Regions
            | Workload::Membership => (8, 6, 8),
        };
        match drawn {
            _ if drawn < crashes => Behaviour::Crashes,
            _ if drawn < crashes + pauses => Behaviour::Pauses,
            _ if drawn < crashes + pauses + releases => Behaviour::Releases,
            _ => Behaviour::Completes,
        }
    }

    /// One delivery, with an attempt of its own. Several workers deliver the same key at a time.
    fn deliver(&mut self) {
        let number = self.shared.keys.fetch_add(1, Ordering::Relaxed);
        // Each key is delivered six times, four keys in turn.
        let key = format!("key-{}", number / 24 * 4 + number % 4);
        let behaviour = self.behaviour();
        let short = matches!(behaviour, Behaviour::Crashes | Behaviour::Pauses);
        let lease_ms = if short { 150..500 } else { LONG_MS..LONG_MS + 1 };
        let attempt = self.process.attempt();
        let mut unknown = 0;
        for _ in 0..TRIES {
            if self.stops() || unknown >= UNKNOWN {
                return;
            }
            let op = self.acquire(&attempt, lease_ms.clone(), HOUR_MS..HOUR_MS + 1);
            let acquire = Request { wait_ms: WAIT_MS, ..Request::new(&key, op) };
            let outcome = self.send_all(&[acquire]).remove(0);
            unknown += u64::from(outcome.is_unknown());
            self.pause();
            let Some(body) = outcome.body() else { continue };
            if body["outcome"] == "replay" {
                return;
            }
            if let (true, Some(token)) = (body["outcome"] == "acquired", body["token"].as_u64()) {
                return self.hold(&key, token, behaviour);
            }
        }
    }

    fn hold(&mut self, key: &str, token: u64, behaviour: Behaviour) {
        match behaviour {
            Behaviour::Crashes => {}
            Behaviour::Completes => {
                self.shared.sink.write(key, token);
                let payload_bytes = payload_bytes(&mut self.rng);
                self.retry(key, payload_bytes, |worker| {
                    let mark = worker.process.mark();
                    Op::Complete { token, mark, ttl_ms: None }
                });
            }
            Behaviour::Releases => self.retry(key, 0, |_| Op::Release { token }),
            Behaviour::Pauses => self.write_late(key, token),
        }
    }

    /// Sends a command again until its outcome is known.
    fn retry(&mut self, key: &str, payload_bytes: usize, mut op: impl FnMut(&mut Self) -> Op) {
        for _ in 0..TRIES {
            let request = Request { payload_bytes, ..Request::new(key, op(self)) };
            let outcome = self.send_all(&[request]).remove(0);
            self.pause();
            if outcome.body().is_some() {
                return;
            }
        }
    }

    /// Pauses until another holder has the record. Then it goes on as if it still held it. The
    /// cluster must refuse its command, and the sink its effect after the new holder has written.
    fn write_late(&mut self, key: &str, token: u64) {
        let mut has_tried = false;
        for _ in 0..10 * TRIES {
            let outcome = self.send(key, Op::Get);
            self.pause();
            if self.stops() {
                return;
            }
            let Some(body) = outcome.body() else { continue };
            let is_anothers = body["token"].as_u64().is_some_and(|current| current != token);
            if is_anothers && !has_tried {
                has_tried = true;
                let mark = self.process.mark();
                let late = match self.rng.random_range(0..4) {
                    0 => Op::Release { token },
                    3 => Op::Abandon { token },
                    1 => Op::Extend { token, lease_ms: LONG_MS },
                    _ => Op::Complete { token, mark, ttl_ms: None },
                };
                self.send(key, late);
            }
            if is_anothers && body["state"] == "complete" {
                let accepted = self.shared.sink.write(key, token);
                let shared = &self.shared;
                let counter = if accepted { &shared.accepted_late } else { &shared.fenced };
                counter.fetch_add(1, Ordering::Relaxed);
                return;
            }
        }
    }
}
