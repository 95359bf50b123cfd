//! Tests of `tenure run`: a command runs once, no matter how often it is started and which process
//! ends.

use std::ffi::OsStr;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use rustix::process::Signal;
use tempfile::TempDir;
use tenure_jepsen::cluster::Cluster;
use tenure_jepsen::eventually;
use tenure_jepsen::process::{self, Process, preload, tenure};
use tokio::time::Instant;

mod output;
mod terminal;

/// Time limit for each event that a test waits for.
const SOON: Duration = Duration::from_secs(30);

/// A cluster, and a directory for the files of the commands. The loops of the commands end when it
/// is removed.
struct Bench {
    cluster: Cluster,
    directory: TempDir,
}

impl Bench {
    fn start() -> Self {
        Self { cluster: Cluster::start(), directory: tempfile::tempdir().unwrap() }
    }

    fn endpoints(&self) -> String {
        let nodes = self.cluster.nodes().iter();
        nodes.map(|node| node.rpc.as_str()).collect::<Vec<_>>().join(",")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// `tenure run` with a shell script, in this directory.
    fn run(&self, key: &str, flags: &[&str], script: &str) -> Command {
        self.run_command(key, flags, &["sh", "-c", script])
    }

    fn run_command(&self, key: &str, flags: &[&str], command: &[&str]) -> Command {
        let mut run = tenure(&["run", "--scope", "test", "--key", key]);
        run.args(flags).arg("--").args(command).env("TENURE_ENDPOINTS", self.endpoints());
        // As under cron, there is no terminal, even if the tests have one.
        behind(&["setsid"], run.current_dir(self.directory.path()))
    }

    fn output(&self, key: &str, flags: &[&str], script: &str) -> Output {
        self.run(key, flags, script).output().unwrap()
    }

    /// Another command of the binary.
    fn tenure(&self, arguments: &[&str]) -> Output {
        tenure(arguments).env("TENURE_ENDPOINTS", self.endpoints()).output().unwrap()
    }

    /// Whether the next caller is told at once that an earlier run may have had its effect.
    fn is_abandoned(&self, key: &str) -> bool {
        let next = self.output(key, &["--on-failure", "release"], "echo $TENURE_TOOK_OVER; exit 1");
        assert_eq!(code(&next), 1, "{next:?}");
        next.stdout.starts_with(b"{")
    }

    /// How often the scripts have run. Each run adds a line to the file `runs`.
    fn runs(&self) -> usize {
        std::fs::read_to_string(self.path("runs")).unwrap_or_default().lines().count()
    }

    /// The number that a script writes to the file `name`.
    fn number(&self, name: &str) -> u32 {
        eventually(&format!("the command writes {name}"), SOON, || {
            let text = std::fs::read_to_string(self.path(name)).ok()?;
            text.strip_suffix('\n')?.parse().ok()
        })
    }
}

/// The command, behind a program that execs its further arguments.
fn behind(program: &[&str], command: &Command) -> Command {
    let mut outer = Command::new(program[0]);
    outer.args(&program[1..]).arg(command.get_program()).args(command.get_args());
    outer.current_dir(command.get_current_dir().unwrap()).stdin(Stdio::null());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => outer.env(name, value),
            None => outer.env_remove(name),
        };
    }
    outer
}

