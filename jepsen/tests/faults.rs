//! Tests of `jepsen/run` itself: short runs with one fault each, and the verdict on a wrong
//! history.

use std::path::Path;
use std::process::{Command, Output};

use serde_json::Value;
use tempfile::TempDir;
use tenure_jepsen::process::binary;
use tenure_jepsen::seed;

use crate::skips::report_skip;

const VALID: i32 = 0;
const INVALID: i32 = 1;
const NOT_TESTED: i32 = 2;
const UNKNOWN: i32 = 3;

fn campaign(store: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tenure-jepsen"));
    command.arg("--store").arg(store).args(arguments).env("TENURE_BIN", binary());
    command.output().unwrap()
}

fn verdict(store: &Path) -> Value {
    serde_json::from_slice(&std::fs::read(store.join("verdict.json")).unwrap()).unwrap()
}

/// Runs with one fault until a run is valid. A short run may test too little, as when no fault hits
/// the leader, and then a longer one follows. Only a machine that lacks the fault is excused.
fn one_fault(nemesis: &str) {
    let seed = seed(nemesis);
    for (round, seconds) in (0..).zip(["8", "16", "32", "64", "128"]) {
        let store = TempDir::new().unwrap();
        let seed = seed.wrapping_add(round).to_string();
        let arguments = ["--seconds", seconds, "--nemesis", nemesis, "--seed", &seed];
        let output = campaign(store.path(), &arguments);
        let printed = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stderr),
            String::from_utf8_lossy(&output.stdout)
        );
        eprintln!("{printed}");
        if output.status.code() == Some(VALID) {
            if nemesis == "sync-error" && !printed.contains("isolation: root") {
                report_skip("only root's disks lose unsynced data after the error");
            }
            return assert_results_are_stored(&store);
        }
        assert_eq!(output.status.code(), Some(NOT_TESTED), "{printed}");
        let verdict = verdict(store.path());
        let fault = &verdict["faults"][nemesis];
        if fault["skipped"].as_u64() > Some(0) && fault["installed"].is_null() {
            return report_skip(&verdict["not_tested"].to_string());
        }
    }
    panic!("no run with {nemesis} has tested enough");
}

fn assert_results_are_stored(store: &TempDir) {
    for left in ["history.jsonl", "history.edn", "nemesis.log", "latency.svg", "rate.svg"] {
        assert!(store.path().join(left).metadata().unwrap().len() > 0, "{left}");
    }
    // The stored history has the same verdict.
    let history = store.path().join("history.jsonl");
    let again = campaign(store.path(), &["--check", history.to_str().unwrap()]);
    assert_eq!(again.status.code(), Some(VALID), "{}", String::from_utf8_lossy(&again.stdout));
}

#[test]
fn a_run_with_partitions_is_valid() {
    one_fault("partition");
}

#[test]
fn a_run_with_paused_nodes_is_valid() {
    one_fault("pause");
}

#[test]
fn a_run_with_sync_errors_is_valid() {
    one_fault("sync-error");
}

#[test]
fn a_run_with_damaged_files_is_valid() {
    one_fault("damage");
}

/// A disk that reports false syncs always loses data. A run that is valid all the same shows that
/// the checks do not work.
#[test]
fn a_run_with_lying_disks_is_invalid() {
    let store = TempDir::new().unwrap();
    let seed = seed("lying-disk").to_string();
    let arguments = ["--seconds", "8", "--nemesis", "lying-disk", "--seed", &seed];
    let output = campaign(store.path(), &arguments);
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    let verdict = verdict(store.path());
    let skipped = verdict["faults"]["lying-disk"]["skipped"].as_u64() > Some(0);
    if skipped {
        report_skip(&verdict["not_tested"].to_string());
    }
    let expected = if skipped { NOT_TESTED } else { INVALID };
    assert_eq!(output.status.code(), Some(expected), "{stdout}");
}

#[test]
fn a_run_whose_fault_is_not_supported_is_not_tested() {
    let store = TempDir::new().unwrap();
    let arguments = ["--isolation", "loopback", "--seconds", "4", "--nemesis", "power-cut"];
    let output = campaign(store.path(), &arguments);
    assert_eq!(output.status.code(), Some(NOT_TESTED), "{output:?}");
    let verdict = verdict(store.path());
    assert!(verdict["faults"]["power-cut"]["skipped"].as_u64() > Some(0), "{verdict}");
    assert_eq!(verdict["verdict"], "not tested");
}

const GOOD: &str = r#"{"type":"invoke","process":1,"f":"acquire","key":"k","t":1,"request":{"attempt":"a","mark":"m","lease_ms":50,"ttl_ms":500}}
{"type":"ok","process":1,"f":"acquire","key":"k","t":2,"answer":{"outcome":"acquired","token":1,"lease_until_ms":1050,"ttl_until_ms":1500,"resumed":false,"took_over":null,"at":{"index":1,"slot":0,"term":1,"now_ms":1000}}}
{"type":"invoke","process":2,"f":"get","key":"k","t":3,"request":{}}
{"type":"ok","process":2,"f":"get","key":"k","t":4,"answer":{"state":"in_progress","token":1,"holder":"m","acquired_ms":1000,"lease_until_ms":1050,"lease_left_ms":40,"ttl_until_ms":1500,"fingerprint":null,"at":{"index":2,"slot":null,"term":1,"now_ms":1010}}}
"#;

fn check(history: &str) -> Output {
    let directory = TempDir::new().unwrap();
    let file = directory.path().join("history.jsonl");
    std::fs::write(&file, history).unwrap();
    campaign(directory.path(), &["--check", file.to_str().unwrap()])
}

#[test]
fn a_stored_history_can_be_checked_again() {
    assert_eq!(check(GOOD).status.code(), Some(VALID));
    let wrong = check(&GOOD.replace("\"holder\":\"m\"", "\"holder\":\"n\""));
    assert_eq!(wrong.status.code(), Some(INVALID));
    let verdict: Value = serde_json::from_slice(&wrong.stdout).unwrap();
    let checkers: Vec<&Value> =
        verdict["violations"].as_array().unwrap().iter().map(|one| &one["checker"]).collect();
    assert_eq!(checkers, ["replay", "search"]);
    let torn = check("{\"type\":\"ok\"}\n");
    assert_eq!(torn.status.code(), Some(UNKNOWN));
    assert!(String::from_utf8_lossy(&torn.stderr).contains("line 1 is not an event of a history"));
}
