//! The links between nodes in a run with distant regions.
//!
//! Each direction between two regions has its own delay. A packet may be lost, and then its connection
//! waits for the retransmission while the others go on. So a heartbeat can overtake an append, and a
//! node can know of a commit long before its leader does.
//!
//! Clients are next to every node. That leaves a leader the least time to learn what a client knows.

use std::collections::VecDeque;
use std::future::Future as _;
use std::io;
use std::mem::MaybeUninit;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use tokio::io::{AsyncRead, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Three voters are in three regions, and five are 2 + 2 + 1.
pub(crate) const REGIONS: u64 = 3;
/// The delay of one direction, in milliseconds. A round trip must be shorter than a heartbeat.
const DELAY_MS: Range<u64> = 2..38;
/// Time until a lost packet is sent again, in milliseconds.
const RETRANSMISSION_MS: Range<u64> = 30..250;
/// Most bytes of a packet.
const PACKET: usize = 16 * 1024;

/// The region of a node.
pub(crate) fn region(id: u64) -> u64 {
    id % REGIONS
}

/// The name of a region.
pub(crate) fn region_name(region: u64) -> String {
    format!("r{region}")
}

/// Delays and losses. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Wan(Arc<Mutex<Conditions>>);

#[derive(Debug)]
struct Conditions {
    /// From each region to each one.
    delays: Vec<Duration>,
    /// The share of packets that are lost.
    loss: f64,
    stall: Option<Stall>,
}

/// Connections that one node has opened to other regions deliver nothing for a while. Those that its
/// peers have opened work.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stall {
    pub(crate) dialler: u64,
    /// How many of them, each direction by itself.
    pub(crate) share: f64,
    /// The moment of the run.
    pub(crate) until: Duration,
}

impl Wan {
    pub(crate) fn new(rng: &mut StdRng) -> Self {
        let delays = (0..REGIONS * REGIONS).map(|_| rng.random_range(DELAY_MS));
        let delays = delays.map(Duration::from_millis).collect();
        let loss = *[0.0, 0.01, 0.05].choose(rng).expect("three");
        Self(Arc::new(Mutex::new(Conditions { delays, loss, stall: None })))
    }

    pub(crate) fn stall(&self, stall: Stall) {
        self.0.lock().stall = Some(stall);
    }

    /// No more packets are lost. The delays stay.
    pub(crate) fn heal(&self) {
        let mut conditions = self.0.lock();
        (conditions.loss, conditions.stall) = (0.0, None);
    }

    /// Delays what node `to` reads from node `from`.
    pub(crate) fn delay<T>(&self, half: T, from: u64, to: u64, dialler: u64) -> Delayed<T> {
        let (from, to) = (region(from), region(to));
        let place = usize::try_from(from * REGIONS + to).expect("there are few regions");
        Delayed {
            half,
            wan: self.clone(),
            delay: if from == to { Duration::ZERO } else { self.0.lock().delays[place] },
            dialler,
            stall_seen: Duration::ZERO,
            packets: VecDeque::new(),
            has_ended: false,
            timer: Box::pin(sleep(Duration::ZERO)),
        }
    }
}

/// The reading half of a connection between two nodes.
pub(crate) struct Delayed<T> {
    half: T,
    wan: Wan,
    /// Zero within a region.
    delay: Duration,
    dialler: u64,
    /// The end of the last stall that has hit or spared this half.
    stall_seen: Duration,
    /// Each with its earliest arrival. None overtakes another. An empty one ends the stream.
    packets: VecDeque<(Instant, io::Result<Vec<u8>>)>,
    has_ended: bool,
    timer: Pin<Box<Sleep>>,
}

impl<T> Delayed<T> {
    /// How long the next packet takes.
    fn draw_delay(&mut self) -> Duration {
        let conditions = self.wan.0.lock();
        let mut delay = self.delay;
        if rand::random_bool(conditions.loss) {
            delay += Duration::from_millis(rand::random_range(RETRANSMISSION_MS));
        }
        if let Some(stall) = conditions.stall.filter(|stall| stall.dialler == self.dialler)
            && !self.delay.is_zero()
            && std::mem::replace(&mut self.stall_seen, stall.until) != stall.until
            && rand::random_bool(stall.share)
        {
            delay += stall.until.saturating_sub(turmoil::sim_elapsed().unwrap_or(stall.until));
        }
        delay
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Delayed<T> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let mut space = [const { MaybeUninit::uninit() }; PACKET];
        while !this.has_ended {
            let mut packet = ReadBuf::uninit(&mut space);
            let Poll::Ready(read) = Pin::new(&mut this.half).poll_read(context, &mut packet) else {
                break;
            };
            this.has_ended = packet.filled().is_empty();
            let arrives = Instant::now() + this.draw_delay();
            this.packets.push_back((arrives, read.map(|()| packet.filled().to_vec())));
        }
        let Some(&(arrives, _)) = this.packets.front() else {
            return if this.has_ended { Poll::Ready(Ok(())) } else { Poll::Pending };
        };
        if arrives > Instant::now() {
            this.timer.as_mut().reset(arrives);
            ready!(this.timer.as_mut().poll(context));
        }
        let (_, packet) = this.packets.pop_front().expect("there is one");
        let mut packet = packet?;
        let rest = packet.split_off(packet.len().min(bytes.remaining()));
        bytes.put_slice(&packet);
        if !rest.is_empty() {
            this.packets.push_front((arrives, Ok(rest)));
        }
        Poll::Ready(Ok(()))
    }
}