fn code(output: &Output) -> i32 {
    output.status.code().unwrap()
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Whether a process exists and is not a zombie.
fn lives(pid: u32) -> bool {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(") ").is_some_and(|(_, state)| !state.starts_with(['Z', 'X']))
}

fn until_dead(pid: u32) {
    eventually(&format!("process {pid} is dead"), SOON, || (!lives(pid)).then_some(()));
}

#[test]
fn a_duplicate_is_handed_output_and_exit_code_byte_for_byte() {
    let mut bench = Bench::start();
    // Each chunk waits until the one before has been passed on, so their order is certain.
    let script = "seen() { until [ -s $1 ] || [ ! -e $1 ]; do sleep 0.01; done; }; \
                  echo ran >> runs; printf 'a\\0\\377'; seen out; printf b >&2; seen err; \
                  echo $TENURE_TOKEN/$TENURE_SCOPE/$TENURE_KEY; exit 3";
    let flags = ["--on-failure", "record"];
    let [out, err] = ["out", "err"].map(|name| File::create(bench.path(name)).unwrap());
    let mut run = Process::start(bench.run("k", &flags, script).stdout(out).stderr(err));
    let status = run.ends_within(SOON);
    let [stdout, stderr] = ["out", "err"].map(|name| std::fs::read(bench.path(name)).unwrap());
    let first = Output { status, stdout, stderr };
    assert_eq!(code(&first), 3, "{}", String::from_utf8_lossy(&first.stderr));
    let printed = text(first.stdout.strip_prefix(b"a\0\xff").unwrap()).trim_end().to_owned();
    let (token, names) = printed.split_once('/').unwrap();
    assert!(token.parse::<u64>().unwrap() > 0);
    assert_eq!((names, &first.stderr[..]), ("test/k", &b"b"[..]));
    let second = bench.output("k", &flags, script);
    assert_eq!(second, first);
    assert_eq!(bench.runs(), 1);

    // Both streams go into one pipe. Their chunks have the same order as in the first run.
    let (mut read, write) = std::io::pipe().unwrap();
    let mut both = bench.run("k", &flags, script);
    both.stdout(write.try_clone().unwrap()).stderr(write);
    let status = both.status().unwrap();
    drop(both);
    let mut merged = Vec::new();
    read.read_to_end(&mut merged).unwrap();
    assert_eq!(status.code(), Some(3));
    assert_eq!(merged, [&b"a\0\xffb"[..], printed.as_bytes(), b"\n"].concat());

    // Arguments may be any bytes.
    let mut bytes = bench.run("bytes", &[], "printf %s \"$1\"");
    let bytes = bytes.arg("sh").arg(OsStr::from_bytes(b"\xff\x01"));
    assert_eq!(bytes.output().unwrap().stdout, b"\xff\x01");
    bench.cluster.assert_sound();
}

#[test]
fn a_failure_is_released_unless_it_is_to_be_recorded() {
    let bench = Bench::start();
    let script = "echo ran >> runs; exit 5";
    assert_eq!(code(&bench.output("k", &[], script)), 5);
    assert_eq!(code(&bench.output("k", &[], script)), 5);
    assert_eq!(bench.runs(), 2);
    assert_eq!(code(&bench.output("k", &["--on-failure", "record"], script)), 5);
    assert_eq!(code(&bench.output("k", &[], script)), 5);
    assert_eq!(bench.runs(), 3);

    assert_eq!(code(&bench.output("signal", &[], "kill -KILL $$")), 128 + 9);
    assert!(bench.is_abandoned("signal"));
    assert_eq!(code(&bench.output("high", &[], "exit 255")), 255);
    assert!(!bench.is_abandoned("high"), "no signal has this number");

    // A command that cannot be started is never recorded.
    let script = bench.path("bad-interpreter");
    std::fs::write(&script, "#!/no/such/interpreter\n").unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&script, mode).unwrap();
    let script = script.to_str().unwrap();
    for (command, expected) in
        [("no-such-command", 127), ("./no-such-file", 127), ("/etc/passwd", 126), (script, 126)]
    {
        let flags = ["--on-failure", "record"];
        let output = bench.run_command("start", &flags, &[command, "x"]).output().unwrap();
        assert_eq!(code(&output), expected, "{command}");
        let stderr = text(&output.stderr);
        assert!(stderr.starts_with(&format!("tenure: {command}: ")) && stderr.lines().count() == 1);
        assert!(output.stdout.is_empty());
    }
    assert!(!bench.is_abandoned("start"));
    // The kernel refuses this one only after the watcher has started.
    assert_eq!(code(&bench.output("start", &["--on-failure", "abandon"], "exit 5")), 5);
    assert_eq!(code(&bench.run_command("start", &[], &[script]).output().unwrap()), 126);
    assert!(bench.is_abandoned("start"));
}

#[test]
fn a_command_that_fails_leaves_no_process_beside_the_next_one() {
    let bench = Bench::start();
    let script = "touch on; (while [ -e on ]; do sleep 0.05; done) > /dev/null 2>&1 & \
                  echo $! > worker";
    assert_eq!(code(&bench.output("k", &[], &format!("{script}; kill -KILL $$"))), 128 + 9);
    until_dead(bench.number("worker"));
    assert_eq!(code(&bench.output("k", &[], script)), 0);
    assert!(lives(bench.number("worker")), "a command that succeeds may leave a daemon");
}

/// A failure that may have had its effect is kept until its lease runs out.
#[test]
fn the_next_caller_is_told_of_a_failure_that_was_kept() {
    let bench = Bench::start();
    let script = "echo $TENURE_TOKEN/$TENURE_TOOK_OVER; exit 5";
    let mut first = bench.run("k", &["--on-failure", "keep", "--lease", "2s"], script);
    let first = first.env("TENURE_TOOK_OVER", "of an outer run").output().unwrap();
    assert_eq!(code(&first), 5);
    let token = text(&first.stdout).trim_end().strip_suffix('/').unwrap();
    let second = bench.output("k", &["--wait", "30s"], "echo \"$TENURE_TOOK_OVER\"");
    assert_eq!(code(&second), 0, "{}", text(&second.stderr));
    let took_over: serde_json::Value = serde_json::from_slice(&second.stdout).unwrap();
    assert_eq!(took_over["token"].to_string(), token);
    let (user, pid) = took_over["holder"].as_str().unwrap().rsplit_once(':').unwrap();
    assert!(user.contains('@') && pid.parse::<u32>().is_ok(), "{took_over}");
    assert!(took_over["acquired_ms"].is_u64(), "{took_over}");
}

#[test]
fn a_constant_key_lets_each_run_but_never_two_at_a_time() {
    let bench = Bench::start();
    let flags = ["--ttl", "1ms"];
    let script =
        "echo ran >> runs; echo $$ > pid; until [ -e go ] || [ ! -e pid ]; do sleep 0.05; done";
    let mut run = Process::start(&mut bench.run("k", &flags, script));
    bench.number("pid");
    assert_eq!(code(&bench.output("k", &flags, script)), 4);
    File::create(bench.path("go")).unwrap();
    assert_eq!(run.ends_within(SOON).code(), Some(0));
    assert_eq!(code(&bench.output("k", &flags, script)), 0);
    assert_eq!(bench.runs(), 2);
}

