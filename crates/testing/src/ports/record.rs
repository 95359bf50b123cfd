//! What clients asked, and what they heard. A [`Front`](crate::Front) always records it, and a test
//! cluster on request.

use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;
use tenure_api::frame::Ask;
use tenure_state_machine::Name;
use tokio::time::Instant;

use crate::fault::{Effect, Met, Operation, seen_in};

/// One command or read of a client, and its answer.
#[derive(Debug, Clone)]
pub struct Exchange {
    /// The operation that the client requested.
    pub operation: Operation,
    /// The scope of the record.
    pub scope: String,
    /// The key of the record.
    pub key: String,
    /// The holder, in an acquire.
    pub holder: Option<String>,
    /// The token that the client sent.
    pub token: Option<u64>,
    /// The lease that the client asked for, in milliseconds.
    pub lease_ms: Option<u64>,
    /// When the request arrived.
    pub from: Instant,
    /// When the response was sent, or the connection broke.
    pub until: Instant,
    /// The name of the fault that was injected into the request, if any.
    pub fault: Option<&'static str>,
    /// The response, or `None` if the connection broke first.
    pub heard: Option<Heard>,
}

/// The response that a client received to a recorded request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heard {
    /// The request's outcome, the state of the record, or the code of a refusal.
    pub word: String,
    /// The fencing token in the response, if any.
    pub token: Option<u64>,
    /// Whether the client took over from another holder.
    pub took_over: bool,
    /// The Raft term in which the response was decided.
    pub term: Option<u64>,
}

impl Heard {
    fn read(body: &Value) -> Self {
        let field = |name: &str| body.get(name);
        // Problems have a code, and an `outcome` that only says whether they are certain.
        let word = field("code").or(field("outcome")).or(field("state")).and_then(Value::as_str);
        let term = field("at").and_then(|at| at.get("term")).and_then(Value::as_u64);
        Self {
            word: word.unwrap_or("answered").to_owned(),
            token: field("token").and_then(Value::as_u64),
            took_over: field("took_over").is_some_and(Value::is_object),
            term,
        }
    }
}

/// All exchanges, in the order of their ends.
pub(crate) type Log = Arc<Mutex<Vec<Exchange>>>;

/// The exchanges of one request. They are recorded when this is dropped.
#[derive(Debug)]
pub(crate) struct Talk {
    log: Log,
    exchanges: Vec<Exchange>,
}

impl Talk {
    pub(crate) fn begin(log: &Log, ask: &Ask, met: &[Met]) -> Self {
        let from = Instant::now();
        let exchanges = seen_in(ask).into_iter().enumerate().filter_map(|(place, seen)| {
            let its = met.iter().find(|met| met.place == place || met.effect.is_of_connection());
            let fault = its.map(|met| name(met.effect));
            let name = seen.name?;
            Some(Exchange {
                operation: seen.operation,
                scope: name.scope().to_owned(),
                key: name.key().to_owned(),
                holder: seen.holder.map(|holder| holder.as_str().to_owned()),
                token: seen.token,
                lease_ms: seen.lease_ms,
                from,
                until: from,
                fault,
                heard: None,
            })
        });
        Self { log: Arc::clone(log), exchanges: exchanges.collect() }
    }

    /// The request has got this slot of a semaphore, so it concerns that slot's record.
    pub(crate) fn granted(&mut self, slot: u8) {
        for exchange in &mut self.exchanges {
            if let Ok(name) = Name::new(&exchange.scope, &exchange.key) {
                name.slot(slot).key().clone_into(&mut exchange.key);
            }
        }
    }

    /// The client has the answer with this body.
    pub(crate) fn heard(mut self, body: &[u8]) {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        if let Some(slot) = body.get("slot").and_then(|slot| slot.as_u64()?.try_into().ok()) {
            self.granted(slot);
        }
        let results = body.get("results").and_then(Value::as_array);
        for (place, exchange) in self.exchanges.iter_mut().enumerate() {
            let its = results.map(|results| results.get(place).and_then(|one| one.get("body")));
            exchange.heard = its.unwrap_or(Some(&body)).map(Heard::read);
        }
    }
}

impl Drop for Talk {
    fn drop(&mut self) {
        let until = Instant::now();
        let ended = self.exchanges.drain(..).map(|exchange| Exchange { until, ..exchange });
        self.log.lock().extend(ended);
    }
}

/// The name of a fault, as on the command line.
fn name(effect: Effect) -> &'static str {
    match effect {
        Effect::LoseRequest => "lose-request",
        Effect::LoseAnswer => "lose-answer",
        Effect::Answer { .. } => "answer",
        Effect::Delay(_) => "delay",
        Effect::RepeatAfter(_) => "repeat",
        Effect::Steal => "steal",
    }
}
