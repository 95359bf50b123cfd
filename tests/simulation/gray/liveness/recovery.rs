//! **Recovery.** Once the same majority of the voters has worked and been connected for [`bound`], plus
//! the time for the bytes that its members lack, every call of a light user has succeeded. That holds
//! whatever has happened before, and whatever happens to the other voters meanwhile.
//!
//! A run has two to five faults on three or five voters, and checks the bound every 50 ms.
//!
//! One run in four has only crashes and faults of names and packet sizes. There the bound also holds for
//! a [`PinnedUser`] at each follower of that majority.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use parking_lot::Mutex;
use rand::{random_bool, random_range};
use tenure_client::{Client, Leased};
use tenure_network::Profile;
use tenure_state_machine::{Answer, Command, Complete};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep};

use super::faults::{Episode, Fault, Stage, Target};
use super::load::{Caller, Load, Work};
use crate::gray::host::STEP;
use crate::gray::{Run, SETTLE, acquire, config, ms};
use crate::run::Report;

/// Time between two actions of the light user.
const INTERVAL: Duration = ms(400);
/// The light user goes on for this long after the last fault has begun or ended.
const TAIL: Duration = ms(6000);
/// If no call has taken longer, the heartbeats of a default lease have had enough time.
const SHORT_OUTAGE: Duration = ms(10_000);
/// The size of a pinned user's results: more than a packet, and more than a small forwarded request.
const PINNED_RESULT: usize = 3000;

/// The bound of `docs/operate/health.md`: ten of the longest election timeouts, and 5 s for the client
/// to leave a silent node.
fn bound(profile: Profile) -> Duration {
    let election = if profile == Profile::Lan { ms(1000) } else { ms(3000) };
    election * 10 + ms(5000)
}

/// The heavy tenant's load, from the start of the run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Background {
    pub(super) work: Work,
    pub(super) per_second: f64,
    pub(super) lasts: Duration,
}

#[derive(Debug)]
pub(super) struct Case {
    pub(super) voters: u64,
    pub(super) profile: Profile,
    /// None for the default, with which no member needs a snapshot.
    pub(super) snapshot_entries: Option<u64>,
    /// Without caches, duplicates and followers that lag wait for the disk.
    pub(super) has_caches: bool,
    /// The bandwidth of a healthy node, in each direction. None if it has no limit.
    pub(super) bytes_per_second: Option<u32>,
    pub(super) load: Option<Background>,
    pub(super) has_pinned_users: bool,
    /// In the order in which they begin.
    pub(super) episodes: Vec<Episode>,
}

impl Case {
    pub(super) fn draw() -> Self {
        let voters = if random_bool(0.2) { 5 } else { 3 };
        let (mut begins, only_paths) = (Duration::ZERO, random_bool(0.25));
        let mut episode = |_| {
            let episode = Episode::draw(begins, voters, only_paths);
            begins += ms(random_range(0..6000));
            episode
        };
        let episodes = Vec::from_iter((0..random_range(2..=5)).map(&mut episode));
        let bytes = 1000 << random_range(0..9);
        let (work, per_second) = match random_range(0..6) {
            0 => (Work::Acquires, random_range(1.0..8.0)),
            1 => (Work::Extends, random_range(1.0..8.0)),
            _ => (Work::Results(bytes), random_range(1.0..(1e6 / bytes as f64).min(20.0))),
        };
        Self {
            voters,
            profile: [Profile::Lan, Profile::Lan, Profile::Auto, Profile::Wan][random_range(0..4)],
            snapshot_entries: random_bool(0.5).then_some(10),
            has_caches: random_bool(0.4),
            bytes_per_second: random_bool(0.5).then(|| 1_000_000 << random_range(0..4)),
            load: random_bool(0.6).then_some(Background { work, per_second, lasts: begins }),
            has_pinned_users: only_paths,
            episodes,
        }
    }

