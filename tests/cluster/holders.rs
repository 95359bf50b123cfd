//! Competing holders of one record, through the real client, under faults. Leaders die, nodes are
//! isolated and answers are lost. Holders are killed, stand still, fail, or cancel a call half way.
//! Their boot clocks jump ahead, or lose time.
//!
//! Each holder imitates a process: it has its own thread, runtime and client. Ending the runtime
//! kills it. Blocking the thread pauses it. It also has its own boot clock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};
use tenure_api::ViewState;
use tenure_api::frame::Consistency;
use tenure_client::{BootTime, Client, Lease, LeaseHandle, Leased, RealBootTime, Sleep};
use tenure_tests::{End, LIMIT, Options, eventually, name, seeds, steady};
use tokio::sync::watch;
use tokio::time::timeout;

const HOLDERS: usize = 5;
const LEASE: Duration = Duration::from_millis(400);
/// So short that a completed record expires at once, and the next holder can begin.
const TTL: Duration = Duration::from_millis(1);
/// Timeout of a holder's calls, and of its waits.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The state that all holders share.
#[derive(Debug, Default)]
struct Shared {
    endpoints: Vec<String>,
    /// The handles of all leases that may still be held.
    handles: Mutex<Vec<LeaseHandle>>,
    /// The number of leases that each holder has had.
    leases: [AtomicUsize; HOLDERS],
    /// The highest token that has written. A fencing sink remembers it.
    highest: Mutex<u64>,
    written: Condvar,
    /// Writes that the sink has refused.
    fenced: AtomicUsize,
    killed: AtomicUsize,
    /// Tokens of holders whose clocks have lost time. They do not know that their leases have expired.
    unaware: Mutex<BTreeSet<u64>>,
    /// Jumps of boot clocks.
    jumps: AtomicUsize,
    /// Whether a holder is paused. Only one may be at a time.
    is_one_paused: AtomicBool,
    is_over: AtomicBool,
    wrong: Mutex<Vec<String>>,
}

/// How a holder ends its action.
#[derive(Debug, Clone, Copy)]
enum Ending {
    Completes,
    Releases,
    Drops,
    Panics,
    GivesUpCompleting,
    GivesUpReleasing,
    StandsStill,
    /// As [`Ending::StandsStill`], on a virtual machine whose clocks stand still, too.
    LosesTime,
    /// The machine was suspended. The boot clock has counted that time.
    WakesUp,
    IsKilled,
}

const WAYS: [Ending; 10] = [
    Ending::Completes,
    Ending::Releases,
    Ending::Drops,
    Ending::Panics,
    Ending::GivesUpCompleting,
    Ending::GivesUpReleasing,
    Ending::StandsStill,
    Ending::LosesTime,
    Ending::WakesUp,
    Ending::IsKilled,
];

/// The boot clock of a holder's machine.
#[derive(Debug, Clone)]
struct MachineClock(watch::Sender<Jumps>);

/// How far a clock has jumped since the start of the test.
#[derive(Debug, Clone, Copy, Default)]
struct Jumps {
    ahead: Duration,
    back: Duration,
}

impl MachineClock {
    fn new() -> Self {
        // So far ahead that it never gets below zero.
        let ahead = Duration::from_secs(3600);
        Self(watch::Sender::new(Jumps { ahead, ..Jumps::default() }))
    }
}

impl BootTime for MachineClock {
    fn now(&self) -> Duration {
        let Jumps { ahead, back } = *self.0.borrow();
        (RealBootTime.now() + ahead).saturating_sub(back)
    }

    fn sleep_until(&self, moment: Duration) -> Sleep {
        let mut jumps = self.0.subscribe();
        Box::pin(async move {
            loop {
                let Jumps { ahead, back } = *jumps.borrow_and_update();
                tokio::select! {
                    () = RealBootTime.sleep_until((moment + back).saturating_sub(ahead)) => return,
                    Ok(()) = jumps.changed() => {}
                }
            }
        })
    }
}

impl Shared {
    fn is_over(&self) -> bool {
        self.is_over.load(Ordering::SeqCst)
    }

    fn finish(&self) {
        self.is_over.store(true, Ordering::SeqCst);
        drop(self.highest.lock());
        self.written.notify_all();
    }

    fn report(&self, wrong: String) {
        self.wrong.lock().push(wrong);
    }

