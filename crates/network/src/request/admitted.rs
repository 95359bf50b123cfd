//! A request between its admission and its answer.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::extension::{Detail, Extension};
use tenure_api::frame::Ask;
use tokio::time::Instant;

use crate::observe::stages::Stopwatch;
use crate::request::budget::MemoryReservation;
use crate::request::offer_recipient::MaybeOfferRecipient;
use crate::request::operation::Operation;
use crate::request::origin::Origin;
use crate::request::shares::Owner;

/// A request that was checked, with its memory and its deadlines.
#[derive(Debug)]
pub(crate) struct Admitted {
    pub(crate) ask: Ask,
    pub(crate) extension: Option<Extension>,
    /// What the request's response will have besides the reply.
    pub(crate) details: Mutex<Vec<Detail>>,
    pub(crate) deadlines: Deadlines,
    pub(crate) origin: Origin,
    pub(crate) owner: Owner,
    pub(crate) stopwatch: Stopwatch,
    /// Whether the caller was authorized, because this node led when the request arrived.
    pub(crate) is_authorized: bool,
    /// For the request and a small answer.
    pub(crate) reservation: MemoryReservation,
    /// The command was already decided, but there was not enough memory for the answer.
    pub(crate) has_run: bool,
    /// The node that has forwarded it, if that can answer it early.
    pub(crate) recipient: MaybeOfferRecipient,
}

impl Admitted {
    pub(crate) fn operation(&self) -> Operation<'_> {
        Operation::of(&self.ask, self.extension.as_ref())
    }
}

/// The moments at which a request must end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Deadlines {
    /// The end of its wait. None if it does not wait.
    pub(crate) wait: Option<Instant>,
    /// The latest moment for any answer.
    pub(crate) answer: Instant,
}

impl Deadlines {
    /// For a request that waits up to `wait_ms`. Its sender gives it `budget` in total. This node
    /// gives it `limit` on top of the wait.
    pub(crate) fn new(now: Instant, wait_ms: u64, budget: Duration, limit: Duration) -> Self {
        let wait = Duration::from_millis(wait_ms);
        Self {
            wait: (wait_ms > 0).then(|| now + wait.min(budget)),
            answer: now + (wait + limit).min(budget),
        }
    }
}
