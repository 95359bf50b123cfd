//! One try: runs a test with or without a bug, and returns whether it found anything.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use serde_json::Value;
use tenure_jepsen::process::Process;
use tokio::time::Instant;

use crate::rings::Ring;

/// Timeout of a try. A hundred seeds of the simulator take minutes beside other tries.
const LIMIT: Duration = Duration::from_secs(900);
/// Interval between two checks whether the process has ended.
const LOOK_EVERY: Duration = Duration::from_millis(20);
// The exit codes of `jepsen/run`.
const VALID: i32 = 0;
const INVALID: i32 = 1;
const NOT_TESTED: i32 = 2;

/// How a try ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    /// The test failed, or the run was invalid.
    Caught,
    /// Nothing was found.
    Passed,
    /// The run has tested too little.
    NotTested,
    /// There is no usable result, for example after the timeout.
    Broken,
}

/// The result of a try.
#[derive(Debug, Clone)]
pub(crate) struct Trial {
    pub(crate) end: End,
    pub(crate) took: Duration,
    /// The first thing that was found.
    pub(crate) why: String,
}

/// The programs for all tries.
#[derive(Debug)]
pub(crate) struct Programs {
    /// The binary under test.
    pub(crate) tenure: PathBuf,
    /// The program behind `jepsen/run`.
    pub(crate) harness: PathBuf,
    /// By package and target: the test program, and the directory in which it runs.
    pub(crate) tests: BTreeMap<(String, String), (PathBuf, PathBuf)>,
    /// The directory for results.
    pub(crate) store: PathBuf,
}

/// Reads the test programs from cargo's JSON messages.
pub(crate) fn tests(messages: &Path) -> io::Result<BTreeMap<(String, String), (PathBuf, PathBuf)>> {
    let mut text = String::new();
    File::open(messages)?.read_to_string(&mut text)?;
    let mut found = BTreeMap::new();
    for line in text.lines() {
        let message: Value = serde_json::from_str(line)?;
        let Some(program) = message["executable"].as_str() else { continue };
        let manifest = Path::new(message["manifest_path"].as_str().unwrap_or_default());
        let directory = manifest.parent().unwrap_or(Path::new(".")).to_owned();
        let package = message["package_id"].as_str().unwrap_or_default();
        // `path+file:///…/crates/storage#tenure-storage@0.1.0`. The name is missing if it is equal
        // to that of the directory.
        let package = package.rsplit(['#', '/']).next().unwrap_or_default();
        let package = package.split('@').next().unwrap_or_default().to_owned();
        let target = message["target"]["name"].as_str().unwrap_or_default().to_owned();
        found.insert((package, target), (program.into(), directory));
    }
    Ok(found)
}

impl Programs {
    /// Tries a ring once, with or without a bug. Result files have the number of the `row` in their
    /// names, because several rings may run at the same time.
    pub(crate) fn try_once(
        &self,
        row: usize,
        bug: Option<&str>,
        ring: Ring,
        seed: u64,
    ) -> io::Result<Trial> {
        let name = format!("{}-{seed}-{row}", bug.unwrap_or("clean"));
        let store = self.store.join(&name);
        let output_path = self.store.join(format!("{name}.txt"));
        let mut command = self.command(ring, seed, &store)?;
        match bug {
            Some(bug) => command.env("TENURE_SEEDED_BUG", bug),
            None => command.env_remove("TENURE_SEEDED_BUG"),
        };
        let out = File::create(&output_path)?;
        command.stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out);
        let started = Instant::now();
        let code = ended(Process(command.spawn()?))?;
        let took = started.elapsed();
        let output = String::from_utf8_lossy(&std::fs::read(&output_path)?).into_owned();
        let end = match ring {
            Ring::Run(_) => end_of_run(code),
            Ring::Drawn(..) | Ring::Fixed(..) => end_of_test(code, &output),
        };
        let wanted = if bug.is_some() { End::Caught } else { End::Passed };
        if end == wanted {
            std::fs::remove_file(&output_path)?;
            drop(std::fs::remove_dir_all(&store));
        }
        Ok(Trial { end, took, why: why(ring, &output) })
    }

    fn command(&self, ring: Ring, seed: u64, store: &Path) -> io::Result<Command> {
        match ring {
            Ring::Run(words) => {
                let mut command = Command::new(&self.harness);
                command.args(words.split_whitespace());
                command.args(["--seed", &seed.to_string()]).arg("--store").arg(store);
                command.env("TENURE_BIN", &self.tenure);
                Ok(command)
            }
            Ring::Drawn(package, target, test) | Ring::Fixed(package, target, test) => {
                let built = self.tests.get(&(package.to_owned(), target.to_owned()));
                let (program, directory) = built.ok_or_else(|| {
                    io::Error::other(format!("no test {target} of {package} was built"))
                })?;
                let mut command = Command::new(program);
                command.args(["--exact", test, "--include-ignored", "--test-threads=1"]);
                command.current_dir(directory);
                command.env("TENURE_SEED", seed.to_string());
                Ok(command)
            }
        }
    }
}

