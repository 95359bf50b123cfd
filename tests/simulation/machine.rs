//! A simulated machine: its disk, clock and build, which outlive a node's process, and the node
//! itself while it runs.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt as _;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tenure_network::{Config, JoinMode, Node, Profile, Setup};
use tenure_state_machine::{ClusterVersion, Incarnation, Versions};
use tenure_storage::{
    Disk, LogStore, Member, SimulatedDisk, StateStore, StoredMembership, open_as,
};
use tenure_transport::{Dialler, Listener};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use crate::clock::{DriftingClock, LeaderTime, Stops};
use crate::links::{Links, address};
use crate::wan::{region, region_name};

/// The cluster id of all runs.
pub(crate) const CLUSTER: &str = "simulated";
/// The data directory of each node.
pub(crate) const DIR: &str = "node";
/// The incarnation of the cluster that the foreign disks come from.
pub(crate) const FOREIGN: Incarnation = Incarnation { generation: 1, random: 0 };
/// The oldest build that may run together with this one.
pub(crate) const OLDER: ClusterVersion = ClusterVersion(ClusterVersion::NEWEST.0 - 2);
/// Longest time of one operation on a healthy disk, in microseconds.
pub(crate) const DISK_MAX_US: u64 = 3_000;
/// Longest time of one operation on a slow disk, in microseconds.
const SLOW_DISK_MAX_US: u64 = 300_000;

/// The server's default.
pub(crate) const IDLE_TICK: Duration = Duration::from_secs(2);
/// Whether the nodes of this run have idle ticks, so that cluster time stops in an outage.
pub(crate) static HAS_IDLE_TICKS: AtomicBool = AtomicBool::new(false);
/// Whether the nodes of this run have the default timeout for a silent leader.
pub(crate) static SUSPECTS_SILENCE: AtomicBool = AtomicBool::new(false);

/// How often a node publishes what it knows of cluster time.
const PUBLISH_INTERVAL: Duration = Duration::from_millis(5);

/// A machine that runs one node.
pub(crate) struct Machine {
    pub(crate) id: u64,
    pub(crate) disk: SimulatedDisk,
    /// How the node enters the cluster at its next start.
    mode: Mutex<JoinMode>,
    /// Seconds that the clock counts in one real second.
    speed: f64,
    /// When its clocks stand still.
    pub(crate) stops: Stops,
    /// For the next start.
    pub(crate) config: Mutex<Config>,
    /// Whether the node has memory for caches. None if each start draws that.
    pub(crate) has_caches: Mutex<Option<bool>>,
    /// Added to each operation on the disk.
    disk_delay: Arc<Mutex<Duration>>,
    /// Added to each read of the tables.
    table_delay: Arc<Mutex<Duration>>,
    disk_max_us: Arc<AtomicU64>,
    /// The longest time of one operation while no fault makes the disk slow.
    usual_max_us: AtomicU64,
    /// Asks the node to shut down gracefully.
    stop: Notify,
    running: Mutex<Option<Running>>,
    /// Why the node ended by itself.
    ended: Mutex<Option<String>>,
    /// Whether the disk is that of another cluster. The node is then hidden from the checks.
    is_foreign: AtomicBool,
    /// The newest cluster version that the build knows.
    max_version: AtomicU16,
    /// The early answers of all its processes.
    early_answers: AtomicU64,
}

/// The parts of a running node that the checks read.
#[derive(Clone)]
pub(crate) struct Running {
    pub(crate) log: LogStore,
    pub(crate) state: StateStore,
    /// Empty until the node has started and entered the cluster.
    pub(crate) node: Weak<Node>,
    /// Cluster time, while the node leads and is anchored.
    pub(crate) leader_time: Option<LeaderTime>,
    /// The node's bound of every leader's present.
    pub(crate) bound: Option<Bound>,
}

/// What Raft says of a node. The checks read it after each step, where [`Node::status`] is too slow.
pub(crate) struct Status {
    pub(crate) id: u64,
    pub(crate) term: u64,
    pub(crate) leads: bool,
    pub(crate) members: Arc<StoredMembership>,
}

impl Running {
    /// None until the node has started.
    pub(crate) fn status(&self) -> Option<Status> {
        let metrics = self.node.upgrade()?.raft().metrics();
        let now = metrics.borrow_watched();
        let members = Arc::clone(&now.membership_config);
        Some(Status { id: now.id, term: now.current_term, leads: now.state.is_leader(), members })
    }
}

/// A node's bound at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bound {
    /// In milliseconds of cluster time, with the margin.
    pub(crate) latest_ms: u64,
    /// The moment of the run.
    pub(crate) at: Duration,
    /// Whether the machine has ever stood still as a whole. This may use up the margin.
    pub(crate) had_blackout: bool,
}

