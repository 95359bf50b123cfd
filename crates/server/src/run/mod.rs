//! `tenure run` runs a command once, no matter how often it is started. Every duplicate gets the
//! output and the exit code of this run.
//!
//! `launch` starts the command in its own process group, as a child of a `watcher`. The watcher
//! ends the command if this process dies or is stopped for too long. `exec` makes the kernel end it
//! with the watcher. `child` passes the output on and records it. `recording` stores the recording in
//! a payload. `signals` receives the signals that are passed on. This file connects these parts.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;
use tenure_api::Code;
use tenure_client::{
    CompleteError, Lease, LeaseError, LeaseRequest, Leased, Lost, Payload, TookOver,
};
use tokio::time::{Instant, interval, sleep, timeout};

use crate::cli::output::{exit, say};
use crate::cli::reply::{Story, report};
use crate::cli::url::Url;

pub(crate) mod child;
pub(crate) mod exec;
pub(crate) mod launch;
pub(crate) mod recording;
mod signals;
pub(crate) mod watcher;

use child::Child;
use launch::{NotStarted, Program};
use recording::Recording;
use signals::{JOB_CONTROL, PASSED_ON, Signals};

pub(crate) use recording::{OUTPUT_MAX, ReadError, Run};

/// Exit code if the command was stopped because its lease was lost.
const STOPPED: u8 = 11;
/// Exit code if the command was stopped by `--timeout`, as with timeout(1).
const TIMED_OUT: u8 = 124;
/// How often during a lease the watcher gets a new time limit for the command.
const LOOKS: u32 = 10;
/// How long the threads that follow a command get to notice that it has ended.
const CATCH_UP: Duration = Duration::from_millis(250);
/// How long to try to record the result of a command.
const RECORD_WITHIN: Duration = Duration::from_secs(5 * 60);
/// How long the tries go on after a signal. An election fits, and so does this into the ten seconds
/// that containers get to stop.
const LAST_TRIES: Duration = Duration::from_secs(8);
/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(500);

/// A command, and how to run it.
#[derive(Debug)]
pub(crate) struct Job {
    /// The request for the lease. Its margin is that of [`margin`].
    pub(crate) request: LeaseRequest,
    pub(crate) program: Program,
    /// After this time the command is stopped, and has failed.
    pub(crate) timeout: Option<Duration>,
    /// Whether the record is released after a success, too.
    pub(crate) is_lock: bool,
    /// The URL to notify of how the command has ended, if this process ran it.
    pub(crate) notify: Option<Url>,
    /// The length of the lease.
    pub(crate) lease: Duration,
    /// The scope. It is exported to the command.
    pub(crate) scope: String,
    /// The key. It is exported to the command.
    pub(crate) key: String,
    /// The time between SIGTERM and SIGKILL when the lease is lost.
    pub(crate) grace: Duration,
    /// What happens after a failure.
    pub(crate) on_failure: OnFailure,
    /// Whether the output of an earlier run is written again.
    pub(crate) replays_output: bool,
    /// Most bytes of output that are recorded.
    pub(crate) max_output: usize,
}

/// What to do with the record after a failure: an exit code other than 0, or a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, clap::ValueEnum)]
pub(crate) enum OnFailure {
    /// Release it: the next caller runs the command again at once
    #[default]
    Release,
    /// Leave it until its lease runs out: the next caller runs the command again, and is told in
    /// TENURE_TOOK_OVER that an earlier run may have had its effect
    Keep,
    /// Store the failure as the result
    Record,
}

/// How much earlier than the end of its lease a command must stop: the time between SIGTERM and
/// SIGKILL, and a tenth of the lease for the drift of clocks and for the kill.
pub(crate) fn margin(lease: Duration, grace: Duration) -> Duration {
    (lease / 10).saturating_add(grace)
}

