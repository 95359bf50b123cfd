//! Injects faults and heals them. Nodes are killed or lose power. Links are cut or slow. Disks
//! fail, are full or slow. Members join and leave.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};
use tenure_api::NodeRole;
use tenure_api::frame::Change;
use tenure_network::Config;
use tenure_state_machine::ClusterVersion;
use tenure_storage::SimulatedDisk;
use turmoil::Sim;

use crate::clients::Clients;
use crate::clock::{BLACKOUT, Stop};
use crate::invariants::Checker;
use crate::links::{CLIENTS, LATENCY, Links, host};
use crate::machine::{DISK_MAX_US, Machine};
use crate::trace::Trace;
use crate::wan::Stall;

mod builds;
mod foreign;
mod orders;
mod regions;

use builds::Upgrade;
use orders::Membership;
use regions::Plan;

/// Most faults at the same time.
const AT_ONCE: usize = 2;
/// Most writes that a failing disk still does.
const LAST_WRITES: u64 = 40;

/// A fault that lasts for a while.
#[derive(Debug, Clone)]
enum Fault {
    /// Processes are killed at the same moment, or machines lose power.
    Down {
        ids: Vec<u64>,
        loss: Loss,
    },
    /// A node is shut down gracefully.
    Stopped(u64),
    /// No message passes between the two sides.
    Cut {
        side: Vec<u64>,
        others: Vec<u64>,
        clients: bool,
    },
    /// No message passes in this direction. The other direction works.
    OneWay {
        from: u64,
        to: u64,
    },
    /// The clocks of a machine stand still, and no message passes.
    Still(u64, Stop),
    /// Messages between two nodes take long.
    SlowLink {
        a: u64,
        b: u64,
        ms: u64,
    },
    /// A share of the connections that a node has opened to other regions deliver nothing.
    Stalled {
        id: u64,
        share: f64,
        ms: u64,
    },
    SlowDisk(u64),
    /// Every write fails, after a few that still succeed.
    FailingDisk(u64),
    FullDisk(u64),
    /// A disk is replaced by an empty one. The cluster must refuse its node.
    Wiped(u64),
    /// A disk is replaced by that of a node of another cluster. Healing puts the right one back.
    Foreign(u64),
    /// The disk is copied when the fault begins, and replaced by the copy when it ends. There is no
    /// other fault meanwhile, because the nodes that can detect the loss must be up.
    PutBack(u64),
    /// All connections between two hosts break, and lose the data in transit. Without a second
    /// node, the connections are those to the clients.
    Broken(u64, Option<u64>),
}

/// What a crash loses of the data that was written and not synced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Loss {
    /// Only the process ends. The kernel still writes the data.
    Nothing,
    Some,
    All,
}

/// Injects faults, and keeps track of nodes and members.
pub(crate) struct Nemesis {
    rng: StdRng,
    trace: Trace,
    config: Config,
    links: Links,
    first: u64,
    pub(crate) machines: BTreeMap<u64, Arc<Machine>>,
    active: Vec<(Duration, Fault)>,
    next: Duration,
    /// Longest pause between two faults.
    pace_ms: u64,
    membership: Membership,
    upgrade: Upgrade,
    /// The newest cluster version that the older build knows.
    older: ClusterVersion,
    plan: Plan,
    /// Directions in which messages pass although the link is held.
    open: BTreeSet<(IpAddr, IpAddr)>,
    /// The node whose disk was wiped or put back.
    wiped: Option<u64>,
    /// The copy of a disk, for [`Fault::PutBack`] and [`Fault::Foreign`].
    copy: SimulatedDisk,
    pub(crate) installed: BTreeMap<&'static str, u64>,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self:?}")
    }
}

