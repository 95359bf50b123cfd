//! Runs one trial: a fresh key, its fault, the retries, one more duplicate, and the counts.

use std::convert::Infallible;

use anyhow::{Context as _, ensure};
use tokio::time::{Instant, sleep};

use super::effects::Effects;
use super::inject::{Injected, Injector};
use super::learn::Baseline;
use super::plan::Trial;
use super::request::Request;
use super::rig::{POLL, Rig};
use super::story;
use super::values::Values;
use super::verdict::{Observed, Outcome, is_owed, judge};

const NOT_REACHED: &str = "the request did not reach this step. Each request must take the same \
                           steps: reset what changes them in --before";

#[derive(Debug)]
pub(super) struct Played {
    pub(super) outcome: Outcome,
    pub(super) values: Values,
    pub(super) story: Vec<String>,
}

/// Fails if the service does not work even without a fault, so that no further trial can run.
pub(super) async fn play(
    rig: &Rig<'_>,
    baseline: &Baseline,
    trial: &Trial,
) -> anyhow::Result<Played> {
    let played = play_once(rig, baseline, trial).await?;
    if matches!(&played.outcome, Outcome::NotTested(why) if why == NOT_REACHED) {
        // A stale connection in a pool may have ended the attempt before its step.
        return play_once(rig, baseline, trial).await;
    }
    Ok(played)
}

async fn play_once(rig: &Rig<'_>, baseline: &Baseline, trial: &Trial) -> anyhow::Result<Played> {
    warm_up(rig, baseline).await?;
    let request = Request::new(rig).await?;
    let mut seen = Observed::default();
    if let Err(error) = Box::pin(break_and_retry(&request, baseline, trial, &mut seen)).await {
        seen.obstacle = Some(format!("{error:#}"));
        rig.heal();
        rig.is_cold.set(true);
    }
    sleep(baseline.settle).await;
    match rig.effects(&request.values, &baseline.routes).await {
        Ok(effects) => seen.in_the_end = effects,
        Err(error) => {
            seen.when_done = None;
            seen.obstacle.get_or_insert(format!("{error:#}"));
        }
    }
    (seen.answers, seen.awaits_operator) = (request.answers(), request.awaits_operator.get());
    let outcome = judge(&baseline.expected, baseline.shape.bodies_vary, &seen);
    Ok(Played { outcome, story: story::tell(&request, baseline), values: request.values })
}

async fn break_and_retry(
    request: &Request<'_>,
    baseline: &Baseline,
    trial: &Trial,
    seen: &mut Observed,
) -> anyhow::Result<()> {
    let rig = request.rig;
    let Injected { is_done, is_reached } =
        Injector { rig, baseline, request }.inject(trial).await?;
    finish(request, baseline, is_done).await?;
    if !request.awaits_operator.get() {
        seen.when_done = Some(owed_effects(request, baseline).await?);
    }
    finish(request, baseline, false).await?;
    if request.awaits_operator.get() && rig.args.pending.is_some() {
        // Its messages would stay pending in all later trials.
        rig.cluster.act_as_operator().await?;
        finish(request, baseline, true).await?;
    }
    ensure!(is_reached, NOT_REACHED);
    Ok(())
}

/// Finishes a request. If it stalls, it may wait for a lease, which the clock then skips.
async fn finish(request: &Request<'_>, baseline: &Baseline, is_done: bool) -> anyhow::Result<()> {
    tokio::select! {
        finished = request.finish(is_done) => finished,
        Err(error) = skip_leases(request, baseline) => Err(error),
    }
}

async fn skip_leases(request: &Request<'_>, baseline: &Baseline) -> anyhow::Result<Infallible> {
    loop {
        sleep(baseline.stall).await;
        request.end_leases().await?;
    }
}

/// The effects of a finished request. Waits for those that it owes, which may come from a task.
async fn owed_effects(request: &Request<'_>, baseline: &Baseline) -> anyhow::Result<Effects> {
    let deadline = Instant::now() + baseline.grace;
    let counted = async {
        loop {
            let is_last = Instant::now() >= deadline || !is_owed(&request.answers());
            let effects = request.rig.effects(&request.values, &baseline.routes).await?;
            if is_last || effects.cover(&baseline.expected) {
                return Ok(effects);
            }
            request.rig.service.check()?;
            sleep(2 * POLL).await;
        }
    };
    tokio::select! {
        effects = counted => effects,
        Err(error) = skip_leases(request, baseline) => Err(error),
    }
}

/// Sends a clean request to a cold service. A replay or an empty queue does not show that all of the
/// service is up, and a pool may still have broken connections.
async fn warm_up(rig: &Rig<'_>, baseline: &Baseline) -> anyhow::Result<()> {
    if !rig.service.is_running() {
        rig.cluster.end_leases().await?;
        rig.restart()?;
    }
    if !rig.is_cold.get() {
        return Ok(());
    }
    let request = Request::new(rig).await?;
    finish(&request, baseline, false).await.context("without a fault")?;
    let effects = owed_effects(&request, baseline).await?;
    ensure!(
        effects == baseline.expected,
        "a clean request after the last fault had the effects ({effects}), and not ({}). Did the \
         service recover? Keep token endpoints and background calls out of --api",
        baseline.expected
    );
    sleep(baseline.settle).await;
    rig.is_cold.set(false);
    Ok(())
}
