//! Requests without a fault, whose steps and effects are the standard for all trials.

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use tenure_testing::{Exchange, Operation};
use tokio::time::{Instant, sleep};

use super::api::{Call, Handled};
use super::commits::Commits;
use super::effects::Effects;
use super::plan::{Dependency, Shape};
use super::relay::Relay;
use super::request::Request;
use super::rig::{POLL, Rig};
use super::routes::{self, Routes};
use super::steps::{self, Seen};
use super::values::Values;
use super::verdict::difference;

/// Minimum time for background work after a request.
const SETTLE: Duration = Duration::from_millis(200);
/// Minimum time until an effect counts as missing.
const GRACE: Duration = Duration::from_secs(3);
/// Maximum time for the effects of a clean request.
const EFFECTS_WITHIN: Duration = Duration::from_secs(15);
/// How long the idle service is watched for background work.
const IDLE: Duration = Duration::from_millis(1100);

#[derive(Debug)]
pub(super) struct Baseline {
    pub(super) shape: Shape,
    pub(super) expected: Effects,
    pub(super) routes: Routes,
    /// The scopes that the idle service uses.
    background: BTreeSet<String>,
    /// How long to wait for background work before a count.
    pub(super) settle: Duration,
    /// How long to wait for an effect that is owed.
    pub(super) grace: Duration,
    /// After this time without progress, a request is taken to wait for something.
    pub(super) stall: Duration,
}

impl Baseline {
    /// Whether a request to Tenure is not background work.
    pub(super) fn is_own(&self, exchange: &Exchange, values: &Values) -> bool {
        let Exchange { scope, key, .. } = exchange;
        !self.background.contains(scope) || values.occur_in(format!("{scope} {key}").as_bytes())
    }
}

/// A request without a fault.
struct Clean<'a> {
    request: Request<'a>,
    seen: Vec<Seen>,
    took: Duration,
    /// How long after the request was done its effects appeared.
    lag: Duration,
}

pub(super) async fn learn(rig: &Rig<'_>) -> anyhow::Result<Baseline> {
    // The first request may do more than the others, such as filling a cache.
    let started = Instant::now();
    clean(rig).await?;
    let start_up = started.elapsed();
    rig.is_cold.set(false);
    let (earlier, later) = (clean(rig).await?, clean(rig).await?);

    rig.cluster.forget_exchanges();
    sleep(IDLE).await;
    let background = rig.cluster.exchanges().into_iter().map(|one| one.scope).collect();
    let (steps, unaimed) = steps::learn(&earlier.seen, &later.seen, &background);
    ensure!(
        !steps.is_empty(),
        "the request made no record of its own in Tenure. Does the service read TENURE_ENDPOINTS, \
         and find the request's key and principal?"
    );

    let (first, second) = (&earlier.request.values, &later.request.values);
    let learned = rig
        .apis
        .iter()
        .map(|(name, api)| (name.clone(), routes::learn(&api.writes(first), &api.writes(second))));
    let routes: Routes = learned.collect();
    let (other, expected) =
        (rig.effects(first, &routes).await?, rig.effects(second, &routes).await?);
    ensure!(
        other == expected,
        "two requests without a fault had different effects: ({other}) and ({expected}). Keep token \
         endpoints and background calls out of --api, and count only the effects of {{key}}"
    );

    // After the idle second, so that a time in the body has changed.
    later.request.finish(false).await.context("a duplicate without a fault")?;
    let bodies_vary = difference(&later.request.answers(), false).is_some();
    let lag = earlier.lag.max(later.lag);
    let settle = SETTLE + 2 * lag;
    sleep(settle).await;

    let mut dependencies = Vec::new();
    for (name, relay) in &rig.relays {
        dependencies.push(watch(rig, name, relay).await?);
    }
    if rig.http.is_none() {
        check_worker(rig, later.took).await?;
    }
    let calls =
        routes.iter().flat_map(|(name, all)| all.iter().map(|it| (name.clone(), it.clone())));
    Ok(Baseline {
        shape: Shape { steps, unaimed, calls: calls.collect(), dependencies, bodies_vary },
        expected,
        routes,
        background,
        settle,
        grace: if lag.is_zero() { GRACE + start_up } else { rig.patience },
        stall: GRACE + 3 * earlier.took.max(later.took),
    })
}

async fn clean<'a>(rig: &'a Rig<'a>) -> anyhow::Result<Clean<'a>> {
    let request = Request::new(rig).await?;
    let began = Instant::now();
    let lag = succeed(&request, false).await?;
    leases_ended(rig).await;
    let took = began.elapsed();
    sleep(SETTLE).await;
    Ok(Clean { seen: Seen::all(&rig.cluster.exchanges(), &request.values), request, took, lag })
}

