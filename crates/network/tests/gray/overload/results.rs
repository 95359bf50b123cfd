//! Large results, on links or disks that limit how many can be stored.

use std::time::Duration;

use futures_util::future::join_all;
use tenure_network::Config;
use tenure_state_machine::{Answer, Command, Extend};
use tokio::time::{Instant, sleep};

use super::{assert_99_percent_succeed, closed_loop, complete, lease, open_loop, with_syncs};
use crate::cluster::{Caller, Cluster, ms};
use crate::links::Link;
use crate::{FAR, MB, mbits, wan};

async fn with_links(config: Config, link: Link) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.config = config;
    (1..=3).for_each(|id| cluster.set_link(id, link));
    cluster.bootstrap(3).await
}

/// Clients follow the leader, so their requests do not cross the links between nodes.
async fn at_leader(cluster: &Cluster) -> Caller {
    cluster.caller(cluster.leader().unwrap_or(1)).await
}

/// Resends a command until it is decided, as the clients do.
async fn deliver(cluster: &Cluster, command: Command) -> Answer {
    let end = Instant::now() + ms(60_000);
    loop {
        match at_leader(cluster).await.command(command.clone()).await {
            Ok(answer) => return answer,
            Err(refusal) => {
                assert!(Instant::now() < end, "{refusal}");
                sleep(ms(if refusal.starts_with("Overloaded") { 500 } else { 50 })).await;
            }
        }
    }
}

/// Returns how long it took to store the result, or the refusal of the acquire.
async fn job(cluster: &Cluster, bytes: usize) -> Result<Duration, String> {
    let held = lease(&at_leader(cluster).await, "heavy", 30_000).await?;
    let began = Instant::now();
    let answer = deliver(cluster, complete(held, vec![7; bytes])).await;
    assert!(matches!(answer, Answer::Completed(_) | Answer::AlreadyComplete(_)), "{answer:?}");
    Ok(began.elapsed())
}

/// How many results of 1 MB the workers store in this time.
async fn goodput(cluster: &Cluster, workers: usize, time: Duration) -> u32 {
    closed_loop(workers, time, async || job(cluster, MB).await.is_ok()).await
}

/// Full links may cost one change of the leader. Only an acquire that it has cut off is repeated.
async fn light_user(cluster: &Cluster, time: Duration) -> Vec<Result<Extend, String>> {
    let acquire = async || lease(&at_leader(cluster).await, "light", 30_000).await;
    let call = async || {
        let term = cluster.term();
        match acquire().await {
            Err(why) if cluster.term() > term && !why.starts_with("Overloaded") => acquire().await,
            outcome => outcome,
        }
    };
    open_loop(100, time / 100, call).await
}

/// Renews a lease after each third of it. Returns the longest time from sending one heartbeat to the
/// confirmation of the next. A client gives up a lease that is shorter than that.
async fn longest_renewal(cluster: &Cluster, held: Extend, time: Duration) -> Duration {
    let (began, mut sent, mut longest) = (Instant::now(), Instant::now(), Duration::ZERO);
    while began.elapsed() < time {
        sleep(ms(held.lease_ms / 3).saturating_sub(sent.elapsed())).await;
        let previous = std::mem::replace(&mut sent, Instant::now());
        let answer = deliver(cluster, Command::Extend(held.clone())).await;
        assert!(matches!(answer, Answer::Extended { .. }), "{answer:?}");
        longest = longest.max(previous.elapsed());
    }
    longest
}

#[tokio::test(start_paused = true)]
async fn results_that_fill_the_links_do_not_starve_a_light_user() {
    let cluster = with_links(Config::default(), mbits(100)).await;
    let (stored, acquires) =
        tokio::join!(goodput(&cluster, 64, ms(12_000)), light_user(&cluster, ms(10_000)));
    assert_99_percent_succeed(&acquires);
    assert!(stored >= 50, "{stored} results, and the links can carry 75");
}

#[tokio::test(start_paused = true)]
async fn results_that_fill_the_links_between_regions_cost_neither_a_lease_nor_goodput() {
    // The leader has 50 Mbit/s for each follower.
    let cluster = with_links(wan(), Link { delay: FAR.delay, ..mbits(100) }).await;
    let peak = 3 * goodput(&cluster, 4, ms(6000)).await;
    let held = lease(&at_leader(&cluster).await, "heavy", 10_000).await.unwrap();
    let (stored, renewal) = tokio::join!(
        goodput(&cluster, 64, ms(18_000)),
        longest_renewal(&cluster, held, ms(15_000))
    );
    assert!(renewal < ms(9000), "a lease of 10 s was renewed after {renewal:?}");
    assert!(stored * 10 >= peak * 8, "{stored} results, and {peak} at the peak");
}

/// Acquires are small, so a tenth of the capacity would admit every job. The last results would then
/// wait for 30 s.
#[tokio::test(start_paused = true)]
async fn a_tenant_with_overdue_completes_cannot_begin_ever_more_jobs() {
    // With one follower, a slow link moves no leader. A new leader would not know the tenant's backlog.
    let cluster = Cluster::default().bootstrap(2).await;
    (1..=2).for_each(|id| cluster.set_link(id, mbits(25)));
    // Three times what the links can carry.
    let arrivals = open_loop(560, ms(27), async || job(&cluster, MB / 4).await);
    let (jobs, acquires) = tokio::join!(arrivals, light_user(&cluster, ms(15_000)));
    let (stored, longest) = (jobs.iter().flatten().count(), jobs.iter().flatten().max().unwrap());
    assert!(*longest < ms(18_000), "one of {stored} results waited for {longest:?}");
    assert!(stored >= 140, "{stored} results, and the links can carry 188");
    assert_99_percent_succeed(&acquires);
}

/// How long it takes until each worker has stored four results of 1 MB. No acquire may be refused.
async fn time_for_four_jobs(cluster: &Cluster, workers: usize) -> Duration {
    let began = Instant::now();
    let worker = async |_| {
        for _ in 0..4 {
            job(cluster, MB).await.unwrap();
        }
    };
    join_all((0..workers).map(worker)).await;
    began.elapsed()
}

/// The commit delay does not come from the load here, so concurrent workers must hardly add to it.
async fn assert_workers_run_in_parallel(cluster: &Cluster, workers: usize) {
    let alone = time_for_four_jobs(cluster, 1).await;
    let together = time_for_four_jobs(cluster, workers).await;
    assert!(together < alone * 2, "{together:?} for {workers} workers, and {alone:?} for one");
}

#[tokio::test(start_paused = true)]
async fn a_healthy_wan_is_not_slowed() {
    assert_workers_run_in_parallel(&with_links(wan(), FAR).await, 24).await;
}

#[tokio::test(start_paused = true)]
async fn slow_disks_are_not_slowed_further() {
    assert_workers_run_in_parallel(&with_syncs(300).await, 8).await;
}
