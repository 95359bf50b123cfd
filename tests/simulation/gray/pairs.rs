//! A run of `--pairs`: two faults, one after the other, that leave a connected majority able to write.
//! The cluster must then serve a light user, and no holder may lose its lease.
//!
//! The seeds `2n` and `2n + 1` have the same faults in opposite orders. Every other such pair also has
//! slow disks, and more acquires than they can commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tenure_api::Refusal;
use tenure_api::frame::Ask;
use tenure_api::handshake::{Hello, Role};
use tenure_jepsen::gray::{self, GrayFault};
use tenure_network::Profile;
use tenure_transport::{Connection, DialTimeouts, Memory};
use tokio::sync::oneshot;
use tokio::time::sleep;

use super::host::STEP;
use super::network::LinkFault;
use super::{CHECK_EVERY, Run, SETTLE, acquire, ms};
use crate::Variant;
use crate::links::address;
use crate::run::Report;

/// Time for the cluster to recover from the second fault.
const GRACE: Duration = ms(12_000);
/// How long the service is judged afterwards.
const JUDGED: Duration = ms(6000);
/// A stalling disk hangs for the first of these times, once in the second.
const STALLS: (u64, u64) = (1500, 4000);
/// The delay of all disks under overload. They then commit about 40 batches per second.
const OVERLOADED_DISK: Duration = ms(200);
/// Callers that send batches to each node under overload.
const CALLERS: usize = 60;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    Dead,
    SlowDisk(Duration),
    StallingDisk,
    HangingReads,
    /// Less than the minimum of a leader, and more than a follower needs.
    FreeMegabytes(u64),
    /// The link to this other member carries nothing.
    CutFrom(u64),
    LossyLinks,
}

/// A member, and its fault. Member 0 is the first leader.
type Placed = (u64, Fault);

fn draw(rng: &mut StdRng) -> Placed {
    let member = rng.random_range(0..3);
    let fault = match rng.random_range(0..7) {
        0 => Fault::Dead,
        1 => Fault::SlowDisk(ms(rng.random_range(100..400))),
        2 => Fault::StallingDisk,
        3 => Fault::HangingReads,
        4 => Fault::FreeMegabytes(rng.random_range(30..250)),
        5 => Fault::CutFrom((member + rng.random_range(1..3)) % 3),
        _ => Fault::LossyLinks,
    };
    (member, fault)
}

/// Whether one member can lead, and is connected to a second one that can follow.
fn majority_can_write(faults: &[Placed]) -> bool {
    let has = |id, test: &dyn Fn(Fault) -> bool| faults.iter().any(|it| it.0 == id && test(it.1));
    let works =
        |id| !has(id, &|it| matches!(it, Fault::Dead | Fault::HangingReads | Fault::LossyLinks));
    let is_cut = |from, to| has(from, &|it| it == Fault::CutFrom(to));
    let leads = |id: &u64| works(*id) && !has(*id, &|it| matches!(it, Fault::FreeMegabytes(_)));
    (0..3).filter(leads).any(|leader| {
        (0..3).any(|id| id != leader && works(id) && !is_cut(id, leader) && !is_cut(leader, id))
    })
}

struct Faulty {
    run: Run,
    first_leader: u64,
    /// The delay of a disk without a fault.
    usual_delay: Duration,
    installed: Vec<Placed>,
}

pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let mut rng = StdRng::seed_from_u64(seed / 2);
    let mut drawn = std::iter::repeat_with(|| [draw(&mut rng), draw(&mut rng)]);
    let mut faults = drawn.find(|faults| majority_can_write(faults)).expect("it never ends");
    faults.rotate_left(usize::from(seed % 2 == 1));
    let is_overloaded = seed / 2 % 2 == 1;

    let mut run = Run::new(3, Profile::Lan, STEP, shows);
    run.until(SETTLE, |run| run.leader().is_some());
    let (stop, stopped) = oneshot::channel();
    let load = gray::load(run.connect(), GrayFault::SlowDisk, run.clients.origin, stopped);
    let load = run.clients.runtime.spawn(load);
    run.until(ms(2000), |_| false);
    let first_leader = run.leader().expect("a cluster without faults has a leader");
    let shed = Arc::new(AtomicU64::new(0));
    let flooded = (1..=3).filter(|_| is_overloaded);
    let flood = join_all(flooded.map(|id| flood(Arc::clone(&run.network.ports), id, shed.clone())));
    let flood = run.clients.runtime.spawn(flood);

    let usual_delay = if is_overloaded { OVERLOADED_DISK } else { Duration::ZERO };
    let mut faulty = Faulty { run, first_leader, usual_delay, installed: Vec::new() };
    faulty.install(faults[0]);
    faulty.wait(ms(rng.random_range(1000..8000)));
    faulty.install(faults[1]);
    let grace = GRACE * variant.slack;
    let judged = faulty.run.now + grace..faulty.run.now + grace + JUDGED;
    faulty.wait(grace + JUDGED);
    flood.abort();
    drop(stop);
    let end = faulty.run.now + SETTLE;
    while !load.is_finished() && faulty.run.now < end {
        faulty.wait(CHECK_EVERY);
    }

    let (mut calls, lost) = load.now_or_never().and_then(Result::ok).unwrap_or_default();
    calls.retain(|call| judged.contains(&call.began));
    let (all, failed) = (calls.len(), calls.iter().filter(|call| call.latency.is_none()).count());
    let mut wrong = Vec::from_iter(lost.iter().map(|why| format!("a lease was lost: {why}")));
    if all == 0 || failed * 100 > all {
        wrong.push(format!("{failed} of {all} calls failed, although a majority could write"));
    }
    let shed = shed.load(Ordering::Relaxed);
    if is_overloaded && shed == 0 {
        wrong.push("no acquire was shed".to_owned());
    }
    let case = format!("{faults:?}, member 0 is node {first_leader}, overload: {is_overloaded}");
    let seen = serde_json::json!({ "calls": all, "failed calls": failed, "shed batches": shed });
    faulty.run.report(seed, &case, &wrong, seen, BTreeMap::from([("pairs", 1)]))
}

impl Faulty {
    fn id(&self, member: u64) -> u64 {
        (self.first_leader - 1 + member) % 3 + 1
    }

    fn install(&mut self, placed @ (member, fault): Placed) {
        let id = self.id(member);
        self.run.note(&format!("{fault:?} on node {id}"));
        self.installed.push(placed);
        match fault {
            Fault::Dead if self.run.hosts.contains_key(&id) => self.run.kill(id),
            Fault::HangingReads => self.run.machines[&id].set_table_delay(SETTLE * 10),
            Fault::FreeMegabytes(free) => self.run.machines[&id].disk.set_free_bytes(free << 20),
            Fault::CutFrom(other) => self.run.network.cut(id, self.id(other)),
            Fault::LossyLinks => self.run.network.set_fault(Some((id, LinkFault::Lossy(0.2)))),
            Fault::Dead | Fault::SlowDisk(_) | Fault::StallingDisk => {}
        }
    }

    /// Runs for this long, and keeps the delays of the disks up to date.
    fn wait(&mut self, time: Duration) {
        let end = self.run.now + time;
        while self.run.now < end {
            let now_ms = u64::try_from(self.run.now.as_millis()).expect("a run is short");
            let delay = |(_, fault): &Placed| match fault {
                Fault::SlowDisk(delay) => *delay,
                Fault::StallingDisk => ms(STALLS.0.saturating_sub(now_ms % STALLS.1)),
                _ => Duration::ZERO,
            };
            for member in 0..3 {
                let delays = self.installed.iter().filter(|it| it.0 == member).map(delay);
                let delay = delays.fold(self.usual_delay, Duration::max);
                self.run.machines[&self.id(member)].set_disk_delay(delay);
            }
            self.run.until(CHECK_EVERY, |_| false);
        }
    }
}

/// Sends full batches of acquires to one node, and counts those that are refused as overload.
async fn flood(ports: Arc<Memory>, id: u64, shed: Arc<AtomicU64>) {
    let (hello, address) = (Hello::new(None, Role::Client), address(id));
    let dialled = Connection::dial(&*ports, &address, hello, DialTimeouts::default()).await;
    let Ok(connection) = dialled else { return };
    let caller = async |caller: usize| {
        for number in 0.. {
            let key = format!("{id}-{caller}-{number}");
            // One record for the whole batch keeps the checks of the invariants cheap.
            let acquire = acquire("flood", key);
            let called = connection.call(Ask::Batch(vec![acquire; 128]), ms(10_000), false).await;
            let Ok(frame) = called else { return };
            if let Err(refusal) = frame.reply {
                let is_shed = matches!(refusal, Refusal::Overloaded { .. });
                shed.fetch_add(is_shed.into(), Ordering::Relaxed);
                sleep(ms(500)).await;
            }
        }
    };
    join_all((0..CALLERS).map(caller)).await;
}