#[test]
fn recorded_output_is_printed_as_it_was() {
    let bench = Bench::start();
    let output = |key: &str, flags: &[&str]| {
        let mut command = tenure(&["output", "test", key]);
        command.args(flags).env("TENURE_ENDPOINTS", bench.endpoints()).output().unwrap()
    };
    let script = "printf 'a\\0\\377'; echo b >&2; exit 3";
    let flags = ["--on-failure", "record"];
    let first = bench.output("k", &flags, script);
    let printed = output("k", &[]);
    assert_eq!((code(&printed), &printed.stdout), (0, &first.stdout));
    assert_eq!(printed.stderr, first.stderr);
    assert_eq!(output("k", &["--exit-code"]), first);
    let quiet = bench.output("k", &["--quiet-replay"], script);
    assert_eq!((code(&quiet), quiet.stdout.len(), quiet.stderr.len()), (3, 0, 0));

    assert_eq!(code(&output("none", &[])), 3);
    let _held = Process::start(&mut bench.run(
        "held",
        &[],
        "echo $$ > pid; while [ -e pid ]; do sleep 0.05; done",
    ));
    bench.number("pid");
    assert_eq!(code(&output("held", &[])), 4);
    assert_eq!(code(&output(" ", &[])), 2);
}

/// Does to the line what crontab(5) says: five fields are the time, and a percent sign without a
/// backslash ends the command.
#[test]
fn the_crontab_line_of_the_manual_works() {
    let bench = Bench::start();
    let page = include_str!("../../docs/use/run.md");
    let line = page.lines().find_map(|line| line.trim().strip_prefix("0 3 * * *")).unwrap();
    let mut command = String::new();
    for part in line.trim().split('%') {
        let escaped = part.strip_suffix('\\');
        command += escaped.unwrap_or(part);
        if escaped.is_none() {
            break;
        }
        command.push('%');
    }
    let script = bench.path("report");
    std::fs::write(&script, "#!/bin/sh\necho ran >> runs\necho \"$TENURE_KEY $1\"\n").unwrap();
    let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(&script, mode).unwrap();
    std::os::unix::fs::symlink(process::binary(), bench.path("tenure")).unwrap();
    let path = format!("{}:/usr/bin:/bin", bench.directory.path().display());
    let cron = || {
        let mut cron = Command::new("/bin/sh");
        cron.args(["-c", &command]).current_dir(bench.directory.path()).env_clear();
        cron.env("PATH", &path).env("LOGNAME", "ops").env("TENURE_ENDPOINTS", bench.endpoints());
        cron.output().unwrap()
    };
    let first = cron();
    let stdout = text(&first.stdout);
    assert_eq!(code(&first), 0, "{command}: {}", text(&first.stderr));
    assert!(stdout.starts_with("report@20") && stdout.ends_with(" --mail\n"), "{stdout}");
    let second = cron();
    assert_eq!((code(&second), &*second.stdout, &*second.stderr), (0, &[][..], &[][..]));
    assert_eq!(bench.runs(), 1);
}

#[test]
fn of_output_over_the_limit_the_beginning_and_the_end_are_kept() {
    let bench = Bench::start();
    let script = "echo ran >> runs; head -c 3000000 /dev/zero; echo end";
    let first = bench.output("k", &["--max-output", "1000"], script);
    assert_eq!((code(&first), first.stdout.len()), (0, 3_000_004));
    let second = bench.output("k", &[], script);
    assert_eq!((code(&second), second.stdout.len()), (1, 0));
    assert!(text(&second.stderr).contains("--quiet-replay"), "{second:?}");
    assert_eq!(code(&bench.output("k", &["--quiet-replay"], script)), 0);
    let stored = bench.tenure(&["output", "test", "k"]);
    let kept = [vec![0; 996], b"end\n".to_vec()].concat();
    assert_eq!((code(&stored), &stored.stdout), (1, &kept));
    let note = text(&stored.stderr);
    assert!(note.starts_with("\ntenure: 2999004 bytes of output are missing here"), "{note}");
    assert_eq!(bench.runs(), 1);
    let largest = (1024 * 1024 - 5).to_string();
    let flags = ["--max-output", largest.as_str()];
    for _ in 0..2 {
        let whole = bench.output("large", &flags, "head -c 1048571 /dev/zero");
        assert_eq!((whole.stdout.len(), whole.stderr.len()), (1_048_571, 0));
    }
    let over = bench.output("over", &["--max-output", "1048572"], "echo ran");
    assert_eq!((code(&over), over.stdout.len()), (2, 0));
}

#[test]
fn two_at_once_run_it_once_and_who_does_not_wait_is_told_so() {
    let bench = Bench::start();
    let script = "echo ran >> runs; echo $$ > pid; until [ -e go ] || [ ! -e pid ]; do sleep 0.05; done; echo done";
    let start = || {
        let mut run = bench.run("k", &["--wait", "60s", "--lease", "2s"], script);
        Process::start(run.stdout(Stdio::piped()))
    };
    let mut both = [start(), start()];
    bench.number("pid");
    let hasty = bench.output("k", &[], script);
    assert_eq!(code(&hasty), 4);
    assert!(text(&hasty.stderr).contains("in progress"), "{hasty:?}");
    // The command runs longer than a lease, so heartbeats must extend the lease.
    let began = Instant::now();
    eventually("more than a lease passes", SOON, || {
        (began.elapsed() > Duration::from_secs(3)).then_some(())
    });
    File::create(bench.path("go")).unwrap();
    for run in &mut both {
        let mut out = String::new();
        run.0.stdout.take().unwrap().read_to_string(&mut out).unwrap();
        assert_eq!((run.ends_within(SOON).code(), out.as_str()), (Some(0), "done\n"));
    }
    assert_eq!(bench.runs(), 1);
}

