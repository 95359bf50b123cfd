//! Hosts with their own addresses, and faults of the links between them. A bridge or a switch joins
//! the hosts. The load comes from the machine of the bridge, and its links have no faults.

use std::collections::BTreeSet;
use std::io;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::host::{Direction, address};
use crate::isolation::{tool, tool_with};
use crate::switch::{Disturbance, Switch};

/// Packets that a lossy link loses, in percent.
const LOSS: u32 = 20;

/// Rules for all packets that cross the bridge. ARP always passes, so that hosts need no new
/// lookup after a fault.
const RULES: &str = "
table bridge links {
    set cut { type ifname . ifname; }
    set lossy { type ifname . ifname; }
    chain forward {
        type filter hook forward priority 0; policy accept;
        ether type arp accept
        iifname . oifname @cut counter drop
        iifname . oifname @lossy numgen random mod 100 < LOSS counter drop
    }
}
";

/// What joins the hosts.
#[derive(Debug)]
pub(crate) enum Links {
    /// Nothing: all nodes run on one host.
    None,
    /// The kernel's bridge. `no_rules` says why packets cannot be dropped, if they cannot.
    /// `no_switch` says why the switch is not used.
    Bridge { no_rules: Option<String>, no_switch: String },
    /// The module `switch`.
    Switch(Switch),
}

impl Links {
    /// Creates the hosts, numbered from 1. The isolation level must have links.
    pub(crate) fn build(hosts: usize, by_switch: bool, seed: u64) -> io::Result<Self> {
        tool("mount -t tmpfs tmpfs /run")?;
        tool("ip link set lo up")?;
        let mut no_switch = "this run does not need a switch".to_owned();
        if by_switch {
            match tenure_ioctl::tap("probe") {
                Ok(_) => return Switch::build(hosts, seed).map(Self::Switch),
                Err(error) => no_switch = format!("cannot create a TAP device: {error}"),
            }
        }
        build_bridge(hosts)?;
        let rules = RULES.replace("LOSS", &LOSS.to_string());
        // This fails on a machine without nftables.
        let no_rules = tool_with("nft -f -", &rules).err().map(|error| error.to_string());
        Ok(Self::Bridge { no_rules, no_switch })
    }

    /// Why a disturbance is not available, or `None` if it is.
    pub(crate) fn why_unavailable(&self, what: Disturbance) -> Option<String> {
        match (self, what) {
            (Self::None, _) => Some("there are no links at this isolation level".to_owned()),
            (Self::Switch(_), _) | (Self::Bridge { .. }, Disturbance::Narrow) => None,
            (Self::Bridge { no_rules, .. }, Disturbance::Cut | Disturbance::Lossy) => {
                no_rules.clone()
            }
            (Self::Bridge { no_switch, .. }, _) => Some(no_switch.clone()),
        }
    }

    /// Disturbs links. `strength` is a fraction of the packets, or milliseconds for a delay. The
    /// bridge ignores it.
    pub(crate) fn disturb(
        &self,
        what: Disturbance,
        strength: f64,
        directions: &[Direction],
    ) -> io::Result<()> {
        match self {
            Self::None => Err(io::ErrorKind::Unsupported.into()),
            Self::Switch(switch) => {
                switch.disturb(what, strength, directions);
                Ok(())
            }
            Self::Bridge { .. } if what == Disturbance::Narrow => {
                targets(directions).into_iter().try_for_each(|host| {
                    tool(&format!(
                        "tc qdisc add dev v{host} root tbf rate 400kbit burst 8kb latency 400ms"
                    ))
                })
            }
            Self::Bridge { .. } => {
                let elements: Vec<String> = directions
                    .iter()
                    .map(|(from, to)| format!("\"v{from}\" . \"v{to}\""))
                    .collect();
                let set = set_of(what)?;
                let line =
                    format!("add element bridge links {set} {{ {} }}\n", elements.join(", "));
                tool_with("nft -f -", &line)
            }
        }
    }

