//! Faults over time, and which voters they leave able to serve.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::{random_bool, random_range};

use crate::gray::names::LookupFault;
use crate::gray::network::LinkFault;
use crate::gray::{CHECK_EVERY, Run, ms};

/// A disk with syncs of up to this length is slow, but counts as working.
const SLOW_SYNC: Duration = ms(400);
/// So does a member that stalls for at most the first of these times, once in the second.
const STALLS: (Duration, Duration) = (ms(1500), ms(4000));
/// The length of a lasting fault that would leave no majority for ever.
const OUTAGE: Duration = ms(8000);

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Fault {
    /// The process is killed, and starts again when the fault ends.
    Crash,
    /// The process gets no CPU.
    Frozen,
    /// No link of the node carries anything.
    Isolated,
    /// The link to the node that is this many ids further carries nothing.
    Cut(u64),
    SlowDisk {
        sync: Duration,
        reads: Duration,
    },
    /// Less than the minimum of a leader, and more than a follower needs.
    FreeMegabytes(u64),
    Link(LinkFault),
    Lookups(LookupFault),
    /// The node's name points to a new address, and the old one is silent.
    Moved,
    /// The node has swapped its address with the node that is this many ids further.
    Swapped(u64),
}

/// The nodes of a fault, by their roles when it begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Target {
    Leader,
    /// The node that is this many ids after the leader.
    Follower(u64),
    All,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Episode {
    target: Target,
    pub(super) fault: Fault,
    pub(super) begins: Duration,
    /// None if it never ends.
    pub(super) lasts: Option<Duration>,
    /// The fault is there for the first of these times, once in the second.
    pub(super) flaps: Option<(Duration, Duration)>,
}

impl Fault {
    fn draw(voters: u64) -> Self {
        let queue = ms(random_range(50..400));
        match random_range(0..14) {
            12 | 13 => Self::draw_for_paths(voters),
            0 | 1 => Self::Crash,
            2 => Self::Frozen,
            3 => Self::Isolated,
            4 => Self::Cut(random_range(1..voters)),
            5 => Self::SlowDisk { sync: ms(random_range(100..400)), reads: Duration::ZERO },
            6 => Self::SlowDisk { sync: ms(random_range(1000..4000)), reads: Duration::ZERO },
            7 => Self::SlowDisk { sync: ms(random_range(1000..4000)), reads: ms(2500) },
            8 => Self::SlowDisk { sync: Duration::ZERO, reads: ms(20_000) },
            9 => Self::FreeMegabytes(random_range(30..250)),
            10 => Self::Link(LinkFault::Thin {
                bytes_per_second: random_range(20_000..70_000),
                queue,
            }),
            _ if random_bool(0.5) => Self::Link(LinkFault::Lossy(random_range(0.1..0.25))),
            _ => Self::Link(LinkFault::Resetting(ms(random_range(200..600)))),
        }
    }

    /// A fault of names or packet sizes, or a crash, which makes nodes dial.
    fn draw_for_paths(voters: u64) -> Self {
        match random_range(0..8) {
            0 => Self::Crash,
            1 | 2 => Self::Lookups(LookupFault::Slow(ms(random_range(300..=5000)))),
            3 => Self::Lookups(LookupFault::Failing),
            4 => Self::Moved,
            5 => Self::Swapped(random_range(1..voters)),
            _ => Self::Link(LinkFault::MaxPacket(random_range(1200..=1400))),
        }
    }

    pub(super) fn is_of_names(self) -> bool {
        matches!(self, Self::Lookups(_) | Self::Moved | Self::Swapped(_))
    }

    pub(super) fn is_of_sizes(self) -> bool {
        matches!(self, Self::Link(LinkFault::MaxPacket(_)))
    }

    /// A disk operation that has begun keeps its delay after the fault.
    fn aftermath(self) -> Duration {
        if let Self::SlowDisk { sync, reads } = self { sync.max(reads) } else { Duration::ZERO }
    }
}

impl Episode {
    pub(super) fn lasting(begins: Duration, target: Target, fault: Fault) -> Self {
        Self { target, fault, begins, lasts: None, flaps: None }
    }

    pub(super) fn ending_after(self, time: Duration) -> Self {
        Self { lasts: Some(time), ..self }
    }

    pub(super) fn flapping(self, on: Duration, period: Duration) -> Self {
        Self { flaps: Some((on, period)), ..self }
    }

