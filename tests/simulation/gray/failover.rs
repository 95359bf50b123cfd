//! A run of `--failover`: the leader is lost, or only seems to be. Every remaining node must grant a
//! lease again within a bound, and a live leader must stay. `scenarios` lists the cases.
//!
//! The leader's region is 80 and 120 ms of round trip from the two others. Of five voters, each
//! region has one or two, and the round trips between regions differ by up to 6 ms.

mod scenarios;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum as _;
use futures_util::FutureExt as _;
use rand::random_range;
use rand::seq::SliceRandom as _;
use tenure_api::frame::{Ask, Change};
use tenure_network::Profile;
use tenure_transport::Dialler as _;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

pub(crate) use self::scenarios::Scenario;
use self::scenarios::{Case, Fault};
use super::host::STEP;
use super::liveness::load::Caller;
use super::network::{LinkFault, Obstacle};
use super::{Run, SETTLE, ms};
use crate::Variant;
use crate::links::address;
use crate::run::Report;

/// The duration of a fault that a live leader must outlast.
const OUTLASTED: Duration = ms(3500);
/// The interval between the requests of a steady load, at each node.
const STEADY: Duration = ms(50);

struct Trial {
    run: Run,
    case: Case,
    leader: u64,
    /// In the order of their regions: the nearer one, the farther one, and then the second voters.
    followers: Vec<u64>,
    /// For each node that must serve, the time until it does.
    probes: Vec<JoinHandle<Duration>>,
    wrong: Vec<String>,
}

/// Consecutive seeds have each scenario in turn.
pub(crate) fn run(seed: u64, variant: Variant, shows: bool) -> Report {
    let all = Scenario::value_variants();
    let drawn = all[usize::try_from(seed % all.len() as u64).expect("there are few")];
    let scenario = variant.scenario.unwrap_or(drawn);
    let mut trial = Trial::settled(scenario.case(), shows);
    let (story, term) = (format!("{scenario:?} with leader {}", trial.leader), trial.term());
    trial.run.note(&story);
    trial.inject();
    let took = trial.wait_for_service();
    let elections = trial.term() - term;

    let Trial { run, case, mut wrong, .. } = trial;
    let bound = case.bound * variant.slack;
    wrong.extend((took > bound).then(|| format!("no service for {took:?}, over {bound:?}")));
    wrong.extend((elections > case.max_elections).then(|| {
        format!("{elections} elections against a live leader, over {}", case.max_elections)
    }));
    let seen = serde_json::json!({
        "ms until all nodes serve": took.as_millis(),
        "elections": elections,
        "runs with an election": elections.min(1),
    });
    run.report(seed, &story, &wrong, seen, BTreeMap::from([("failover", 1)]))
}

impl Trial {
    /// A cluster that has measured its links.
    fn settled(case: Case, shows: bool) -> Self {
        let mut followers = Vec::from_iter(1..=case.voters);
        followers.shuffle(&mut rand::rng());
        let leader = followers.remove(0);
        let run = Run::new(case.voters, case.profile, Duration::ZERO, shows);
        run.set_caches(true);
        for machine in run.machines.values() {
            let mut config = machine.config.lock();
            config.silent_leader_timeout =
                case.silent_leader_timeout.or(config.silent_leader_timeout);
            config.ignore_refused_connections = case.ignores_refusals;
        }
        let mut trial = Self { run, case, leader, followers, probes: vec![], wrong: vec![] };
        if case.profile != Profile::Lan {
            trial.place_in_regions();
        }
        let run = &mut trial.run;
        assert!(run.commits_within(SETTLE), "a cluster without faults commits");
        while let Some(other) = run.leader().filter(|other| *other != leader) {
            run.ask(other, Ask::Change(Change::Transfer { to: leader }));
            assert!(run.commits_within(SETTLE) && run.now < SETTLE * 2, "leadership moves");
        }
        trial.wait(ms(2000));
        if case.is_rough {
            trial.make_rough();
        }
        trial.wait(ms(random_range(500..1500)));
        trial
    }

