//! A run of `--liveness`: faults come, go and flap beside a load, and the cluster must serve. Two seeds
//! of three check [`recovery`], and the third checks [`no_collapse`].
//!
//! With `--script`, the faults and the load are those of a known loss of service, and the seed draws
//! only the timing.

mod faults;
pub(super) mod load;
mod no_collapse;
mod recovery;

use std::time::Duration;

use clap::ValueEnum;
use tenure_network::Profile;

use self::faults::{Episode, Fault, Target};
use self::load::Work;
use super::ms;
use super::names::LookupFault;
use super::network::LinkFault;
use crate::Variant;
use crate::run::Report;

/// The minimum of each event in 100 runs.
pub(crate) const FLOORS: [(&str, u64); 8] = [
    ("episodes", 200),
    ("faults of names", 15),
    ("faults of packet sizes", 5),
    ("flapping episodes", 30),
    ("outages", 10),
    ("overloads", 25),
    ("restarts", 8),
    ("snapshots installed", 3),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Script {
    /// The leader's disk has a hiccup, and then its successor gets a slow disk.
    SlowSuccessor,
    /// The only other voter needs a snapshot, and its link keeps stalling.
    StallingSnapshot,
    /// A flood of acquires on slow disks, and a leader whose disk is slower still.
    OverloadedLeader,
    /// Large results go through a follower with a slow uplink.
    SlowUplink,
    /// All disks slow down under a load of large results.
    DisksSlowDown,
    /// More small results arrive than slow links can carry.
    SlowLinks,
    /// More heartbeats arrive than slow disks can commit.
    HeartbeatFlood,
    /// Each lookup takes 5 s, and the leader crashes.
    SlowLookups,
    /// Lookups fail before a follower has forwarded its first large result.
    FailingLookups,
    /// Both followers move to new addresses, and the leader crashes.
    MovedNames,
    /// The followers swap their addresses during slow lookups, and the leader crashes.
    SwappedAddresses,
    /// The leader's link drops packets above 1400 bytes.
    MtuBlackHole,
}

enum Case {
    Recovery(recovery::Case),
    NoCollapse(no_collapse::Case),
}

pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let case = match variant.script {
        Some(script) => script.case(),
        None if seed % 3 == 2 => Case::NoCollapse(no_collapse::Case::draw()),
        None => Case::Recovery(recovery::Case::draw()),
    };
    match case {
        Case::Recovery(case) => case.run(seed, variant.slack, shows),
        Case::NoCollapse(case) => case.run(seed, shows),
    }
}

fn slow_disk(sync_ms: u64, reads_ms: u64) -> Fault {
    Fault::SlowDisk { sync: ms(sync_ms), reads: ms(reads_ms) }
}

impl Script {
    fn case(self) -> Case {
        let recovery = |bytes_per_second, load, episodes| {
            Case::Recovery(recovery::Case {
                voters: 3,
                profile: Profile::Lan,
                snapshot_entries: Some(10),
                has_caches: false,
                bytes_per_second,
                load,
                has_pinned_users: false,
                episodes,
            })
        };
        let with_pinned_users = |episodes| {
            Case::Recovery(recovery::Case {
                voters: 3,
                profile: Profile::Lan,
                snapshot_entries: None,
                has_caches: true,
                bytes_per_second: None,
                load: None,
                has_pinned_users: true,
                episodes,
            })
        };
        let no_collapse = |target, fault, work, is_open_loop| {
            Case::NoCollapse(no_collapse::Case {
                faults: vec![(target, fault)],
                work,
                node: if target == Target::All { Target::Leader } else { target },
                is_open_loop,
                is_load_first: true,
            })
        };
        let from = |begins_ms, target, fault| Episode::lasting(ms(begins_ms), target, fault);
        let second = Duration::from_secs(1);
        let slow_lookups = from(0, Target::All, Fault::Lookups(LookupFault::Slow(second * 5)));
        let crash = from(2000, Target::Leader, Fault::Crash);
        match self {
            Self::SlowSuccessor => {
                let hiccup = from(0, Target::Leader, slow_disk(2500, 0)).ending_after(second * 5);
                recovery(
                    None,
                    None,
                    vec![hiccup, from(12_000, Target::Leader, slow_disk(2500, 2500))],
                )
            }
            Self::StallingSnapshot => {
                let results = recovery::Background {
                    work: Work::Results(100_000),
                    per_second: 4.0,
                    lasts: second * 15,
                };
                let episodes = vec![
                    from(0, Target::Follower(1), Fault::Crash).ending_after(second * 20),
                    from(19_000, Target::Follower(2), Fault::Crash),
                    from(19_500, Target::Follower(1), Fault::Isolated)
                        .flapping(ms(1500), second * 8),
                ];
                recovery(Some(500_000), Some(results), episodes)
            }
            Self::OverloadedLeader => {
                let flood = recovery::Background {
                    work: Work::Acquires,
                    per_second: 60.0,
                    lasts: second * 20,
                };
                let episodes = vec![
                    from(0, Target::All, slow_disk(200, 0)),
                    from(4000, Target::Leader, slow_disk(400, 0)),
                    from(12_000, Target::Follower(1), Fault::Crash),
                ];
                recovery(None, Some(flood), episodes)
            }
            Self::SlowUplink => {
                let uplink = LinkFault::ThinUplink { bytes_per_second: 250_000, queue: ms(200) };
                no_collapse(Target::Follower(1), Fault::Link(uplink), Work::Results(100_000), false)
            }
            Self::DisksSlowDown => {
                no_collapse(Target::All, slow_disk(400, 0), Work::Results(400_000), false)
            }
            Self::SlowLinks => {
                let thin = LinkFault::Thin { bytes_per_second: 500_000, queue: ms(50) };
                no_collapse(Target::All, Fault::Link(thin), Work::Results(20_000), true)
            }
            Self::HeartbeatFlood => {
                no_collapse(Target::All, slow_disk(400, 0), Work::Extends, true)
            }
            Self::SlowLookups => with_pinned_users(vec![slow_lookups, crash]),
            Self::FailingLookups => {
                with_pinned_users(vec![from(0, Target::All, Fault::Lookups(LookupFault::Failing))])
            }
            Self::MovedNames => {
                let moved = |steps| from(1900, Target::Follower(steps), Fault::Moved);
                with_pinned_users(vec![moved(1), moved(2), crash])
            }
            Self::SwappedAddresses => {
                let swap = from(1900, Target::Follower(1), Fault::Swapped(1));
                with_pinned_users(vec![slow_lookups, swap, crash])
            }
            Self::MtuBlackHole => {
                let black_hole = Fault::Link(LinkFault::MaxPacket(1400));
                with_pinned_users(vec![from(0, Target::Leader, black_hole)])
            }
        }
    }
}