    /// Half of the faults meet the leader, so that one leader's fault often follows another's.
    pub(super) fn draw(begins: Duration, voters: u64, only_paths: bool) -> Self {
        let fault = if only_paths { Fault::draw_for_paths(voters) } else { Fault::draw(voters) };
        let target = match fault {
            // The nodes usually share their nameservers.
            Fault::Lookups(_) if random_bool(0.7) => Target::All,
            _ if random_bool(0.5) => Target::Leader,
            _ => Target::Follower(random_range(1..voters)),
        };
        let mut episode = Self::lasting(begins, target, fault);
        if random_bool(0.7) {
            episode = episode.ending_after(ms(random_range(500..1000) << random_range(0..5)));
        }
        if random_bool(0.25) && !matches!(fault, Fault::Moved | Fault::Swapped(_)) {
            let on = ms(random_range(200..3000));
            episode = episode.flapping(on, on + ms(random_range(500..7000)));
        }
        episode
    }

    /// Whether its node still counts as working.
    fn is_mild(&self) -> bool {
        let stalls = self.flaps.is_some_and(|(on, period)| on <= STALLS.0 && period >= STALLS.1);
        match self.fault {
            Fault::SlowDisk { sync, reads } => sync <= SLOW_SYNC && reads.is_zero(),
            Fault::Frozen | Fault::Isolated | Fault::Cut(_) => stalls,
            Fault::FreeMegabytes(_) | Fault::Lookups(_) | Fault::Moved | Fault::Swapped(_) => true,
            Fault::Crash | Fault::Link(_) => false,
        }
    }

    /// Whether the fault is there now, or has been within the last `grace`.
    fn is_on(&self, now: Duration, grace: Duration) -> bool {
        let age = now.saturating_sub(self.begins);
        let is_in_phase = |(on, period): (Duration, Duration)| {
            age.as_millis() % period.as_millis() < (on + grace).as_millis()
        };
        self.lasts.is_none_or(|lasts| age < lasts + grace) && self.flaps.is_none_or(is_in_phase)
    }
}

/// A run, and the faults that have begun in it.
pub(super) struct Stage {
    pub(super) run: Run,
    /// The fault of all nodes that stands for the bandwidth of a healthy link.
    bandwidth: Option<LinkFault>,
    begun: Vec<(u64, Episode)>,
    installed: Vec<(u64, Fault)>,
    /// The nodes whose addresses have changed in the last tick.
    moved: Vec<u64>,
    last_leader: u64,
    /// When another node was first seen leading.
    pub(super) leader_changes: Vec<Duration>,
    pub(super) restarts: u64,
}

impl Stage {
    /// The cluster must have a leader.
    pub(super) fn new(run: Run, bytes_per_second: Option<u32>) -> Self {
        let thin = |bytes_per_second| LinkFault::Thin { bytes_per_second, queue: ms(50) };
        let mut stage = Self {
            last_leader: run.leader().expect("a cluster without faults has a leader"),
            run,
            bandwidth: bytes_per_second.map(thin),
            begun: Vec::new(),
            installed: Vec::new(),
            moved: Vec::new(),
            leader_changes: Vec::new(),
            restarts: 0,
        };
        stage.install();
        stage
    }

    fn voters(&self) -> u64 {
        self.run.machines.len() as u64
    }

    fn after(&self, id: u64, steps: u64) -> u64 {
        (id - 1 + steps) % self.voters() + 1
    }

    pub(super) fn nodes(&self, target: Target) -> Vec<u64> {
        match target {
            Target::Leader => vec![self.last_leader],
            Target::Follower(steps) => vec![self.after(self.last_leader, steps)],
            Target::All => Vec::from_iter(1..=self.voters()),
        }
    }

    /// Begins a fault that never ends.
    pub(super) fn keep(&mut self, target: Target, fault: Fault) {
        let episode = Episode::lasting(self.run.now, target, fault);
        self.begun.extend(self.nodes(target).into_iter().map(|id| (id, episode)));
    }

    /// Begins an episode now. It ends after a while if it would leave no majority for ever.
    pub(super) fn begin(&mut self, episode: Episode) {
        for id in self.nodes(episode.target) {
            let mut episode = Episode { begins: self.run.now, ..episode };
            let lasting = self.begun.iter().filter(|(_, it)| it.lasts.is_none());
            let lasting: Vec<_> = lasting.copied().chain([(id, episode)]).collect();
            if self.majorities_with(&lasting).is_empty() {
                episode.lasts = episode.lasts.or(Some(OUTAGE));
            }
            self.run.note(&format!("node {id}: {episode:?}"));
            self.begun.push((id, episode));
        }
    }

