//! Batches: which of their commands go through the log, and in which order they take effect.

use std::time::Duration;

use serde_json::json;
use tenure_api::frame::{Ask, Decided, Reply};
use tenure_state_machine::{Acquire, Answer, Command, Token, Via};
use tenure_tests::{Caller, Options, acquire, complete, eventually, release, steady, token_of};

fn asks(key: &str) -> Command {
    Command::Acquire(acquire(key))
}

async fn batch(caller: &Caller, commands: Vec<Command>) -> Vec<Decided> {
    let reply = caller.ask(Ask::Batch(commands)).await.unwrap();
    let Reply::Batch(results) = reply else { panic!("{reply:?}") };
    results.into_iter().map(Result::unwrap).collect()
}

/// The kind of each answer, and its slot.
fn shown(answers: &[Decided]) -> Vec<(&'static str, Option<u32>)> {
    let kind = |answer: &Answer| match answer {
        Answer::Acquired { took_over: None, .. } => "acquired",
        Answer::Acquired { .. } => "stolen",
        Answer::Replay(_) => "replay",
        Answer::InProgress { .. } => "held",
        Answer::Released | Answer::Completed(_) => "ended",
        other => panic!("{other:?}"),
    };
    answers.iter().map(|decided| (kind(&decided.answer), decided.at.slot)).collect()
}

/// Completes `done`, and returns the token that holds `held`.
async fn prepare(leader: &Caller) -> Token {
    let token = token_of(&leader.acquire(acquire("done"), 0).await.unwrap());
    leader.command(complete("done", token)).await.unwrap();
    token_of(&leader.acquire(Acquire { lease_ms: 600_000, ..acquire("held") }, 0).await.unwrap())
}

#[tokio::test]
async fn duplicates_take_no_slot_unless_an_earlier_command_names_their_record() {
    let cluster = steady(Options::default()).await;
    let leader = cluster.leader_caller().await;
    let token = prepare(&leader).await;
    let only = batch(&leader, vec![asks("done"), asks("held")]).await;
    assert_eq!(shown(&only), [("replay", None), ("held", None)]);
    let mixed = batch(&leader, vec![asks("done"), asks("new"), asks("held"), asks("new")]).await;
    assert_eq!(
        shown(&mixed),
        [("replay", None), ("acquired", Some(0)), ("held", None), ("held", Some(1))]
    );
    let again = batch(&leader, vec![asks("held"), release("held", token), asks("held")]).await;
    assert_eq!(shown(&again), [("held", None), ("ended", Some(0)), ("acquired", Some(1))]);
    let done = batch(&leader, vec![complete("held", token_of(&again[2])), asks("held")]).await;
    assert_eq!(shown(&done), [("ended", Some(0)), ("replay", Some(1))]);
}

/// By the applied clock they are duplicates, and by the leader's present they are none.
#[tokio::test]
async fn a_lease_that_ran_out_in_an_idle_cluster_is_taken_over_by_a_batch() {
    let cluster = steady(Options::default()).await;
    let (node, leader) = (cluster.node(cluster.leader().await), cluster.leader_caller().await);
    for (key, others) in [("alone", vec![]), ("mixed", vec![asks("new")])] {
        let brief = leader.acquire(Acquire { lease_ms: 2, ..acquire(key) }, 0).await.unwrap();
        let is_over = || node.present().is_some_and(|(_, ms)| ms > brief.at.now_ms + 2);
        eventually("the lease is over", async || is_over().then_some(())).await;
        let answers = batch(&leader, [vec![asks(key)], others].concat()).await;
        assert_eq!(shown(&answers)[0], ("stolen", Some(0)));
    }
}

#[tokio::test]
async fn a_follower_replays_what_it_knows_and_forwards_the_rest() {
    let options = Options::default().with(|config| config.local_replay = Duration::from_secs(120));
    let cluster = steady(options).await;
    prepare(&cluster.leader_caller().await).await;
    let id = cluster.followers().await[0];
    let follower = cluster.caller(id).await;
    let mixed = eventually("the follower replays by itself", async || {
        let answers = batch(&follower, vec![asks("held"), asks("done"), asks("done")]).await;
        (answers[1].at.via == Some(Via::Local)).then_some(answers)
    })
    .await;
    assert_eq!([mixed[0].at.via, mixed[2].at.via], [None, None]);
    assert_eq!(shown(&mixed)[..2], [("held", None), ("replay", None)]);

    let commands =
        ["held", "", "done"].map(|key| json!({"acquire": {"scope": "test", "key": key}}));
    let results = eventually("it does over HTTP, too", async || {
        let answer = cluster.http(id).post("/v1/batch", json!({"commands": commands})).await?;
        let results = answer.json()["results"].clone();
        (results[2]["body"]["at"]["via"] == "local").then_some(results)
    })
    .await;
    assert_eq!(results[0]["body"]["at"]["via"], "forwarded");
    assert_eq!(results[1]["body"]["field"], "commands.1.acquire.key");
}
