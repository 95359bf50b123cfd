//! A run of `--gray`: one member of three has one gray fault, and `tenure_checkers::service` judges
//! the service while it lasts. Nodes and clients have their default settings.
//!
//! The fault lasts 32 seconds, which is longer than a default lease. Three clients hold leases, and
//! together make 50 calls per second. The grace period is 5 seconds (15 with `wan`), and detection may
//! take 10. CI doubles the time limits, because packet loss or a split vote can exceed them. The member
//! must recover within a minute after the fault.
//!
//! Machines and invariants are those of all runs. Hosts and links are not turmoil's, which can neither
//! starve a host nor limit a bandwidth.

pub(crate) mod actions;
pub(crate) mod failover;
pub(crate) mod founders;
mod host;
pub(crate) mod liveness;
pub(crate) mod locks;
mod names;
mod network;
pub(crate) mod outages;
pub(crate) mod quorum_loss;
mod tap;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum as _;
use futures_util::FutureExt as _;
use rand::random_range;
use tenure_checkers::service::{Deadlines, Observations};
use tenure_client::Client;
use tenure_jepsen::gray::{self, DEAD, FAULT, GrayFault, RECOVERY};
use tenure_network::{Config, JoinMode, Profile};
use tenure_state_machine::{Acquire, Attempt, ClusterVersion, Command, Holder, Name};
use tokio::sync::oneshot;

use self::host::{Host, STEP};
use self::network::{Interface, LinkFault, Network};
use self::tap::Tap;
use crate::Variant;
use crate::clock::ClientClock;
use crate::invariants::Checker;
use crate::links::address;
use crate::machine::{Machine, member};
use crate::run::{PANICS, Report};
use crate::trace::Trace;

/// Time between two checks of the invariants and of the verdict.
const CHECK_EVERY: Duration = ms(50);
/// Time limit for an election, and for the last calls.
const SETTLE: Duration = Duration::from_secs(60);
/// How long a starved node runs between two stalls.
const TIME_SLICE: Duration = ms(10);

const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// The default settings with this profile.
fn config(profile: Profile) -> Config {
    let [heartbeat, election_min, election_max] = profile.timing_ms().map(ms);
    let region = "only".parse().ok().filter(|_| profile == Profile::Lan);
    Config { profile, region, heartbeat, election_min, election_max, ..Config::default() }
}

fn acquire(scope: &str, key: String) -> Command {
    Command::Acquire(Acquire {
        name: Name::new(scope, &key).expect("it is short"),
        attempt: Attempt::new(key).expect("it is short"),
        holder: Holder::new(scope).expect("it is short"),
        lease_ms: 60_000,
        ttl_ms: 600_000,
        fingerprint: None,
        not_after_ms: None,
    })
}

/// A fault with its strength.
#[derive(Debug, Clone, Copy)]
enum Fault {
    DiskDelay(Duration),
    FreeBytes(u64),
    Link(LinkFault),
    /// The stalls' mean length.
    Stalls(Duration),
}

impl Fault {
    /// All are beyond the thresholds of `docs/operate/health.md`.
    fn draw(kind: GrayFault, round_trip: Duration) -> Self {
        match kind {
            GrayFault::SlowDisk => Self::DiskDelay(ms(80 << random_range(0..8))),
            GrayFault::FullDisk => Self::FreeBytes(random_range(0..250_000_000)),
            GrayFault::ThinLink => Self::Link(LinkFault::Thin {
                bytes_per_second: random_range(20_000..70_000),
                queue: ms(random_range(100..400)),
            }),
            GrayFault::LossyLink => Self::Link(LinkFault::Lossy(random_range(0.1..0.25))),
            GrayFault::ResettingLink => {
                Self::Link(LinkFault::Resetting(round_trip * 2 + ms(random_range(20..400))))
            }
            GrayFault::StarvedCpu => Self::Stalls(ms(random_range(200..500))),
        }
    }
}

/// A client on a host of its own, so that it can freeze or crash.
struct Process {
    host: Host,
    frozen_until: Duration,
}

struct Run {
    now: Duration,
    config: Config,
    machines: BTreeMap<u64, Arc<Machine>>,
    hosts: BTreeMap<u64, Host>,
    /// The nodes that get no CPU.
    frozen: BTreeSet<u64>,
    clients: Host,
    processes: Vec<Process>,
    network: Network,
    tap: Tap,
    /// The mean length of the member's stalls, and its next time slice.
    starved: Option<(Duration, Range<Duration>)>,
    checker: Checker,
    seen: Observations,
    trace: Trace,
    /// The last verdict in the trace.
    conditions: Vec<String>,
}

