//! The scenarios of `--failover`: a cluster, a fault of its leader, and what must hold afterwards.

use std::time::Duration;

use clap::ValueEnum;
use tenure_network::Profile;

use crate::gray::ms;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    KillLan,
    KillWan,
    KillAuto,
    KillFarWan,
    KillFarAuto,
    KillFive,
    KillWithLoss,
    KillWithoutRule,
    BlackHole,
    BlackHoleShortTimeout,
    BlackHoleLan,
    BlackHoleAuto,
    QuickRestart,
    BehindProxy,
    DuringRemoval,
    DeafRival,
    SickRival,
    FirewallLan,
    FirewallWan,
    SidecarRestart,
    SidecarRestartWithoutRule,
    FailingHandshake,
    StopAll,
    PauseLan,
    PauseAuto,
    PauseWan,
    PauseWanShortTimeout,
    PauseWanWithoutTimeout,
    ResumeLan,
    ResumeWan,
    LostRegionOfFive,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The leader's connections end, and its port refuses.
    Kill,
    /// The killed leader accepts connections again before a follower dials it.
    QuickRestart,
    /// A proxy accepts the connections to the killed leader, and closes them.
    KillBehindProxy,
    /// The leader is killed while it removes a voter.
    KillDuringRemoval,
    /// The follower with the lowest ID asks for pre-votes, but receives nothing.
    KillWithDeafRival,
    /// The disk of the follower with the lowest ID is full, so that follower must not win.
    KillWithSickRival,
    /// No packet passes between the leader, or its neighbor, and the others.
    BlackHole,
    /// A firewall resets and refuses the connections between the leader and one follower.
    Firewall,
    /// The leader's connections end, and for a moment none can be opened.
    SidecarRestart,
    /// The leader's connections end, and it fails the handshake of those that it accepts.
    FailingHandshake,
    /// All nodes stop gracefully at about the same time, and start again.
    StopAll,
    /// The leader pauses for 0.5 to 1.5 times the maximum election timeout.
    Pause,
    /// The leader pauses, and resumes with a new entry at a random moment of the vote for its successor.
    Resume,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Case {
    pub(super) fault: Fault,
    pub(super) profile: Profile,
    pub(super) voters: u64,
    /// Whether the leader's region has a second voter, so that the next leader needs all the others.
    pub(super) has_neighbor: bool,
    /// The round trip between the followers' regions. With `lan`, all nodes are in one region.
    pub(super) apart: Duration,
    /// Whether clients send a steady load, and all links have jitter and lose 2 % of the packets.
    pub(super) is_rough: bool,
    pub(super) silent_leader_timeout: Option<Duration>,
    pub(super) ignores_refusals: bool,
    /// The time after the start of the fault in which every remaining node must grant a lease.
    pub(super) bound: Duration,
    /// The number of terms that may begin.
    pub(super) max_elections: u64,
}

impl Scenario {
    pub(super) fn case(self) -> Case {
        use Fault::*;
        use Profile::{Auto, Lan, Wan};
        let case = |fault, profile, bound_ms| Case {
            fault,
            profile,
            voters: 3,
            has_neighbor: false,
            apart: ms(150),
            is_rough: false,
            silent_leader_timeout: None,
            ignores_refusals: false,
            bound: ms(bound_ms),
            max_elections: u64::MAX,
        };
        let far = |fault, profile, bound| Case { apart: ms(300), ..case(fault, profile, bound) };
        let five = |case| Case { voters: 5, ..case };
        let rough = |case| Case { is_rough: true, ..case };
        let without_rule = |case| Case { ignores_refusals: true, ..case };
        let timeout = |limit, case| Case { silent_leader_timeout: Some(ms(limit)), ..case };
        let at_most = |max_elections, case| Case { max_elections, ..case };
        match self {
            Self::KillLan => case(Kill, Lan, 50),
            Self::KillWan => case(Kill, Wan, 850),
            Self::KillAuto => case(Kill, Auto, 850),
            Self::KillFarWan => far(Kill, Wan, 1500),
            Self::KillFarAuto => far(Kill, Auto, 1500),
            Self::KillFive => five(far(Kill, Wan, 2500)),
            Self::KillWithLoss => rough(far(Kill, Wan, 12_000)),
            Self::KillWithoutRule => without_rule(case(Kill, Lan, 3500)),
            Self::BlackHole => far(BlackHole, Wan, 4500),
            Self::BlackHoleShortTimeout => timeout(800, far(BlackHole, Wan, 2200)),
            Self::BlackHoleLan => case(BlackHole, Lan, 4000),
            Self::BlackHoleAuto => far(BlackHole, Auto, 8000),
            Self::QuickRestart => case(QuickRestart, Lan, 3500),
            Self::BehindProxy => case(KillBehindProxy, Lan, 3500),
            Self::DuringRemoval => five(case(KillDuringRemoval, Lan, 3500)),
            Self::DeafRival => five(case(KillWithDeafRival, Wan, 8000)),
            // The election has its own bound. Each grant needs the full disk, which gets no entries
            // while the winner still counts on the dead leader.
            Self::SickRival => case(KillWithSickRival, Lan, 3500),
            Self::FirewallLan => at_most(0, case(Firewall, Lan, 5000)),
            Self::FirewallWan => at_most(0, case(Firewall, Wan, 5000)),
            Self::SidecarRestart => at_most(1, case(SidecarRestart, Lan, 1500)),
            Self::SidecarRestartWithoutRule => {
                at_most(0, without_rule(case(SidecarRestart, Lan, 1500)))
            }
            Self::FailingHandshake => at_most(0, case(FailingHandshake, Wan, 5000)),
            Self::StopAll => case(StopAll, Lan, 8000),
            Self::PauseLan => rough(case(Pause, Lan, 8000)),
            Self::PauseAuto => rough(case(Pause, Auto, 12_000)),
            Self::PauseWan => rough(case(Pause, Wan, 15_000)),
            Self::PauseWanShortTimeout => timeout(800, rough(case(Pause, Wan, 15_000))),
            Self::PauseWanWithoutTimeout => timeout(0, rough(case(Pause, Wan, 15_000))),
            Self::ResumeLan => at_most(2, timeout(300, case(Resume, Lan, 400))),
            Self::ResumeWan => at_most(2, timeout(1000, case(Resume, Wan, 3500))),
            Self::LostRegionOfFive => {
                Case { has_neighbor: true, ..five(timeout(1000, case(BlackHole, Wan, 2500))) }
            }
        }
    }
}
