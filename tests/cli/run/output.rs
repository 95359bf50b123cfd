//! The output of `tenure run` when it cannot be written at once, or does not end.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

use tenure_jepsen::eventually;
use tenure_jepsen::process::Process;

use super::{Bench, SOON, code, lives, text};

/// Leaves a process that holds the output until the file `pid` is removed.
const DAEMON: &str = "sh -c 'echo $$ > pid; while [ -e pid ]; do sleep 0.05; done' &";

#[test]
fn output_that_cannot_be_written_fails_and_abandons_the_run() {
    let bench = Bench::start();
    let full = File::options().write(true).open("/dev/full").unwrap();
    let read_only = File::open("/dev/null").unwrap();
    for (key, file, why) in [("full", full, "No space"), ("read-only", read_only, "Bad file")] {
        let output = bench.run(key, &[], "echo dump").stdout(file).output().unwrap();
        assert_eq!(code(&output), 1, "{output:?}");
        assert!(text(&output.stderr).contains(why), "{output:?}");
        assert!(bench.is_abandoned(key));
    }
}

#[test]
fn a_reader_that_has_gone_is_no_failure() {
    let bench = Bench::start();
    for _ in 0..2 {
        let (_, unread) = io::pipe().unwrap();
        let output = bench.run("k", &[], "echo ran >> runs; echo a").stdout(unread).output();
        assert_eq!(code(&output.unwrap()), 0);
    }
    assert_eq!((bench.runs(), text(&bench.output("k", &[], "true").stdout)), (1, "a\n"));
}

#[test]
fn a_non_blocking_reader_gets_the_whole_output() {
    let bench = Bench::start();
    for _ in 0..2 {
        let (mut reader, writer) = UnixStream::pair().unwrap();
        writer.set_nonblocking(true).unwrap();
        let mut run = bench.run("k", &[], "head -c 500000 /dev/zero");
        let mut process = Process::start(run.stdout(OwnedFd::from(writer)));
        drop(run);
        // Byte by byte, so that the socket fills up.
        let received = std::iter::from_fn(|| reader.read_exact(&mut [0]).ok()).count();
        assert_eq!((received, process.ends_within(SOON).code()), (500_000, Some(0)));
    }
}

#[test]
fn a_timeout_ends_a_daemon_that_holds_the_output_of_a_lock() {
    let bench = Bench::start();
    let mut run = bench.run("k", &["--lock-only", "--timeout=3s"], DAEMON);
    let mut run = Process::start(run.stderr(File::create(bench.path("said")).unwrap()));
    let daemon = bench.number("pid");
    assert_eq!(run.ends_within(SOON).code(), Some(124));
    let said = fs::read_to_string(bench.path("said")).unwrap();
    assert!(said.contains(&format!("process {daemon} (sh)")) && !lives(daemon), "{said}");

    let detached = format!("exec >/dev/null 2>&1; {DAEMON}");
    fs::remove_file(bench.path("pid")).unwrap();
    assert_eq!(code(&bench.output("k", &["--lock-only", "-n", "--timeout=30s"], &detached)), 0);
    assert!(lives(bench.number("pid")));
}

#[test]
fn a_daemon_that_holds_the_output_for_a_whole_lease_is_named() {
    let bench = Bench::start();
    let mut run = bench.run("k", &["--lease=4s"], DAEMON);
    let mut run = Process::start(run.stderr(File::create(bench.path("said")).unwrap()));
    let daemon = format!("process {} (sh)", bench.number("pid"));
    eventually("the daemon is named", SOON, || {
        fs::read_to_string(bench.path("said")).ok()?.contains(&daemon).then_some(())
    });
    fs::remove_file(bench.path("pid")).unwrap();
    assert_eq!(run.ends_within(SOON).code(), Some(0));
}