impl Job {
    /// Runs the command or replays an earlier run. Returns the exit code.
    pub(crate) async fn run(mut self) -> anyhow::Result<ExitCode> {
        let mut signals = Signals::listen(&PASSED_ON)?;
        let leased = tokio::select! {
            leased = self.request.clone().acquire() => leased,
            signal = signals.next() => return Ok(exit(killed_by(signal))),
        };
        match leased {
            Ok(Leased::Held(lease)) => {
                let (token, started) = (lease.token().get(), Instant::now());
                let code = self.act(lease, signals).await?;
                self.notify(token, code, started.elapsed()).await;
                Ok(exit(code))
            }
            Ok(Leased::Replay(_)) if self.is_lock => {
                say("tenure: this key has a stored result, so it is no lock: choose another key");
                Ok(ExitCode::FAILURE)
            }
            Ok(Leased::Replay(replay)) => match Run::read(replay.payload.as_deref()) {
                Ok(run) => {
                    if self.replays_output {
                        run.replay()?;
                    }
                    Ok(exit(run.code))
                }
                Err(error) => {
                    say(format_args!("tenure: {error}"));
                    Ok(ExitCode::FAILURE)
                }
            },
            Err(error) => Ok(exit(refused(&error))),
        }
    }

    /// Runs the command under the lease. Returns the exit code.
    async fn act(&mut self, mut lease: Lease, mut signals: Signals) -> anyhow::Result<u8> {
        let exported = [
            ("TENURE_TOKEN", Some(lease.token().to_string())),
            ("TENURE_SCOPE", Some(self.scope.clone())),
            ("TENURE_KEY", Some(self.key.clone())),
            ("TENURE_TOOK_OVER", lease.may_have_run().then(|| json_of(lease.took_over()))),
        ];
        self.program.variables.extend(exported.map(|(name, value)| (name.to_owned(), value)));
        let mut jobs = Signals::listen(&JOB_CONTROL)?;
        let allowed = lease.left().saturating_add(self.grace);
        let mut child = match Child::start(&self.program, allowed, Recording::new(self.max_output))
        {
            Ok(child) => child,
            Err(error) => return Ok(not_started(lease, &error).await),
        };
        let limit = self.timeout.unwrap_or(Duration::MAX);
        let supervised = self.supervise(&mut child, &lease, &mut signals, &mut jobs);
        let mut ended = timeout(limit, supervised).await;
        if ended.is_err() && child.has_succeeded() {
            // A slow reader of the output must not turn a success into a failure, which runs again.
            ended = Ok(self.supervise(&mut child, &lease, &mut signals, &mut jobs).await);
        }
        let (code, recording) = match ended {
            Ok(Ok(())) => match child.result(self.on_failure != OnFailure::Record).await {
                Ok(result) => result,
                Err(error) => return Ok(not_started(lease, &error).await),
            },
            Ok(Err(lost)) => {
                // A part of the command has run, so the next holder must wait until the lease ends.
                lease.expire_on_drop();
                child.stop(self.grace).await;
                self.say_stopped(&lost);
                return Ok(STOPPED);
            }
            Err(_) => {
                let recording = child.cut_off(self.grace).await;
                self.say_stopped(&"--timeout has passed");
                self.never_release();
                (Some(TIMED_OUT), recording)
            }
        };
        self.conclude(lease, code, recording, signals).await
    }

    /// Passes signals on and keeps the watcher's limit ahead, until the command ends or the lease is
    /// lost.
    async fn supervise(
        &mut self,
        child: &mut Child,
        lease: &Lease,
        signals: &mut Signals,
        jobs: &mut Signals,
    ) -> Result<(), Lost> {
        let mut looks = interval(self.lease / LOOKS);
        loop {
            tokio::select! {
                biased;
                () = child.ended() => return Ok(()),
                // The command may have ended while this process was stopped. Its token may still
                // hold the record.
                lost = lease.lost() => {
                    let ended = timeout(CATCH_UP.min(self.grace / 4), child.ended()).await;
                    if ended.is_err() && child.has_succeeded() && child.has_closed_outputs() {
                        // Only the reader is slow. Without a record, the command would run again.
                        say(format_args!("tenure: waiting for the reader of the output: {lost}"));
                        child.ended().await;
                        return Ok(());
                    }
                    return ended.map_err(|_| lost);
                }
                signal = signals.next() => {
                    // The command may handle the signal, and exit with any code.
                    if lease.is_manual() {
                        self.never_release();
                    }
                    child.signal(signal);
                }
                signal = jobs.next() => match signal {
                    Signal::TSTP => child.suspend(),
                    // If the lease was lost meanwhile, the command is ended and must not continue.
                    _ if !lease.is_lost() => child.resume(),
                    _ => {}
                },
                _ = looks.tick() => {
                    if !lease.is_lost() {
                        child.allow(lease.left().saturating_add(self.grace));
                    }
                }
            }
        }
    }

