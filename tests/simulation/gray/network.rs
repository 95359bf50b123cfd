//! Connections with bandwidth, packet loss, size limits and resets. The simulator moves their bytes, so
//! they go on while a host gets no CPU. Clients are next to every node, and their links have no faults.

use std::collections::{BTreeMap, VecDeque};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use tenure_transport::{Dialler, Dialling, Memory, ReadHalf, Resolving, Socket, WriteHalf};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex, split};
use tokio::time::sleep;

use super::names::{Names, Resolver};
use crate::links::address;

const PACKET: usize = 1460;
/// The unsent bytes that a node's socket takes.
const SEND_BUFFER: usize = 128 * 1024;
/// TCP's first retransmission timeouts, for data and for a handshake. Each further loss doubles them.
const RETRANSMIT: Duration = Duration::from_millis(200);
const RETRANSMIT_SYN: Duration = Duration::from_secs(1);
/// A node ends a connection whose data is not acknowledged for this long.
const UNACKNOWLEDGED: Duration = Duration::from_secs(10);

/// A fault of all links between one node and the others, in both directions.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum LinkFault {
    /// All connections share the bandwidth, and a queue of this length.
    Thin { bytes_per_second: u32, queue: Duration },
    /// Like `Thin`, only for what the node sends.
    ThinUplink { bytes_per_second: u32, queue: Duration },
    /// The share of packets that are lost.
    Lossy(f64),
    /// The longest life of a connection.
    Resetting(Duration),
    /// Larger packets are dropped, and their sender is not told: an MTU black hole.
    MaxPacket(usize),
}

/// Why a dial fails although its node runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// From a firewall that rejects, or from a sidecar that is down.
    Refusal,
    /// As the TLS library reports it.
    FailedHandshake,
}

/// Clones share their state.
#[derive(Clone, Default)]
pub(super) struct Network {
    pub(super) ports: Arc<Memory>,
    pub(super) names: Names,
    wires: Arc<Mutex<Wires>>,
    connections: Arc<Mutex<Vec<[Flow; 2]>>>,
}

#[derive(Default)]
struct Wires {
    now: Duration,
    distance: Duration,
    /// Replaces `distance` for these directions.
    distances: BTreeMap<Direction, Duration>,
    /// Each packet takes up to this much longer.
    jitter: Duration,
    /// By the direction of a dial.
    obstacles: BTreeMap<Direction, Obstacle>,
    /// A proxy accepts the connections to a node that is down, and closes them.
    has_proxies: bool,
    faults: Vec<(u64, LinkFault)>,
    /// Packets in these directions never arrive.
    cut: Vec<Direction>,
    /// When the queue of a thin link is empty: by its node, its bandwidth, and whether the node sends.
    busy_until: BTreeMap<(u64, u32, bool), Duration>,
}

/// The sender and the receiver.
type Direction = (u64, u64);

/// One direction of a connection.
struct Flow {
    direction: Direction,
    read: ReadHalf,
    write: WriteHalf,
    opened: Duration,
    /// When the queue has room for the next packet.
    next_send: Duration,
    /// Each with its earliest arrival. None overtakes another. An empty one ends the connection.
    packets: VecDeque<(Duration, Vec<u8>)>,
    /// Since when the first packet has been too large to arrive.
    blocked: Option<Duration>,
}

impl Network {
    /// `distance` is the delay of one direction.
    pub(super) fn new(distance: Duration) -> Self {
        let network = Self::default();
        network.wires.lock().distance = distance;
        network
    }

    /// Sets the delay of both directions between two nodes.
    pub(super) fn set_distance(&self, one: u64, other: u64, distance: Duration) {
        self.wires.lock().distances.extend([((one, other), distance), ((other, one), distance)]);
    }

    pub(super) fn set_jitter(&self, jitter: Duration) {
        self.wires.lock().jitter = jitter;
    }

    /// Ends the connections of these links, and fails the dials in exactly these directions.
    pub(super) fn obstruct(&self, links: &[Direction], obstacle: Obstacle) {
        self.wires.lock().obstacles = links.iter().map(|link| (*link, obstacle)).collect();
        let is_hit = |flows: &[Flow; 2]| flows.iter().any(|flow| links.contains(&flow.direction));
        self.connections.lock().retain(|flows| !is_hit(flows));
    }

    pub(super) fn add_proxies(&self) {
        self.wires.lock().has_proxies = true;
    }

    pub(super) fn set_faults(&self, faults: Vec<(u64, LinkFault)>) {
        self.wires.lock().faults = faults;
    }

    pub(super) fn cut(&self, one: u64, other: u64) {
        self.wires.lock().cut.extend([(one, other), (other, one)]);
    }

    pub(super) fn cut_direction(&self, from: u64, to: u64) {
        self.wires.lock().cut.push((from, to));
    }

    pub(super) fn restore_cut_links(&self) {
        self.wires.lock().cut.clear();
    }

    /// Ends all connections between these nodes and the others.
    pub(super) fn disconnect(&self, ids: &[u64]) {
        let is_of = |(from, to): Direction| ids.contains(&from) || ids.contains(&to);
        self.connections.lock().retain(|[flow, _]| !is_of(flow.direction));
    }

    pub(super) fn step(&self, now: Duration) {
        let mut wires = self.wires.lock();
        wires.now = now;
        let mut buffer = [0; PACKET];
        let mut is_open = |flow: &mut Flow| flow.step(&mut wires, &mut buffer);
        self.connections.lock().retain_mut(|flows| flows.iter_mut().all(&mut is_open));
    }
}

