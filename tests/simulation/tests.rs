//! Tests of the simulator: runs are repeatable, correct code passes, and defects are found.

use std::process::{Command, Output};

fn simulate(args: &[&str]) -> Output {
    // `jepsen/matrix` names the build with seeded bugs.
    let built = || env!("CARGO_BIN_EXE_tenure-simulation").into();
    let output = Command::new(std::env::var_os("TENURE_SIMULATION").unwrap_or_else(built))
        .args(args)
        .output();
    output.expect("the simulator runs")
}

fn stdout(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn trace(args: &[&str]) -> String {
    let report: serde_json::Value =
        serde_json::from_slice(&simulate(args).stdout).expect("a run reports");
    report["trace"].as_str().expect("a report has a trace").to_owned()
}

#[test]
fn the_same_seed_is_the_same_run_and_another_one_is_another() {
    let seeds: [&[&str]; 3] = [&["--seed=2"], &["--seed=3"], &["--seed=3", "--locks"]];
    let (first, second) = (seeds.map(trace), seeds.map(trace));
    assert_eq!(first, second);
    assert_ne!(first[0], first[1]);
}

#[track_caller]
fn are_right(args: &[&str]) {
    let output = simulate(&[args, &["--fail-fast"]].concat());
    let stderr = String::from_utf8_lossy(&output.stderr);
    // `jepsen/matrix` shows the first line of the message.
    let finding = stderr.lines().find_map(|line| line.strip_prefix("  ")).unwrap_or_default();
    // 2 means tested too little: a few seeds may miss some events.
    assert!(matches!(output.status.code(), Some(0 | 2)), "{finding}\n{stderr}{}", stdout(&output));
}

#[test]
fn some_seeds_are_right() {
    are_right(&["--from", "100", "--seeds", "6"]);
}

#[test]
fn some_seeds_with_idle_ticks_are_right() {
    are_right(&["--from", "108", "--seeds", "3"]);
}

#[test]
fn approved_actions_keep_the_cluster_serving() {
    are_right(&["--actions", "--from", "0", "--seeds", "12"]);
}

#[track_caller]
fn script_is_right(script: &str) {
    are_right(&["--liveness", "--script", script, "--from", "0", "--seeds", "1"]);
}

#[test]
fn an_overloaded_leader_that_applies_from_its_disk_loses_no_lease() {
    script_is_right("overloaded-leader");
}

#[test]
fn a_slow_leader_resigns_although_its_predecessor_has_just_resigned() {
    script_is_right("slow-successor");
}

#[test]
fn a_snapshot_that_the_majority_needs_outlasts_stalls_of_its_link() {
    script_is_right("stalling-snapshot");
}

#[test]
fn results_that_fill_the_uplink_of_a_follower_starve_no_other_tenant() {
    script_is_right("slow-uplink");
}

#[test]
fn goodput_is_the_same_if_the_disks_slow_down_under_load() {
    script_is_right("disks-slow-down");
}

#[test]
fn goodput_holds_if_all_links_are_slow() {
    // Only about every second seed shows a window that is too large.
    are_right(&["--liveness", "--script", "slow-links", "--from", "0", "--seeds", "4"]);
}

#[test]
fn a_flood_of_heartbeats_uses_the_capacity() {
    script_is_right("heartbeat-flood");
}

#[test]
fn a_failover_does_not_wait_for_slow_lookups() {
    script_is_right("slow-lookups");
}

#[test]
fn a_follower_forwards_its_first_large_result_while_lookups_fail() {
    script_is_right("failing-lookups");
}

#[test]
fn members_whose_names_move_are_found() {
    script_is_right("moved-names");
}

#[test]
fn members_that_swap_their_addresses_during_slow_lookups_are_found() {
    script_is_right("swapped-addresses");
}

#[test]
fn leadership_leaves_a_link_that_drops_large_packets() {
    script_is_right("mtu-black-hole");
}

#[test]
fn service_returns_after_the_leader_has_lost_its_majority() {
    are_right(&["--quorum-loss", "--from", "0", "--seeds", "12"]);
}

#[test]
fn only_a_dead_holder_loses_its_lease_in_an_outage() {
    are_right(&["--outages", "--from", "0", "--seeds", "7"]);
}

#[test]
fn a_lost_leader_is_replaced_in_time_and_a_live_one_stays() {
    are_right(&["--failover", "--from", "0", "--seeds", "31"]);
}

#[test]
fn the_default_silence_timeout_spares_a_leader_whose_refusals_are_ignored() {
    are_right(&["--failover", "--scenario", "sidecar-restart-without-rule", "--seed", "188"]);
}

#[test]
fn five_voters_at_unequal_distances_replace_a_lost_region_as_fast_as_three() {
    are_right(&["--failover", "--scenario", "lost-region-of-five", "--from", "0", "--seeds", "24"]);
}

#[test]
fn one_follower_deposes_no_live_leader() {
    are_right(&["--failover", "--scenario", "firewall-lan", "--from", "0", "--seeds", "3"]);
}

#[test]
fn a_second_founder_grants_nothing_and_is_reported() {
    are_right(&["--founders", "--from", "0", "--seeds", "4"]);
}

#[test]
fn locks_keep_their_invariants() {
    are_right(&["--locks", "--from", "0", "--seeds", "4"]);
}

#[test]
#[ignore = "takes minutes: jepsen/matrix runs it"]
fn many_seeds_with_locks_are_right() {
    are_right(&["--locks", "--from", "0", "--seeds", "100"]);
}

#[test]
#[ignore = "takes minutes: jepsen/matrix runs it"]
fn many_seeds_are_right() {
    are_right(&["--from", "100", "--seeds", "100"]);
}

#[test]
#[ignore = "takes minutes: jepsen/matrix runs it"]
fn many_seeds_with_regions_are_right() {
    are_right(&["--regions", "--from", "1", "--seeds", "100"]);
}

/// Fails unless a few seeds find the defect and their messages contain `word`.
#[track_caller]
fn is_found(defect: &str, word: &str) {
    let output = simulate(&["--from", "200", "--seeds", "12", "--fail-fast", "--defect", defect]);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{defect} was not found: {stderr}");
    assert!(stderr.contains(word), "{defect} is not called {word}: {stderr}");
}

#[test]
fn time_that_runs_on_in_an_outage_is_found() {
    let output = simulate(&["--outages", "--seed=0", "--defect=time-runs-on"]);
    assert!(stdout(&output).contains("kept: the lease was taken over"), "{output:?}");
}

#[test]
fn disks_that_lie_are_found() {
    is_found("lying-disks", "applied is committed");
}

#[test]
fn a_clock_that_runs_wild_is_found() {
    is_found("wild-clock", "clock speed");
}