impl Machine {
    pub(crate) fn new(
        id: u64,
        speed: f64,
        config: &Config,
        mode: JoinMode,
        max_version: ClusterVersion,
    ) -> Self {
        let mut config = Config {
            address: member(id),
            region: config.region.clone().or_else(|| region_name(region(id)).parse().ok()),
            ..config.clone()
        };
        if !SUSPECTS_SILENCE.load(Ordering::Relaxed) {
            // As after a false alarm.
            let is_wan = config.profile == Profile::Wan;
            config.silent_leader_timeout =
                Some(if is_wan { config.election_max } else { Duration::ZERO });
        }
        if HAS_IDLE_TICKS.load(Ordering::Relaxed) {
            // Runs with short timeouts have short faults, too.
            config.idle_tick = IDLE_TICK.min(config.election_max * 2);
        }
        Self {
            id,
            disk: SimulatedDisk::default(),
            mode: Mutex::new(mode),
            speed,
            stops: Stops::default(),
            config: Mutex::new(config),
            has_caches: Mutex::default(),
            disk_delay: Arc::default(),
            table_delay: Arc::default(),
            disk_max_us: Arc::new(AtomicU64::new(DISK_MAX_US)),
            usual_max_us: AtomicU64::new(DISK_MAX_US),
            stop: Notify::new(),
            running: Mutex::default(),
            ended: Mutex::default(),
            is_foreign: AtomicBool::new(false),
            max_version: AtomicU16::new(max_version.0),
            early_answers: AtomicU64::new(0),
        }
    }

    /// Gives the machine the addresses of another id.
    pub(crate) fn at_address_of(mut self, id: u64) -> Self {
        self.config.get_mut().address = member(id);
        self
    }

    /// Makes the disk slow, or normal again.
    pub(crate) fn slow_disk(&self, is_slow: bool) {
        let most =
            if is_slow { SLOW_DISK_MAX_US } else { self.usual_max_us.load(Ordering::Relaxed) };
        self.disk_max_us.store(most, Ordering::Relaxed);
    }

    /// Sets the longest time of one operation on the disk, in microseconds.
    pub(crate) fn set_disk_max_us(&self, most: u64) {
        self.usual_max_us.store(most, Ordering::Relaxed);
        self.slow_disk(false);
    }

    pub(crate) fn set_disk_delay(&self, delay: Duration) {
        *self.disk_delay.lock() = delay;
    }

    pub(crate) fn set_table_delay(&self, delay: Duration) {
        *self.table_delay.lock() = delay;
    }

    /// Marks the disk as that of another cluster, or as its own.
    pub(crate) fn set_foreign(&self, is_foreign: bool) {
        self.is_foreign.store(is_foreign, Ordering::Relaxed);
    }

    pub(crate) fn is_foreign(&self) -> bool {
        self.is_foreign.load(Ordering::Relaxed)
    }

    /// The newest cluster version that the build knows.
    pub(crate) fn max_version(&self) -> ClusterVersion {
        ClusterVersion(self.max_version.load(Ordering::Relaxed))
    }

    /// Replaces the build, for the next start.
    pub(crate) fn set_max_version(&self, max_version: ClusterVersion) {
        self.max_version.store(max_version.0, Ordering::Relaxed);
    }

    /// Sets how the node enters the cluster at its next start.
    pub(crate) fn set_join_mode(&self, mode: JoinMode) {
        *self.mode.lock() = mode;
    }

    /// How many requests its node has answered early, over all restarts.
    pub(crate) fn early_answers(&self) -> u64 {
        self.early_answers.load(Ordering::Relaxed)
    }

    /// The node, if it runs.
    pub(crate) fn running(&self) -> Option<Running> {
        self.running.lock().clone()
    }

    /// None if the node is not running.
    pub(crate) fn applied_index(&self) -> Option<u64> {
        self.running.lock().as_ref().map(|running| running.state.applied().index)
    }

    /// Hides the node from the checks, and drops its storage.
    pub(crate) fn hide(&self) {
        let running = self.running.lock().take();
        drop(running);
    }

    /// Shuts the node down gracefully, and hides it from the checks.
    pub(crate) fn stop(&self) {
        self.hide();
        self.stop.notify_one();
    }

    /// Drops what is left of the last process: its exit reason, and a stop request that it did not
    /// see.
    pub(crate) fn discard_signals(&self) {
        drop(self.take_end());
        self.stop.notified().now_or_never();
    }

    /// Why the node ended by itself. Returns it once.
    pub(crate) fn take_end(&self) -> Option<String> {
        self.ended.lock().take()
    }

    fn ended(&self, why: String) {
        self.hide();
        *self.ended.lock() = Some(why);
    }

