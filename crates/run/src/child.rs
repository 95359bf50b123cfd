//! The running command. Its output is passed on as it comes, and recorded.

use std::ffi::OsString;
use std::io::{self, PipeReader, Read};
use std::process::Child as Process;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, getpid, kill_process};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::exec;
use crate::group::{Group, descendants_of, name_if_holding};
use crate::launch::{self, Launched, NotStarted, Program};
use crate::recording::{Recording, Stream, write_all};
use crate::signals::Received;
use crate::sink::Sink;
use crate::watcher::{HAS_KILLED, Watcher};

/// Size of one read from an output, in bytes.
const CHUNK: usize = 64 * 1024;
/// A command has ended when these parts have: the process and its two outputs.
const PARTS: usize = 3;
/// How long to wait until killed processes have ended.
const KILLED_WITHIN: Duration = Duration::from_secs(1);
/// How long to wait for the watcher, which searches all processes. After that, the lease is kept.
const WATCHER_ENDS_WITHIN: Duration = Duration::from_secs(10);
/// How often this is checked.
const LOOK: Duration = Duration::from_millis(1);

/// A running command. It has ended when its process has exited and no process holds its outputs
/// open.
#[derive(Debug)]
pub struct Child {
    command: Vec<OsString>,
    watcher: Arc<Watcher>,
    /// The process of the watcher. It is reaped last, when no more signals are sent to the group.
    /// Until then, the group's number cannot be given to other processes.
    process: Process,
    group: Group,
    /// Whether [`Child::suspend`] has stopped the command.
    is_suspended: bool,
    was_interrupted: bool,
    outputs: [Arc<PipeReader>; 2],
    kept: Arc<Mutex<Kept>>,
    /// How many parts of the command have ended.
    ended: watch::Receiver<usize>,
}

/// How a command has ended.
#[derive(Debug)]
pub struct Finished {
    /// The exit code: 128 + n if signal n has ended the command. `None` if the command was killed
    /// by its watcher or together with it.
    pub code: Option<u8>,
    /// Whether the command was told to end. It may have handled that, and exited with any code.
    pub(crate) was_interrupted: bool,
    /// Whether the watcher has ended in order. If not, processes that it had to kill may still run.
    pub(crate) has_stopped: bool,
    /// Why a part of the output has not arrived.
    pub(crate) unwritten: Option<io::Error>,
    pub(crate) recording: Recording,
}

#[derive(Debug)]
struct Kept {
    recording: Recording,
    /// `None` while the command runs, and also if it was killed by its watcher or together with it.
    code: Option<u8>,
    /// The error that was reported if the command could not be started.
    failure: Option<Vec<u8>>,
    unwritten: Option<io::Error>,
}

impl Child {
    /// Starts the command. It is killed after `allowed`, unless `allow` gives it more time.
    pub fn start(
        program: &Program,
        allowed: Duration,
        recording: Recording,
    ) -> Result<Self, NotStarted> {
        let (out, err) = (Sink::new(io::stdout()), Sink::new(io::stderr()));
        Self::start_into(program, allowed, recording, out, err)
    }

    /// As [`Child::start`], but passes the command's outputs on to `out` and `err`.
    pub fn start_into(
        program: &Program,
        allowed: Duration,
        recording: Recording,
        out: impl io::Write + Send + 'static,
        err: impl io::Write + Send + 'static,
    ) -> Result<Self, NotStarted> {
        let Launched { process, group, watcher, stdout, stderr, mark } =
            launch::launch(program, allowed)?;
        let kept =
            Arc::new(Mutex::new(Kept { recording, code: None, failure: None, unwritten: None }));
        let (ends, ended) = watch::channel(0);
        let watcher = Arc::new(watcher);
        let (stdout, stderr) = (Arc::new(stdout), Arc::new(stderr));
        let outputs = [Arc::clone(&stdout), Arc::clone(&stderr)];

        let (keep, awaited, rest) = (Arc::clone(&kept), Arc::clone(&watcher), group.clone());
        part(&ends, move || {
            let code = awaited.code();
            keep.lock().code = code;
            if code.is_none() {
                // If the watcher itself was killed, the rest of the group may still run.
                rest.signal(Signal::KILL);
            }
        });
        let keep = Arc::clone(&kept);
        part(&ends, move || {
            relay(&*stdout, out, &keep, |kept, chunk| {
                kept.recording.push(Stream::Out, chunk);
                true
            });
        });
        let keep = Arc::clone(&kept);
        part(&ends, move || {
            relay(&*stderr, err, &keep, |kept, chunk| {
                if let Some(report) = exec::failure(&mark, chunk) {
                    kept.failure = Some(report.to_vec());
                    return false;
                }
                kept.recording.push(Stream::Err, chunk);
                true
            });
        });
        let command = program.command.clone();
        Ok(Self {
            command,
            watcher,
            process,
            group,
            is_suspended: false,
            was_interrupted: false,
            outputs,
            kept,
            ended,
        })
    }

