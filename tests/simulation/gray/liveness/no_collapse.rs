//! **No collapse.** Above capacity, goodput is at least 70 % of that of a closed loop under the same
//! faults, whether the load or the faults came first. Another tenant keeps its share at every node.
//!
//! Slow disks or links limit the capacity, and a tenant offers twice that. The closed loop is a run of
//! its own, in which the faults come first.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use rand::{random_bool, random_range};
use tenure_network::Profile;
use tenure_state_machine::Command;
use tokio::time::{Instant, sleep};

use super::faults::{Fault, Stage, Target};
use super::load::{Caller, Load, Work};
use super::slow_disk;
use crate::gray::host::STEP;
use crate::gray::network::LinkFault;
use crate::gray::{Run, SETTLE, ms};
use crate::run::{PANICS, Report};

/// The time between the load and the faults.
const APART: Duration = ms(2000);
/// The time for the queues to fill, and for the cluster to adapt.
const ADAPT: Duration = ms(5000);
const MEASURED: Duration = ms(6000);
/// The offered load, as a multiple of the closed loop's goodput.
const OVERLOAD: f64 = 2.0;
/// Actions of the other tenant at each node. They fit into the tenth that acquires are guaranteed.
const NEIGHBOR_ACTIONS: u32 = 6;
/// A change of the leader may fail the requests that are this close to it.
const FAILOVER: Duration = ms(3500);
/// Approximate bytes of a batch.
const BATCH_BYTES: usize = 6000;

#[derive(Debug)]
pub(super) struct Case {
    /// The first one limits the capacity.
    pub(super) faults: Vec<(Target, Fault)>,
    pub(super) work: Work,
    /// Where the load is sent.
    pub(super) node: Target,
    /// Otherwise a fixed number of workers send it.
    pub(super) is_open_loop: bool,
    pub(super) is_load_first: bool,
}

/// What happened while the goodput was measured.
struct Measured {
    jobs: u64,
    unknown: u64,
}

impl Case {
    pub(super) fn draw() -> Self {
        let either = if random_bool(0.5) { Target::Leader } else { Target::Follower(1) };
        let results = |largest: u32| Work::Results(random_range(largest / 4..=largest) as usize);
        let any = |results| [results, results, Work::Acquires, Work::Extends][random_range(0..4)];
        let (target, fault, node, work) = match random_range(0..3) {
            0 => {
                let work = any(results(1 << random_range(14..=18)));
                (Target::All, slow_disk(random_range(300..=400), 0), either, work)
            }
            // `docs/operate/sizing.md` has the limits: slower links, and the responses to batches.
            1 => {
                let bytes_per_second = random_range(500_000..2_000_000);
                let thin = LinkFault::Thin { bytes_per_second, queue: ms(random_range(20..100)) };
                (Target::All, Fault::Link(thin), either, results(bytes_per_second / 8))
            }
            _ => {
                let bytes_per_second = random_range(125_000..300_000);
                let thin =
                    LinkFault::ThinUplink { bytes_per_second, queue: ms(random_range(50..300)) };
                let follower = Target::Follower(1);
                (follower, Fault::Link(thin), follower, any(results(bytes_per_second / 3)))
            }
        };
        let mut faults = vec![(target, fault)];
        faults.extend(random_bool(0.25).then_some((Target::Follower(2), Fault::Crash)));
        Self { faults, work, node, is_open_loop: random_bool(0.6), is_load_first: random_bool(0.5) }
    }

    pub(super) fn run(self, seed: u64, shows: bool) -> Report {
        let (capacity, mut wrong) = self.capacity(shows);
        let offered = OVERLOAD * capacity.max(1) as f64 / MEASURED.as_secs_f64();
        let (mut stage, load) = self.start(shows);
        let overload = |stage: &mut Stage| {
            let (load, runtime) = (Arc::clone(&load), &stage.run.clients.runtime);
            if self.is_open_loop {
                runtime.spawn(load.open_loop(offered, SETTLE));
            } else {
                let workers = self.workers().max(8) * 2;
                let period = Duration::from_secs_f64(f64::from(workers) / offered);
                runtime.spawn(load.closed_loop(workers, period));
            }
        };
        // On a fast disk, the load would leave gaps in which the leader measures an idle commit.
        if let (target, Fault::SlowDisk { sync, reads }) = self.faults[0] {
            let mild = Fault::SlowDisk { sync: sync / 20, reads };
            stage.keep(target, mild);
        }
        for is_load in [self.is_load_first, !self.is_load_first] {
            if is_load {
                overload(&mut stage)
            } else {
                self.begin_faults(&mut stage)
            }
            stage.wait(APART);
        }
        stage.wait(ADAPT - APART);
        outlast_failover(&mut stage);

        // A backlog from before may take a while to drain, but a collapse lasts.
        let (mut jobs, mut failures) = self.judge(&mut stage, &load, capacity, "first");
        if !failures.is_empty() {
            (jobs, failures) = self.judge(&mut stage, &load, capacity, "second");
        }
        wrong.append(&mut failures);
        let percent = (jobs * 100 / capacity.max(1)).min(100) / 10 * 10;
        let seen = serde_json::json!({
            "overloads": 1,
            format!("overloads with {percent:3} % of the goodput or more"): 1,
        });
        stage.run.report(seed, &format!("{self:?}"), &wrong, seen, BTreeMap::new())
    }