    /// The host's program: runs the node until it ends. Its remaining tasks stay until the host is
    /// crashed.
    pub(crate) async fn main(self: Arc<Self>, links: Links) -> turmoil::Result {
        let rpc = Box::new(links.listen().await?);
        self.serve(Arc::new(links), rpc, None, Instant::now()).await;
        std::future::pending().await
    }

    /// Runs the node until it ends. Outside of turmoil, `origin` is the start of the run.
    pub(crate) async fn serve(
        self: Arc<Self>,
        net: Arc<dyn Dialler>,
        rpc: Box<dyn Listener>,
        http: Option<Box<dyn Listener>>,
        origin: Instant,
    ) {
        if let Err(why) = self.run(net, rpc, http, origin).await {
            self.ended(why);
        }
    }

    async fn run(
        &self,
        net: Arc<dyn Dialler>,
        rpc: Box<dyn Listener>,
        http: Option<Box<dyn Listener>>,
        origin: Instant,
    ) -> Result<(), String> {
        let dir = PathBuf::from(DIR);
        // Without caches, each read of a flushed record waits for the disk.
        let has_caches = self.has_caches.lock().unwrap_or_else(|| !rand::random::<bool>());
        self.disk.set_memory_bytes(if has_caches { 1 << 30 } else { 16 * 1024 });
        let disk = self.timed_disk();
        let versions = Versions { max: self.max_version().0, ..Versions::CLUSTER };
        let storage = open_as(&disk, &dir, self.id, Some(CLUSTER), versions);
        let storage = storage.map_err(|error| format!("cannot open: {error}"))?;
        let (log, state) = (storage.log.clone(), storage.state.clone());
        let running = Running { log, state, node: Weak::new(), leader_time: None, bound: None };
        *self.running.lock() = (!self.is_foreign()).then_some(running);
        let fail = storage.fail.clone();
        let setup = Setup {
            storage,
            disk: (disk, dir),
            config: self.config.lock().clone(),
            clock: Arc::new(DriftingClock::new(self.id, self.speed, &self.stops)),
            net,
            rpc,
            http,
            admission: self.mode.lock().clone(),
            audit: None,
            process: None,
            tracing: None,
            security: Default::default(),
        };
        let started = tokio::select! {
            biased;
            started = Node::start(setup) => started,
            why = fail.raised() => return Err(why),
            () = self.stop.notified() => {
                self.hide();
                return Ok(());
            }
        };
        let node = Arc::new(started.map_err(|error| error.to_string())?);
        if let Some(running) = &mut *self.running.lock() {
            running.node = Arc::downgrade(&node);
        }
        tokio::select! {
            biased;
            why = node.failed() => Err(why),
            () = node.removed() => Err("it was removed".to_owned()),
            () = self.publish(&node, origin) => Ok(()),
            () = self.stop.notified() => {
                self.hide();
                if let Some(node) = Arc::into_inner(node) {
                    node.shutdown().await;
                }
                Ok(())
            }
        }
    }

    /// Publishes what the node knows of cluster time, because its clock can only be read on its own
    /// host, and counts its early answers. Never returns.
    async fn publish(&self, node: &Node, origin: Instant) {
        let before = self.early_answers();
        loop {
            self.early_answers.store(before + node.early_answers(), Ordering::Relaxed);
            let at = turmoil::sim_elapsed().unwrap_or_else(|| origin.elapsed());
            let leader_time =
                node.present().map(|(term, ms)| LeaderTime { term, ms, at, speed: self.speed });
            let had_blackout = self.stops.had_blackout();
            // A machine that stands still sends no answers.
            let latest_ms = node.latest_ms().filter(|_| !self.stops.is_blackout());
            if let Some(running) = &mut *self.running.lock() {
                running.leader_time = leader_time;
                running.bound = latest_ms.map(|latest_ms| Bound { latest_ms, at, had_blackout });
            }
            sleep(PUBLISH_INTERVAL).await;
        }
    }

    /// The disk, with a random delay for each operation.
    fn timed_disk(&self) -> Disk {
        let rng = Mutex::new(StdRng::seed_from_u64(rand::random()));
        let (most, delay) = (Arc::clone(&self.disk_max_us), Arc::clone(&self.disk_delay));
        let tables = Arc::clone(&self.table_delay);
        let any = move || {
            let most = most.load(Ordering::Relaxed);
            let mut rng = rng.lock();
            // The product of two random numbers: most delays are short.
            let us = rng.random_range(0..=most) * rng.random_range(0..=most) / most;
            Duration::from_micros(us) + *delay.lock()
        };
        Disk::simulated_with_delays(&self.disk, any, move || *tables.lock())
    }
}

/// A node's addresses.
pub(crate) fn member(id: u64) -> Member {
    Member { http: format!("node-{id}:80"), rpc: address(id) }
}