    pub(super) fn run(self, seed: u64, slack: u32, shows: bool) -> Report {
        let mut stage = self.start(shows);
        let open = OpenCalls::default();
        let (stop, stopped) = oneshot::channel();
        let client = stage.run.connect().swap_remove(random_range(0..3));
        let user = LightUser { client, origin: stage.run.clients.origin, open: open.clone() };
        let user = stage.run.clients.runtime.spawn(user.run(stopped));
        let load = self.load.map(|Background { work, per_second, lasts }| {
            let node = stage.nodes(Target::Follower(random_range(0..self.voters)))[0];
            let load = Load::new(&stage.run.network.ports, node, work);
            stage.run.clients.runtime.spawn(Arc::clone(&load).open_loop(per_second, lasts));
            load
        });
        stage.wait(ms(1000));

        let began = stage.run.now;
        let ends = self.episodes.iter().map(|it| it.begins + it.lasts.unwrap_or_default());
        let quiet = began + ends.max().unwrap_or_default() + TAIL;
        let mut episodes = self.episodes.iter().peekable();
        let mut judge = Judge::new(bound(self.profile) * slack, None);
        let followers = (1..self.voters).filter(|_| self.has_pinned_users);
        let followers = followers.flat_map(|steps| stage.nodes(Target::Follower(steps)));
        let mut pinned =
            Vec::from_iter(followers.map(|id| PinnedUser::start(&stage, id, quiet, judge.bound)));
        let mut stop = Some(stop);
        let mut wrong = Vec::new();
        while (!user.is_finished() || pinned.iter().any(PinnedUser::waits)) && wrong.is_empty() {
            while let Some(episode) = episodes.next_if(|it| began + it.begins <= stage.run.now) {
                stage.begin(*episode);
            }
            stop.take_if(|_| stage.run.now >= quiet);
            stage.tick();
            let transfer = self.transfer_time(&stage, load.as_deref());
            wrong.extend(judge.check(&stage, open.oldest(), transfer).err());
            wrong.extend(pinned.iter_mut().filter_map(|user| user.check(&stage, transfer).err()));
        }
        let lost = user.now_or_never().and_then(Result::ok).flatten();
        let lost = lost.filter(|_| judge.longest_call < SHORT_OUTAGE);
        wrong.extend(lost.map(|why| format!("recovery: a lease was lost: {why}")));

        let running = stage.run.machines.values().filter_map(|machine| machine.running());
        let count = |is: fn(Fault) -> bool| self.episodes.iter().filter(|it| is(it.fault)).count();
        let seen = serde_json::json!({
            "faults of names": count(Fault::is_of_names),
            "faults of packet sizes": count(Fault::is_of_sizes),
            "episodes": self.episodes.len(),
            "flapping episodes": self.episodes.iter().filter(|it| it.flaps.is_some()).count(),
            "outages": judge.outages,
            "restarts": stage.restarts,
            "snapshots installed":
                running.map(|it| it.state.counters().snapshots_installed.get()).sum::<u64>(),
            format!("recoveries within {:3} % of the bound", judge.worst_percent.next_multiple_of(20)): 1,
        });
        stage.run.report(seed, &format!("{self:?}"), &wrong, seen, BTreeMap::new())
    }

    fn start(&self, shows: bool) -> Stage {
        let mut config = config(self.profile);
        config.snapshot_entries = self.snapshot_entries.unwrap_or(config.snapshot_entries);
        let distance = if self.profile == Profile::Lan { STEP } else { ms(random_range(1..75)) };
        let mut run = Run::with(self.voters, config, distance, shows);
        run.set_caches(self.has_caches);
        assert!(run.commits_within(SETTLE), "a cluster without faults commits");
        Stage::new(run, self.bytes_per_second)
    }

    /// The time for the bytes that the node furthest behind lacks. All followers share the leader's link.
    fn transfer_time(&self, stage: &Stage, load: Option<&Load>) -> Duration {
        let Some(bytes_per_second) = self.bytes_per_second else { return Duration::ZERO };
        let running: Vec<_> = stage.run.machines.values().filter_map(|it| it.running()).collect();
        let behind = running.iter().map(|node| node.log.bounds().1).min().unwrap_or(0);
        let Some(ahead) = running.iter().max_by_key(|node| node.log.bounds().1) else {
            return Duration::ZERO;
        };
        let mut bytes = ahead.log.bytes_after(behind);
        if let (Some(load), Some(Background { work: Work::Results(size), .. })) = (load, self.load)
            && behind + 1 < ahead.log.bounds().0
        {
            bytes += load.done.load(Ordering::Relaxed) * size as u64;
        }
        Duration::from_secs(bytes * (self.voters - 1)) / bytes_per_second
    }
}

struct Judge {
    bound: Duration,
    /// Only the majorities with this node count.
    node: Option<u64>,
    /// Since when each majority has been able to serve.
    majorities: BTreeMap<BTreeSet<u64>, Duration>,
    /// The longest transfer time since no call was delayed.
    transfer: Duration,
    longest_call: Duration,
    /// The largest share of its limit that a call has used.
    worst_percent: u128,
    outages: u64,
}

impl Judge {
    fn new(bound: Duration, node: Option<u64>) -> Self {
        Self {
            bound,
            node,
            majorities: BTreeMap::new(),
            transfer: Duration::ZERO,
            longest_call: Duration::ZERO,
            worst_percent: 0,
            outages: 0,
        }
    }