    fn place_in_regions(&self) {
        let regions = [0, 1, 2, 1, if self.case.has_neighbor { 0 } else { 2 }];
        let detour = || if self.case.voters > 3 { ms(random_range(0..=6)) } else { Duration::ZERO };
        let ids = [&self.leader].into_iter().chain(&self.followers);
        let nodes = regions.into_iter().zip(ids.copied());
        for (here, one) in nodes.clone() {
            for (there, other) in nodes.clone().filter(|(there, _)| here < *there) {
                let round_trip = if here == 0 { ms(40 + 40 * there) } else { self.case.apart };
                // A packet leaves in the step after it was written.
                self.run.network.set_distance(one, other, (round_trip + detour()) / 2 - STEP);
            }
        }
    }

    fn make_rough(&self) {
        let Run { network, machines, clients, .. } = &self.run;
        network.set_jitter(ms(if self.case.profile == Profile::Lan { 2 } else { 30 }));
        // Both ends of a link lose packets.
        network.set_faults(machines.keys().map(|id| (*id, LinkFault::Lossy(0.01))).collect());
        for id in &self.followers {
            let caller = Arc::new(Caller::new(&network.ports, *id, "steady"));
            clients.runtime.spawn(async move {
                loop {
                    let caller = Arc::clone(&caller);
                    tokio::spawn(async move { caller.lease().await });
                    sleep(STEADY).await;
                }
            });
        }
    }

    /// Returns when the fault has ended, or has begun if it is permanent.
    fn inject(&mut self) {
        let (leader, network) = (self.leader, self.run.network.clone());
        let lowest = *self.followers.iter().min().expect("there are followers");
        let links = self.followers.iter().flat_map(|id| [(*id, leader), (leader, *id)]);
        let links = Vec::from_iter(links);
        match self.case.fault {
            Fault::Kill => self.kill(),
            Fault::QuickRestart => {
                self.kill();
                self.run.restart(leader);
            }
            Fault::KillBehindProxy => {
                network.add_proxies();
                self.kill();
            }
            Fault::KillDuringRemoval => {
                self.followers.retain(|id| *id != lowest);
                let operator = Caller::new(&network.ports, leader, "operator");
                let removal = Ask::Change(Change::Remove { id: lowest });
                self.run.clients.runtime.spawn(async move { operator.ask(removal).await });
                self.wait(ms(random_range(0..30)));
                self.kill();
                self.wait(ms(3000));
                // It exits if the removal has committed.
                drop(self.run.machines[&lowest].take_end());
                self.run.kill(lowest);
            }
            Fault::KillWithDeafRival => {
                self.followers.retain(|id| *id != lowest);
                self.followers.iter().for_each(|id| network.cut_direction(*id, lowest));
                self.kill();
            }
            Fault::KillWithSickRival => {
                self.run.machines[&lowest].disk.set_free_bytes(0);
                self.wait(ms(6000));
                self.followers.retain(|id| *id != lowest);
                self.kill();
                // `Run::leader` would also wait for the winner's first commit.
                let healthy = self.followers[0];
                let leads = |run: &Run| {
                    run.machines[&healthy]
                        .running()
                        .and_then(|it| it.status())
                        .is_some_and(|it| it.leads)
                };
                self.run.until(ms(500), leads);
                let has_won = leads(&self.run);
                self.wrong.extend((!has_won).then(|| "the healthy voter has not won".to_owned()));
            }
            Fault::BlackHole => {
                let neighbor = self.followers.pop_if(|_| self.case.has_neighbor);
                for lost in neighbor.into_iter().chain([leader]) {
                    self.followers.iter().for_each(|id| network.cut(lost, *id));
                }
                self.probe();
            }
            Fault::Firewall => self.obstruct(&links[..2], Obstacle::Refusal, OUTLASTED),
            Fault::SidecarRestart => {
                self.obstruct(&links, Obstacle::Refusal, ms(random_range(100..400)));
            }
            Fault::FailingHandshake => {
                let inbound = Vec::from_iter(links.into_iter().filter(|(_, to)| *to == leader));
                self.obstruct(&inbound, Obstacle::FailedHandshake, OUTLASTED);
            }
            Fault::StopAll => self.stop_all(),
            Fault::Pause => {
                self.run.frozen.insert(leader);
                self.probe();
                self.wait(self.run.config.election_max.mul_f64(random_range(0.5..1.5)));
                self.run.frozen.clear();
            }
            Fault::Resume => self.resume_during_vote(),
        }
    }

