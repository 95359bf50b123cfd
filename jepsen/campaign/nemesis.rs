//! All kinds of faults: how each is installed, and how it is healed.
//!
//! Random choices depend on the seed only. But many faults begin with the leader, and the cluster
//! is asked for that.

use std::io;
use std::time::Duration;

use clap::ValueEnum;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use tenure_jepsen::http;

use crate::aimed;
use crate::bad_disks::{self, Fault};
use crate::disks;
use crate::fleet::Fleet;
use crate::groups::{Group, Limit};
use crate::host::Direction;
use crate::installed::{Heal, Installation};
use crate::links::Shape;
use crate::members;
use crate::switch::Disturbance;
use crate::victims::{ids, no_node, still_members, victims};

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Nemesis {
    /// Cuts links: two halves, one direction, a ring, or one host alone. Often the leader's first.
    Partition,
    /// Links lose packets.
    Lossy,
    /// Links to some hosts have little bandwidth.
    Slow,
    /// Some links deliver packets late, with varying delays.
    Delay,
    /// Some links deliver some packets out of order.
    Reorder,
    /// Some links deliver some packets twice.
    Duplicate,
    /// Some links flip a bit in some packets.
    Corrupt,
    /// SIGKILL of one node, the leader, a majority, or all.
    Kill,
    /// SIGSTOP of one node, the leader, or a majority.
    Pause,
    /// The leader, one node, or a majority gets little processor time.
    Starve,
    /// The leader, one node, or a majority gets little more memory than it already has.
    Memory,
    /// Wall clocks jump, or run too fast or too slowly.
    Clock,
    /// One disk or all at once lose power, and with it all data that was not synced.
    PowerCut,
    /// A disk is full.
    DiskFull,
    /// Syncs fail.
    SyncError,
    /// Writes fail.
    WriteError,
    /// A node dies in the middle of a write. A part of the data is on its disk.
    TornWrite,
    /// Each write accepts only a part of the data.
    ShortWrite,
    /// Syncs are slow.
    SlowDisk,
    /// Disks report syncs that did not happen, then lose power. The run must be invalid.
    LyingDisk,
    /// A file of a stopped node is damaged: flipped bits, a zeroed block, or a missing end.
    Damage,
    /// A new node joins, and another one is removed.
    Membership,
    /// Frequent snapshots.
    Snapshot,
    /// The leader receives nothing from the others, but they receive everything from it.
    Deaf,
    /// One follower receives nothing from the leader, but the leader receives everything from it.
    Mute,
    /// The leader is killed while the wall clocks of all others are behind.
    Skew,
}

/// Whether two faults may be active together.
///
/// At most one of them may hurt disks or kill nodes, at most one may cut links, and at most one may
/// set clocks. Damage and lying disks overlap with no other fault: a cluster survives one damaged
/// node only if nothing else is wrong.
pub(crate) fn may_overlap(a: Nemesis, b: Nemesis) -> bool {
    let disk = |one: Nemesis| {
        one.hurts_disks() || matches!(one, Nemesis::Kill | Nemesis::Skew | Nemesis::Memory)
    };
    let cut = |one| matches!(one, Nemesis::Partition | Nemesis::Deaf | Nemesis::Mute);
    let clock = |one| matches!(one, Nemesis::Clock | Nemesis::Skew);
    let alone = |one| matches!(one, Nemesis::Damage | Nemesis::LyingDisk);
    let either = |is: &dyn Fn(Nemesis) -> bool| is(a) || is(b);
    let both = |is: &dyn Fn(Nemesis) -> bool| is(a) && is(b);
    a != b && !either(&alone) && !both(&disk) && !both(&cut) && !both(&clock)
}