    /// `oldest` is when the oldest open call began.
    fn check(
        &mut self,
        stage: &Stage,
        oldest: Option<Duration>,
        transfer: Duration,
    ) -> Result<(), String> {
        let now = stage.run.now;
        let before = std::mem::take(&mut self.majorities);
        let counts = |majority: &BTreeSet<u64>| self.node.is_none_or(|id| majority.contains(&id));
        for majority in stage.majorities().into_iter().filter(counts) {
            let since = before.get(&majority).copied().unwrap_or(now);
            self.majorities.insert(majority, since);
        }
        self.outages += u64::from(self.majorities.is_empty() && !before.is_empty());
        let age = now.saturating_sub(oldest.unwrap_or(now));
        self.longest_call = self.longest_call.max(age);
        self.transfer = if age < INTERVAL { transfer } else { self.transfer.max(transfer) };
        let Some((majority, since)) = self.majorities.iter().min_by_key(|(_, since)| **since)
        else {
            return Ok(());
        };
        let waited = age.min(now - *since);
        let limit = self.bound + self.transfer;
        self.worst_percent = self.worst_percent.max(waited.as_millis() * 100 / limit.as_millis());
        if waited > limit {
            return Err(format!(
                "recovery: at {now:?}, a call has waited for {waited:?} beside the nodes {majority:?}"
            ));
        }
        Ok(())
    }
}

/// When each call began that has not succeeded yet, oldest first. Clones share their state.
#[derive(Clone, Default)]
struct OpenCalls(Arc<Mutex<Vec<Duration>>>);

impl OpenCalls {
    fn oldest(&self) -> Option<Duration> {
        self.0.lock().first().copied()
    }
}

/// Stores results through one node, like a caller behind a proxy. It begins after the first fault, so
/// that the node has not forwarded such a result before.
struct PinnedUser {
    node: u64,
    open: OpenCalls,
    judge: Judge,
}

impl PinnedUser {
    /// The user begins no job after `quiet`.
    fn start(stage: &Stage, node: u64, quiet: Duration, bound: Duration) -> Self {
        let caller = Caller::new(&stage.run.network.ports, node, "pinned");
        let load = Load::of(caller, Work::Results(PINNED_RESULT));
        let (open, origin) = (OpenCalls::default(), stage.run.clients.origin);
        let calls = open.clone();
        stage.run.clients.runtime.spawn(async move {
            while origin.elapsed() < quiet {
                sleep(INTERVAL * 2).await;
                calls.0.lock().push(origin.elapsed());
                load.finish_job().await;
                calls.0.lock().clear();
            }
        });
        Self { node, open, judge: Judge::new(bound, Some(node)) }
    }

    /// Whether it has an open job that must succeed.
    fn waits(&self) -> bool {
        self.open.oldest().is_some() && !self.judge.majorities.is_empty()
    }

    fn check(&mut self, stage: &Stage, transfer: Duration) -> Result<(), String> {
        let checked = self.judge.check(stage, self.open.oldest(), transfer);
        checked.map_err(|why| format!("{why}, to store a result through node {}", self.node))
    }
}

#[derive(Clone)]
struct LightUser {
    client: Client,
    origin: Instant,
    open: OpenCalls,
}

impl LightUser {
    /// Holds a default lease and runs actions, until the sender of `stop` is dropped. Returns why the
    /// lease was lost.
    async fn run(self, mut stop: oneshot::Receiver<()>) -> Option<String> {
        let leased = self.client.lease_for("light", "held").acquire().await;
        let Ok(Leased::Held(lease)) = leased else { panic!("no lease at the start: {leased:?}") };
        let mut actions = JoinSet::new();
        let mut ticks = interval(INTERVAL);
        for number in 0_u64.. {
            tokio::select! {
                biased;
                _ = &mut stop => break,
                _ = ticks.tick() => actions.spawn(self.clone().action(number)),
            };
        }
        actions.join_all().await;
        lease.why_lost().map(|why| why.to_string())
    }

    /// Acquires and completes a new record, beside a duplicate of an old one.
    async fn action(self, number: u64) {
        let new = async {
            let command = acquire("light", number.to_string());
            let name = command.names()[0].clone();
            if let Answer::Acquired { token, .. } = self.call(command).await {
                let complete =
                    Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None };
                self.call(Command::Complete(complete)).await;
            }
        };
        tokio::join!(new, self.call(acquire("light", random_range(0..=number).to_string())));
    }

    /// The client retries until its timeout, and this goes on from there.
    async fn call(&self, command: Command) -> Answer {
        let began = self.origin.elapsed();
        self.open.0.lock().push(began);
        let decided = loop {
            match self.client.command(command.clone(), Duration::ZERO).await {
                Ok(decided) => break decided,
                Err(_) => sleep(ms(100)).await,
            }
        };
        let mut open = self.open.0.lock();
        let index = open.partition_point(|other| *other < began);
        open.remove(index);
        decided.answer
    }
}
