//! One line in the history of a record.

use serde::Serialize;
use tenure_api::history::LoggedCommand;
use tenure_state_machine::{Answer, Command, Token, TookOver};

use crate::observe::names::{command_name, outcome_name};

/// What apply has answered to a command, without names and payloads.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Outcome {
    /// As in the metrics.
    pub(super) name: &'static str,
    granted: Option<Token>,
}

impl Outcome {
    pub(super) const UNKNOWN: Self = Self { name: "unknown", granted: None };

    pub(super) fn of(command: &Command, answer: &Answer) -> Self {
        let granted = match answer {
            Answer::Acquired { token, .. }
            | Answer::AcquiredAll { token, .. }
            | Answer::AcquiredAllManual { token, .. } => Some(*token),
            _ => None,
        };
        let is_all = |count: u32| usize::try_from(count) == Ok(command.names().len());
        let name = match *answer {
            Answer::Erased { deleted: 0, kept: 0 } => "absent",
            Answer::Erased { kept, .. } if is_all(kept) => "in_progress",
            // The answer does not say which of the records it has deleted.
            Answer::Erased { deleted, .. } if !is_all(deleted) => Self::UNKNOWN.name,
            _ => outcome_name(answer),
        };
        Self { name, granted }
    }

    fn is_refused(self) -> Option<bool> {
        match self.name {
            "unknown" => None,
            "in_progress"
            | "expired"
            | "fingerprint_mismatch"
            | "lease_lost"
            | "too_late"
            | "partly_complete"
            | "quota_exceeded" => Some(true),
            _ => Some(false),
        }
    }
}

/// A command, and what it has done to one record.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Event {
    #[serde(flatten)]
    logged: LoggedCommand,
    /// None for a purge, which comes before an acquire of the same entry.
    #[serde(skip)]
    slot: Option<usize>,
    outcome: &'static str,
    refused: Option<bool>,
    took_over: Option<TookOver>,
    /// The real time since the command. None if it is uncertain.
    age_ms: Option<u64>,
}

impl Event {
    pub(super) fn new(
        (index, slot): (u64, usize),
        stamp_ms: u64,
        command: &Command,
        outcome: Outcome,
        took_over: Option<TookOver>,
    ) -> Self {
        let logged = LoggedCommand {
            index,
            stamp_ms,
            command: command_name(command),
            holder: command.acquire().map(|acquire| acquire.holder.as_str().to_owned()),
            token: command.token().or(outcome.granted).map(|token| token.get()),
        };
        let refused = outcome.is_refused();
        Self { logged, slot: Some(slot), outcome: outcome.name, refused, took_over, age_ms: None }
    }

    pub(super) fn purged_unfinished(index: u64, stamp_ms: u64) -> Self {
        let logged = LoggedCommand { index, stamp_ms, command: "purge", holder: None, token: None };
        let outcome = "purged_unfinished";
        Self { logged, slot: None, outcome, refused: Some(false), took_over: None, age_ms: None }
    }

    /// `age_ms` gives the age of a cluster time.
    pub(super) fn dated(self, age_ms: impl Fn(u64) -> Option<u64>) -> Self {
        Self { age_ms: age_ms(self.logged.stamp_ms), ..self }
    }

    /// The event's log index, and its order within that entry.
    pub(super) fn position(&self) -> (u64, Option<usize>) {
        (self.logged.index, self.slot)
    }

    pub(super) fn token(&self) -> Option<u64> {
        self.logged.token
    }
}