#[test]
fn signals_are_passed_on_to_the_command() {
    let bench = Bench::start();
    for (signal, name, expected) in [
        (Signal::INT, "INT", 42),
        (Signal::TERM, "TERM", 42),
        (Signal::HUP, "HUP", 42),
        (Signal::QUIT, "QUIT", 42),
        (Signal::USR1, "USR1", 42),
        (Signal::USR2, "USR2", 42),
        (Signal::TERM, "HUP", 128 + 15),
    ] {
        let file = format!("pid-{name}-{expected}");
        let script = format!(
            "trap 'exit 42' {name}; echo $$ > {file}; while [ -e {file} ]; do sleep 0.05; done"
        );
        let mut run = Process::start(&mut bench.run("k", &[], &script));
        bench.number(&file);
        run.signal(signal);
        assert_eq!(run.ends_within(SOON).code(), Some(expected), "{name}");
        assert_eq!(bench.is_abandoned("k"), !name.starts_with("USR"), "{name}");
    }

    // A command that is stopped has to continue for that.
    let mut run = Process::start(&mut bench.run("k", &[], "echo $$ > stopped; kill -STOP $$"));
    let pid = bench.number("stopped");
    eventually("it stops", SOON, || process::is_stopped(pid).then_some(()));
    run.signal(Signal::TERM);
    assert_eq!(run.ends_within(SOON).code(), Some(128 + 15));

    // A signal that is ignored at the start stays ignored, as under nohup(1).
    let script = "echo $$ > pid; until [ -e go ] || [ ! -e pid ]; do sleep 0.05; done; echo done";
    let run = bench.run("nohup", &[], script);
    let mut nohup = behind(&["sh", "-c", "trap '' HUP; exec \"$@\"", "sh"], &run);
    let mut run = Process::start(nohup.stdout(Stdio::piped()));
    bench.number("pid");
    run.signal(Signal::HUP);
    File::create(bench.path("go")).unwrap();
    assert_eq!(run.ends_within(SOON).code(), Some(0));
}

#[test]
fn a_command_goes_on_over_the_kill_of_a_leader() {
    let mut bench = Bench::start();
    let script = "echo ran >> runs; echo $$ > pid; until [ -e go ] || [ ! -e pid ]; do sleep 0.05; done; echo done";
    let mut run = bench.run("k", &["--lease", "5s"], script);
    let mut run = Process::start(run.stdout(Stdio::piped()));
    bench.number("pid");
    let leader = bench.cluster.leader();
    bench.cluster.kill(leader);
    let next = bench.cluster.leader();
    assert_ne!(next, leader);
    let began = Instant::now();
    eventually("more than a lease passes", SOON, || {
        (began.elapsed() > Duration::from_secs(6)).then_some(())
    });
    File::create(bench.path("go")).unwrap();
    assert_eq!(run.ends_within(SOON).code(), Some(0));
    let replayed = bench.output("k", &[], script);
    assert_eq!((code(&replayed), text(&replayed.stdout)), (0, "done\n"));
    assert_eq!(bench.runs(), 1);
    bench.cluster.restart(leader);
    bench.cluster.wait_ready();
    bench.cluster.assert_sound();
}

/// All descendants of the command die, too: its children, those in their own session, and orphans.
#[test]
fn a_wrapper_that_is_killed_takes_its_command_along_and_costs_one_lease() {
    let bench = Bench::start();
    let lease = Duration::from_secs(2);
    let script = "act() { echo 'echo $$ > '$1'; while [ -e '$1' ]; do sleep 0.05; done'; }; \
                  sh -c \"$(act inner)\" & setsid sh -c \"$(act session)\" & \
                  (setsid sh -c \"$(act orphan)\" &); eval \"$(act pid)\"";
    let run = Process::start(&mut bench.run("k", &["--lease", "2s"], script));
    let pids = ["pid", "inner", "session", "orphan"].map(|name| bench.number(name));
    run.signal(Signal::KILL);
    let killed = Instant::now();
    pids.into_iter().for_each(until_dead);
    let next = bench.output("k", &["--wait", "30s"], "echo next");
    assert_eq!((code(&next), text(&next.stdout)), (0, "next\n"));
    assert!(killed.elapsed() < lease + Duration::from_secs(2), "{:?}", killed.elapsed());
}

#[test]
fn a_stop_is_passed_on_and_the_command_goes_on_with_its_wrapper() {
    let bench = Bench::start();
    // Without the subshell, dash uses vfork, and cannot stop while its child is stopped before the exec.
    let script = "echo $$ > pid; until [ -e go ] || [ ! -e pid ]; do (sleep 0.05); done; echo done";
    let mut run = bench.run("k", &[], script);
    let mut run = Process::start(run.stdout(Stdio::piped()));
    let pid = bench.number("pid");
    run.signal(Signal::TSTP);
    for stopped in [pid, run.0.id()] {
        eventually("both stop", SOON, || process::is_stopped(stopped).then_some(()));
    }
    run.signal(Signal::CONT);
    File::create(bench.path("go")).unwrap();
    assert_eq!(run.ends_within(SOON).code(), Some(0));
    assert_eq!(bench.output("k", &[], script).stdout, b"done\n");
}