impl Fault {
    fn name(&self) -> &'static str {
        match self {
            Self::Down { loss: Loss::Nothing, .. } => "kill",
            Self::Down { .. } => "power cut",
            Self::Stopped(_) => "stop",
            Self::Cut { .. } => "partition",
            Self::OneWay { .. } => "one-way partition",
            Self::Still(_, Stop::Suspension) => "suspension",
            Self::Still(_, Stop::Blackout) => "blackout",
            Self::SlowLink { .. } => "slow link",
            Self::Stalled { .. } => "stalled connections",
            Self::SlowDisk(_) => "slow disk",
            Self::FailingDisk(_) => "failing disk",
            Self::FullDisk(_) => "full disk",
            Self::Wiped(_) => "wiped disk",
            Self::Foreign(_) => "foreign disk",
            Self::PutBack(_) => "disk put back",
            Self::Broken(..) => "broken connections",
        }
    }

    /// Whether messages are held until it ends.
    fn holds(&self) -> bool {
        matches!(self, Self::Cut { .. } | Self::OneWay { .. } | Self::Still(..))
    }

    /// When it ends, if it would else end at `until`.
    fn ends(&self, now: Duration, until: Duration) -> Duration {
        match self {
            Self::Still(_, Stop::Blackout) => until.min(now + BLACKOUT),
            Self::Stalled { ms, .. } => now + Duration::from_millis(*ms),
            _ => until,
        }
    }
}