    /// The command is interrupted, perhaps after its effect. The next holder must learn of that.
    fn never_release(&mut self) {
        if self.on_failure == OnFailure::Release {
            self.on_failure = OnFailure::Keep;
        }
    }

    /// Completes the record, releases it, or lets its lease run out. Returns the exit code.
    async fn conclude(
        &self,
        mut lease: Lease,
        code: Option<u8>,
        recording: Recording,
        mut signals: Signals,
    ) -> anyhow::Result<u8> {
        if let (None, Some(lost)) = (code, lease.why_lost()) {
            lease.expire_on_drop();
            self.say_stopped(&lost);
            return Ok(STOPPED);
        }
        // Without its watcher, a descendant in another process group may still act.
        let has_ended = code.is_some();
        let code = code.unwrap_or(killed_by(Signal::KILL));
        let releases = if code == 0 { self.is_lock } else { self.on_failure == OnFailure::Release };
        let was_cut_off = code > 128 || (code != 0 && lease.is_lost());
        if has_ended && releases && !(was_cut_off && lease.is_manual()) {
            give_up(lease).await;
            return Ok(code);
        }
        lease.expire_on_drop();
        if code != 0 && self.on_failure != OnFailure::Record {
            return Ok(code);
        }
        let payload = Arc::new(recording.into_payload(code)?);
        match record(&lease, &payload, code, &mut signals).await {
            Ok(()) => Ok(code),
            Err(error) => Ok(not_recorded(code, &error)),
        }
    }

    /// A failure here does not change the exit code, because the command has run.
    async fn notify(&self, token: u64, code: u8, took: Duration) {
        let Self { notify: Some(url), scope, key, .. } = self else { return };
        let seconds = took.as_secs_f64();
        let body = json!({ "scope": scope, "key": key, "token": token, "exit_code": code, "seconds": seconds });
        if let Err(error) = url.post("application/json", body.to_string().into()).await {
            say(format_args!("tenure: --notify-url: {error:#}"));
        }
    }

    /// This blocks while standard error is not read, so the command must be stopped first.
    fn say_stopped(&self, why: &dyn std::fmt::Display) {
        say(format_args!("tenure: stopping {}: {why}", launch::name(&self.program.command)));
    }
}

/// The holder whose lease ran out, as in the answer to an acquire. `null` if that answer was lost.
fn json_of(took_over: Option<&TookOver>) -> String {
    let members = |TookOver { token, holder, acquired_ms }: &TookOver| {
        let (token, holder) = (token.get(), holder.as_str());
        json!({ "token": token, "holder": holder, "acquired_ms": acquired_ms })
    };
    json!(took_over.map(members)).to_string()
}

/// The exit code that shells give to a process that a signal has ended.
fn killed_by(signal: Signal) -> u8 {
    u8::try_from(signal.as_raw()).unwrap_or(0).saturating_add(128)
}

async fn not_started(lease: Lease, error: &NotStarted) -> u8 {
    give_up(lease).await;
    say(format_args!("tenure: {error}"));
    error.code()
}

async fn give_up(lease: Lease) {
    if let Err(error) = lease.release().await {
        say(format_args!("tenure: not released, so it expires: {}", Story(&error)));
    }
}