/// Without heartbeats, the lease runs out. The command must be dead before the next one starts, and
/// `tenure run` must report this when it continues. It cannot notice SIGSTOP itself.
#[test]
fn a_wrapper_that_is_stopped_for_longer_than_its_lease_has_lost_its_command() {
    let bench = Bench::start();
    for (signal, key) in [(Signal::TSTP, "tstp"), (Signal::STOP, "stop")] {
        let script = format!("echo $$ > {key}; while [ -e {key} ]; do sleep 0.05; done");
        let mut run = bench.run(key, &["--lease", "4s", "--grace", "100ms"], &script);
        let mut run = Process::start(run.stderr(Stdio::piped()));
        let pid = bench.number(key);
        run.signal(signal);
        let next = format!("kill -0 {pid} 2> /dev/null || echo alone");
        let next = bench.output(key, &["--wait", "30s"], &next);
        assert_eq!((code(&next), text(&next.stdout)), (0, "alone\n"), "{key}");
        run.signal(Signal::CONT);
        assert_eq!(run.ends_within(SOON).code(), Some(11), "{key}");
        let mut stderr = String::new();
        run.0.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        assert!(
            stderr.starts_with("tenure: stopping sh: ") && stderr.lines().count() == 1,
            "{stderr}"
        );
    }
}

#[test]
fn a_stopped_wrapper_records_a_command_only_if_it_came_to_its_end() {
    let bench = Bench::start();
    let runs = [("whole", "", 0), ("cut", "sleep 30 &", 11)].map(|(key, rest, expected)| {
        let script = format!("echo $PPID > {key}; while [ -e {key} ]; do sleep 0.05; done; {rest}");
        let run = Process::start(&mut bench.run(key, &["--lease", "4s"], &script));
        let watcher = bench.number(key);
        run.signal(Signal::STOP);
        std::fs::remove_file(bench.path(key)).unwrap();
        (run, watcher, expected)
    });
    for (mut run, watcher, expected) in runs {
        until_dead(watcher);
        run.signal(Signal::CONT);
        assert_eq!(run.ends_within(SOON).code(), Some(expected));
    }
}

/// A holder whose action takes longer than its lease, while its wall clock jumps an hour and back.
const JUMPS: &str = "echo ran >> runs
    for clock in '3600 1000' '-3600 1000' '0 3000' ''; do echo $clock > clock; sleep 1.3; done";

/// A Python holder whose wall clock jumps an hour and back.
const JUMPS_IN_PYTHON: &str = "import os, tenure
client = tenure.Client(os.environ['TENURE_ENDPOINTS'])
client.once('test', 'python', lambda: os.system(os.environ['JUMPS']), lease=4)";

#[test]
fn a_wall_clock_that_jumps_costs_no_holder_its_lease() {
    let bench = Bench::start();
    let client = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/python/src");
    let mut python = Command::new("python3");
    python.args(["-c", JUMPS_IN_PYTHON]).env("PYTHONPATH", client).env("JUMPS", JUMPS);
    python.current_dir(bench.directory.path()).env("TENURE_ENDPOINTS", bench.endpoints());
    let holders = [bench.run("run", &["--lease", "4s"], JUMPS), python];
    for (holder, key) in holders.into_iter().zip(["run", "python"]) {
        std::fs::write(bench.path("clock"), "").unwrap();
        std::fs::write(bench.path("runs"), "").unwrap();
        let mut holder = holder;
        holder.env("LD_PRELOAD", preload()).env("CLOCK_FAULTS_CONTROL", bench.path("clock"));
        let mut holder = Process::start(&mut holder);
        eventually("the action runs", SOON, || (bench.runs() == 1).then_some(()));
        // It is granted as soon as the lease ends.
        let next = bench.output(key, &["--wait", "30s"], "echo ran >> runs");
        assert!(holder.0.wait().unwrap().success(), "{key}");
        assert!(next.status.success() || key == "python", "{next:?}");
        assert_eq!(bench.runs(), 1, "{key}");
    }
}

/// The command and its child ignore SIGTERM. Both must be dead before the lease ends, which is at
/// least one lease after the nodes were stopped.
#[test]
fn a_command_whose_cluster_is_silent_is_stopped_before_its_lease_ends() {
    let mut bench = Bench::start();
    let lease = Duration::from_secs(4);
    let script = "trap '' TERM; sh -c 'echo $$ > inner; while [ -e inner ]; do sleep 0.05; done' & \
                  echo $TENURE_TOKEN > token; echo $$ > pid; wait; while [ -e pid ]; do sleep 0.05; done";
    let mut run = bench.run("k", &["--lease", "4s", "--grace", "300ms"], script);
    let mut run = Process::start(run.stderr(Stdio::piped()));
    let (pid, inner) = (bench.number("pid"), bench.number("inner"));
    let first = bench.number("token");
    // Waits for heartbeats, so that the test does not measure the acquire's own lease.
    let began = Instant::now();
    eventually("more than a lease passes", SOON, || (began.elapsed() > lease).then_some(()));
    assert!(lives(pid) && lives(inner));
    let paused = Instant::now();
    for id in 1..=3 {
        bench.cluster.pause(id);
    }
    until_dead(pid);
    until_dead(inner);
    let stopped = paused.elapsed();
    assert!(stopped < lease, "only after {stopped:?}");
    assert_eq!(run.ends_within(SOON).code(), Some(11));
    let mut stderr = String::new();
    run.0.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
    assert!(stderr.contains("tenure: stopping sh: "), "{stderr}");
    for id in 1..=3 {
        bench.cluster.resume(id);
    }
    bench.cluster.wait_ready();
    let next = bench.output("k", &["--wait", "30s"], "echo $TENURE_TOKEN");
    assert_eq!(code(&next), 0);
    assert!(text(&next.stdout).trim_end().parse::<u32>().unwrap() > first);
}

