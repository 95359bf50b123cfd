//! `tenure crash-test`: does an unchanged service repeat or lose an effect when things crash?
//!
//! Requests without a fault show the steps and effects of a request. Then each trial sends a fresh
//! key, breaks one step, retries as a good caller does, and counts the effects.
//!
//! - `rig` starts what runs: the `cluster`, the `service`, a `relay` for each `--via`, and an `api`
//!   for each `--api`.
//! - `request` delivers one key and counts its effects, through `http` or the user's commands.
//! - `learn` sends the clean requests, and reads them with `steps`, `routes` and `commits`.
//! - `plan` lists the trials, `trial` runs one, and `inject` makes its fault.
//! - `verdict` judges the counts. `story`, `remedy` and `report` explain them.
//!
//! A false *valid* is the worst result, so every error here means *not tested*.

mod address;
mod api;
mod args;
mod cluster;
mod commits;
mod effects;
mod http;
mod inject;
mod learn;
mod plan;
mod process;
mod relay;
mod remedy;
mod report;
mod request;
mod rig;
mod routes;
mod service;
mod steps;
mod story;
mod trial;
mod values;
mod verdict;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tokio::time::sleep;

use crate::common::output::{self, Format, say};
use crate::common::stop::Stop;
pub(crate) use args::{AFTER_HELP, Args};
use report::Report;
use rig::Rig;
use verdict::{Outcome, Verdict};

/// Time for late effects before all keys are counted once more.
const LATE: Duration = Duration::from_secs(1);

/// Runs the trials. Returns the exit code.
pub(crate) async fn run(args: Args, format: Format) -> anyhow::Result<ExitCode> {
    let mut report = Report::new(format);
    let played = Box::pin(play_until_stopped(&args, &mut report)).await;
    // Elsewhere an error exits with 1. Here that would say that the service is wrong.
    let verdict = report.conclude(played.err()).unwrap_or_else(|error| {
        say(format_args!("tenure: {error:#}"));
        Verdict::NotTested
    });
    Ok(output::exit(verdict.exit()))
}

/// No process is left when this returns, because dropping one kills it.
async fn play_until_stopped(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let mut stop = Stop::new()?;
    tokio::select! {
        biased;
        () = stop.asked() => Err(anyhow!("interrupted")),
        played = play(args, report) => played,
    }
}

async fn play(args: &Args, report: &mut Report) -> anyhow::Result<()> {
    let rig = Rig::start(args).await?;
    say("the requests are real, and their effects stay: use a test database");
    let baseline = learn::learn(&rig).await?;
    let all = plan::trials(&baseline.shape);
    let trials = plan::select(&all, &args.only)?;
    report.begin(&baseline, all.len(), plan::gaps(&baseline.shape))?;

    let mut passed = Vec::new();
    for trial in trials {
        let played = trial::play(&rig, &baseline, trial).await;
        let played = played.with_context(|| format!("before the trial \"{trial}\""))?;
        report.add(trial, &played)?;
        if played.outcome.verdict() == Verdict::Valid {
            passed.push((trial, played));
        } else if !args.all {
            return Ok(());
        }
    }

    // A delayed task or a redelivery can repeat an effect after its trial has ended.
    sleep(LATE).await;
    for (trial, mut played) in passed {
        let effects = rig.effects(&played.values, &baseline.routes).await?;
        if let Some(outcome) = verdict::judge_late(&baseline.expected, &effects) {
            if matches!(outcome, Outcome::Invalid(_)) {
                played.story.push("the effect was repeated after the trial had ended".to_owned());
            }
            played.outcome = outcome;
            report.add(trial, &played)?;
        }
    }
    Ok(())
}