    /// Waits until the command has ended. May be called again.
    pub async fn ended(&mut self) {
        let _ = self.ended.wait_for(|ended| *ended == PARTS).await;
    }

    /// Whether the first process of the command has exited with 0.
    pub fn has_succeeded(&self) -> bool {
        self.exit_code() == Some(0)
    }

    /// The exit code of the command's first process. `None` while it runs, or if its watcher has
    /// killed it.
    pub fn exit_code(&self) -> Option<u8> {
        self.kept.lock().code
    }

    /// The processes of the command, including those that have exited and are not reaped yet.
    pub fn processes(&self) -> Vec<Pid> {
        descendants_of(Pid::from_child(&self.process))
    }

    /// Whether no process holds the outputs open. Their last bytes may still wait for a reader.
    pub(crate) fn has_closed_outputs(&self) -> bool {
        let mut pipes = self.outputs.each_ref().map(|pipe| PollFd::new(pipe, PollFlags::empty()));
        poll(&mut pipes, Some(&Timespec::default())).is_ok()
            && pipes.iter().all(|pipe| pipe.revents().contains(PollFlags::HUP))
    }

    /// Names the processes that hold the outputs open after the first process has exited.
    pub(crate) fn stragglers(&self) -> Option<String> {
        if self.exit_code().is_none() || self.has_closed_outputs() {
            return None;
        }
        let name = |id| self.outputs.iter().find_map(|pipe| name_if_holding(id, pipe));
        let names: Vec<_> = self.processes().into_iter().filter_map(name).collect();
        Some(if names.is_empty() { "another process".to_owned() } else { names.join(", ") })
    }

    /// Sends a signal to the command, and to its descendants in its process group.
    pub(crate) fn signal(&self, signal: Signal) {
        self.group.signal(signal);
    }

    /// Passes on a signal to this process, unless the terminal has sent it to the command, too.
    pub(crate) fn pass_on(&mut self, received: Received) {
        self.was_interrupted |= received.is_end();
        if !(received.is_typed && matches!(self.group, Group::Shared { .. })) {
            self.signal(received.signal);
        }
        if received.is_end() {
            // A stopped process handles signals only when it continues.
            self.resume();
        }
    }

    fn wake_watcher(&self) {
        let _ = kill_process(Pid::from_child(&self.process), Signal::CONT);
    }

    /// Allows the command to run for `left` from now on. The watcher keeps to this limit even if
    /// this process is stopped or too slow.
    pub(crate) fn allow(&self, left: Duration) {
        // This fails if there is no memory. Then the last limit stays.
        let _ = self.watcher.allow(left);
    }

    /// Stops the command. The watcher keeps running.
    pub fn pause(&mut self) {
        self.is_suspended = true;
        self.signal(Signal::STOP);
        self.wake_watcher();
    }

    /// Stops the command and then this process, as a shell expects from a job.
    pub(crate) fn suspend(&mut self) {
        self.pause();
        let _ = kill_process(getpid(), Signal::STOP);
    }

    /// Lets the command continue.
    pub fn resume(&mut self) {
        self.is_suspended = false;
        self.signal(Signal::CONT);
    }

