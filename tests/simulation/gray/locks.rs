//! A run of `--locks`: three processes compete for the locks and semaphores of several tenants.
//!
//! Calls are cancelled, requests arrive a second time, and an operator completes leases. Two of the
//! processes freeze and crash. Links get thin and disks get slow, and odd seeds also change the leader.
//! The checks in [`rules`] see only the clients, the nodes' ports and the committed log.

mod history;
mod rules;
mod users;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rand::random_range;
use tenure_api::frame::{Ask, Change};
use tenure_network::Profile;
use tokio::time::timeout;

use self::history::History;
use self::users::{STEADY, Users};
use super::host::{Host, STEP};
use super::network::LinkFault;
use super::{Process, Run, SETTLE, ms};
use crate::Variant;
use crate::run::Report;

/// How long the load and the faults last.
const LOAD: Duration = ms(3000);

/// The minimum of each event in 100 runs.
pub(crate) const FLOORS: [(&str, u64); 22] = [
    ("blocks under a mutex", 2000),
    ("blocks under a semaphore", 3000),
    ("cancelled calls", 1500),
    ("crashed processes", 15),
    ("frozen processes", 40),
    ("isolated leaders", 1),
    ("killed leaders", 1),
    ("large results", 100),
    ("late copies", 1500),
    ("locks not acquired", 600),
    ("lost locks", 30),
    ("operator completes", 80),
    ("operator completes refused", 200),
    ("resumed slots", 40),
    ("runs with one leader", 25),
    ("slots freed for a waiter", 5000),
    ("slow disks", 15),
    ("takeovers", 200),
    ("thin links", 15),
    ("transfers", 3),
    ("waiters compared", 400),
    ("withdrawn grants", 120),
];

struct Scene {
    run: Run,
    users: Arc<Users>,
    faults: BTreeMap<&'static str, u64>,
}

pub(crate) fn run(seed: u64, _: Variant, shows: bool) -> Report {
    let mut run = Run::new(3, Profile::Lan, STEP, shows);
    run.tap.lock().is_on = true;
    run.until(SETTLE, |run| run.leader().is_some());
    // The first leader has then set the cluster version.
    run.until(ms(200), |_| false);
    let users = Arc::new(Users::new(run.network.ports.clone(), run.tap.clone()));
    let mut scene = Scene { run, users, faults: BTreeMap::new() };
    let changes_leader = seed % 2 == 1;
    scene.play(changes_leader);

    let Scene { run, users, faults } = scene;
    let requests = std::mem::take(&mut run.tap.lock().requests);
    let mut notes = std::mem::take(&mut *users.notes.lock());
    let history = History::new(&requests, run.checker.commands());
    history.write_to(&run.trace);
    rules::check(&history, &mut notes);
    if !changes_leader && history.has_one_term() {
        rules::check_service(&history, &mut notes);
    }
    run.report(seed, "locks", &notes.wrong, notes.seen.json(), faults)
}

impl Scene {
    fn play(&mut self, changes_leader: bool) {
        self.run.processes = vec![self.start_process(), self.start_process()];
        let users = Arc::clone(&self.users);
        let steady = self.run.clients.runtime.spawn(async move {
            let client = users.client(STEADY);
            let all = async {
                tokio::join!(
                    users.take_locks(&client, 4000..4001),
                    users.probe(),
                    users.copy_requests(),
                    users.complete_locks(),
                    users.complete_stuck_jobs(),
                )
            };
            drop(timeout(LOAD, Box::pin(all)).await);
            client.close().await;
        });
        let end = self.run.now + LOAD;
        let mut leader_fault = changes_leader.then(|| self.run.now + ms(random_range(0..1200)));
        while self.run.now < end {
            self.heal();
            self.limit_capacity();
            self.run.until(ms(random_range(100..500)), |_| false);
            self.disturb_process();
            if leader_fault.take_if(|due| *due <= self.run.now).is_some() {
                self.disturb_leader();
            }
            self.run.until(ms(random_range(100..500)), |run| run.now >= end);
        }
        self.heal();
        self.run.processes.clear();
        self.run.until(SETTLE, |_| steady.is_finished());
    }

    fn count(&mut self, fault: &'static str) {
        self.run.note(fault);
        *self.faults.entry(fault).or_default() += 1;
    }

    /// The new process's leases are short, so that they run out while it is frozen.
    fn start_process(&self) -> Process {
        let (host, users) = (Host::new(), Arc::clone(&self.users));
        host.runtime.spawn(async move {
            let client = users.client(&format!("process-{}", rand::random::<u16>()));
            users.take_locks(&client, 150..600).await;
        });
        Process { host, frozen_until: Duration::ZERO }
    }

    fn disturb_process(&mut self) {
        let which = random_range(0..self.run.processes.len());
        match random_range(0..6) {
            0 => {
                self.count("crashed processes");
                self.run.processes[which] = self.start_process();
            }
            1 | 2 => {
                self.count("frozen processes");
                self.run.processes[which].frozen_until = self.run.now + ms(random_range(200..1200));
            }
            _ => {}
        }
    }

    /// Makes commands wait in the leader's queue.
    fn limit_capacity(&mut self) {
        match (random_range(0..6), self.run.leader()) {
            (0, Some(leader)) => {
                self.count("thin links");
                let bytes_per_second = random_range(1_000_000..3_000_000);
                let thin = LinkFault::Thin { bytes_per_second, queue: ms(20) };
                self.run.network.set_faults(vec![(leader, thin)]);
                let users = Arc::clone(&self.users);
                self.run.clients.runtime.spawn(async move {
                    let client = users.client("bulk");
                    join_all((0..4).map(|_| users.store_results(&client))).await;
                });
            }
            (1, _) => {
                self.count("slow disks");
                let delay = ms(random_range(10..60));
                self.run.machines.values().for_each(|machine| machine.set_disk_delay(delay));
            }
            _ => {}
        }
    }

    fn disturb_leader(&mut self) {
        let Some(leader) = self.run.leader() else { return };
        let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
        match random_range(0..4) {
            0 => {
                self.count("killed leaders");
                self.run.kill(leader);
            }
            1 => {
                self.count("isolated leaders");
                others.into_iter().for_each(|other| self.run.network.cut(leader, other));
                self.run.until(ms(random_range(0..1500)), |_| false);
            }
            _ => {
                self.count("transfers");
                // The first leader returns with whatever it remembers of its earlier term.
                for to in [others[0], leader] {
                    let (users, ask) =
                        (Arc::clone(&self.users), Ask::Change(Change::Transfer { to }));
                    self.run.clients.runtime.spawn(async move { users.send(ask, None).await });
                    self.run.until(ms(random_range(50..600)), |_| false);
                }
            }
        }
    }

    fn heal(&self) {
        self.run.network.set_faults(Vec::new());
        self.run.network.restore_cut_links();
        self.run.machines.values().for_each(|machine| machine.set_disk_delay(Duration::ZERO));
    }
}