/// Lets a command end while all nodes are stopped. Returns when `tenure run` has reported that it
/// tries again to record the result.
fn ends_without_cluster(bench: &mut Bench, key: &str, flags: &[&str]) -> Process {
    let script = format!(
        "echo ran >> runs; echo $$ > {key}; until [ -e go-{key} ] || [ ! -e {key} ]; do sleep 0.05; done; \
         echo done"
    );
    let stderr = File::create(bench.path("stderr")).unwrap();
    let mut run =
        bench.run(key, &[&["--lease", "60s", "--deadline", "1s"], flags].concat(), &script);
    let run = Process::start(run.stdout(Stdio::piped()).stderr(stderr));
    bench.number(key);
    for id in 1..=3 {
        bench.cluster.pause(id);
    }
    File::create(bench.path(&format!("go-{key}"))).unwrap();
    eventually("it says that it tries again", SOON, || {
        let stderr = std::fs::read_to_string(bench.path("stderr")).ok()?;
        stderr.contains("exited with 0, but storing the result failed; trying again").then_some(())
    });
    run
}

#[test]
fn a_result_is_recorded_once_the_cluster_is_back_or_the_exit_code_says_that_it_is_not() {
    let mut bench = Bench::start();
    for (key, limit) in [("back", "5m"), ("signalled", "5m"), ("late", "2s")] {
        let mut run = ends_without_cluster(&mut bench, key, &["--record-for", limit]);
        let is_ended = key != "back";
        if key == "signalled" {
            run.signal(Signal::USR1);
            run.signal(Signal::TERM);
            run.signal(Signal::INT);
        }
        if is_ended {
            assert_eq!(run.ends_within(SOON).code(), Some(9));
        }
        for id in 1..=3 {
            bench.cluster.resume(id);
        }
        // An election may follow the pause, and the next run has a deadline of a second.
        eventually("a leader serves", SOON, || {
            bench.tenure(&["cluster", "health", "--strict"]).status.success().then_some(())
        });
        bench.cluster.wait_ready();
        if !is_ended {
            assert_eq!(run.ends_within(SOON).code(), Some(0));
            assert_eq!(bench.output(key, &[], "echo ran >> runs").stdout, b"done\n");
        }
        let mut out = String::new();
        run.0.stdout.take().unwrap().read_to_string(&mut out).unwrap();
        assert_eq!(out, "done\n");
        let stderr = std::fs::read_to_string(bench.path("stderr")).unwrap();
        let says_so = stderr.contains("exited with 0, but the result is not recorded");
        assert_eq!(
            (says_so, stderr.lines().count()),
            (is_ended, 1 + usize::from(is_ended)),
            "{stderr}"
        );
    }
    assert_eq!(bench.runs(), 3);
    bench.cluster.assert_sound();
}

#[test]
fn a_signal_after_the_end_of_the_command_does_not_cost_its_result() {
    let mut bench = Bench::start();
    let mut run = ends_without_cluster(&mut bench, "k", &[]);
    run.signal(Signal::TERM);
    for id in 1..=3 {
        bench.cluster.resume(id);
    }
    assert_eq!(run.ends_within(SOON).code(), Some(0));
    assert_eq!(bench.output("k", &[], "echo again").stdout, b"done\n");
}

#[test]
fn what_is_no_run_or_no_request_is_told_apart() {
    let bench = Bench::start();
    let tenure = |arguments: &[&str]| bench.tenure(arguments);
    let complete = |key: &str, flags: &[&str]| {
        let acquired = tenure(&["acquire", "test", key, "-o", "json"]);
        let acquired: serde_json::Value = serde_json::from_slice(&acquired.stdout).unwrap();
        let token = acquired["token"].to_string();
        let completed = tenure(&[&["complete", "test", key, "--token", &token], flags].concat());
        assert_eq!(code(&completed), 0);
    };
    complete("settled", &[]);
    for done in [
        bench.output("settled", &[], "echo ran >> runs"),
        tenure(&["output", "test", "settled"]),
        tenure(&["output", "test", "settled", "--exit-code"]),
    ] {
        assert_eq!((code(&done), done.stdout.len(), done.stderr.len()), (0, 0, 0), "{done:?}");
    }
    complete("marked", &["--text", "", "--type", "application/vnd.tenure.no-result"]);
    for marked in
        [bench.output("marked", &[], "echo ran >> runs"), tenure(&["output", "test", "marked"])]
    {
        assert!(code(&marked) == 1 && text(&marked.stderr).contains("not kept"), "{marked:?}");
    }
    complete("foreign", &["--text", "x"]);
    let foreign = bench.output("foreign", &[], "echo ran >> runs");
    assert_eq!((code(&foreign), foreign.stdout.len()), (1, 0));
    assert!(text(&foreign.stderr).contains("not by `tenure run`"));
    assert_eq!(tenure(&["output", "test", "foreign"]).stdout, b"x");
    assert_eq!(code(&tenure(&["output", "test", "foreign", "--exit-code"])), 1);

    let print = |digit: &str| digit.repeat(16);
    let first = bench.output("print", &["--fingerprint", &print("a")], "echo first");
    assert_eq!(code(&first), 0);
    let other = bench.output("print", &["--fingerprint", &print("b")], "echo ran >> runs");
    assert_eq!(code(&other), 6);
    for (key, flags) in [
        (" ", &[][..]),
        ("k", &["--lease", "1ms"]),
        ("k", &["--lease", "10s", "--grace", "5s"]),
        ("k", &["--fingerprint", "xyz"]),
        ("k", &["--on-failure", "ignore"]),
        ("k", &["--record-for", "0s"]),
    ] {
        assert_eq!(code(&bench.output(key, flags, "echo ran >> runs")), 2, "{flags:?}");
    }
    assert_eq!(code(&tenure(&["run", "--scope", "test", "--key", "k"])), 2);
    let nowhere = bench.run("k", &["--deadline", "300ms", "--endpoints", "127.0.0.1:1"], "echo");
    let mut nowhere = nowhere;
    assert_eq!(code(&nowhere.output().unwrap()), 8);
    assert!(!Path::new(&bench.path("runs")).exists(), "nothing was run");
}

