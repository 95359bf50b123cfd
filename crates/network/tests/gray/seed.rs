//! A seed repeats a run.

use std::collections::HashSet;
use std::process::Command;

use tenure_network::Config;
use tokio::time::Instant;

use crate::cluster::{Cluster, ms, within};

const ELECTION: &str = "seed::an_election_prints_what_was_drawn";

#[tokio::test(start_paused = true)]
async fn an_election_prints_what_was_drawn() {
    let began = Instant::now();
    let mut cluster = Cluster::with(Config::default()).await;
    cluster.kill(1).await;
    within(30, "a successor leads", async || cluster.leader().is_some()).await;
    cluster.caller(2).await.load(10, ms(1), 100).await.unwrap();
    let mut branches = String::new();
    for _ in 0..64 {
        branches.push(tokio::select! { it = async { 'a' } => it, it = async { 'b' } => it });
    }
    let drawn = [
        format!("{:?} {}", began.elapsed(), rand::random::<u64>()),
        format!("{:?}", HashSet::<u8>::from_iter(0..32)),
        uuid::Uuid::new_v4().to_string(),
        branches,
    ];
    #[expect(clippy::print_stderr, reason = "the next test compares the output")]
    for line in drawn {
        eprintln!("{line}");
    }
}

#[test]
fn the_seed_is_printed_and_decides_all_that_is_drawn() {
    let [unset, zero, one] = [None, Some("0"), Some("1")].map(|seed| {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--exact", ELECTION, "--nocapture"]).env_remove("TENURE_SEED");
        let output = test.envs(seed.map(|seed| ("TENURE_SEED", seed))).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    });
    assert_eq!(unset, zero);
    assert!(one.starts_with("TENURE_SEED=1\n"), "{one}");
    assert!(zero.lines().zip(one.lines()).all(|(zero, one)| zero != one), "{zero}{one}");
}