/// Twelve seeds in a row have each fault on the leader and on a follower.
pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let kinds = GrayFault::value_variants();
    let kind = kinds[usize::try_from(seed / 2 % kinds.len() as u64).expect("there are few")];
    let (profile, distance, served) = match variant.regions {
        true => (Profile::Wan, ms(random_range(20..75)), ms(15_000)),
        false => (Profile::Lan, STEP, ms(5000)),
    };
    let fault = Fault::draw(kind, distance * 2);
    let mut run = Run::new(3, profile, distance, shows);
    run.until(SETTLE, |run| run.leader().is_some());
    let (stop, stopped) = oneshot::channel();
    let load = gray::load(run.connect(), kind, run.clients.origin, stopped);
    let load = run.clients.runtime.spawn(load);
    run.until(ms(random_range(3000..4000)), |_| false);

    let leader = run.leader().expect("a cluster without faults has a leader");
    let role = if seed.is_multiple_of(2) { "leader" } else { "follower" };
    let member = if seed.is_multiple_of(2) { leader } else { leader % 3 + 1 };
    let case = format!("{fault:.2?} on node {member}, a {role}");
    (run.seen.member, run.seen.fault) = (member, run.now..run.now + FAULT);
    run.note(&case);
    run.install(fault);
    run.until(FAULT, |_| false);
    run.heal();
    run.until(RECOVERY, |run| run.seen.recovery().is_some());

    run.kill(member);
    run.until(SETTLE, |run| run.leader().is_some());
    run.seen.dead = run.now..run.now + DEAD;
    run.until(DEAD, |_| false);
    drop(stop);
    run.until(SETTLE, |_| load.is_finished());
    // Without calls, the checker fails the run.
    (run.seen.calls, run.seen.lost_leases) =
        load.now_or_never().and_then(Result::ok).unwrap_or_default();
    run.judge(
        seed,
        &case,
        Deadlines::new((served * variant.slack).min(FAULT - DEAD), ms(10_000) * variant.slack),
    )
}

impl Run {
    fn new(voters: u64, profile: Profile, distance: Duration, shows: bool) -> Self {
        Self::with(voters, config(profile), distance, shows)
    }

    fn with(voters: u64, config: Config, distance: Duration, shows: bool) -> Self {
        let mut run = Self {
            now: Duration::ZERO,
            machines: BTreeMap::new(),
            hosts: BTreeMap::new(),
            frozen: BTreeSet::new(),
            clients: Host::new(),
            processes: Vec::new(),
            network: Network::new(distance),
            tap: Tap::default(),
            starved: None,
            checker: Checker::new(0.0, voters, config.local_replay),
            config,
            seen: Observations::default(),
            trace: Trace::new(shows),
            conditions: Vec::new(),
        };
        let first = JoinMode::Bootstrap((1..=voters).map(|id| (id, member(id))).collect());
        (1..=voters).for_each(|id| run.boot(id, first.clone()));
        run
    }

    fn boot(&mut self, id: u64, mode: JoinMode) {
        let machine = Machine::new(id, 1.0, &self.config, mode, ClusterVersion::NEWEST);
        self.machines.insert(id, Arc::new(machine));
        self.start(id);
    }

    /// Starts a node that was killed.
    fn restart(&mut self, id: u64) {
        self.machines[&id].disk.kill_keeping(|pending| pending);
        self.start(id);
    }

    fn start(&mut self, id: u64) {
        let machine = Arc::clone(&self.machines[&id]);
        let host = Host::at(self.now);
        let net = Arc::new(Interface::new(id, self.network.clone()));
        let [rpc, http] = [address(id), member(id).http].map(|at| self.network.ports.listen(&at));
        let rpc = self.tap.attach(&machine, rpc);
        host.runtime.spawn(machine.serve(net, rpc, Some(http), host.origin));
        self.hosts.insert(id, host);
    }

    /// Three clients, of which each begins with another node.
    fn connect(&self) -> Vec<Client> {
        let _host = self.clients.runtime.enter();
        let client = |first: u64| {
            Client::builder()
                .endpoints((first..first + 3).map(|id| address(id % 3 + 1)))
                .clock(Arc::new(ClientClock::default()))
                .dialler(self.network.ports.clone())
                .build()
                .expect("there are nodes")
        };
        (0..3).map(client).collect()
    }

    /// Only before the first step.
    fn set_caches(&self, has_caches: bool) {
        self.machines.values().for_each(|machine| *machine.has_caches.lock() = Some(has_caches));
    }

    fn note(&self, event: &str) {
        self.trace.note(self.now.as_millis(), event);
    }

    fn leader(&self) -> Option<u64> {
        let term = |id: &u64| Some((self.machines[id].running()?.leader_time?.term, *id));
        self.hosts.keys().filter_map(term).max().map(|(_, id)| id)
    }