impl Nemesis {
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    /// The disturbance of links, if this fault needs the module `switch`.
    pub(crate) fn disturbance(self) -> Option<Disturbance> {
        match self {
            Self::Delay => Some(Disturbance::Delay),
            Self::Reorder => Some(Disturbance::Reorder),
            Self::Duplicate => Some(Disturbance::Duplicate),
            Self::Corrupt => Some(Disturbance::Corrupt),
            Self::Partition
            | Self::Lossy
            | Self::Slow
            | Self::Kill
            | Self::Pause
            | Self::Starve
            | Self::Memory
            | Self::Clock
            | Self::PowerCut
            | Self::DiskFull
            | Self::SyncError
            | Self::WriteError
            | Self::TornWrite
            | Self::ShortWrite
            | Self::SlowDisk
            | Self::LyingDisk
            | Self::Damage
            | Self::Membership
            | Self::Deaf
            | Self::Mute
            | Self::Skew
            | Self::Snapshot => None,
        }
    }

    pub(crate) fn hurts_disks(self) -> bool {
        matches!(self, Self::PowerCut | Self::DiskFull | Self::Damage) || self.fails_disks()
    }

    /// Whether it needs the preloaded library.
    pub(crate) fn is_preloaded(self) -> bool {
        self.sets_clocks() || self.fails_disks()
    }

    fn fails_disks(self) -> bool {
        matches!(
            self,
            Self::SyncError
                | Self::WriteError
                | Self::TornWrite
                | Self::ShortWrite
                | Self::SlowDisk
                | Self::LyingDisk
        )
    }

    /// Whether it sets clocks.
    pub(crate) fn sets_clocks(self) -> bool {
        matches!(self, Self::Clock | Self::Skew)
    }

    /// Whether the leader may not learn in time that a waiter has closed its connection.
    pub(crate) fn hides_hang_ups(self) -> bool {
        matches!(
            self,
            Self::Partition | Self::Lossy | Self::Slow | Self::Pause | Self::Deaf | Self::Mute
        )
    }

    /// Whether the cluster should elect a new leader.
    pub(crate) fn deposes(self) -> bool {
        matches!(
            self,
            Self::Partition | Self::Kill | Self::Pause | Self::PowerCut | Self::Deaf | Self::Skew
        )
    }

    /// Installs a random fault of this kind.
    ///
    /// # Errors
    /// Those of the machine. The fault may then be active or not.
    pub(crate) fn install(self, fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
        let skipped = |why: &str| Ok(Installation::Skipped(why.to_owned()));
        match self {
            Self::PowerCut | Self::DiskFull | Self::LyingDisk if !fleet.has_disks() => {
                skipped("this isolation level does not support disk faults")
            }
            Self::Partition => partition(fleet, rng),
            Self::Lossy => disturb(fleet, rng, Disturbance::Lossy, 0.2),
            Self::Slow => disturb(fleet, rng, Disturbance::Narrow, 1.0),
            Self::Delay => {
                let ms = rng.random_range(5..200);
                disturb(fleet, rng, Disturbance::Delay, f64::from(ms))
            }
            Self::Reorder => disturb(fleet, rng, Disturbance::Reorder, 0.25),
            Self::Duplicate => disturb(fleet, rng, Disturbance::Duplicate, 0.25),
            Self::Corrupt => disturb(fleet, rng, Disturbance::Corrupt, 0.1),
            Self::Kill => {
                let (what, victims) = victims(fleet, rng, true);
                victims.iter().try_for_each(|id| fleet.kill(*id))?;
                Ok(Installation::Installed(format!("{what}: {victims:?}"), Heal::Launch(victims)))
            }
            Self::Pause => {
                let (what, victims) = victims(fleet, rng, false);
                victims.iter().try_for_each(|id| fleet.pause(*id))?;
                Ok(Installation::Installed(format!("{what}: {victims:?}"), Heal::Resume(victims)))
            }
            Self::Starve => {
                let us = rng.random_range(2_000..20_000);
                limit(fleet, rng, Limit::Processor(us))
            }
            Self::Memory => {
                let bytes = rng.random_range(1 << 20..16 << 20);
                limit(fleet, rng, Limit::Memory(bytes))
            }
            Self::Clock => clock(fleet, rng),
            Self::PowerCut => power_cut(fleet, rng),
            Self::DiskFull => {
                let victim = *ids(fleet, true).choose(rng).ok_or_else(no_node)?;
                fleet.member(victim)?.may_end = true;
                fleet.disk(victim).ok_or_else(no_node)?.fill(0)?;
                Ok(Installation::Installed(format!("of node {victim}"), Heal::DiskSpace(victim)))
            }
            Self::SyncError => Fault::SyncError.install(fleet, rng),
            Self::WriteError => Fault::WriteError.install(fleet, rng),
            Self::TornWrite => Fault::TornWrite.install(fleet, rng),
            Self::ShortWrite => Fault::ShortWrite.install(fleet, rng),
            Self::SlowDisk => Fault::SlowSync.install(fleet, rng),
            Self::LyingDisk => Fault::Lie.install(fleet, rng),
            Self::Damage => bad_disks::damage(fleet, rng),
            Self::Membership => members::churn(fleet, rng),
            Self::Deaf => aimed::deaf(fleet),
            Self::Mute => aimed::mute(fleet, rng),
            Self::Skew => aimed::skew(fleet),
            Self::Snapshot => {
                let taken = fleet.members.iter().filter(|member| member.is_up()).filter(|member| {
                    let http = fleet.http(member.host);
                    http::ask(&http, "POST", "/v1/cluster/snapshot", b"null")
                        .is_ok_and(|answer| answer.status == 200)
                });
                match taken.count() {
                    0 => Ok(Installation::Incomplete("no node took a snapshot".to_owned())),
                    nodes => {
                        Ok(Installation::Installed(format!("of {nodes} nodes"), Heal::Nothing))
                    }
                }
            }
        }
    }
}

