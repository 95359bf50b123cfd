//! More requests than the disks or the links can commit.

mod hangups;
mod resends;
mod results;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::frame::Ask;
use tenure_network::Config;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::quota::{QuotaChange, QuotaLimits};
use tenure_state_machine::{Answer, Command, Complete, Extend, Payload};
use tokio::time::{Instant, sleep, timeout_at};

use crate::cluster::{Caller, Cluster, acquire, ms};

async fn with_syncs(sync_ms: u64) -> Cluster {
    let cluster = Cluster::with(Config::default()).await;
    (1..=3).for_each(|id| cluster.set_sync(id, ms(sync_ms)));
    cluster
}

async fn batch(caller: &Caller) -> Result<(), String> {
    let acquires = (0..128).map(|_| Command::Acquire(acquire("heavy", 30_000)));
    caller.ask(Ask::Batch(acquires.collect())).await.map(drop)
}

/// With syncs of 300 ms, nothing else leaves the queue for that long.
async fn fill_window(cluster: &Cluster) {
    let caller = cluster.caller(1).await;
    let batches = join_all((0..24).map(|_| batch(&caller))).await;
    assert!(batches.iter().any(Result::is_ok));
}

/// Acquires a record, and returns its heartbeat.
async fn lease(caller: &Caller, scope: &str, lease_ms: u64) -> Result<Extend, String> {
    let acquire = acquire(scope, lease_ms);
    let name = acquire.name.clone();
    let answer = caller.command(Command::Acquire(acquire)).await?;
    let Answer::Acquired { token, .. } = answer else { panic!("{answer:?}") };
    Ok(Extend { name, token, lease_ms, not_after_ms: None })
}

fn complete(Extend { name, token, .. }: Extend, result: Vec<u8>) -> Command {
    let payload = Some(Arc::new(Payload::new(None, result, BTreeMap::new()).unwrap()));
    Command::Complete(Complete { name, token, ttl_ms: None, payload, not_after_ms: None })
}

/// A full batch of heartbeats.
async fn heartbeats(caller: &Caller) -> Ask {
    let leases = join_all((0..128).map(|_| lease(caller, "heavy", 60_000))).await;
    Ask::Batch(leases.into_iter().map(|extend| Command::Extend(extend.unwrap())).collect())
}

/// Begins `count` calls at a fixed interval, whether or not the earlier ones have ended.
async fn open_loop<T>(count: u32, every: Duration, call: impl AsyncFn() -> T) -> Vec<T> {
    let delayed = async |number| {
        sleep(every * number).await;
        call().await
    };
    join_all((0..count).map(delayed)).await
}

/// Each caller repeats its call for this time. Returns how many calls have succeeded in that time.
async fn closed_loop(callers: usize, time: Duration, succeeds: impl AsyncFn() -> bool) -> u32 {
    let end = Instant::now() + time;
    let caller = async |_| {
        let mut successes = 0;
        while let Ok(has_succeeded) = timeout_at(end, succeeds()).await {
            successes += u32::from(has_succeeded);
            if !has_succeeded {
                sleep(ms(500)).await;
            }
        }
        successes
    };
    join_all((0..callers).map(caller)).await.into_iter().sum()
}

#[track_caller]
fn assert_99_percent_succeed<T>(calls: &[Result<T, String>]) {
    let errors: Vec<_> = calls.iter().filter_map(|call| call.as_ref().err()).collect();
    let (failed, all) = (errors.len(), calls.len());
    assert!(failed * 100 <= all, "{failed} of {all} calls failed, the first with {}", errors[0]);
}

/// Closed loops of batches. Returns how many were granted by `end`. Any other must be `overloaded`.
async fn flood(caller: &Caller, callers: usize, end: Instant) -> usize {
    let one = async || {
        let mut granted = 0;
        while Instant::now() < end {
            match batch(caller).await {
                Ok(()) => granted += usize::from(Instant::now() < end),
                Err(refusal) => {
                    assert!(refusal.starts_with("Overloaded"), "{refusal}");
                    sleep(ms(500)).await;
                }
            }
        }
        granted
    };
    join_all((0..callers).map(|_| one())).await.into_iter().sum()
}

