//! Leases and dates while nothing can commit, with the server's default timings.

use std::time::Duration;

use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Acquire, Answer, Attempt, Command, Complete, Token};
use tokio::time::{Instant, sleep};

use crate::cluster::{Caller, Cluster, acquire, ms, within};

const OUTAGE: Duration = ms(12_000);
const MINUTE: Duration = ms(60_000);
const LEASE_MS: u64 = 8000;
const DELAYED: &str = "the lease expired while the disk was full";

fn ticking() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.config.idle_tick = ms(2000);
    cluster
}

#[derive(Debug, Clone, Copy)]
enum Outage {
    /// The term stays the same.
    FollowersKilled,
    /// The last follower has no leader.
    LeaderAndFollowerKilled,
    AllLinksCut,
    AllDisksHang,
}

impl Outage {
    const ALL: [Self; 4] = [
        Self::FollowersKilled,
        Self::LeaderAndFollowerKilled,
        Self::AllLinksCut,
        Self::AllDisksHang,
    ];

    /// Returns when the cluster commits again. Node 1 must lead.
    async fn strike(self, cluster: &mut Cluster, length: Duration) {
        let killed: &[u64] = match self {
            Self::FollowersKilled => &[2, 3],
            Self::LeaderAndFollowerKilled => &[1, 2],
            Self::AllLinksCut | Self::AllDisksHang => &[],
        };
        let set = |cluster: &Cluster, is_on: bool| match self {
            Self::AllLinksCut => (1..=3).for_each(|id| cluster.set_cut(id, id % 3 + 1, is_on)),
            Self::AllDisksHang => {
                (1..=3).for_each(|id| cluster.set_sync(id, if is_on { length } else { ms(1) }))
            }
            Self::FollowersKilled | Self::LeaderAndFollowerKilled => {}
        };
        for id in killed {
            cluster.kill(*id).await;
        }
        set(cluster, true);
        sleep(length).await;
        set(cluster, false);
        for id in killed {
            cluster.start(*id).await;
        }
        serves(cluster).await;
    }
}

async fn serves(cluster: &Cluster) {
    let caller = cluster.caller(1).await;
    within(60, "the cluster serves", async || caller.cycle(0).await.is_ok()).await;
}

/// A record that a worker holds.
struct Held(Acquire, Token);

impl Held {
    async fn new(cluster: &Cluster, acquire: Acquire) -> Self {
        match cluster.caller(1).await.command(Command::Acquire(acquire.clone())).await {
            Ok(Answer::Acquired { token, .. }) => Self(acquire, token),
            other => panic!("{other:?}"),
        }
    }

    fn duplicate(&self) -> Command {
        Command::Acquire(Acquire { attempt: Attempt::new("duplicate").unwrap(), ..self.0.clone() })
    }

    fn complete(&self) -> Command {
        let (name, token) = (self.0.name.clone(), self.1);
        Command::Complete(Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None })
    }

    async fn is_still_held(&self, caller: &Caller, case: &str) {
        let duplicate = caller.command(self.duplicate()).await;
        assert!(matches!(duplicate, Ok(Answer::InProgress { .. })), "{case}: {duplicate:?}");
        let complete = caller.command(self.complete()).await;
        assert!(matches!(complete, Ok(Answer::Completed(_))), "{case}: {complete:?}");
    }

    /// Polls until the takeover, and returns how long that took.
    async fn is_taken_over(&self, caller: &Caller, seconds: u64) -> Duration {
        let began = Instant::now();
        within(seconds, "the lease is taken over", async || {
            let answer = caller.command(self.duplicate()).await;
            matches!(answer, Ok(Answer::Acquired { .. }))
        })
        .await;
        began.elapsed()
    }
}