impl Nemesis {
    pub(crate) fn new(
        machines: BTreeMap<u64, Arc<Machine>>,
        config: Config,
        links: Links,
        trace: Trace,
        seed: u64,
    ) -> Self {
        let mut rng = StdRng::seed_from_u64(seed);
        let members = machines.keys().copied().collect();
        let older = machines.values().map(|machine| machine.max_version()).min();
        let older = older.expect("there are nodes");
        Self {
            pace_ms: *[300, 1000, 2500].choose(&mut rng).expect("three"),
            rng,
            trace,
            config,
            links,
            first: machines.len() as u64,
            machines,
            active: Vec::new(),
            next: Duration::from_millis(1500),
            membership: Membership { members, ..Membership::default() },
            upgrade: if older < ClusterVersion::NEWEST { Upgrade::Open } else { Upgrade::Done },
            older,
            plan: Plan::default(),
            open: BTreeSet::new(),
            wiped: None,
            copy: SimulatedDisk::default(),
            installed: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.installed.entry(what).or_default() += 1;
    }

    /// Whether the member may be missing after all faults are healed.
    pub(crate) fn is_lost(&self, id: u64) -> bool {
        self.wiped == Some(id)
    }

    /// Whether a node still waits to become a member.
    pub(crate) fn is_joining(&self) -> bool {
        self.membership.joining.is_some()
    }

    fn is_down(&self, id: u64) -> bool {
        self.machines[&id].running().is_none()
    }

    /// Runs after each step: delivers messages, follows the operator's changes, and handles nodes
    /// that ended. Returns what was wrong.
    pub(crate) fn after_step(
        &mut self,
        sim: &mut Sim<'_>,
        clients: &Clients,
        checker: &mut Checker,
    ) -> Vec<String> {
        self.pass_one_way(sim);
        self.follow_orders(sim, clients, checker);
        self.handle_ends(sim, clients, checker)
    }

    /// Injects a fault if one is due, and heals those that are over.
    pub(crate) fn step(&mut self, sim: &mut Sim<'_>, clients: &Clients, checker: &mut Checker) {
        let now = sim.elapsed();
        let due: Vec<usize> =
            (0..self.active.len()).filter(|at| self.active[*at].0 <= now).collect();
        for at in due.into_iter().rev() {
            let (_, fault) = self.active.remove(at);
            self.undo(sim, checker, &fault);
        }
        self.follow_plan(sim, checker);
        if now < self.next {
            return;
        }
        self.next = now + Duration::from_millis(self.rng.random_range(50..self.pace_ms));
        if self.active.iter().any(|(_, fault)| matches!(fault, Fault::PutBack(_))) {
            return;
        }
        if self.rng.random_range(0..5) == 0 {
            self.order(sim, clients);
        } else if self.active.len() < AT_ONCE {
            let is_for_regions = self.links.wan.is_some() && self.rng.random_ratio(2, 5);
            let fault = if is_for_regions { self.draw_for_regions(now) } else { self.draw() };
            // Before its first commit a cluster has no incarnation, so no disk is foreign to it.
            let fits =
                |fault: &Fault| !matches!(fault, Fault::Foreign(_)) || checker.committed() > 0;
            if let Some(fault) = fault.filter(fits) {
                self.begin(sim, checker, fault);
            }
        }
    }

    /// Injects a fault for a random time.
    fn begin(&mut self, sim: &mut Sim<'_>, checker: &mut Checker, fault: Fault) {
        let now = sim.elapsed();
        let most = if self.rng.random_range(0..4) == 0 { 4000 } else { 1200 };
        let until = fault.ends(now, now + Duration::from_millis(self.rng.random_range(50..most)));
        self.install(sim, checker, &fault);
        self.active.push((until, fault));
    }

    /// Heals all faults.
    pub(crate) fn heal(&mut self, sim: &mut Sim<'_>, checker: &mut Checker) {
        for (_, fault) in std::mem::take(&mut self.active) {
            self.undo(sim, checker, &fault);
        }
        if let Some(wan) = &self.links.wan {
            wan.heal();
            self.machines.values().for_each(|machine| machine.set_disk_max_us(DISK_MAX_US));
        }
    }

    /// Crashes the hosts of nodes that ended by themselves. Returns those that had no reason to
    /// end.
    fn handle_ends(
        &mut self,
        sim: &mut Sim<'_>,
        clients: &Clients,
        checker: &mut Checker,
    ) -> Vec<String> {
        let mut wrong = Vec::new();
        let ends =
            self.machines.iter().filter_map(|(id, machine)| Some((*id, machine.take_end()?)));
        for (id, why) in ends.collect::<Vec<_>>() {
            checker.ended(id);
            self.trace.note(sim.elapsed().as_millis(), format_args!("node {id} ended: {why}"));
            self.machines[&id].disk.fail_writes(true);
            sim.crash(host(id));
            // Its removal may have been ordered before it lost its disk.
            let is_refused = why.contains("lost its data") || why.contains("was removed");
            if self.wiped == Some(id) && is_refused {
                // This refusal is correct. The id is given up: a new node gets a new one.
                self.count("wiped and refused");
                self.machines[&id].disk.fail_writes(false);
                self.membership.members.remove(&id);
                self.end_joining(id);
                clients.order(Change::Remove { id });
                continue;
            }
            if self.membership.leaving.contains(&id) && why.contains("was removed") {
                self.retire(sim, checker, id);
                clients.set_nodes(self.membership.members.iter().copied().collect());
                continue;
            }
            if self.machines[&id].is_foreign() && why.contains("incarnation") {
                self.count("foreign disk refused");
                continue;
            }
            if !why.contains("simulated write failure") {
                wrong.push(format!("node {id} ended by itself: {why}"));
            }
            let fails =
                |fault: &Fault| matches!(fault, Fault::FailingDisk(failing) if *failing == id);
            if !self.active.iter().any(|(_, fault)| fails(fault)) {
                // The fault was healed at the moment at which it struck. Heal it once more.
                self.active.push((sim.elapsed(), Fault::FailingDisk(id)));
            }
        }
        wrong
    }

    fn pick_node(&mut self) -> Option<u64> {
        let up: Vec<u64> = self.machines.keys().copied().filter(|id| !self.is_down(*id)).collect();
        // Faults of the leader have the largest effect.
        let leader = up.iter().find(|id| self.leads(**id)).copied();
        let any = up.choose(&mut self.rng).copied();
        if self.rng.random_range(0..3) == 0 { leader.or(any) } else { any }
    }

    fn draw(&mut self) -> Option<Fault> {
        let id = self.pick_node()?;
        let mut all: Vec<u64> = self.machines.keys().copied().collect();
        all.shuffle(&mut self.rng);
        let other = all.iter().copied().find(|other| *other != id)?;
        let loss = *[Loss::Nothing, Loss::Some, Loss::All].choose(&mut self.rng)?;
        Some(match self.rng.random_range(0..33) {
            0..4 => Fault::Down { ids: vec![id], loss },
            4..6 => Fault::Down { ids: all, loss },
            6 => Fault::Down { ids: vec![id, other], loss },
            7 => Fault::Stopped(id),
            8..11 => {
                let others = all.into_iter().filter(|other| *other != id).collect();
                Fault::Cut { side: vec![id], others, clients: self.rng.random() }
            }
            11 => {
                let size = self.rng.random_range(1..all.len());
                let others = all.split_off(size);
                Fault::Cut { side: all, others, clients: false }
            }
            12..15 => Fault::OneWay { from: id, to: other },
            15..17 => Fault::SlowLink { a: id, b: other, ms: self.rng.random_range(20..400) },
            17..19 => Fault::SlowDisk(id),
            19..21 => Fault::FailingDisk(id),
            21 => Fault::FullDisk(id),
            22 if self.wiped.is_none() => Fault::Wiped(id),
            23..25 if !self.machines.values().any(|machine| machine.is_foreign()) => {
                Fault::Foreign(id)
            }
            25..27 if self.may_put_back(id) => Fault::PutBack(id),
            27..30 if !self.active.iter().any(|(_, fault)| matches!(fault, Fault::Still(..))) => {
                // A second blackout within the time of one bound would be more than its margin.
                let may_be_blackout = !self.installed.contains_key("blackout");
                let is_blackout = may_be_blackout && self.rng.random_range(0..3) == 0;
                Fault::Still(id, if is_blackout { Stop::Blackout } else { Stop::Suspension })
            }
            // Breaking a link ends with a repair, which would also release a held link.
            _ if self.active.iter().any(|(_, fault)| fault.holds()) => return None,
            _ => Fault::Broken(id, self.rng.random::<bool>().then_some(other)),
        })
    }

    fn install(&mut self, sim: &mut Sim<'_>, checker: &mut Checker, fault: &Fault) {
        self.trace.note(sim.elapsed().as_millis(), format_args!("nemesis {fault}"));
        self.count(fault.name());
        match fault {
            Fault::Down { ids, loss } => self.down(sim, checker, ids, *loss),
            Fault::Stopped(id) => {
                checker.ended(*id);
                self.machines[id].stop();
            }
            Fault::Cut { side, others, clients } => {
                for (a, b) in side.iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
                    sim.hold(host(*a), host(*b));
                }
                for a in side.iter().filter(|_| *clients) {
                    sim.hold(host(*a), CLIENTS);
                }
            }
            Fault::OneWay { from, to } => {
                sim.hold(host(*from), host(*to));
                self.open.insert((sim.lookup(host(*to)), sim.lookup(host(*from))));
            }
            Fault::Still(id, stop) => {
                for other in self.hosts_without(*id) {
                    sim.hold(host(*id), other);
                }
                self.machines[id].stops.begin(*stop, sim.elapsed());
            }
            Fault::SlowLink { a, b, ms } => {
                sim.set_link_latency(host(*a), host(*b), Duration::from_millis(*ms));
            }
            Fault::Stalled { id, share, ms } => {
                let until = sim.elapsed() + Duration::from_millis(*ms);
                let wan = self.links.wan.as_ref().expect("it is drawn for distant regions");
                wan.stall(Stall { dialler: *id, share: *share, until });
            }
            Fault::SlowDisk(id) => self.machines[id].slow_disk(true),
            Fault::FailingDisk(id) => {
                let writes = self.rng.random_range(0..LAST_WRITES);
                self.machines[id].disk.fail_writes_after(writes);
            }
            Fault::FullDisk(id) => self.machines[id].disk.set_free_bytes(0),
            Fault::Wiped(id) => {
                self.down(sim, checker, &[*id], Loss::All);
                checker.disk_replaced(*id);
                self.machines[id].disk.wipe();
                self.wiped = Some(*id);
                if *id > self.first || self.rng.random() {
                    let mode = self.sponsors(*id);
                    self.machines[id].set_join_mode(mode);
                }
            }
            Fault::Foreign(id) => {
                self.down(sim, checker, &[*id], Loss::All);
                self.copy = self.machines[id].disk.copy();
                self.machines[id].disk.put_back(&foreign::disk(*id, self.first));
                self.machines[id].set_foreign(true);
                sim.bounce(host(*id));
            }
            Fault::PutBack(id) => self.copy = self.machines[id].disk.copy(),
            Fault::Broken(id, other) => {
                let (a, b) = (host(*id), other.map_or_else(|| CLIENTS.to_owned(), host));
                sim.partition(&*a, &*b);
                self.links.break_between(sim.lookup(&*a), sim.lookup(&*b));
                sim.repair(&*a, &*b);
            }
        }
    }