/// Holds a lease of 3 s until `end`.
async fn hold(caller: &Caller, end: Instant) {
    let extend = lease(caller, "heavy", 3000).await.unwrap();
    while Instant::now() < end {
        let began = Instant::now();
        let answer = caller.command(Command::Extend(extend.clone())).await.unwrap();
        assert!(matches!(answer, Answer::Extended { .. }), "{answer:?}");
        assert!(began.elapsed() < ms(1500), "an extend took {:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn overload_costs_neither_goodput_nor_a_lease_nor_a_light_user() {
    let cluster = with_syncs(300).await;
    let (heavy, light) = (cluster.caller(1).await, cluster.caller(2).await);
    let peak = flood(&heavy, 30, Instant::now() + ms(5000)).await;
    let end = Instant::now() + ms(5000);
    let ((), goodput, longest) =
        tokio::join!(hold(&heavy, end), flood(&heavy, 300, end), light.load(20, ms(200), 100));
    assert!(goodput * 10 >= peak * 8, "{goodput} batches, and {peak} at the peak");
    assert!(longest.as_ref().is_ok_and(|longest| *longest < ms(3000)), "{longest:?}");
}

#[tokio::test(start_paused = true)]
async fn a_short_burst_or_a_slow_commit_is_not_overload() {
    let cluster = with_syncs(100).await;
    let caller = cluster.caller(1).await;
    assert!(join_all((0..48).map(|_| batch(&caller))).await.iter().all(Result::is_ok));
    (1..=3).for_each(|id| cluster.set_sync(id, ms(700)));
    caller.load(100, ms(20), 0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_heartbeats_starves_neither_another_tenant_nor_an_operator() {
    let cluster = with_syncs(300).await;
    let (heavy, light) = (cluster.caller(1).await, cluster.caller(1).await);
    let beats = heartbeats(&heavy).await;
    let set_quota = async {
        sleep(ms(2000)).await;
        let scope = ScopePattern::Exact("heavy".to_owned());
        let limits = QuotaLimits { records: None, per_second: Some(10) };
        light.command(Command::Quota(QuotaChange::Set { scope, limits })).await
    };
    let (_, acquires, quota) = tokio::join!(
        closed_loop(48, ms(8000), async || heavy.ask(beats.clone()).await.is_ok()),
        open_loop(100, ms(50), async || lease(&light, "light", 30_000).await),
        set_quota,
    );
    assert_99_percent_succeed(&acquires);
    quota.unwrap();
}

#[tokio::test(start_paused = true)]
async fn heartbeats_that_need_three_quarters_of_the_capacity_survive_a_flood_of_acquires() {
    let cluster = with_syncs(300).await;
    let (holder, flooder) = (cluster.caller(1).await, cluster.caller(1).await);
    let (beats, time) = (heartbeats(&holder).await, ms(6000));
    let capacity = closed_loop(48, time, async || holder.ask(beats.clone()).await.is_ok()).await;
    // This batch returns when the queue is empty.
    holder.ask(beats.clone()).await.unwrap();

    let beat = async || {
        let began = Instant::now();
        holder.ask(beats.clone()).await.unwrap();
        began.elapsed()
    };
    let count = capacity * 3 / 4;
    let (granted, times) = tokio::join!(
        flood(&flooder, 40, Instant::now() + time * 2),
        open_loop(count * 2, time / count, beat),
    );
    let longest = times.into_iter().max().unwrap();
    assert!(longest < ms(2000), "a heartbeat took {longest:?}");
    assert!(granted > 0);
}

/// Queues more heartbeats than can commit in time, and behind them a batch and a single command.
/// Returns the refusals of those two.
async fn time_out_in_the_queue(is_isolated: bool) -> [String; 2] {
    // No commit ends between the timeouts of the earlier requests and those of the last two.
    let cluster = with_syncs(400).await;
    let (heavy, last) = (cluster.caller(1).await, cluster.caller(1).await);
    let (beats, beat) = (heartbeats(&heavy).await, lease(&last, "heavy", 60_000).await.unwrap());
    (2..=3).for_each(|id| cluster.set_cut(1, id, is_isolated));
    let behind = async {
        sleep(ms(10)).await;
        let (batch, single) =
            tokio::join!(last.ask(beats.clone()), last.command(Command::Extend(beat)));
        [batch.map(drop).unwrap_err(), single.unwrap_err()]
    };
    tokio::join!(join_all((0..300).map(|_| heavy.ask(beats.clone()))), behind).1
}

#[tokio::test(start_paused = true)]
async fn a_timeout_in_the_queue_is_overload_if_other_entries_have_committed() {
    let refusals = time_out_in_the_queue(false).await;
    assert!(refusals.iter().all(|refusal| refusal.starts_with("Overloaded")), "{refusals:?}");
}

#[tokio::test(start_paused = true)]
async fn a_timeout_in_the_queue_of_an_isolated_leader_is_no_leader() {
    assert_eq!(time_out_in_the_queue(true).await, ["NoLeader"; 2]);
}

#[tokio::test(start_paused = true)]
async fn a_stalled_log_is_overload_while_a_majority_acknowledges_heartbeats() {
    for node in [1, 2] {
        let cluster = with_syncs(4000).await;
        let caller = cluster.caller(node).await;
        let single = async || lease(&caller, "test", 30_000).await.map(drop);
        let (batches, singles) = tokio::join!(
            open_loop(60, ms(50), async || batch(&caller).await),
            open_loop(60, ms(50), single)
        );
        let refusals = Vec::from_iter(batches.into_iter().chain(singles).filter_map(Result::err));
        let count = |code: &str| refusals.iter().filter(|it| it.starts_with(code)).count();
        assert!(count("Overloaded") > 0 && count("NoLeader") == 0, "node {node}: {refusals:?}");
    }
}
