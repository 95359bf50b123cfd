//! Three regions, of which one is lost or cut off. Node 1 leads, and round trips take 150 ms.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_api::frame::{Ask, Change};
use tenure_network::Config;
use tenure_state_machine::{Answer, Command, Complete};
use tokio::time::{Instant, sleep};

use crate::cluster::{Cluster, acquire, ms, within};
use crate::{FAR, auto, wan};

async fn far(config: Config, change: impl FnOnce(&mut Cluster)) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.config = config;
    cluster.regions = [(1, "us"), (2, "eu"), (3, "ap"), (4, "sa")].into();
    cluster.config.idle_tick = ms(3000);
    (1..=4).for_each(|id| cluster.set_link(id, FAR));
    change(&mut cluster);
    cluster.bootstrap(3).await
}

fn with_timeout(cluster: &mut Cluster) {
    cluster.config.silent_leader_timeout = Some(ms(1000));
}

fn set_silent(cluster: &Cluster, id: u64, is_silent: bool) {
    (1..=4).for_each(|other| cluster.set_cut(id, other, is_silent));
}

/// Sends a new acquire to a node. Returns the refusal, if any, and the time that it took.
async fn try_acquire(cluster: &Cluster, id: u64) -> (String, Duration) {
    let (caller, began) = (cluster.caller(id).await, Instant::now());
    let answer = caller.command(Command::Acquire(acquire("test", 30_000))).await;
    (answer.err().unwrap_or_default(), began.elapsed())
}

async fn complete_of_new_lease(cluster: &Cluster) -> Command {
    let acquire = acquire("test", 30_000);
    let name = acquire.name.clone();
    let answer = cluster.caller(1).await.command(Command::Acquire(acquire)).await;
    let Ok(Answer::Acquired { token, .. }) = answer else { panic!("{answer:?}") };
    Command::Complete(Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None })
}