    fn undo(&mut self, sim: &mut Sim<'_>, checker: &mut Checker, fault: &Fault) {
        self.trace.note(sim.elapsed().as_millis(), format_args!("heal {fault}"));
        match fault {
            Fault::Down { ids, .. } => {
                for id in ids {
                    self.restart(sim, *id);
                }
            }
            Fault::Stopped(id) => self.restart(sim, *id),
            Fault::Cut { side, others, clients } => {
                for (a, b) in side.iter().flat_map(|a| others.iter().map(move |b| (a, b))) {
                    sim.release(host(*a), host(*b));
                }
                for a in side.iter().filter(|_| *clients) {
                    sim.release(host(*a), CLIENTS);
                }
            }
            Fault::OneWay { from, to } => {
                self.open.remove(&(sim.lookup(host(*to)), sim.lookup(host(*from))));
                sim.release(host(*from), host(*to));
            }
            Fault::Still(id, _) => {
                self.machines[id].stops.end(sim.elapsed());
                for other in self.hosts_without(*id) {
                    sim.release(host(*id), other);
                }
            }
            Fault::SlowLink { a, b, .. } => {
                sim.set_link_latency(host(*a), host(*b), *LATENCY.start());
                sim.set_link_max_message_latency(host(*a), host(*b), *LATENCY.end());
            }
            Fault::SlowDisk(id) => self.machines[id].slow_disk(false),
            Fault::FailingDisk(id) => {
                self.machines[id].disk.fail_writes(false);
                // A node on a foreign disk counts as down, although nothing failed there.
                if self.is_down(*id) && !self.machines[id].is_foreign() {
                    let kept: bool = self.rng.random();
                    let keep = |pending| if kept { pending } else { 0 };
                    self.machines[id].disk.power_cut_keeping(keep);
                    self.restart(sim, *id);
                }
            }
            Fault::FullDisk(id) => self.machines[id].disk.set_free_bytes(u64::MAX),
            Fault::Wiped(id) => self.restart(sim, *id),
            Fault::Foreign(id) => {
                // The node may still run, if it has not met the others yet.
                self.down(sim, checker, &[*id], Loss::All);
                self.machines[id].disk.put_back(&self.copy);
                self.machines[id].set_foreign(false);
                self.restart(sim, *id);
            }
            Fault::PutBack(id) => self.put_back(sim, checker, *id),
            Fault::Stalled { .. } | Fault::Broken(..) => {}
        }
    }

