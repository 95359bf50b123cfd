//! The action of a step. It does what the runner says at its gate.

use std::sync::Arc;

use serde_json::json;
use tenure_client::LeaseHandle;

use crate::driver::{Driver, Line, Thrown, report};
use crate::outcome::{of_action, with};
use crate::values::Type;
use crate::{receipts, steps};

/// Waits at a gate, and does all that its `open` says before `then`.
pub(crate) async fn pass(
    driver: &Arc<Driver>,
    step: &Line,
    leases: &[LeaseHandle],
) -> anyhow::Result<Line> {
    let keys: Vec<_> = leases.iter().map(|lease| lease.name().key()).collect();
    let may_have_run = leases.iter().any(LeaseHandle::peek_may_have_run);
    let mut seen = json!({ "keys": keys, "may_have_run": may_have_run });
    if let (Some("lock"), [lock]) = (step.text("do"), leases) {
        seen = with(with(seen, "token", lock.token().get()), "slot", lock.slot());
    }
    let open = driver.gate(step, seen).await;
    ask(&open, leases);
    let open = receipts::transact(driver, step, leases.first(), open).await?;
    if open.flag("keep") || open.text("then") == Some("unsure") {
        leases.iter().for_each(LeaseHandle::keep);
    }
    if let Some(lease) = leases.first().filter(|_| open.flag("until_lost")) {
        lease.lost().await;
    }
    if let Some(time) = open.millis("block_ms") {
        std::thread::sleep(time);
    }
    if let Some(first) = open.0.get("first") {
        let first = Line(first.clone());
        let id = first.number("id").unwrap_or(0);
        let performed = steps::perform_nested(Arc::clone(driver), first).await;
        report(id, performed.unwrap_or_else(|error| of_action(&error)));
    }
    Ok(open)
}

/// Reads `may_have_run` as a program that checks first does, if the `open` says so.
pub(crate) fn ask<'a>(open: &Line, leases: impl IntoIterator<Item = &'a LeaseHandle>) {
    for lease in leases.into_iter().filter(|_| open.flag("asks")) {
        let _ = lease.may_have_run();
    }
}

/// The `open` of an action that returns.
pub(crate) fn returns(open: Line) -> Result<Line, Thrown> {
    if matches!(open.text("then"), Some("throw" | "unsure")) { Err(Thrown) } else { Ok(open) }
}

/// The action of `once`.
pub(crate) async fn value<T: Type>(
    driver: &Arc<Driver>,
    step: &Line,
    lease: LeaseHandle,
) -> anyhow::Result<T> {
    let open = returns(pass(driver, step, &[lease]).await?)?;
    T::parse(open.text("value").unwrap_or("null"))
}

/// The action of `once_many`. The result of an item is its key.
pub(crate) async fn keys(
    driver: &Arc<Driver>,
    step: &Line,
    items: Vec<(String, LeaseHandle)>,
) -> anyhow::Result<Vec<serde_json::Value>> {
    let (keys, leases): (Vec<_>, Vec<_>) = items.into_iter().unzip();
    returns(pass(driver, step, &leases).await?)?;
    Ok(keys.into_iter().map(Into::into).collect())
}