/// The leader has a new entry, and reaches node 3 again `after` it went silent, and node 2 a little
/// later. Returns the terms of new leaders, and the longest time without a leader that can commit.
async fn resume(after: Duration) -> (usize, Duration) {
    let cluster = far(wan(), with_timeout).await;
    let (term, caller) = (cluster.term(), cluster.caller(1).await);
    cluster.caller(1).await.cycle(0).await.unwrap();
    set_silent(&cluster, 1, true);
    tokio::spawn(async move { caller.cycle(0).await });
    let heal = async {
        sleep(after).await;
        cluster.set_cut(1, 3, false);
        sleep(ms(200)).await;
        cluster.set_cut(1, 2, false);
    };
    let watch = async {
        let (mut terms, mut led_at, mut gap) = (BTreeSet::new(), Instant::now(), Duration::ZERO);
        for _ in 0..1000 {
            sleep(ms(10)).await;
            let leading = cluster.nodes.values().filter_map(|node| Some(node.present()?.0));
            let leading = BTreeSet::from_iter(leading);
            if leading.contains(&cluster.term()) {
                led_at = Instant::now();
            }
            gap = gap.max(led_at.elapsed());
            terms.extend(leading.into_iter().filter(|it| *it > term));
        }
        (terms.len(), gap)
    };
    tokio::join!(heal, watch).1
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_resumes_during_the_vote_leaves_no_gap_and_deposes_no_winner() {
    let mut elections = 0;
    for after in (800..2000).step_by(100) {
        let (leaders, gap) = resume(ms(after)).await;
        assert!(leaders <= 1 && gap < ms(1500), "after {after} ms: {leaders} leaders, {gap:?}");
        elections += leaders;
    }
    assert!(elections > 3, "{elections}");
}

/// Silences the leader for this time. Returns whether it was replaced by its end.
async fn pause_replaces_leader(cluster: &Cluster, pause: Duration) -> bool {
    let leader = cluster.leader().unwrap();
    set_silent(cluster, leader, true);
    sleep(pause).await;
    let is_replaced = cluster.leader() != Some(leader);
    set_silent(cluster, leader, false);
    sleep(ms(3000)).await;
    is_replaced
}

#[tokio::test(start_paused = true)]
async fn by_default_a_lost_region_is_replaced_after_a_second_unless_that_was_a_false_alarm() {
    // The lease of `auto` is no longer than the silence timeout. So the deposed leader, which has had
    // no false alarm of its own, gets the others' pre-votes once.
    for (config, further) in [(wan(), 0), (auto(), 1)] {
        let cluster = far(config, |_| {}).await;
        let term = cluster.term();
        for _ in 0..20 {
            pause_replaces_leader(&cluster, ms(400)).await;
        }
        assert_eq!(cluster.term(), term, "short outages cause no election");
        assert!(pause_replaces_leader(&cluster, ms(1800)).await);
        let term = cluster.term();
        for _ in 0..3 {
            pause_replaces_leader(&cluster, ms(1200)).await;
            // A leader with more frequent pauses resigns as unhealthy.
            sleep(ms(10_000)).await;
        }
        assert!(cluster.term() <= term + further, "false alarms are damped");
    }
}

#[tokio::test(start_paused = true)]
async fn after_a_false_alarm_wan_suspects_silence_after_the_election_timeout() {
    let cluster = far(wan(), |_| {}).await;
    assert!(pause_replaces_leader(&cluster, ms(1800)).await);
    assert!(pause_replaces_leader(&cluster, ms(3800)).await);
}

#[tokio::test(start_paused = true)]
async fn a_learner_ends_its_requests_to_a_replaced_leader_but_not_its_completes() {
    let mut cluster = far(wan(), with_timeout).await;
    cluster.start(4).await;
    cluster.catches_up(4, 30).await;
    let (complete, caller) = (complete_of_new_lease(&cluster).await, cluster.caller(4).await);
    assert_eq!(try_acquire(&cluster, 4).await.0, "");
    set_silent(&cluster, 1, true);
    sleep(ms(1200)).await;
    let completing = tokio::spawn(async move { caller.command(complete).await });
    let (refusal, took) = try_acquire(&cluster, 4).await;
    assert!(refusal.contains("OutcomeUnknown") && took < ms(2000), "{refusal} after {took:?}");
    sleep(ms(500)).await;
    assert!(!completing.is_finished());
}

#[tokio::test(start_paused = true)]
async fn only_a_nodes_own_timeout_marks_an_unknown_outcome_and_closes_the_connection() {
    let mut cluster = far(wan(), with_timeout).await;
    cluster.start(4).await;
    cluster.catches_up(4, 30).await;
    // Node 4 is cut off, or it hands its requests back to their clients after a leader change.
    for (silent, is_timeout) in [(4, true), (1, false)] {
        within(30, "it serves", async || try_acquire(&cluster, 4).await.0.is_empty()).await;
        set_silent(&cluster, silent, true);
        let body = |key| format!(r#"{{"scope":"s","key":"{key}-{silent}","lease_ms":30000}}"#);
        let batch = format!(r#"{{"commands":[{{"acquire":{}}}]}}"#, body("batch"));
        let (single, caller) = (body("single"), cluster.caller(4).await);
        let (single, batch, cause) = tokio::join!(
            cluster.post(4, "/v1/acquire", &single),
            cluster.post(4, "/v1/batch", &batch),
            caller.cause_of_unknown(Command::Acquire(acquire("test", 30_000))),
        );
        for response in [single, batch] {
            assert!(response.contains("outcome_unknown"), "{response}");
            assert_eq!(response.contains("x-tenure-timed-out: true"), is_timeout, "{response}");
            assert_eq!(response.contains("connection: close"), is_timeout, "{response}");
        }
        assert_eq!(cause.is_some(), is_timeout);
        set_silent(&cluster, silent, false);
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_ends_like_another_request_only_at_a_member_that_is_cut_off() {
    let cluster = far(wan(), |_| {}).await;
    cluster.post(1, "/v1/acquire", r#"{"scope":"s","key":"k","lease_ms":600000}"#).await;
    let waits = async |path, field| {
        let (began, body) =
            (Instant::now(), format!(r#"{{"scope":"s","key":"k","{field}":20000}}"#));
        (cluster.post(3, path, &body).await, began.elapsed())
    };
    let (response, took) = waits("/v1/acquire", "wait_ms").await;
    assert!(response.contains("in_progress") && took >= ms(20_000), "{response} after {took:?}");

    cluster.set_cut(1, 3, true);
    let (response, took) = waits("/v1/acquire", "wait_ms").await;
    assert!(response.contains("x-tenure-timed-out: true"), "{response}");
    assert!(took < ms(3500), "{took:?}");
    // The connection to the leader is closed by then, and new ones fail.
    sleep(ms(20_000)).await;
    for (path, field) in [("/v1/acquire", "wait_ms"), ("/v1/wait", "timeout_ms")] {
        let (response, took) = waits(path, field).await;
        assert!(response.contains("connection: close"), "{response}");
        assert!((ms(3000)..ms(5000)).contains(&took), "{path} after {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_without_a_majority_closes_the_connection_of_a_failed_request() {
    let cluster = far(wan(), |_| {}).await;
    set_silent(&cluster, 1, true);
    sleep(ms(5000)).await;
    let response = cluster.post(1, "/v1/acquire", r#"{"scope":"s","key":"k"}"#).await;
    assert!(response.contains("connection: close"), "{response}");
}

async fn names_leader(cluster: &Cluster, id: u64) -> bool {
    cluster.get(id, "/livez").await.contains("x-tenure-leader")
}

#[tokio::test(start_paused = true)]
async fn a_member_that_is_cut_off_names_no_leader_but_holds_its_requests() {
    let (voter, learner) = (3, 4);
    let cuts: [(u64, &[u64]); 3] = [(voter, &[1]), (voter, &[1, 2, 4]), (learner, &[1])];
    for config in [wan(), auto()] {
        for (id, others) in cuts {
            let mut cluster = far(config.clone(), |_| {}).await;
            cluster.start(learner).await;
            cluster.catches_up(learner, 30).await;
            let (term, load) = (cluster.term(), cluster.caller(1).await.load(300, ms(100), 0));
            let load = tokio::spawn(load);
            others.iter().for_each(|other| cluster.set_cut(id, *other, true));
            sleep(ms(1000)).await;
            assert!(names_leader(&cluster, id).await, "a short outage sends no client away");
            sleep(ms(700)).await;
            for _ in 0..3 {
                assert!(!names_leader(&cluster, id).await, "node {id} without {others:?}");
                // After a quick refusal, a pool behind a TCP balancer would reuse this connection first.
                let (refusal, took) = try_acquire(&cluster, id).await;
                assert!(!refusal.is_empty() && took > ms(1000), "{refusal} after {took:?}");
            }
            others.iter().for_each(|other| cluster.set_cut(id, *other, false));
            within(3, "it names the leader again", async || names_leader(&cluster, id).await).await;
            assert_eq!((try_acquire(&cluster, id).await.0.as_str(), cluster.term()), ("", term));
            load.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_members_of_an_idle_cluster_always_name_the_leader() {
    for config in [wan(), auto()] {
        let mut cluster = far(config, |_| {}).await;
        cluster.start(4).await;
        cluster.catches_up(4, 30).await;
        for _ in 0..200 {
            assert!(names_leader(&cluster, 3).await && names_leader(&cluster, 4).await);
            sleep(ms(100)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn in_an_outage_of_the_whole_cluster_a_voter_still_holds_its_requests() {
    let cluster = far(wan(), |it| it.config.silent_leader_timeout = Some(ms(0))).await;
    set_silent(&cluster, 1, true);
    sleep(ms(2000)).await;
    let (_, took) = try_acquire(&cluster, 3).await;
    assert!(took > ms(1000), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_voter_that_reaches_its_leader_in_one_direction_still_forwards() {
    let cluster = far(wan(), |_| {}).await;
    tokio::spawn(cluster.caller(1).await.load(300, ms(100), 0));
    cluster.block_dials(1, 3);
    for _ in 0..30 {
        assert_eq!(try_acquire(&cluster, 3).await.0, "");
        sleep(ms(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_removal_of_the_leader_stops_writes_no_longer_than_a_transfer() {
    for through in [1, 2] {
        let cluster = Cluster::with(Config::default()).await;
        let (term, caller) = (cluster.term(), cluster.caller(through).await);
        caller.ask(Ask::Change(Change::Remove { id: 1 })).await.unwrap();
        let (refusal, took) = try_acquire(&cluster, 3).await;
        assert!(refusal.is_empty() && took < ms(100), "{refusal} after {took:?}");
        assert_eq!((cluster.term(), cluster.nodes[&3].status().members.len()), (term + 1, 2));
    }
}