    /// Measures the overloaded cluster beside another tenant. Returns its jobs, and what is wrong.
    fn judge(
        &self,
        stage: &mut Stage,
        load: &Load,
        capacity: u64,
        tenant: &'static str,
    ) -> (u64, Vec<String>) {
        let Run { network, hosts, clients, .. } = &stage.run;
        let callers = hosts.keys().map(|id| Caller::new(&network.ports, *id, tenant));
        let neighbors =
            clients.runtime.spawn(join_all(callers.map(|it| neighbor(it, clients.origin))));
        let Measured { jobs, unknown } = measure(stage, load);
        while !neighbors.is_finished() {
            stage.tick();
        }
        stage.run.note(&format!("{jobs} jobs, {unknown} unknown outcomes, capacity {capacity}"));

        let mut wrong = Vec::new();
        if capacity == 0 || jobs * 10 < capacity * 7 {
            wrong.push(format!("no collapse: {jobs} jobs, and {capacity} in a closed loop"));
        }
        // A large result that commits late is not wasted: it answers its resend.
        let has_results = matches!(self.work, Work::Results(_));
        if !has_results && stage.leader_changes.is_empty() && unknown * 4 > jobs {
            wrong.push(format!("no collapse: {unknown} unknown outcomes beside {jobs} jobs"));
        }
        let mut failed = neighbors.now_or_never().and_then(Result::ok).unwrap_or_default().concat();
        failed.retain(|(at, _)| stage.leader_changes.iter().all(|it| it.abs_diff(*at) > FAILOVER));
        if let Some((at, why)) = failed.first() {
            let count = failed.len();
            wrong.push(format!(
                "no collapse: {count} calls of another tenant failed: at {at:?}, {why}"
            ));
        }
        (jobs, wrong)
    }

    /// The jobs of the closed loop, and the invariants that its run has broken.
    fn capacity(&self, shows: bool) -> (u64, Vec<String>) {
        let (mut stage, load) = self.start(shows);
        self.begin_faults(&mut stage);
        stage.wait(APART);
        stage.run.clients.runtime.spawn(Arc::clone(&load).closed_loop(self.workers(), STEP));
        stage.wait(APART * 2);
        outlast_failover(&mut stage);
        let jobs = measure(&mut stage, &load).jobs;
        let mut wrong = std::mem::take(&mut stage.run.checker.wrong);
        wrong.append(&mut PANICS.lock());
        (jobs, wrong)
    }

    /// Enough workers to use the capacity, and too few for a timeout.
    fn workers(&self) -> u32 {
        let bytes = if let Work::Results(bytes) = self.work { bytes } else { BATCH_BYTES };
        match self.faults[0].1 {
            Fault::Link(
                LinkFault::Thin { bytes_per_second, .. }
                | LinkFault::ThinUplink { bytes_per_second, .. },
            ) => (bytes_per_second / u32::try_from(bytes).expect("it is small") / 2).clamp(3, 32),
            _ if matches!(self.work, Work::Results(_)) => 16,
            _ => 32,
        }
    }

    fn start(&self, shows: bool) -> (Stage, Arc<Load>) {
        let mut run = Run::new(3, Profile::Lan, STEP, shows);
        // The two runs must have the same machines.
        run.set_caches(true);
        assert!(run.commits_within(SETTLE), "a cluster without faults commits");
        let stage = Stage::new(run, None);
        let load = Load::new(&stage.run.network.ports, stage.nodes(self.node)[0], self.work);
        (stage, load)
    }

    fn begin_faults(&self, stage: &mut Stage) {
        for (target, fault) in &self.faults {
            stage.keep(*target, *fault);
        }
    }
}

/// A leader with a full link resigns, because it cannot know that the others have the same links. Its
/// successor gets the time to adapt, too, but only once.
fn outlast_failover(stage: &mut Stage) {
    if let Some(changed) = stage.leader_changes.first() {
        stage.wait((*changed + ADAPT).saturating_sub(stage.run.now));
    }
}

fn measure(stage: &mut Stage, load: &Load) -> Measured {
    load.done.store(0, Ordering::Relaxed);
    load.unknown.store(0, Ordering::Relaxed);
    stage.wait(MEASURED);
    Measured {
        jobs: load.done.load(Ordering::Relaxed),
        unknown: load.unknown.load(Ordering::Relaxed),
    }
}

/// Another tenant acquires records at one node, and extends each lease once. Returns when and why calls
/// have failed.
async fn neighbor(caller: Caller, origin: Instant) -> Vec<(Duration, String)> {
    let caller = &caller;
    let action = |number: u32| async move {
        sleep(MEASURED * 2 / 3 * number / NEIGHBOR_ACTIONS).await;
        let called = async { caller.command(Command::Extend(caller.lease().await?)).await };
        let refusal = called.await.err()?;
        Some((origin.elapsed(), format!("node {} responded with {refusal:?}", caller.node)))
    };
    join_all((0..NEIGHBOR_ACTIONS).map(action)).await.into_iter().flatten().collect()
}