    fn count(&self) -> usize {
        self.leases.iter().map(|leases| leases.load(Ordering::SeqCst)).sum()
    }

    /// Runs a holder. Starts a new process whenever one is killed.
    fn run_holder(&self, number: usize, seed: u64) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        while !self.is_over() {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.unwrap().block_on(self.run_process(number, &mut rng));
        }
    }

    /// Acquires the record again and again, until the process is killed.
    async fn run_process(&self, number: usize, rng: &mut Xoshiro256PlusPlus) {
        let client = Client::builder().endpoints(&self.endpoints).timeout(TIMEOUT);
        // With a clock of its own, it sends its heartbeats in this runtime, which stands for a
        // process: they stop when it stops.
        let clock = MachineClock::new();
        let client = client.holder(format!("holder {number}")).clock(Arc::new(clock.clone()));
        let client = client.build().unwrap();
        while !self.is_over() {
            let request = client.lease("test", "k").lease(LEASE).ttl(TTL).wait(TIMEOUT);
            let Ok(Leased::Held(lease)) = request.acquire().await else { continue };
            self.handles.lock().push(lease.handle());
            self.leases[number].fetch_add(1, Ordering::SeqCst);
            let time = Duration::from_millis(rng.random_range(0..50));
            let end = WAYS[rng.random_range(0..WAYS.len())];
            if self.run_action(lease, time, end, &clock).await.is_none() {
                self.killed.fetch_add(1, Ordering::SeqCst);
                return;
            }
        }
    }

    /// An action that lasts `time` and writes at its start and end. None if the process is killed.
    async fn run_action(
        &self,
        lease: Lease,
        time: Duration,
        end: Ending,
        clock: &MachineClock,
    ) -> Option<()> {
        let handle = lease.handle();
        self.write(&handle);
        if timeout(time, handle.lost()).await.is_ok() {
            return Some(());
        }
        self.write(&handle);
        match end {
            Ending::Completes => drop(lease.complete(None).await),
            Ending::Releases => drop(lease.release().await),
            Ending::Drops => drop(lease),
            Ending::Panics => {
                let panics = tokio::spawn(async move {
                    let _lease = lease;
                    std::panic::resume_unwind(Box::new("on fire"))
                });
                let _: Result<(), _> = panics.await;
            }
            Ending::GivesUpCompleting => drop(timeout(time / 10, lease.complete(None)).await),
            Ending::GivesUpReleasing => drop(timeout(time / 10, lease.release()).await),
            Ending::StandsStill => {
                if self.stand_still(&handle) {
                    self.write(&handle);
                }
            }
            Ending::LosesTime => {
                // This holder cannot know that it has lost the record until a heartbeat tells it.
                // Only the sink can refuse it.
                self.unaware.lock().insert(handle.token().get());
                let before = clock.now();
                if self.stand_still(&handle) {
                    let lost = clock.now() - before;
                    clock.0.send_modify(|jumps| jumps.back += lost);
                    self.jumps.fetch_add(1, Ordering::SeqCst);
                    if self.is_accepted(handle.token().get()) {
                        self.report("a write after a pause was accepted".to_owned());
                    }
                }
            }
            Ending::WakesUp => {
                clock.0.send_modify(|jumps| jumps.ahead += 2 * LEASE);
                self.jumps.fetch_add(1, Ordering::SeqCst);
                if !handle.is_lost() {
                    self.report("a lease is held after its deadline".to_owned());
                }
            }
            Ending::IsKilled => return None,
        }
        Some(())
    }

    /// Checks its lease, and pauses until another holder has written. Returns false if none has.
    fn stand_still(&self, handle: &LeaseHandle) -> bool {
        if handle.is_lost() || self.is_one_paused.swap(true, Ordering::SeqCst) {
            return false;
        }
        let token = handle.token().get();
        let asleep = |highest: &mut u64| *highest <= token && !self.is_over();
        let mut highest = self.highest.lock();
        self.written.wait_while_for(&mut highest, asleep, LIMIT);
        self.is_one_paused.store(false, Ordering::SeqCst);
        *highest > token
    }

    /// Writes to a sink that refuses lower tokens than it has seen. There is no check of the lease
    /// before. After a refusal the lease must be lost.
    fn write(&self, handle: &LeaseHandle) {
        let token = handle.token().get();
        if !self.is_accepted(token) && !handle.is_lost() {
            self.report(format!("token {token} is held, and a later one has written"));
        }
    }

    /// Whether the sink accepts a write with this token.
    fn is_accepted(&self, token: u64) -> bool {
        let mut highest = self.highest.lock();
        if *highest <= token {
            *highest = token;
            self.written.notify_all();
            return true;
        }
        self.fenced.fetch_add(1, Ordering::SeqCst);
        false
    }

    /// Compares what the handles report with the cluster's answer. A lost handle stays lost. So a
    /// handle that reports `held` after the answer has also done so before the request.
    async fn watch(&self, client: Client) {
        while !self.is_over() {
            let before: Vec<LeaseHandle> = {
                let mut handles = self.handles.lock();
                handles.retain(|handle| !handle.is_lost());
                handles.clone()
            };
            let seen = client.get(&name("k"), Consistency::Linearizable).await;
            let held = before.iter().filter(|handle| !handle.is_lost());
            let mut held: Vec<u64> = held.map(|handle| handle.token().get()).collect();
            let unaware = self.unaware.lock().clone();
            held.retain(|token| !unaware.contains(token));
            if held.len() > 1 {
                self.report(format!("held under {held:?} at once"));
            }
            let Ok((view, at)) = seen else { continue };
            let holds = view.filter(|view| matches!(view.state, ViewState::InProgress { .. }));
            let holds = holds.map(|view| view.token.get());
            if held.iter().any(|token| Some(*token) != holds) {
                self.report(format!("{held:?} read as held, {holds:?} is, at {at:?}"));
            }
        }
    }

    /// Waits until the holders have had this many more leases.
    async fn wait_for_leases(&self, leases: usize) {
        let before = self.count();
        eventually("the record changes hands", async || {
            (self.count() >= before + leases).then_some(())
        })
        .await;
    }

    async fn until_all_leases_are_lost(&self) {
        eventually("every lease is lost", async || {
            self.handles.lock().iter().all(|handle| handle.is_lost()).then_some(())
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_two_running_holders_act_at_once_and_all_recover_from_faults() {
    let mut cluster = steady(Options::default()).await;
    let endpoints = cluster.ids().into_iter().map(|id| cluster.address(id).rpc).collect();
    let shared = Arc::new(Shared { endpoints, ..Shared::default() });
    let seed = seeds("holders", 1, 0)[0];
    let holders: Vec<_> = (0..HOLDERS)
        .map(|number| {
            let shared = Arc::clone(&shared);
            thread::spawn(move || {
                shared.run_holder(number, seed.wrapping_mul(1000) + number as u64)
            })
        })
        .collect();
    let watcher = tokio::spawn({
        let (shared, client) = (Arc::clone(&shared), cluster.client().with_timeout(TIMEOUT));
        async move { shared.watch(client).await }
    });

    for _ in 0..2 {
        shared.wait_for_leases(10).await;
        let leader = cluster.leader().await;
        cluster.crash(leader).await;
        shared.wait_for_leases(5).await;
        cluster.restart(leader).await;

        let leader = cluster.leader().await;
        cluster.isolate(leader);
        shared.wait_for_leases(5).await;
        cluster.links.heal();

        // Requests still arrive, but no answer comes back.
        let ids = cluster.ids();
        ids.iter().for_each(|id| cluster.links.cut_one_way(End::Node(*id), End::Client));
        shared.until_all_leases_are_lost().await;
        ids.iter().for_each(|id| cluster.links.sever(End::Client, End::Node(*id)));
        cluster.links.heal();
    }
    for (number, leases) in shared.leases.iter().enumerate() {
        let before = leases.load(Ordering::SeqCst);
        eventually(&format!("holder {number} holds again"), async || {
            (leases.load(Ordering::SeqCst) > before).then_some(())
        })
        .await;
    }
    eventually("holders were killed, refused, and had clocks that jump", async || {
        let counts = [&shared.killed, &shared.fenced, &shared.jumps];
        counts.iter().all(|count| count.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    shared.finish();
    watcher.await.unwrap();
    let joined = tokio::task::spawn_blocking(|| holders.into_iter().try_for_each(|h| h.join()));
    joined.await.unwrap().unwrap();
    assert_eq!(*shared.wrong.lock(), Vec::<String>::new());
}