    /// All hosts but that of one node.
    fn hosts_without(&self, id: u64) -> Vec<String> {
        let others = self.machines.keys().filter(|other| **other != id).map(|other| host(*other));
        others.chain([CLIENTS.to_owned()]).collect()
    }

    /// Whether all members run without a fault and this node does not lead.
    fn may_put_back(&self, id: u64) -> bool {
        let all_run = self.membership.members.iter().all(|id| !self.is_down(*id));
        all_run && self.active.is_empty() && self.wiped.is_none() && !self.leads(id)
    }

    fn leads(&self, id: u64) -> bool {
        let node = self.machines[&id].running().and_then(|running| running.node.upgrade());
        node.is_some_and(|node| node.status().role == NodeRole::Leader)
    }

    /// Not done to a leader: no other node could detect what its log has lost.
    fn put_back(&mut self, sim: &mut Sim<'_>, checker: &mut Checker, id: u64) {
        if self.is_down(id) || self.leads(id) {
            return;
        }
        self.down(sim, checker, &[id], Loss::All);
        checker.disk_replaced(id);
        self.machines[&id].disk.put_back(&self.copy);
        self.wiped = Some(id);
        self.restart(sim, id);
        // Gives the other nodes time to refuse it.
        self.next = sim.elapsed() + Duration::from_secs(1);
    }