    /// Runs until the next check, with the faults that are due.
    pub(super) fn tick(&mut self) {
        let on = self.begun.iter().filter(|(_, it)| it.is_on(self.run.now, Duration::ZERO));
        let on: Vec<_> = on.map(|(id, episode)| (*id, episode.fault)).collect();
        self.moved.clear();
        if on != self.installed {
            self.installed = on;
            self.install();
        }
        self.run.until(CHECK_EVERY, |_| false);
        if let Some(leader) = self.run.leader().filter(|leader| *leader != self.last_leader) {
            self.last_leader = leader;
            self.leader_changes.push(self.run.now);
        }
    }

    pub(super) fn wait(&mut self, time: Duration) {
        let end = self.run.now + time;
        while self.run.now < end {
            self.tick();
        }
    }

    fn install(&mut self) {
        self.run.note(&format!("faults: {:?}", self.installed));
        let ids = 1..=self.voters();
        let mut links: Vec<_> = ids.clone().filter_map(|id| Some((id, self.bandwidth?))).collect();
        let mut disks = BTreeMap::from_iter(ids.clone().map(|id| (id, [Duration::ZERO; 2])));
        let (mut free, mut lookups) = (BTreeMap::new(), Vec::new());
        let mut hosts = BTreeMap::from_iter(ids.clone().map(|id| (id, id)));
        self.run.network.restore_cut_links();
        self.run.frozen.clear();
        for &(id, fault) in &self.installed {
            match fault {
                Fault::Crash => {}
                Fault::Frozen => drop(self.run.frozen.insert(id)),
                Fault::Isolated => ids.clone().for_each(|other| self.run.network.cut(id, other)),
                Fault::Cut(steps) => self.run.network.cut(id, self.after(id, steps)),
                Fault::SlowDisk { sync, reads } => {
                    disks.entry(id).and_modify(|it| *it = [it[0].max(sync), it[1].max(reads)]);
                }
                Fault::FreeMegabytes(megabytes) => drop(free.insert(id, megabytes << 20)),
                Fault::Link(fault) => links.push((id, fault)),
                Fault::Lookups(fault) => lookups.push((id, fault)),
                Fault::Moved => drop(hosts.entry(id).and_modify(|host| *host += 10)),
                Fault::Swapped(steps) => {
                    let other = self.after(id, steps);
                    let swapped = [(id, hosts[&other]), (other, hosts[&id])];
                    hosts.extend(swapped);
                }
            }
        }
        self.run.network.names.set_faults(lookups);
        self.moved = self.run.network.names.set_hosts(hosts);
        self.run.network.disconnect(&self.moved);
        self.run.network.set_faults(links);
        for (id, [sync, reads]) in disks {
            let machine = &self.run.machines[&id];
            machine.set_disk_delay(sync);
            machine.set_table_delay(reads);
            machine.disk.set_free_bytes(free.get(&id).copied().unwrap_or(u64::MAX));
            match (self.installed.contains(&(id, Fault::Crash)), self.run.hosts.contains_key(&id)) {
                (true, true) => self.run.kill(id),
                (false, false) => {
                    self.run.restart(id);
                    self.restarts += 1;
                }
                (true, false) | (false, true) => {}
            }
        }
    }

    /// The smallest majorities whose members work and reach each other, and of which one can lead.
    pub(super) fn majorities(&self) -> Vec<BTreeSet<u64>> {
        let now = self.run.now;
        let on = self.begun.iter().filter(|(_, it)| it.is_on(now, it.fault.aftermath()));
        let mut majorities = self.majorities_with(&Vec::from_iter(on.copied()));
        majorities.retain(|members| !self.moved.iter().any(|id| members.contains(id)));
        majorities
    }

    fn majorities_with(&self, episodes: &[(u64, Episode)]) -> Vec<BTreeSet<u64>> {
        let voters = self.voters();
        let serves = |members: &BTreeSet<u64>| {
            let own = || episodes.iter().filter(|(id, _)| members.contains(id));
            let breaks = |(id, episode): &(u64, Episode)| match episode.fault {
                _ if episode.is_mild() => false,
                Fault::Cut(steps) => members.contains(&self.after(*id, steps)),
                _ => true,
            };
            let is_full = |id: &u64| {
                own().any(|(of, it)| of == id && matches!(it.fault, Fault::FreeMegabytes(_)))
            };
            !own().any(breaks) && !members.iter().all(is_full)
        };
        let masks =
            (0..1_u64 << voters).filter(|mask| u64::from(mask.count_ones()) == voters / 2 + 1);
        let members = |mask: u64| (1..=voters).filter(|id| mask >> (id - 1) & 1 == 1).collect();
        masks.map(members).filter(serves).collect()
    }
}