/// Waits for the end of the leases granted so far. An action in the background may complete long
/// after its effect, and that step needs its trials too.
async fn leases_ended(rig: &Rig<'_>) {
    let granted = rig.cluster.exchanges().into_iter().filter_map(|one| one.heard);
    let granted = granted.filter(|heard| heard.word == "acquired");
    let mut tokens: BTreeSet<u64> = granted.filter_map(|heard| heard.token).collect();
    let deadline = Instant::now() + EFFECTS_WITHIN.min(rig.patience);
    loop {
        let ends =
            rig.cluster.exchanges().into_iter().filter(|it| it.operation != Operation::Extend);
        for token in ends.filter_map(|one| one.token) {
            tokens.remove(&token);
        }
        if tokens.is_empty() || Instant::now() >= deadline {
            return;
        }
        sleep(POLL).await;
    }
}

/// Finishes a request, and waits until each `--count` and `--api` has seen an effect. Returns how
/// long it has waited.
async fn succeed(request: &Request<'_>, is_done: bool) -> anyhow::Result<Duration> {
    request.finish(is_done).await.context("without a fault")?;
    if let Some(refusal) = request.answers().iter().find(|answer| answer.status >= 400) {
        bail!("the request fails without a fault: it got {refusal}. Check --url, -H and --data");
    }
    let (done, mut lag) = (Instant::now(), Duration::ZERO);
    while let Some(why) = unseen_effect(request).await? {
        request.rig.service.check()?;
        ensure!(lag < EFFECTS_WITHIN.min(request.rig.patience), why);
        sleep(POLL).await;
        lag = done.elapsed();
    }
    Ok(lag)
}

async fn unseen_effect(request: &Request<'_>) -> anyhow::Result<Option<String>> {
    let Request { rig, values, .. } = request;
    if let Some(place) = rig.counts(values).await?.iter().position(|count| *count == 0) {
        return Ok(Some(format!(
            "--count {} printed 0 after a request without a fault. It must select what the request \
             writes, by {{key}} or {{number}}",
            place + 1
        )));
    }
    let unused = rig.apis.iter().find(|(_, api)| api.writes(values).is_empty());
    Ok(unused.map(|(name, api)| match api.calls(values).last() {
        Some(Call { handled: Some(Handled::Failed(status)), .. }) => {
            format!("--api {name} saw no write succeed: it got {status}. Check your mock")
        }
        Some(_) => format!("--api {name} saw no new write. Do requests share an Idempotency-Key?"),
        None => format!("--api {name} saw no write. Does the service read that variable?"),
    }))
}

/// Counts the commits of a request, and its requests to the dependency that contain the key.
async fn watch(rig: &Rig<'_>, name: &str, relay: &Relay) -> anyhow::Result<Dependency> {
    let request = Request::new(rig).await?;
    let (mut tap, mut commits, mut requests) = (relay.tap(), Commits::new(&request), 0);
    let mut finished = pin!(async {
        succeed(&request, false).await?;
        sleep(SETTLE).await;
        anyhow::Ok(())
    });
    let mut is_last = false;
    while !is_last {
        let held = tokio::select! {
            biased;
            result = &mut finished => {
                result?;
                is_last = true;
                if tap.is_empty() { Vec::new() } else { tap.next().await }
            }
            held = tap.next() => held,
        };
        requests += held.iter().filter(|chunk| chunk.asks_about(&request.values)).count();
        commits.look_behind(&held).await?;
    }
    ensure!(
        commits.seen > 0 && requests > 0,
        "--via {name} saw no write with the key. Does the service read that variable, is TLS off, \
         and is the key sent as text or as a UUID?"
    );
    Ok(Dependency { variable: name.to_owned(), commits: commits.seen, requests })
}

/// A worker has no port that shows its death. So a message must wait while the worker is dead, and
/// `--pending` must count it.
async fn check_worker(rig: &Rig<'_>, usual_time: Duration) -> anyhow::Result<()> {
    let request = Request::new(rig).await?;
    rig.service.kill();
    rig.confirm_death().await?;
    request.deliver(rig.patience).await?;
    let is_counted = request.pending().await? > 0;
    sleep(IDLE.max(2 * usual_time)).await;
    ensure!(
        rig.counts(&request.values).await?.iter().all(|count| *count == 0),
        "the service survived SIGKILL, or another worker consumes its queue. Run only this worker, \
         and not through a container or a service manager"
    );
    ensure!(
        is_counted,
        "--pending printed 0 while a message was waiting. It must count queued and unacknowledged \
         messages, without delay"
    );
    request.end_leases().await?;
    rig.restart()?;
    succeed(&request, true).await?;
    rig.is_cold.set(false);
    Ok(())
}