    /// Ends processes at the same moment.
    fn down(&mut self, sim: &mut Sim<'_>, checker: &mut Checker, ids: &[u64], loss: Loss) {
        for id in ids {
            let machine = Arc::clone(&self.machines[id]);
            // A crash of the host drops its tasks, and their destructors may write. A killed
            // process would not do that.
            machine.disk.fail_writes(true);
            machine.hide();
            machine.discard_signals();
            checker.ended(*id);
            if sim.is_host_running(host(*id)) {
                sim.crash(host(*id));
            }
            let rng = &mut self.rng;
            let mut some = |pending| rng.random_range(0..=pending);
            match loss {
                Loss::Nothing => machine.disk.kill_keeping(some),
                Loss::Some => machine.disk.power_cut_keeping(&mut some),
                Loss::All => machine.disk.power_cut(),
            }
            machine.disk.fail_writes(false);
        }
    }

    /// Starts a node that is down, unless another fault still keeps it down.
    fn restart(&mut self, sim: &mut Sim<'_>, id: u64) {
        let keeps = |fault: &Fault| match fault {
            Fault::Down { ids, .. } => ids.contains(&id),
            Fault::Stopped(down)
            | Fault::FailingDisk(down)
            | Fault::Wiped(down)
            | Fault::Foreign(down) => *down == id,
            Fault::Cut { .. }
            | Fault::OneWay { .. }
            | Fault::Still(..)
            | Fault::SlowLink { .. }
            | Fault::Stalled { .. }
            | Fault::SlowDisk(_)
            | Fault::FullDisk(_)
            | Fault::PutBack(_)
            | Fault::Broken(..) => false,
        };
        let is_kept = self.active.iter().any(|(_, fault)| keeps(fault));
        if is_kept || !self.membership.members.contains(&id) {
            return;
        }
        if !self.is_down(id) {
            return;
        }
        self.draw_build(id);
        let machine = &self.machines[&id];
        machine.disk.fail_writes(true);
        if sim.is_host_running(host(id)) {
            // It was still shutting down.
            sim.crash(host(id));
        }
        machine.discard_signals();
        machine.disk.kill_keeping(|pending| pending);
        machine.disk.fail_writes(false);
        sim.bounce(host(id));
    }

    /// Delivers messages of the working direction over a held link.
    fn pass_one_way(&self, sim: &Sim<'_>) {
        if self.open.is_empty() {
            return;
        }
        sim.links(|links| {
            for sent in links.flatten() {
                let (from, to) = sent.pair();
                if self.open.contains(&(from.ip(), to.ip())) {
                    sent.deliver();
                }
            }
        });
    }
}