    /// Ends a disturbance.
    pub(crate) fn heal(&self, what: Disturbance, directions: &[Direction]) -> io::Result<()> {
        match self {
            Self::None => Ok(()),
            Self::Switch(switch) => {
                switch.heal(what);
                Ok(())
            }
            Self::Bridge { .. } if what == Disturbance::Narrow => targets(directions)
                .into_iter()
                .try_for_each(|host| tool(&format!("tc qdisc del dev v{host} root"))),
            Self::Bridge { .. } => tool(&format!("nft flush set bridge links {}", set_of(what)?)),
        }
    }

    /// The number of packets that a disturbance has affected. `None` without the switch.
    pub(crate) fn affected_packets(&self, what: Disturbance) -> Option<u64> {
        match self {
            Self::Switch(switch) => Some(switch.affected_packets(what)),
            Self::None | Self::Bridge { .. } => None,
        }
    }
}

fn set_of(what: Disturbance) -> io::Result<&'static str> {
    match what {
        Disturbance::Cut => Ok("cut"),
        Disturbance::Lossy => Ok("lossy"),
        Disturbance::Narrow
        | Disturbance::Delay
        | Disturbance::Reorder
        | Disturbance::Duplicate
        | Disturbance::Reset
        | Disturbance::Corrupt => Err(io::ErrorKind::Unsupported.into()),
    }
}

fn targets(directions: &[Direction]) -> BTreeSet<usize> {
    directions.iter().map(|(_, to)| *to).collect()
}

fn build_bridge(hosts: usize) -> io::Result<()> {
    for line in
        ["ip link add br0 type bridge", "ip link set br0 up", "ip addr add 10.99.0.254/24 dev br0"]
    {
        tool(line)?;
    }
    for host in 1..=hosts {
        for line in [
            format!("ip netns add n{host}"),
            format!("ip link add v{host} type veth peer name eth0 netns n{host}"),
            format!("ip link set v{host} master br0 up"),
            format!("ip -n n{host} link set lo up"),
            format!("ip -n n{host} addr add {}/24 dev eth0", address(host)),
            format!("ip -n n{host} link set eth0 up"),
        ] {
            tool(&line)?;
        }
    }
    Ok(())
}

/// The shape of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Two groups without any link between them.
    Halves,
    /// Two groups, with links in one direction only.
    OneWay,
    /// Each host reaches only its two neighbours on a ring, so each sees other hosts.
    Ring,
    /// One host without links.
    Alone,
}

impl Shape {
    pub(crate) const ALL: [Self; 4] = [Self::Halves, Self::OneWay, Self::Ring, Self::Alone];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Halves => "halves",
            Self::OneWay => "one way",
            Self::Ring => "ring",
            Self::Alone => "alone",
        }
    }

    /// The directions to cut. `first` is the host that is alone, or in the smaller group.
    pub(crate) fn directions(
        self,
        hosts: &[usize],
        first: usize,
        rng: &mut StdRng,
    ) -> Vec<Direction> {
        let mut others: Vec<usize> = hosts.iter().copied().filter(|host| *host != first).collect();
        others.shuffle(rng);
        let ring = [&[first][..], &others].concat();
        let size = if self == Self::Alone { 1 } else { hosts.len().div_ceil(2) - 1 };
        let group = &ring[..size.clamp(1, ring.len())];
        let is_cut = |from: usize, to: usize| {
            let inside = |host: usize| group.contains(&host);
            match self {
                Self::Halves | Self::Alone => inside(from) != inside(to),
                Self::OneWay => inside(from) && !inside(to),
                Self::Ring => {
                    let place = |host| ring.iter().position(|one| *one == host).unwrap_or(0);
                    let apart = place(from).abs_diff(place(to));
                    // On a ring of three hosts all are neighbours. So three hosts form a line.
                    let round = ring.len() > 3 && apart == ring.len() - 1;
                    apart != 1 && !round
                }
            }
        };
        let mut directions = Vec::new();
        for from in hosts {
            for to in hosts.iter().filter(|to| *to != from) {
                if is_cut(*from, *to) {
                    directions.push((*from, *to));
                }
            }
        }
        directions
    }
}