#[test]
fn a_command_whose_watcher_is_killed_keeps_its_record() {
    let bench = Bench::start();
    assert_eq!(code(&bench.output("k", &[], "kill -9 $PPID; sleep 30")), 128 + 9);
    assert_eq!(code(&bench.output("k", &[], "exit 0")), 4, "its lease has to run out");
}

#[test]
fn a_lock_lets_each_caller_run_and_never_two_at_once() {
    let bench = Bench::start();
    let script = "mkdir inside && echo $$ > pid && echo ran >> runs && \
                  while [ -d inside ] && [ ! -e go ]; do sleep 0.01; done && rmdir inside";
    let callers = [(); 3].map(|()| bench.run("k", &["--lock-only"], script).spawn().unwrap());
    bench.number("pid");
    assert_eq!(code(&bench.output("k", &["--lock-only", "-n"], script)), 4);
    File::create(bench.path("go")).unwrap();
    assert_eq!(callers.map(|mut caller| caller.wait().unwrap().code()), [Some(0); 3]);
    assert_eq!(bench.runs(), 3);
}

#[test]
fn a_lock_says_that_it_waits_for_the_cluster() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let (endpoint, log) =
        (silent.local_addr().unwrap().to_string(), tempfile::NamedTempFile::new().unwrap());
    let mut run =
        tenure(&["run", "--scope=s", "--key=k", "--lock-only", "--wait=1m", "--deadline=10ms"]);
    run.args(["--endpoints", &endpoint, "--", "true"]).stderr(log.reopen().unwrap());
    let mut waiter = run.spawn().unwrap();
    eventually("it warns", SOON, || {
        let said = std::fs::read_to_string(log.path()).ok()?;
        (said.contains("still waiting for the lock") && said.contains(&endpoint)).then_some(())
    });
    assert_eq!(waiter.try_wait().unwrap(), None);
    waiter.kill().unwrap();
    waiter.wait().unwrap();
}

#[test]
fn a_timeout_ends_all_descendants_and_is_a_failure() {
    let bench = Bench::start();
    let script = "trap 'exit 0' TERM; setsid sleep 60 >&- 2>&- & echo $! > pid; wait";
    assert_eq!(code(&bench.output("k", &["--timeout", "2s"], script)), 124);
    assert!(!lives(bench.number("pid")));
    let flags = ["--timeout", "1ms", "--grace", "100ms", "--on-failure", "record"];
    assert!(bench.is_abandoned("k"));
    assert_eq!(code(&bench.output("l", &flags, "sleep 60")), 124);
    assert_eq!(code(&bench.output("l", &[], "true")), 124, "it was recorded");
}

#[test]
fn the_command_gets_its_period_its_input_and_its_variables() {
    let bench = Bench::start();
    std::fs::write(bench.path("env"), "# note\r\n\r\nA=b = c\r\nTENURE_KEY=mine\r\n").unwrap();
    std::fs::write(bench.path("in"), "input ").unwrap();
    let flags = ["--every", "24h", "--time-zone", "UTC", "--env-file", "env", "--stdin", "in"];
    let output = bench.output("k", &flags, "cat; echo $A $TENURE_KEY");
    let stdout = text(&output.stdout);
    assert!(
        stdout.starts_with("input b = c k@2") && stdout.ends_with("T00:00:00Z\n"),
        "{output:?}"
    );
    assert_eq!(code(&bench.output("", &["--every=1h"], "true")), 2);
    for wrong in [&["--env-file", "in"][..], &["--stdin", "none"], &["--every=1h", "--ttl=1m"]] {
        assert_eq!(code(&bench.output("k", wrong, "true")), 2, "{wrong:?}");
    }
}

#[test]
fn a_day_is_that_of_its_time_zone() {
    let bench = Bench::start();
    // They are 25 hours apart, so they never have the same date.
    let [west, east] = ["Pacific/Pago_Pago", "Pacific/Kiritimati"].map(|zone| {
        bench.output("k", &["--every=day", "--time-zone", zone], "echo $TENURE_KEY").stdout
    });
    assert!(west < east && west.len() == "k@2027-03-29\n".len(), "{}", text(&west));
    for wrong in [
        &["--time-zone=UTC"][..],
        &["--every=24h", "--time-zone=Europe/London"],
        &["--every=1h", "--time-zone=Europe/London"],
        &["--every=day", "--time-zone=London"],
        &["--every=day", "--ttl=24h"],
        &["--every=daily"],
    ] {
        assert_eq!(code(&bench.output("k", wrong, "true")), 2, "{wrong:?}");
    }
}