/// Why a finished command was not recorded.
#[derive(Debug, thiserror::Error)]
enum NotRecorded {
    #[error(transparent)]
    Failed(#[from] CompleteError),
    #[error("it was asked to end before the cluster had answered")]
    Interrupted,
}

/// Records the result. Tries again while the cluster does not accept it, because without a record
/// the command would run again. Heartbeats keep the lease meanwhile. Gives up if the lease is lost,
/// after [`RECORD_WITHIN`], or [`LAST_TRIES`] after a signal that asks this process to end. A
/// second signal ends it at once.
async fn record(
    lease: &Lease,
    payload: &Arc<Payload>,
    code: u8,
    signals: &mut Signals,
) -> Result<(), NotRecorded> {
    let until = Instant::now() + RECORD_WITHIN;
    let complete = async {
        let mut error = match lease.complete(Some(Arc::clone(payload))).await {
            Ok(_) => return Ok(()),
            Err(error) => error,
        };
        say_not_recorded_yet(code, &error);
        while let CompleteError::Call(_) = error {
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                break;
            }
            sleep(PAUSE.min(left)).await;
            match lease.complete_within(Some(Arc::clone(payload)), left).await {
                Ok(_) => return Ok(()),
                Err(last) => error = last,
            }
        }
        Err(error.into())
    };
    let interrupted = async {
        signals.end().await;
        let _ = timeout(LAST_TRIES, signals.end()).await;
    };
    tokio::select! {
        recorded = complete => recorded,
        () = interrupted => Err(NotRecorded::Interrupted),
    }
}

fn say_not_recorded_yet(code: u8, error: &CompleteError) {
    if let CompleteError::Call(_) = error {
        let (minutes, story) = (RECORD_WITHIN.as_secs() / 60, Story(error));
        say(format_args!(
            "tenure: it ran and exited with {code}, but recording that fails; trying again for up to \
             {minutes} minutes, or until Ctrl-C: {story}"
        ));
    }
}

fn not_recorded(code: u8, error: &NotRecorded) -> u8 {
    let story = Story(error);
    say(format_args!(
        "tenure: it ran and exited with {code}, but that is not recorded, so it may run again: {story}"
    ));
    Code::OutcomeUnknown.row().exit
}

/// The exit code if there is neither a lease nor a result. Nothing has run.
fn refused(error: &LeaseError) -> u8 {
    let code = match error {
        LeaseError::Call(error) => {
            let exit = report(error);
            // `OutcomeUnknown` would mean that the command ran but is not recorded.
            let is_unknown = exit == Code::OutcomeUnknown.row().exit;
            return if is_unknown { Code::NoLeader.row().exit } else { exit };
        }
        LeaseError::InProgress { retry_after_ms: 0, token, .. } => {
            say(format_args!(
                "tenure: the lease of token {token} has expired, and in this scope only an operator \
                 may end it: see `tenure steal --help`"
            ));
            return Code::InProgress.row().exit;
        }
        LeaseError::InProgress { retry_after_ms, holder, token, .. } => {
            let (holder, token) = (holder.as_str(), token.get());
            say(format_args!(
                "tenure: in progress elsewhere: holder {holder:?}, token {token}, {retry_after_ms} ms \
                 of its lease left; --wait waits for it"
            ));
            return Code::InProgress.row().exit;
        }
        LeaseError::Invalid(_) => Code::InvalidArgument,
        LeaseError::FingerprintMismatch { .. } => Code::FingerprintMismatch,
        LeaseError::LeaseLost(_) => Code::LeaseLost,
        LeaseError::TooSlow => Code::NoLeader,
        // No other error comes with a lease either.
        _ => Code::NoLeader,
    };
    say(format_args!("tenure: {}", Story(error)));
    code.row().exit
}

#[cfg(test)]
mod tests {
    use tenure_client::CallError;

    use super::*;

    #[test]
    fn no_lease_never_exits_as_if_the_command_had_run() {
        let unknown = CallError::Unknown { seen: None, last: None };
        assert_eq!(refused(&LeaseError::Call(unknown.into())), 8);
    }
}
