//! The lines of the protocol, and what the steps share: clients, calls and gates.

use std::collections::HashMap;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use tenure_client::Client;
use tenure_idempotency::IdempotencyLayer;
use tokio::sync::oneshot;
use tokio::task::AbortHandle;

use crate::{outcome, steps};

/// The error of `throw` and `unsure`.
#[derive(Debug, thiserror::Error)]
#[error("the action was told to fail")]
pub(crate) struct Thrown;

/// A line from the runner: a step, `open` or `cancel`.
#[derive(Debug, Clone, Deserialize)]
#[serde(transparent)]
pub(crate) struct Line(pub(crate) Value);

impl Line {
    pub(crate) fn text(&self, field: &str) -> Option<&str> {
        self.0.get(field)?.as_str()
    }

    pub(crate) fn number(&self, field: &str) -> Option<u64> {
        self.0.get(field)?.as_u64()
    }

    pub(crate) fn millis(&self, field: &str) -> Option<std::time::Duration> {
        self.number(field).map(std::time::Duration::from_millis)
    }

    pub(crate) fn flag(&self, field: &str) -> bool {
        self.0.get(field) == Some(&Value::Bool(true))
    }

    pub(crate) fn texts(&self, field: &str) -> Vec<String> {
        let items = self.0.get(field).and_then(Value::as_array).into_iter().flatten();
        items.filter_map(Value::as_str).map(str::to_owned).collect()
    }

    /// A text that the line must have.
    pub(crate) fn need(&self, field: &str) -> anyhow::Result<&str> {
        self.text(field).with_context(|| format!("the step has no {field}"))
    }
}

#[derive(Debug, Default)]
pub(crate) struct Driver {
    pub(crate) is_blocking: bool,
    pub(crate) clients: Mutex<HashMap<String, Client>>,
    /// The layers that are served, each with the name of its client.
    pub(crate) layers: Mutex<Vec<(String, IdempotencyLayer)>>,
    calls: Mutex<HashMap<u64, AbortHandle>>,
    gates: Mutex<HashMap<u64, oneshot::Sender<Line>>>,
    last_gate: AtomicU64,
}

impl Driver {
    pub(crate) fn new(is_blocking: bool) -> Arc<Self> {
        Arc::new(Self { is_blocking, ..Self::default() })
    }

    pub(crate) fn read(self: &Arc<Self>, line: Line) {
        match line.text("do") {
            Some("open") => {
                if let Some(gate) = line.number("gate").and_then(|n| self.gates.lock().remove(&n)) {
                    drop(gate.send(line));
                }
            }
            Some("cancel") => {
                if let Some(call) = line.number("call").and_then(|n| self.calls.lock().remove(&n)) {
                    call.abort();
                }
            }
            _ => self.start(line),
        }
    }

    /// Starts a step, and reports its outcome when it ends.
    fn start(self: &Arc<Self>, step: Line) {
        let (driver, id) = (Arc::clone(self), step.number("id").unwrap_or(0));
        let call = tokio::spawn(steps::perform(Arc::clone(self), step));
        self.calls.lock().insert(id, call.abort_handle());
        tokio::spawn(async move {
            let outcome = match call.await {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(error)) => outcome::of_action(&error),
                Err(error) if error.is_cancelled() => outcome::error("cancelled", &error),
                Err(error) => outcome::error("error", &error),
            };
            driver.calls.lock().remove(&id);
            report(id, outcome);
        });
    }

    /// The client that a step names.
    pub(crate) fn client(&self, step: &Line) -> anyhow::Result<Client> {
        self.clients.lock().get(step.need("client")?).cloned().context("no such client")
    }

    /// Removes the client that a step names, so that its connections close with it.
    pub(crate) fn take(&self, step: &Line) -> Option<Client> {
        self.clients.lock().remove(step.text("client")?)
    }

    /// Reports that an action of a step has begun, with these fields. Returns its `open`.
    pub(crate) async fn gate(&self, step: &Line, fields: Value) -> Line {
        let gate = self.last_gate.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, opened) = oneshot::channel();
        self.gates.lock().insert(gate, sender);
        report(step.number("id").unwrap_or(0), outcome::with(fields, "gate", json!(gate)));
        opened.await.unwrap_or_else(|_| unreachable!("a gate is removed only to be opened"))
    }
}

pub(crate) fn report(id: u64, fields: Value) {
    let line = format!("{}\n", outcome::with(fields, "id", json!(id)));
    // If the runner has gone, stdin ends, too.
    drop(std::io::stdout().write_all(line.as_bytes()));
}