impl Heal {
    /// Ends the fault.
    ///
    /// # Errors
    /// Those of the machine. The fault may then still be active.
    pub(crate) fn heal(self, fleet: &mut Fleet) -> io::Result<()> {
        match self {
            Self::Nothing => Ok(()),
            Self::Links(what, directions) => fleet.links.heal(what, &directions),
            Self::Launch(ids) => {
                still_members(fleet, &ids).into_iter().try_for_each(|id| fleet.launch(id))
            }
            Self::Resume(ids) => {
                still_members(fleet, &ids).into_iter().try_for_each(|id| fleet.resume(id))
            }
            Self::Limits(groups) => {
                for (id, group) in groups {
                    let is_member = !still_members(fleet, &[id]).is_empty();
                    if is_member {
                        fleet.ends_within(id, Duration::ZERO)?;
                    }
                    group.release()?;
                    if is_member {
                        fleet.member(id)?.may_end = false;
                        fleet.launch(id)?;
                    }
                }
                Ok(())
            }
            Self::Clocks(ids) => ids.iter().try_for_each(|id| fleet.set_clock(*id, "")),
            Self::Power(ids) => {
                for id in still_members(fleet, &ids) {
                    fleet.disk(id).ok_or_else(no_node)?.mount_again()?;
                    fleet.member(id)?.may_end = false;
                    fleet.launch(id)?;
                }
                Ok(())
            }
            Self::DiskSpace(id) => {
                if still_members(fleet, &[id]).is_empty() {
                    return Ok(());
                }
                fleet.disk(id).ok_or_else(no_node)?.free_space()?;
                // A node that could not write has ended or will end soon.
                fleet.kill(id)?;
                fleet.member(id)?.may_end = false;
                fleet.launch(id)
            }
            Self::Disks(fault) => fault.heal(fleet),
            Self::All(heals) => heals.into_iter().try_for_each(|heal| heal.heal(fleet)),
        }
    }
}

fn hosts(fleet: &Fleet) -> Vec<usize> {
    fleet.members.iter().map(|member| member.host).collect()
}

fn all_directions(hosts: &[usize]) -> Vec<Direction> {
    let from = |from: usize| hosts.iter().filter(move |to| **to != from).map(move |to| (from, *to));
    hosts.iter().flat_map(|host| from(*host)).collect()
}

/// A random part of a list: at least one, but not all.
fn some<T: Copy>(of: &[T], rng: &mut StdRng) -> Vec<T> {
    let mut some = of.to_vec();
    some.shuffle(rng);
    some.truncate(rng.random_range(1..of.len().max(2)));
    some
}