    fn resume_during_vote(&mut self) {
        let (term, ports) = (self.term(), &self.run.network.ports);
        let caller = Arc::new(Caller::new(ports, self.leader, "pending"));
        let lease = || {
            let caller = Arc::clone(&caller);
            async move { caller.lease().await }
        };
        // The first request opens the connection on which the second waits.
        self.run.clients.runtime.spawn(lease());
        self.wait(ms(500));
        self.run.frozen.insert(self.leader);
        self.run.clients.runtime.spawn(lease());
        self.probe();
        let has_stood = |run: &Run| {
            let status = |id| run.machines[id].running()?.status();
            self.followers.iter().filter_map(status).any(|it| it.term > term)
        };
        self.run.until(SETTLE, has_stood);
        let vote = if self.case.profile == Profile::Lan { STEP * 3 } else { self.case.apart };
        self.wait(vote.mul_f64(random_range(0.0..1.0f64).powi(2)));
        self.run.frozen.clear();
    }

    fn kill(&mut self) {
        self.run.kill(self.leader);
        self.probe();
    }

    fn obstruct(&mut self, links: &[(u64, u64)], obstacle: Obstacle, lasts: Duration) {
        self.run.network.obstruct(links, obstacle);
        self.probe();
        self.wait(lasts);
        self.run.network.obstruct(&[], obstacle);
    }

    fn stop_all(&mut self) {
        let mut ids = Vec::from_iter(self.run.machines.keys().copied());
        ids.shuffle(&mut rand::rng());
        for id in &ids {
            self.run.machines[id].stop();
            self.run.checker.ended(*id);
            self.wait(ms(random_range(0..20)));
        }
        let ports = Arc::clone(&self.run.network.ports);
        let is_down = |id: &u64| matches!(ports.dial(&address(*id)).now_or_never(), Some(Err(_)));
        self.run.until(ms(3000), |_| ids.iter().all(is_down));
        for id in &ids {
            self.wrong.extend((!is_down(id)).then(|| format!("node {id} has not stopped")));
            self.run.kill(*id);
        }
        ids.iter().for_each(|id| self.run.restart(*id));
        self.probe();
    }

    /// From now on, one client of each follower retries an acquire until it succeeds.
    fn probe(&mut self) {
        let _host = self.run.clients.runtime.enter();
        let began = Instant::now();
        for id in &self.followers {
            let caller = Caller::new(&self.run.network.ports, *id, "probe");
            self.probes.push(tokio::spawn(async move {
                while caller.lease().await.is_err() {
                    sleep(ms(10)).await;
                }
                began.elapsed()
            }));
        }
    }

    /// The time until the last probe has succeeded.
    fn wait_for_service(&mut self) -> Duration {
        self.run.until(SETTLE, |_| self.probes.iter().all(JoinHandle::is_finished));
        if self.run.hosts.contains_key(&self.leader) && self.case.fault != Fault::BlackHole {
            // An election can follow the return of service.
            self.wait(self.run.config.election_max);
        }
        let took = |probe: JoinHandle<_>| probe.now_or_never()?.ok();
        self.probes.drain(..).map(|probe| took(probe).unwrap_or(SETTLE)).max().unwrap_or(SETTLE)
    }

    fn wait(&mut self, time: Duration) {
        self.run.until(time, |_| false);
    }

    fn term(&self) -> u64 {
        let nodes = self.run.machines.values().filter_map(|machine| machine.running()?.status());
        nodes.map(|status| status.term).max().unwrap_or(0)
    }
}