    /// Ends the command and all its descendants. The command has time to end by itself (`grace`),
    /// unless it is suspended, because it must not continue.
    pub async fn stop(&mut self, grace: Duration) {
        if !self.is_suspended {
            self.signal(Signal::TERM);
            // A stopped process handles signals only when it continues.
            self.signal(Signal::CONT);
            let _ = timeout(grace, self.ended()).await;
        }
        self.watcher.end();
        let _ = timeout(KILLED_WITHIN, self.ended()).await;
        self.leave().await;
    }

    /// Kills the command and all its descendants at once, and blocks until they have ended.
    pub fn kill(&mut self) {
        // The watcher kills parents first. Their children must not notice that and react.
        self.pause();
        self.watcher.end();
        let deadline = Instant::now() + WATCHER_ENDS_WITHIN;
        while matches!(self.process.try_wait(), Ok(None)) && Instant::now() < deadline {
            std::thread::sleep(LOOK);
        }
    }

    /// Stops the command, which then counts as ended with `code`.
    pub(crate) async fn cut_off(mut self, grace: Duration, code: u8) -> Finished {
        self.was_interrupted = true;
        self.stop(grace).await;
        self.finished(Some(code))
    }

    fn finished(mut self, code: Option<u8>) -> Finished {
        let recording = std::mem::replace(&mut self.kept.lock().recording, Recording::new(0));
        let has_stopped = self.watcher_code().is_some();
        let unwritten = self.kept.lock().unwritten.take();
        Finished { code, was_interrupted: self.was_interrupted, has_stopped, unwritten, recording }
    }

    /// The exit code of the watcher. `None` if it still runs, or was killed.
    fn watcher_code(&mut self) -> Option<i32> {
        self.process.try_wait().ok().flatten()?.code()
    }

    /// Waits for a short time until the watcher has ended. It may not end at all if it has a child
    /// that it is not allowed to kill.
    async fn leave(&mut self) {
        let gone = async {
            while matches!(self.process.try_wait(), Ok(None)) {
                sleep(LOOK).await;
            }
        };
        let _ = timeout(WATCHER_ENDS_WITHIN, gone).await;
    }

    /// How the command has ended, or the reason why it could not be started.
    ///
    /// If the command has failed and `failure_runs_again`, all its descendants are killed. They
    /// would act beside the next holder.
    pub async fn result(mut self, failure_runs_again: bool) -> Result<Finished, NotStarted> {
        let has_failed = !self.has_succeeded() || self.kept.lock().unwritten.is_some();
        if has_failed && failure_runs_again {
            self.watcher.end();
        } else {
            self.watcher.dismiss();
        }
        // The command may have stopped its whole group, which includes the watcher.
        self.wake_watcher();
        self.leave().await;
        if let Some(report) = self.kept.lock().failure.take() {
            return Err(launch::reported(&self.command, &report));
        }
        // The first process may have succeeded, while the work of its descendants was cut off.
        let is_whole = has_failed || self.watcher_code() != Some(i32::from(HAS_KILLED));
        let code = self.kept.lock().code.filter(|_| is_whole);
        Ok(self.finished(code))
    }
}

/// Runs one part on its own thread, so that a slow reader of the output cannot delay heartbeats.
fn part(ends: &watch::Sender<usize>, work: impl FnOnce() + Send + 'static) {
    let ends = ends.clone();
    std::thread::spawn(move || {
        work();
        ends.send_modify(|ended| *ended += 1);
    });
}

/// Passes on the output until its end, unless `keep` returns false. After an error, the output is
/// still recorded, so that the command is not cut off halfway.
fn relay(
    mut from: impl Read,
    mut to: impl io::Write,
    kept: &Mutex<Kept>,
    keep: impl Fn(&mut Kept, &[u8]) -> bool,
) {
    let (mut chunk, mut is_written) = (vec![0; CHUNK], true);
    loop {
        match from.read(&mut chunk) {
            Ok(0) => return,
            Ok(length) => {
                let bytes = chunk.get(..length).unwrap_or_default();
                is_written &= keep(&mut kept.lock(), bytes);
                if is_written && let Err(error) = write_all(&mut to, bytes) {
                    is_written = false;
                    kept.lock().unwritten = Some(error);
                }
            }
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}