/// Disturbs all links, or only those to or from some hosts.
fn disturb(
    fleet: &Fleet,
    rng: &mut StdRng,
    what: Disturbance,
    strength: f64,
) -> io::Result<Installation> {
    if let Some(why) = fleet.links.why_unavailable(what) {
        return Ok(Installation::Skipped(why));
    }
    let hosts = hosts(fleet);
    let some = some(&hosts, rng);
    let mut directions = all_directions(&hosts);
    let which = match (what, rng.random_range(0..3)) {
        (Disturbance::Narrow, _) | (_, 0) => {
            directions.retain(|(_, to)| some.contains(to));
            format!("to hosts {some:?}")
        }
        (_, 1) => {
            directions.retain(|(from, _)| some.contains(from));
            format!("from hosts {some:?}")
        }
        _ => "all links".to_owned(),
    };
    fleet.links.disturb(what, strength, &directions)?;
    Ok(Installation::Installed(format!("{which}, {strength}"), Heal::Links(what, directions)))
}

fn partition(fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
    if let Some(why) = fleet.links.why_unavailable(Disturbance::Cut) {
        return Ok(Installation::Skipped(why));
    }
    let hosts = hosts(fleet);
    let shape = *Shape::ALL.choose(rng).unwrap_or(&Shape::Alone);
    let leader = fleet.leader().filter(|_| rng.random_range(0..3) > 0);
    let leads = |member: &&crate::fleet::Member| Some(member.id) == leader;
    let first = fleet.members.iter().find(leads).map(|member| member.host);
    let target = if first.is_some() { "the leader" } else { "anyone" };
    let first = first.or_else(|| hosts.choose(rng).copied()).ok_or_else(no_node)?;
    let mut directions = shape.directions(&hosts, first, rng);
    let deaf = shape == Shape::OneWay && rng.random();
    if deaf {
        directions = directions.into_iter().map(|(from, to)| (to, from)).collect();
    }
    fleet.links.disturb(Disturbance::Cut, 1.0, &directions)?;
    let deaf = if deaf { ", which hears nothing" } else { "" };
    let what = format!("{}, {target} first{deaf}: {directions:?}", shape.name());
    Ok(Installation::Installed(what, Heal::Links(Disturbance::Cut, directions)))
}

/// Limits a resource of some nodes. The kernel kills a node that exceeds its memory limit.
fn limit(fleet: &mut Fleet, rng: &mut StdRng, limit: Limit) -> io::Result<Installation> {
    let (target, victims) = victims(fleet, rng, false);
    let mut groups = Vec::new();
    for id in &victims {
        let Some(process) = fleet.process_id(*id) else { continue };
        match Group::with(limit, process) {
            Ok(group) => groups.push((*id, group)),
            // No node has a limit yet.
            Err(error) if groups.is_empty() => return Ok(Installation::Skipped(error.to_string())),
            Err(error) => return Err(error),
        }
        fleet.member(*id)?.may_end |= matches!(limit, Limit::Memory(_));
    }
    Ok(Installation::Installed(format!("{target}: {victims:?}, {limit:?}"), Heal::Limits(groups)))
}

fn clock(fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
    let ids = some(&ids(fleet, false), rng);
    let mut what = Vec::new();
    for id in &ids {
        // The offset in seconds, and the rate in thousandths.
        let clocks = ["-3600 1000", "-30 1000", "30 1000", "3600 1000", "0 1500", "0 500"];
        let clock = *clocks.choose(rng).unwrap_or(&"30 1000");
        fleet.set_clock(*id, clock)?;
        what.push(format!("node {id} {clock}"));
    }
    Ok(Installation::Installed(what.join(", "), Heal::Clocks(ids)))
}

fn power_cut(fleet: &mut Fleet, rng: &mut StdRng) -> io::Result<Installation> {
    let (what, victims) = match rng.random_range(0..3) {
        0 => victims(fleet, rng, false),
        _ => ("all at once", ids(fleet, false)),
    };
    for id in &victims {
        fleet.member(*id)?.may_end = true;
    }
    let disks: Vec<&disks::Disk> = victims.iter().filter_map(|id| fleet.disk(*id)).collect();
    disks::cut(&disks)?;
    victims.iter().try_for_each(|id| fleet.kill(*id))?;
    Ok(Installation::Installed(format!("{what}: {victims:?}"), Heal::Power(victims)))
}