    fn install(&mut self, fault: Fault) {
        let machine = &self.machines[&self.seen.member];
        match fault {
            Fault::DiskDelay(delay) => machine.set_disk_delay(delay),
            Fault::FreeBytes(bytes) => machine.disk.set_free_bytes(bytes),
            Fault::Link(fault) => self.network.set_faults(vec![(machine.id, fault)]),
            Fault::Stalls(mean) => self.starved = Some((mean, self.now..self.now)),
        }
    }

    fn heal(&mut self) {
        self.install(Fault::DiskDelay(Duration::ZERO));
        self.install(Fault::FreeBytes(u64::MAX));
        self.network.set_faults(Vec::new());
        self.starved = None;
        self.note("healed");
    }

    fn kill(&mut self, id: u64) {
        self.machines[&id].hide();
        self.checker.ended(id);
        self.hosts.remove(&id);
        self.note("killed");
    }

    /// Runs until the condition holds, for at most `limit`.
    fn until(&mut self, limit: Duration, holds: impl Fn(&Self) -> bool) {
        let end = self.now + limit;
        while self.now < end && !holds(self) {
            let check = end.min(self.now + CHECK_EVERY);
            while self.now < check {
                self.step();
                if self.may_purge_unchecked() {
                    self.checker.step(&self.machines, self.now);
                }
            }
            self.checker.step(&self.machines, self.now);
            for new_leader in std::mem::take(&mut self.checker.new_leaders) {
                self.note(&new_leader);
            }
            self.poll_witness();
        }
    }

    /// Whether a snapshot could let a node purge entries that the checker has not seen.
    fn may_purge_unchecked(&self) -> bool {
        let limit = self.checker.committed() as u64 + self.config.snapshot_entries;
        self.machines.values().any(|machine| machine.applied_index() >= Some(limit))
    }

    fn step(&mut self) {
        if let Some((mean, slice)) = self.starved.as_mut().filter(|(_, it)| it.end <= self.now) {
            let next = self.now + mean.mul_f64(random_range(0.5..1.5));
            *slice = next..next + TIME_SLICE;
        }
        let stalls = self.starved.as_ref().is_some_and(|(_, slice)| !slice.contains(&self.now));
        self.tap.lock().now = self.now;
        self.network.step(self.now);
        let is_stopped = |id: &u64| self.frozen.contains(id) || stalls && *id == self.seen.member;
        for (id, host) in self.hosts.iter().filter(|(id, _)| !is_stopped(id)) {
            let _span = tracing::error_span!("node", id, ms = self.now.as_millis()).entered();
            host.step(self.now);
        }
        self.clients.step(self.now);
        for process in self.processes.iter().filter(|process| process.frozen_until <= self.now) {
            process.host.step(self.now);
        }
        self.now += STEP;
    }

    /// Asks a node without the fault for its leader and the verdict, while the member is alive.
    fn poll_witness(&mut self) {
        let id = self.seen.member % 3 + 1;
        let node = self.machines[&id].running().and_then(|running| running.node.upgrade());
        let Some(node) = node.filter(|_| self.hosts.contains_key(&self.seen.member)) else {
            return;
        };
        let _host = self.hosts[&id].runtime.enter();
        let health = node.health();
        let members = health.iter().flat_map(|health| &health.members);
        let conditions: Vec<_> = members.map(|member| member.condition.name().to_owned()).collect();
        if conditions != self.conditions {
            self.note(&format!("conditions: {}", conditions.join(" ")));
            self.conditions = conditions;
        }
        self.seen.note(self.now, node.status().leader.map(|leader| leader.id), health);
    }

    fn judge(self, seed: u64, case: &str, deadlines: Deadlines) -> Report {
        let (service, figures) = self.seen.judge(Some(deadlines));
        self.note(&figures.to_string());
        let seen =
            serde_json::json!({ "calls": figures["calls"], "failed calls": figures["failed"] });
        self.report(seed, case, &service, seen, BTreeMap::from([("gray", 1)]))
    }

    /// `service` is what was wrong with the service.
    fn report(
        mut self,
        seed: u64,
        case: &str,
        service: &[String],
        seen: serde_json::Value,
        faults: BTreeMap<&'static str, u64>,
    ) -> Report {
        let mut wrong = std::mem::take(&mut *PANICS.lock());
        wrong.append(&mut self.checker.wrong);
        let ends = self.machines.values().filter_map(|machine| machine.take_end());
        wrong.extend(ends.map(|why| format!("a node ended by itself: {why}")));
        wrong.extend(service.iter().map(|text| format!("{text} ({case})")));
        Report {
            seed,
            wrong,
            events: Vec::new(),
            trace: self.trace.hash(),
            seen,
            faults,
            sim_ms: u64::try_from(self.now.as_millis()).unwrap_or(u64::MAX),
        }
    }
}