#[tokio::test(start_paused = true)]
async fn a_lease_and_a_record_past_its_ttl_outlast_an_outage() {
    for outage in Outage::ALL {
        let mut cluster = ticking().bootstrap(3).await;
        let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
        let old = Held::new(&cluster, Acquire { ttl_ms: 1000, ..acquire("test", LEASE_MS) }).await;
        outage.strike(&mut cluster, OUTAGE).await;
        for held in [held, old] {
            held.is_still_held(&cluster.caller(2).await, &format!("{outage:?}")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn leases_expire_in_an_outage_with_the_setting_or_without_idle_ticks() {
    let mut expiring = ticking();
    expiring.config.expire_in_outages = true;
    for cluster in [expiring, Cluster::default()] {
        let mut cluster = cluster.bootstrap(3).await;
        let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
        Outage::FollowersKilled.strike(&mut cluster, OUTAGE).await;
        held.is_taken_over(&cluster.caller(1).await, 0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_healthy_cluster_loses_no_time() {
    let cluster = ticking().bootstrap(3).await;
    let (began, (_, began_ms)) = (Instant::now(), cluster.nodes[&1].present().unwrap());
    sleep(MINUTE).await;
    cluster.caller(2).await.load(500, ms(7), 100).await.unwrap();
    let passed = ms(cluster.nodes[&1].present().unwrap().1 - began_ms);
    assert!(began.elapsed().abs_diff(passed) <= ms(1), "{passed:?} of {:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_the_record_when_the_rest_of_the_lease_has_been_served() {
    let mut cluster = ticking().bootstrap(3).await;
    let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    let waiter = cluster.caller(1).await.wait(held.duplicate(), MINUTE);
    let waiter = tokio::spawn(async move { (waiter.await, Instant::now()) });
    sleep(ms(100)).await;
    Outage::FollowersKilled.strike(&mut cluster, OUTAGE).await;
    let ended = Instant::now();
    let (answer, granted) = waiter.await.unwrap();
    assert!(matches!(answer, Ok(Answer::Acquired { took_over: Some(_), .. })), "{answer:?}");
    assert!((ms(4000)..=ms(5100)).contains(&(granted - ended)), "{:?}", granted - ended);
}

#[tokio::test(start_paused = true)]
async fn leases_still_expire_if_every_commit_takes_longer_than_the_cap() {
    let mut cluster = ticking();
    cluster.config.request_timeout = MINUTE;
    let cluster = cluster.bootstrap(1).await;
    let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    cluster.set_sync(1, ms(4000));
    let began = Instant::now();
    let answer = cluster.caller(1).await.wait(held.duplicate(), MINUTE).await;
    assert!(matches!(answer, Ok(Answer::Acquired { .. })), "{answer:?}");
    assert!((ms(15_000)..ms(40_000)).contains(&began.elapsed()), "{:?}", began.elapsed());
}

/// Returns when all nodes have noticed the change.
async fn set_full(cluster: &Cluster, is_full: bool) {
    cluster
        .disks
        .values()
        .for_each(|it| it.set_free_bytes(if is_full { 200 << 20 } else { 1 << 40 }));
    for id in cluster.nodes.keys() {
        within(10, "the node has measured its disk", async || {
            cluster.get(*id, "/v1/cluster").await.contains("storage_full") == is_full
        })
        .await;
    }
}

async fn fill_disks_for(cluster: &Cluster, time: Duration) {
    set_full(cluster, true).await;
    sleep(time).await;
    set_full(cluster, false).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_full_disk_the_complete_goes_before_every_kind_of_duplicate() {
    // Without idle ticks, the applied clock is still before the lease's end.
    for cluster in [ticking(), Cluster::default()] {
        let cluster = cluster.bootstrap(3).await;
        let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
        fill_disks_for(&cluster, OUTAGE).await;
        let caller = cluster.caller(2).await;
        let batch = vec![held.duplicate(), Command::Acquire(acquire("test", LEASE_MS))];
        let Ok(Reply::Batch(answers)) = caller.ask(Ask::Batch(batch)).await else { panic!() };
        assert!(format!("{:?}", answers[0]).contains(DELAYED) && answers[1].is_ok(), "{answers:?}");
        assert!(caller.command(held.duplicate()).await.unwrap_err().contains(DELAYED));
        assert!(caller.clone().wait(held.duplicate(), MINUTE).await.unwrap_err().contains(DELAYED));

        assert!(matches!(caller.command(held.complete()).await, Ok(Answer::Completed(_))));
        assert!(matches!(caller.command(held.duplicate()).await, Ok(Answer::Replay(_))));
    }
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_delays_only_the_leases_that_expired_meanwhile_and_only_once() {
    let cluster = ticking().bootstrap(3).await;
    let caller = cluster.caller(1).await;
    let earlier = Held::new(&cluster, acquire("test", 100)).await;
    let first = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    let second = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    let resumed = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    sleep(ms(200)).await;
    fill_disks_for(&cluster, OUTAGE).await;
    earlier.is_taken_over(&caller, 0).await;
    Held::new(&cluster, resumed.0).await;
    assert!(first.is_taken_over(&caller, 5).await > ms(4500));
    fill_disks_for(&cluster, OUTAGE).await;
    second.is_taken_over(&caller, 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_keeps_the_delay_if_its_disk_was_full_too() {
    let cluster = ticking().bootstrap(3).await;
    let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    fill_disks_for(&cluster, OUTAGE).await;
    cluster.lead(2).await;
    assert!(cluster.caller(2).await.command(held.duplicate()).await.unwrap_err().contains(DELAYED));
}

#[tokio::test(start_paused = true)]
async fn with_the_setting_a_full_disk_delays_no_takeover() {
    let mut cluster = ticking();
    cluster.config.expire_in_outages = true;
    let cluster = cluster.bootstrap(3).await;
    let held = Held::new(&cluster, acquire("test", LEASE_MS)).await;
    fill_disks_for(&cluster, OUTAGE).await;
    held.is_taken_over(&cluster.caller(1).await, 0).await;
}

/// One moment, in real time and in cluster time.
#[derive(Debug, Clone, Copy)]
struct Moment(Instant, u64);

impl Moment {
    /// Has ten seconds of service on either side.
    async fn amid_service(cluster: &Cluster) -> Self {
        sleep(ms(10_000)).await;
        let moment = Self(Instant::now(), cluster.nodes[&1].present().unwrap().1);
        sleep(ms(10_000)).await;
        moment
    }

    /// As `erase --completed-since` asks.
    async fn is_dated_by(self, cluster: &Cluster, id: u64) {
        let path = format!("/v1/cluster/time?age_ms={}", self.0.elapsed().as_millis());
        let response = cluster.get(id, &path).await;
        let body = response.rsplit("\r\n").next().unwrap();
        let numbers = body.split(|it: char| !it.is_ascii_digit()).filter_map(|it| it.parse().ok());
        let right = numbers.filter(|ms: &u64| ms.abs_diff(self.1) < 1500);
        assert_eq!(right.count(), 2, "node {id}: {body}, not {self:?}");
    }
}

/// Stops a single voter for a minute, within its term. Returns a moment before that, and one after it.
async fn stall(cluster: &Cluster) -> [Moment; 2] {
    let (before, term) = (Moment::amid_service(cluster).await, cluster.term());
    cluster.set_sync(1, MINUTE);
    sleep(MINUTE).await;
    cluster.set_sync(1, ms(1));
    let after = Moment::amid_service(cluster).await;
    assert!(cluster.term() == term && ms(after.1 - before.1) < (after.0 - before.0) / 2);
    [before, after]
}

async fn are_dated(cluster: &Cluster, moments: [Moment; 2]) {
    for id in cluster.nodes.keys() {
        for moment in moments {
            moment.is_dated_by(cluster, *id).await;
        }
    }
}

/// The learner has one of two opinions, so a wrong one makes a date uncertain.
#[tokio::test(start_paused = true)]
async fn a_member_that_has_missed_an_outage_gives_no_wrong_dates() {
    for absence in ["joins later", "is down", "is cut off", "is there"] {
        let mut cluster = ticking().bootstrap(1).await;
        if absence != "joins later" {
            cluster.start(2).await;
            sleep(ms(5000)).await;
        }
        match absence {
            "is down" => cluster.kill(2).await,
            "is cut off" => cluster.set_cut(1, 2, true),
            _ => {}
        }
        let moments = stall(&cluster).await;
        cluster.set_cut(1, 2, false);
        if !cluster.nodes.contains_key(&2) {
            cluster.start(2).await;
        }
        cluster.catches_up(2, 30).await;
        sleep(ms(2000)).await;
        are_dated(&cluster, moments).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_member_that_returns_in_a_later_term_gives_no_wrong_dates() {
    let mut cluster = ticking().bootstrap(1).await;
    cluster.start(2).await;
    sleep(ms(5000)).await;
    cluster.kill(2).await;
    let moments = stall(&cluster).await;
    cluster.kill(1).await;
    sleep(MINUTE).await;
    cluster.start(1).await;
    cluster.start(2).await;
    serves(&cluster).await;
    cluster.catches_up(2, 30).await;
    sleep(ms(2000)).await;
    are_dated(&cluster, moments).await;
}
