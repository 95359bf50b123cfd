//! A request between its admission and its answer.

use tenure_api::frame::Ask;

use crate::leader::Deadlines;
use crate::observe::stages::Stopwatch;
use crate::request::budget::Reservation;
use crate::request::origin::Origin;

/// A request that was checked, with its memory and its deadlines.
#[derive(Debug)]
pub(crate) struct Admitted {
    pub(crate) ask: Ask,
    pub(crate) deadlines: Deadlines,
    pub(crate) origin: Origin,
    pub(crate) stopwatch: Stopwatch,
    /// Whether the caller was authorized, because this node led when the request arrived (K4).
    pub(crate) is_authorized: bool,
    /// For the request and a small answer.
    pub(crate) reservation: Reservation,
    /// The command was already decided, but there was not enough memory for the answer.
    pub(crate) has_run: bool,
}