impl Wires {
    /// Sends a packet. Returns how long it takes, and when its connection may send the next one.
    fn send(&mut self, (from, to): Direction, bytes: usize, timeout: Duration) -> [Duration; 2] {
        let mut delay = Duration::ZERO;
        let mut next_send = self.now;
        for &(id, fault) in self.faults.iter().filter(|(id, _)| [from, to].contains(id)) {
            match fault {
                LinkFault::ThinUplink { .. } if id != from => {}
                LinkFault::Thin { bytes_per_second, queue }
                | LinkFault::ThinUplink { bytes_per_second, queue } => {
                    let busy =
                        self.busy_until.entry((id, bytes_per_second, id == from)).or_default();
                    *busy =
                        self.now.max(*busy) + Duration::from_secs(bytes as u64) / bytes_per_second;
                    delay = delay.max(*busy - self.now);
                    next_send = next_send.max(busy.saturating_sub(queue));
                }
                LinkFault::Lossy(share) => {
                    let losses = (0..6).take_while(|_| rand::random_bool(share)).count();
                    delay = delay.max(timeout * ((1 << losses) - 1));
                }
                LinkFault::Resetting(_) | LinkFault::MaxPacket(_) => {}
            }
        }
        if !self.jitter.is_zero() {
            delay += self.jitter.mul_f64(rand::random());
        }
        [delay + *self.distances.get(&(from, to)).unwrap_or(&self.distance), next_send]
    }

    fn drops(&self, (from, to): Direction, bytes: usize) -> bool {
        self.faults.iter().any(|(id, fault)| {
            matches!(fault, LinkFault::MaxPacket(limit) if bytes > *limit)
                && [from, to].contains(id)
        })
    }

    fn resets(&self, (from, to): Direction, opened: Duration) -> bool {
        self.faults.iter().any(|(id, fault)| {
            matches!(fault, LinkFault::Resetting(lifetime) if self.now >= opened + *lifetime)
                && [from, to].contains(id)
        })
    }
}

impl Flow {
    /// Returns false if the connection has ended.
    fn step(&mut self, wires: &mut Wires, buffer: &mut [u8]) -> bool {
        let now = wires.now;
        if wires.cut.contains(&self.direction) {
            return true;
        }
        if wires.resets(self.direction, self.opened) {
            return false;
        }
        while self.next_send <= now
            && self.blocked.is_none()
            && let Some(read) = self.read.read(buffer).now_or_never()
        {
            let length = read.unwrap_or(0);
            let [delay, next_send] = wires.send(self.direction, length, RETRANSMIT);
            self.next_send = if length == 0 { Duration::MAX } else { next_send };
            self.packets.push_back((now + delay, buffer[..length].to_vec()));
        }
        while let Some((_, packet)) = self.packets.front_mut().filter(|(due, _)| *due <= now) {
            if packet.is_empty() {
                return false;
            }
            if wires.drops(self.direction, packet.len()) {
                return now < *self.blocked.get_or_insert(now) + UNACKNOWLEDGED;
            }
            self.blocked = None;
            let Some(written) = self.write.write(packet).now_or_never() else { break };
            // A receiver that has gone ends the connection by its own direction.
            packet.drain(..written.unwrap_or(packet.len()));
            if packet.is_empty() {
                self.packets.pop_front();
            }
        }
        true
    }
}

/// Dials for one process of a node.
pub(super) struct Interface {
    id: u64,
    network: Network,
    resolver: Resolver,
}

impl Interface {
    pub(super) fn new(id: u64, network: Network) -> Self {
        Self { id, resolver: Resolver::new(id, network.names.clone()), network }
    }
}

impl Dialler for Interface {
    fn dial<'a>(&'a self, called: &'a str) -> Dialling<'a> {
        let Self { id: from, network, resolver } = self;
        Box::pin(async move {
            let ip = match called.parse() {
                Ok(ip) => ip,
                Err(_) => resolver.clone().look_up(called.to_owned()).await?,
            };
            // Nothing responds at an address that no node has.
            let Some(to) = network.names.node_at(ip) else { return std::future::pending().await };
            let (out, back) = ((*from, to), (to, *from));
            for direction in [out, back] {
                let [delay, _] = network.wires.lock().send(direction, 0, RETRANSMIT_SYN);
                sleep(delay).await;
            }
            match network.wires.lock().obstacles.get(&out) {
                Some(Obstacle::Refusal) => return Err(ErrorKind::ConnectionRefused.into()),
                Some(Obstacle::FailedHandshake) => return Err(ErrorKind::InvalidData.into()),
                None => {}
            }
            let there = match network.ports.dial(&address(to)).await {
                Err(_) if network.wires.lock().has_proxies => {
                    let (read, write) = split(duplex(1).0);
                    Socket::new(read, write)
                }
                dialled => dialled?,
            };
            let ends: [_; 2] = duplex(SEND_BUFFER).into();
            let [near, far] = ends.map(split).map(|(read, write)| Socket::new(read, write));
            let opened = network.wires.lock().now;
            let flow = |direction, read, write| Flow {
                direction,
                read,
                write,
                opened,
                next_send: opened,
                packets: VecDeque::new(),
                blocked: None,
            };
            let flows = [flow(out, far.read, there.write), flow(back, there.read, far.write)];
            network.connections.lock().push(flows);
            Ok(near)
        })
    }

    fn resolve_host(&self, name: &str) -> Option<Resolving> {
        let found = self.resolver.clone().look_up(name.to_owned());
        Some(Box::pin(async { Ok(vec![found.await?]) }))
    }
}

impl std::fmt::Debug for Interface {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Interface({})", self.id)
    }
}