/// Waits for the exit code. `None` if a signal ended the process, or if it did not end in time.
fn ended(mut process: Process) -> io::Result<Option<i32>> {
    let started = Instant::now();
    while started.elapsed() < LIMIT {
        if let Some(status) = process.0.try_wait()? {
            return Ok(status.code());
        }
        std::thread::sleep(LOOK_EVERY);
    }
    Ok(None)
}

fn end_of_run(code: Option<i32>) -> End {
    match code {
        Some(VALID) => End::Passed,
        Some(INVALID) => End::Caught,
        Some(NOT_TESTED) => End::NotTested,
        _ => End::Broken,
    }
}

/// The result of a test. If no test has the name, the program exits with 0, but that is no pass.
fn end_of_test(code: Option<i32>, output: &str) -> End {
    if !output.contains("running 1 test") {
        return End::Broken;
    }
    match code {
        Some(0) => End::Passed,
        Some(_) => End::Caught,
        None => End::Broken,
    }
}

/// The line that says what was found.
fn why(ring: Ring, output: &str) -> String {
    let is_it = |line: &&str| match ring {
        Ring::Run(_) => line.contains("): ") || line.starts_with("wrong: "),
        Ring::Drawn(..) | Ring::Fixed(..) => line.contains("panicked at"),
    };
    let mut lines = output.lines().skip_while(|line| !is_it(line));
    let found = lines.next().unwrap_or_default();
    // The message of a panic is on the line after its place.
    let line = if found.contains("panicked at") { lines.next().unwrap_or(found) } else { found };
    line.chars().take(100).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_that_did_not_run_has_no_result() {
        let ran = "running 1 test\ntest a ... ok";
        assert_eq!(end_of_test(Some(0), ran), End::Passed);
        assert_eq!(end_of_test(Some(101), ran), End::Caught);
        assert_eq!(end_of_test(Some(0), "running 0 tests"), End::Broken);
        assert_eq!(end_of_test(Some(101), ""), End::Broken);
        assert_eq!(end_of_test(None, ran), End::Broken);
    }

    #[test]
    fn the_exit_code_of_a_run_is_its_verdict() {
        assert_eq!(end_of_run(Some(0)), End::Passed);
        assert_eq!(end_of_run(Some(1)), End::Caught);
        assert_eq!(end_of_run(Some(2)), End::NotTested);
        assert_eq!(end_of_run(Some(3)), End::Broken);
        assert_eq!(end_of_run(None), End::Broken);
    }

    #[test]
    fn the_finding_is_one_line_of_the_output() {
        let test = Ring::Fixed("p", "t", "n");
        let output = "thread 'n' panicked at a.rs:1:2:\nI2: 3, then 2\nnote: run with";
        assert_eq!(why(test, output), "I2: 3, then 2");
        let run = Ring::Run("");
        assert_eq!(
            why(run, "seen: {}\nstale read (replay): key-3\nverdict"),
            "stale read (replay): key-3"
        );
        assert_eq!(why(run, "wrong: node 1 has ended\n"), "wrong: node 1 has ended");
        assert_eq!(why(run, ""), "");
    }
}
