//! The step `consume`.

use std::sync::Arc;

use serde_json::{Value, json};
use tenure_client::{
    Consume, ConsumeError, Consumed, Fingerprint, LeaseHandle, RetryCause, blocking,
};
use tokio::runtime::Handle;

use crate::action;
use crate::driver::{Driver, Line, Thrown};
use crate::outcome::{self, plain, with};
use crate::steps::{on_error, set};

pub(crate) async fn consume(driver: &Arc<Driver>, step: &Line) -> anyhow::Result<Value> {
    let consume = driver.client(step)?.consume(step.need("scope")?, step.need("key")?);
    Ok(report(configure(consume, step).run(|lease| act(driver, step, lease)).await))
}

pub(crate) fn consume_blocking(
    driver: &Arc<Driver>,
    step: &Line,
    client: &blocking::Client,
    runtime: &Handle,
) -> anyhow::Result<Value> {
    let consume = client.consume(step.need("scope")?, step.need("key")?);
    let consume = consume.with(|consume| configure(consume, step));
    Ok(report(consume.run(|lease| runtime.block_on(act(driver, step, lease)))))
}

fn configure(consume: Consume, step: &Line) -> Consume {
    set!(consume, lease: step.millis("lease_ms"), ttl: step.millis("ttl_ms"),
        wait: step.millis("wait_ms"), max_hold: step.millis("max_hold_ms"), on_error: on_error(step),
        fingerprint: step.text("fingerprint").and_then(|text| Fingerprint::new(text).ok()))
}

async fn act(driver: &Arc<Driver>, step: &Line, lease: LeaseHandle) -> anyhow::Result<()> {
    let open = action::returns(action::pass(driver, step, &[lease]).await?)?;
    if open.flag("stop") { Err(Thrown.into()) } else { Ok(()) }
}

fn report(consumed: Result<Consumed, ConsumeError<anyhow::Error>>) -> Value {
    match consumed {
        Ok(Consumed { ran: true, recorded, .. }) => with(plain("ran"), "recorded", recorded),
        Ok(_) => plain("replayed"),
        Err(ConsumeError::Action(error)) => outcome::of_action(&error),
        Err(ConsumeError::RetryLater(later)) => {
            let cause = match &later.cause {
                RetryCause::Lease(error) => outcome::of_lease(error),
                RetryCause::Receipt(blocked) => outcome::of_blocked(blocked),
                _ => plain("lost"),
            };
            let fields =
                with(outcome::error("retry_later", &later), "cause", cause.get("outcome").cloned());
            with(fields, "delay_ms", json!(later.delay.as_millis()))
        }
        Err(ConsumeError::FingerprintMismatch { .. }) => plain("mismatch"),
        Err(ConsumeError::Invalid(invalid)) => outcome::error("refused", &invalid),
        Err(ConsumeError::Receipt(blocked)) => outcome::of_blocked(&blocked),
        Err(_) => plain("lost"),
    }
}
