//! `tenure run` at a terminal: an interactive shell on a pseudo-terminal, and keys typed into it.

use std::io::Write as _;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tenure_jepsen::eventually;
use tenure_jepsen::process::{self, Process};

use super::{Bench, SOON, code, lives, until_dead};

const CTRL_C: &str = "\x03";
const CTRL_Z: &str = "\x1a";
/// Says that it has begun, reads a number from the terminal, and writes it to the file `got`.
const READS: &str = "echo $$ > pid; read x < /dev/tty; echo $x > got";

/// When it is dropped, the terminal hangs up, which ends all that runs on it.
struct Terminal<'a> {
    bench: &'a Bench,
    script: Process,
}

impl<'a> Terminal<'a> {
    /// `$RUN KEY` is `tenure run`.
    fn start(bench: &'a Bench, program: &str) -> Self {
        let run = format!("{} run --scope test --key", process::binary().display());
        let mut script = Command::new("script");
        script.args(["-qec", &format!("exec {program}"), "/dev/null"]).env_clear();
        script.env("PATH", "/usr/bin:/bin").env("SHELL", "/bin/sh").env("RUN", run);
        script.env("TENURE_ENDPOINTS", bench.endpoints()).current_dir(bench.directory.path());
        Self { bench, script: Process::start(script.stdin(Stdio::piped()).stdout(Stdio::null())) }
    }

    fn with_shell(bench: &'a Bench) -> Self {
        Self::start(bench, "bash --norc --noediting +o history -i")
    }

    fn press(&mut self, keys: &str) {
        self.script.0.stdin.as_mut().unwrap().write_all(keys.as_bytes()).unwrap();
    }

    /// The number in a file, which is then removed.
    fn take(&self, name: &str) -> u32 {
        let number = self.bench.number(name);
        std::fs::remove_file(self.bench.path(name)).unwrap();
        number
    }

    /// Types a line. Returns the process id of its command, when that has begun.
    fn begin(&mut self, line: &str) -> u32 {
        self.press(&format!("{line}\n"));
        self.take("pid")
    }

    /// The exit code of the last line. No command may read from the terminal any more.
    fn status(&mut self) -> u32 {
        self.press("echo $? > status\n");
        self.take("status")
    }
}

/// The process of `tenure run`: the parent of the watcher.
fn wrapper_of(command: u32) -> u32 {
    process::parent(process::parent(command).unwrap()).unwrap()
}

fn send(pid: u32, signal: Signal) {
    kill_process(Pid::from_raw(pid.try_into().unwrap()).unwrap(), signal).unwrap();
}

fn until_stopped(pid: u32) {
    eventually("it stops", SOON, || process::is_stopped(pid).then_some(()));
}

#[test]
fn a_command_and_the_rest_of_its_pipeline_read_from_the_terminal() {
    let bench = Bench::start();
    let mut terminal = Terminal::with_shell(&bench);
    let waits = "echo; until [ -e seen ]; do sleep 0.01; done";
    for line in [
        format!("$RUN tty -- sh -c '{READS}'"),
        "$RUN stdin -- sh -c 'echo $$ > pid; read x; echo $x > got'".to_owned(),
        format!("$RUN password -- sh -c 'stty -echo < /dev/tty; {READS}; stty echo < /dev/tty'"),
        format!("$RUN pager -- sh -c '{waits}' | sh -c 'read x; {READS}; touch seen'"),
    ] {
        terminal.begin(&line);
        terminal.press("42\n");
        assert_eq!((terminal.take("got"), terminal.status()), (42, 0), "{line}");
    }
}

#[test]
fn ctrl_c_reaches_the_command_once_and_ends_the_script_around_it() {
    let bench = Bench::start();
    let mut terminal = Terminal::with_shell(&bench);
    let pid = terminal.begin(&format!("bash -c '\"$@\"; touch next' - $RUN k -- sh -c '{READS}'"));
    terminal.press(CTRL_C);
    until_dead(pid);
    assert_eq!(terminal.status(), 130);
    assert!(!bench.path("next").exists() && bench.is_abandoned("k"));

    // While the wrapper is stopped, the command handles the key. USR1 is passed on after it.
    let counts = "n=0; trap \"n=\\$((n + 1)); echo 1 > handled\" INT; trap \"echo \\$n > got; exit 1\" USR1; \
                  echo $$ > pid; while :; do sleep 0.01 & wait; done";
    let pid = terminal.begin(&format!("bash -c '\"$@\"; exit' - $RUN k -- sh -c '{counts}'"));
    let wrapper = wrapper_of(pid);
    send(wrapper, Signal::STOP);
    until_stopped(wrapper);
    terminal.press(CTRL_C);
    terminal.take("handled");
    send(wrapper, Signal::CONT);
    send(wrapper, Signal::USR1);
    assert_eq!((terminal.take("got"), terminal.status()), (1, 1));
    assert!(bench.is_abandoned("k"));
}