#[test]
fn only_the_caller_that_has_run_the_command_notifies() {
    let (bench, server) = (Bench::start(), std::net::TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("http://{}/ping", server.local_addr().unwrap());
    // The server never answers. That must not change the exit code.
    for _ in 0..2 {
        assert_eq!(code(&bench.output("k", &["--notify-url", &url], "true")), 0);
    }
    server.set_nonblocking(true).unwrap();
    let posted = std::io::read_to_string(server.accept().unwrap().0).unwrap();
    assert!(posted.starts_with("POST /ping ") && posted.contains(r#""exit_code":0"#), "{posted}");
    assert!(server.accept().is_err());
}

#[test]
fn a_success_is_recorded_although_its_output_ends_after_the_timeout() {
    let bench = Bench::start();
    let output = bench.output("k", &["--timeout", "3s"], "(sleep 4; echo late) &");
    assert_eq!((code(&output), &output.stdout[..]), (0, &b"late\n"[..]));
}

#[test]
fn a_command_whose_name_is_not_utf_8_dies_with_its_wrapper() {
    let bench = Bench::start();
    let script =
        "printf '\\320' > /proc/$$/comm; echo $$ > pid; while [ -e pid ]; do sleep 0.05; done";
    let run = Process::start(&mut bench.run("k", &[], script));
    let pid = bench.number("pid");
    run.signal(Signal::KILL);
    until_dead(pid);
}

#[test]
fn a_timeout_ends_a_command_whose_errors_nobody_reads() {
    let bench = Bench::start();
    let flags = ["--timeout", "2s", "--lease", "120s", "--grace", "100ms"];
    let mut run = bench.run("k", &flags, "echo $$ > pid; exec yes >&2");
    let _run = Process::start(run.stderr(Stdio::piped()));
    until_dead(bench.number("pid"));
}

#[test]
fn a_success_is_recorded_although_its_output_is_read_after_the_lease() {
    let bench = Bench::start();
    // This is more than one pipe holds, and less than two.
    let script = "head -c 100000 /dev/zero; echo $PPID > watcher";
    let mut run = bench.run("k", &["--lease", "4s"], script);
    let mut run = Process::start(run.stdout(Stdio::piped()).stderr(Stdio::piped()));
    let watcher = bench.number("watcher");
    run.signal(Signal::STOP);
    until_dead(watcher);
    run.signal(Signal::CONT);
    // Its first message shows that it has noticed the loss.
    run.0.stderr.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    std::io::copy(run.0.stdout.as_mut().unwrap(), &mut std::io::sink()).unwrap();
    assert_eq!(run.ends_within(SOON).code(), Some(0));
    assert_eq!(bench.output("k", &[], "true").stdout.len(), 100_000);
}

#[test]
fn a_run_whose_output_exceeds_the_maximum_result_size_warns_and_is_not_repeated() {
    let cluster = Cluster::with(1, &[("TENURE_MAX_RESULT_SIZE", "test*=4KiB")]);
    let bench = Bench { cluster, directory: tempfile::tempdir().unwrap() };
    let script = "echo ran >> runs; head -c 5000 /dev/zero";
    let [first, second] = [(); 2].map(|()| bench.output("k", &[], script));
    assert_eq!((code(&first), first.stdout.len()), (0, 5000));
    assert!(text(&first.stderr).contains("--max-output"), "{}", text(&first.stderr));
    assert!(text(&second.stderr).contains("the limit of its scope is 4096"), "{second:?}");
    assert_eq!((code(&second), bench.runs()), (1, 1));
}

#[test]
fn a_period_of_whole_days_needs_utc() {
    let bench = Bench::start();
    for (zone, flags, expected) in [
        ("Europe/London", &["--every=24h"][..], 2),
        ("Asia/Tokyo", &["--every=1d"], 2),
        ("UTC", &["--every=1d"], 0),
        ("Europe/London", &["--every=1d", "--time-zone=UTC"], 0),
        ("Europe/London", &["--every=1h"], 0),
    ] {
        let output = bench.run("k", flags, "true").env("TZ", zone).output().unwrap();
        assert_eq!(code(&output), expected, "{zone} {flags:?}: {output:?}");
    }
}

#[test]
fn a_placeholder_is_a_key_only_for_a_lock() {
    let bench = Bench::start();
    for (flags, expected) in [(&[][..], 2), (&["--every=day"], 2), (&["--lock-only"], 0)] {
        assert_eq!(code(&bench.output("null", flags, "true")), expected, "{flags:?}");
    }
}

#[test]
fn a_failure_is_abandoned_if_the_command_checks_first() {
    let bench = Bench::start();
    let checks = "[ -n \"$TENURE_TOOK_OVER\" ]";
    std::fs::write(bench.path("checks"), checks).unwrap();
    std::fs::write(bench.path("plain"), "false").unwrap();
    for (key, flags, command, is_abandoned) in [
        ("inline", &[][..], &["sh", "-c", checks][..], true),
        ("script", &[], &["sh", "checks"], true),
        ("nested", &[], &["sh", "-c", "sh ./checks||exit 1"], true),
        ("plain", &[], &["sh", "plain"], false),
        ("chosen", &["--on-failure=release"], &["sh", "checks"], false),
    ] {
        assert_eq!(code(&bench.run_command(key, flags, command).output().unwrap()), 1);
        assert_eq!(bench.is_abandoned(key), is_abandoned, "{key}");
    }
}

#[test]
fn a_parent_may_ignore_the_end_of_its_children() {
    let bench = Bench::start();
    let run = |key, script| {
        let ignores = ["bash", "-c", "trap '' CHLD; exec \"$@\"", "bash"];
        behind(&ignores, &bench.run(key, &[], script)).output().unwrap()
    };
    let failed = run("k", "exit 5");
    assert_eq!((code(&failed), text(&failed.stderr)), (5, ""));
    assert_eq!(code(&run("k", "true")), 0);
}
