//! Tests of the purge: it deletes expired records, and no others.

use std::time::Duration;

use futures_util::stream::{self, StreamExt};
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Acquire, Answer, Command, Purge};
use tenure_tests::{
    LIMIT, Options, acquire, complete, eventually, extend, holds_for, name, release, steady,
    token_of,
};
use tokio::time::Instant;

fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

fn without_purger() -> Options {
    Options::default().with_manual_clocks().with(|config| config.purge_interval = Duration::ZERO)
}

/// Known from hexpm/hexpm#1646: a backlog made one large delete fail for ever. Here it is deleted
/// in many small entries, and other commands come in between. Both are counted in log entries, so
/// the speed of the machine does not matter.
#[tokio::test(flavor = "multi_thread")]
async fn a_hundred_thousand_due_records_are_purged_in_small_entries_between_other_commands() {
    const RECORDS: u64 = 100_000;
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let leader = cluster.leader().await;
    let caller = cluster.caller(leader).await;
    let batches = (0..RECORDS).step_by(100).map(|first| {
        let commands = (first..first + 100)
            .map(|n| Command::Acquire(Acquire { ttl_ms: 500, ..acquire(&n.to_string()) }));
        Ask::Batch(commands.collect())
    });
    // A batch has the same attempts when it is resent.
    let store = async |batch: Ask| {
        eventually("a batch is stored", async || match caller.ask(batch.clone()).await.ok()? {
            Reply::Batch(results) => results.into_iter().collect::<Result<Vec<_>, _>>().ok(),
            reply => panic!("not a batch: {reply:?}"),
        })
        .await
    };
    let mut stored = stream::iter(batches).map(store).buffer_unordered(8);
    while let Some(answers) = stored.next().await {
        for answer in answers {
            token_of(&answer);
        }
    }
    drop(stored);

    let last_index = || cluster.node(leader).status().last_index;
    // A purge can share its entry with a probe.
    let commands = || cluster.node(leader).state().counters().commands.get();
    let first = commands();
    cluster.clocks.advance(ms(500));
    let (mut backlog, mut until) = (u64::MAX, Instant::now() + LIMIT);
    let mut entries_between = Vec::new();
    while backlog > 0 {
        let before = last_index();
        let key = format!("probe-{}", entries_between.len());
        let acquired = caller.acquire(acquire(&key), 0).await.unwrap();
        entries_between.push(acquired.at.index - before - 1);
        caller.command(release(&key, token_of(&acquired))).await.unwrap();
        if entries_between.len().is_multiple_of(20) {
            // The metric `purge_backlog` is 0 on any node that does not lead at the moment.
            let left = cluster.node(leader).state().count_due(acquired.at.now_ms, RECORDS).unwrap();
            if left < backlog {
                (backlog, until) = (left, Instant::now() + LIMIT);
            }
            assert!(Instant::now() < until, "{backlog} records are still there");
        }
    }
    let probes = entries_between.len() as u64;
    let purges = commands() - first - 2 * probes;
    assert!(purges >= RECORDS / 1000, "{purges} entries deleted all");
    entries_between.sort_unstable();
    let most = entries_between[entries_between.len() * 9 / 10];
    assert!(most <= 5, "one command in ten came after {most} others: {entries_between:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_nothing_due_no_entry_is_written() {
    let cluster = steady(Options::default()).await;
    let caller = cluster.leader_caller().await;
    let token = token_of(&caller.acquire(acquire("k"), 0).await.unwrap());
    caller.command(complete("k", token)).await.unwrap();
    let before = cluster.settled().await;
    let leader = cluster.leader().await;
    holds_for(ms(600), "twelve looks of the purger write nothing", async || {
        cluster.node(leader).status().last_index == before
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn due_records_are_purged_without_a_request() {
    let cluster = steady(Options::default().with_manual_clocks()).await;
    let caller = cluster.leader_caller().await;
    for key in ["a", "b"] {
        let expiring = Acquire { lease_ms: 100, ttl_ms: 200, ..acquire(key) };
        token_of(&caller.acquire(expiring, 0).await.unwrap());
    }
    token_of(&caller.acquire(Acquire { ttl_ms: 1000, ..acquire("kept") }, 0).await.unwrap());
    cluster.clocks.advance(ms(200));
    eventually("the due records are deleted on every node", async || {
        let gone = |id: u64, key| cluster.node(id).state().read(&name(key)).unwrap().0.is_none();
        let ids = cluster.ids();
        ids.iter().all(|id| gone(*id, "a") && gone(*id, "b") && !gone(*id, "kept")).then_some(())
    })
    .await;
}

/// Known from idempotency4j: the purge deleted a long action whose heartbeat was alive. The purger
/// runs here as often as it ever does.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_never_deletes_an_action_that_sends_heartbeats() {
    let cluster =
        steady(Options::default().with_manual_clocks().with(|c| c.purge_interval = ms(5))).await;
    let caller = cluster.leader_caller().await;
    let running = Acquire { lease_ms: 1000, ttl_ms: 200, ..acquire("k") };
    let token = token_of(&caller.acquire(running, 0).await.unwrap());
    let purge = Command::Purge(Purge { limit: 100, not_after_ms: None });
    for step in 0..25 {
        cluster.clocks.advance(ms(200));
        if step % 2 == 0 {
            let extended = caller.command(extend("k", token, 1000)).await.unwrap();
            assert!(matches!(extended.answer, Answer::Extended { .. }), "{extended:?}");
        }
        let purged = caller.command(purge.clone()).await.unwrap();
        assert_eq!(purged.answer, Answer::Purged { deleted: 0, more: false });
        let refused = caller.acquire(acquire("k"), 0).await.unwrap();
        assert!(matches!(refused.answer, Answer::InProgress { .. }), "{refused:?}");
    }
    let done = caller.command(complete("k", token)).await.unwrap();
    assert!(matches!(done.answer, Answer::Completed(_)), "{done:?}");
}

/// Known from elizaOS/eliza#27661: an expired claim blocked others until the sweeper had run.
#[tokio::test(flavor = "multi_thread")]
async fn an_expired_record_is_absent_without_a_purge() {
    let cluster = steady(without_purger()).await;
    let caller = cluster.leader_caller().await;
    let expiring = Acquire { lease_ms: 200, ttl_ms: 200, ..acquire("k") };
    token_of(&caller.acquire(expiring.clone(), 0).await.unwrap());
    cluster.clocks.advance(ms(400));
    let again = caller.acquire(Acquire { ttl_ms: 200, ..acquire("k") }, 0).await.unwrap();
    assert!(matches!(again.answer, Answer::Acquired { took_over: None, .. }), "{again:?}");
    let done = caller.command(complete("k", token_of(&again))).await.unwrap();
    assert!(matches!(done.answer, Answer::Completed(_)), "{done:?}");
    cluster.clocks.advance(ms(400));
    assert_eq!(caller.get(&name("k")).await.unwrap().0, None);
    let again = caller.acquire(acquire("k"), 0).await.unwrap();
    assert!(matches!(again.answer, Answer::Acquired { took_over: None, .. }), "{again:?}");
}