#[test]
fn signals_and_timeouts_reach_the_command_and_nobody_else_in_its_group() {
    let bench = Bench::start();
    let mut terminal = Terminal::with_shell(&bench);
    let inner = format!("sh -c '\"$@\"; exit' - sh -c '{READS}'");
    let beside = "(cat; echo 7 > beside)";
    for (signal, expected) in [(Signal::TERM, 143), (Signal::INT, 130)] {
        let pid = terminal.begin(&format!("set -o pipefail; $RUN k -- {inner} | {beside}"));
        send(wrapper_of(process::parent(pid).unwrap()), signal);
        assert_eq!((terminal.take("beside"), terminal.status()), (7, expected));
        assert!(!lives(pid) && bench.is_abandoned("k"));
    }
    // The shell leaves a child to the wrapper, which is none of the command's.
    let line = format!("(exec > >{beside}; exec $RUN k --timeout 2s -- {inner})");
    let pid = terminal.begin(&line);
    assert_eq!((terminal.take("beside"), terminal.status()), (7, 124));
    assert!(!lives(pid) && bench.is_abandoned("k"));

    let pid = terminal.begin(&format!("$RUN watcher -- {inner}"));
    process::kill(process::parent(process::parent(pid).unwrap()).unwrap());
    until_dead(pid);
    assert_eq!(terminal.status(), 137);
    assert_eq!(code(&bench.output("watcher", &[], "true")), 4, "its lease has to run out");
}

#[test]
fn a_job_that_is_stopped_goes_on_in_the_foreground_unless_its_lease_has_ended() {
    let bench = Bench::start();
    let mut terminal = Terminal::with_shell(&bench);
    for (key, end) in [("typed", ""), ("background", "&")] {
        let pid = terminal.begin(&format!("$RUN {key} -- sh -c '{READS}' {end}"));
        if end.is_empty() {
            terminal.press(CTRL_Z);
        }
        [pid, wrapper_of(pid)].into_iter().for_each(until_stopped);
        terminal.press("wait; fg\n");
        eventually("it continues", SOON, || (!process::is_stopped(pid)).then_some(()));
        terminal.press("42\n");
        assert_eq!((terminal.take("got"), terminal.status()), (42, 0), "{key}");
    }

    let pid = terminal.begin(&format!("$RUN long --lease 3s -- sh -c '{READS}'"));
    terminal.press(CTRL_Z);
    let next = format!("kill -0 {pid} 2> /dev/null || echo alone");
    assert_eq!(bench.output("long", &["--wait", "30s"], &next).stdout, b"alone\n");
    terminal.press("fg\n");
    assert_eq!(terminal.status(), 11);
}

/// As under `ssh -t` and `docker run -it`. Nobody could continue a job that Ctrl-Z has stopped.
#[test]
fn without_a_shell_ctrl_z_does_nothing_and_a_hangup_is_passed_on() {
    let bench = Bench::start();
    let mut terminal =
        Terminal::start(&bench, &format!("$RUN k -- sh -c '{READS}; exec sleep 60'"));
    let pid = terminal.take("pid");
    let (watcher, wrapper) = (process::parent(pid).unwrap(), wrapper_of(pid));
    let stat = |pid: u32| std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    eventually("the watcher has a session", SOON, || {
        stat(watcher).contains(&format!(" {watcher} {watcher} ")).then_some(())
    });
    terminal.press(&format!("{CTRL_Z}42\n"));
    assert_eq!(terminal.take("got"), 42);
    drop(terminal);
    [pid, wrapper].into_iter().for_each(until_dead);
    assert!(bench.is_abandoned("k"));
}

#[test]
fn an_output_that_was_cut_is_replayed_to_a_terminal() {
    let bench = Bench::start();
    assert_eq!(code(&bench.output("k", &["--max-output=4"], "echo too long")), 0);
    let mut terminal = Terminal::with_shell(&bench);
    terminal.press("$RUN k -- true\n");
    assert_eq!(terminal.status(), 0);
}
