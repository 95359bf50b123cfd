//! What a lease remembers of its receipts, so that its record never completes before they commit.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tenure_state_machine::{Fingerprint, Invalid};

/// A problem with a receipt (the row that records a committed transaction). Under a lease, it
/// prevents the action's result from being stored, unless a retry of the transaction succeeds.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Blocked {
    /// The key already has a receipt (the row that records a committed transaction) for a request
    /// with a different fingerprint (request hash).
    #[error("fingerprint mismatch: the key has a receipt of another request")]
    #[non_exhaustive]
    Mismatch {
        /// The fingerprint (request hash) that the earlier transaction stored.
        stored: Fingerprint,
        /// The fingerprint (hash) of this request.
        received: Fingerprint,
    },
    /// The transaction's callback did not run: another transaction still locked the receipt row
    /// after [`Receipt::wait`](crate::receipts::Receipt::wait), or the row's insert kept
    /// conflicting.
    #[error("in progress: another holder's transaction is still open")]
    InProgress,
    /// The callback of this transaction, or of an earlier one for the same key and step, committed
    /// or rolled back by itself, ignored a deadlock, or modified its receipt row.
    #[error(
        "unfinished receipt: a body must not end its transaction or change tenure_receipts, and must not ignore a deadlock"
    )]
    Unfinished,
    /// The transaction may have committed: it is still running, or its commit got no response or
    /// failed with an error other than a serialization failure, a deadlock or a constraint
    /// violation.
    #[error("it is unknown whether the receipt's transaction commits")]
    Unknown,
    /// The transaction was rolled back because its receipt could not be stored: for example, the table
    /// is missing, the connection failed, or the result cannot be encoded.
    #[error("the receipt could not be stored, so its transaction has not committed")]
    Failed,
}

#[derive(Debug, Clone)]
enum State {
    Running,
    Committed,
    Blocked(Blocked),
}

/// The steps of one lease.
#[derive(Debug, Default)]
pub(crate) struct Steps(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    states: BTreeMap<String, State>,
    is_closed: bool,
}

impl Steps {
    pub(crate) fn begin<'a>(&'a self, name: &'a str) -> Result<Step<'a>, Invalid> {
        let mut inner = self.0.lock();
        if inner.is_closed {
            return Err(Invalid::argument("lease", "has ended with its action"));
        }
        if matches!(inner.states.get(name), Some(State::Running | State::Committed)) {
            let reason = "is already used under this lease: each receipt needs its own step name";
            return Err(Invalid::argument("step", reason));
        }
        let on_drop = inner.states.insert(name.to_owned(), State::Running);
        Ok(Step { steps: self, name, before: on_drop.clone(), on_drop })
    }

    /// Freezes the states, because the action has ended.
    pub(crate) fn close(&self) {
        self.0.lock().is_closed = true;
    }

    /// Whether the database may hold an effect for this record.
    pub(crate) fn any(&self) -> bool {
        self.0.lock().states.values().any(|state| !matches!(state, State::Blocked(Blocked::Failed)))
    }

    pub(crate) fn blocked(&self) -> Option<Blocked> {
        self.0.lock().states.values().find_map(|state| match state {
            State::Running => Some(Blocked::Unknown),
            State::Committed => None,
            State::Blocked(blocked) => Some(blocked.clone()),
        })
    }
}

/// A running step. Its drop sets its state, so that a cancellation or a panic does, too.
pub(crate) struct Step<'a> {
    steps: &'a Steps,
    name: &'a str,
    before: Option<State>,
    on_drop: Option<State>,
}

impl Step<'_> {
    pub(crate) fn committed(&mut self) {
        self.on_drop = Some(State::Committed);
    }

    pub(crate) fn rolled_back(&mut self) {
        self.on_drop.clone_from(&self.before);
    }

    /// As [`Step::rolled_back`], if the cause is the receipt and not the callback.
    pub(crate) fn failed(&mut self) {
        self.on_drop = self.before.clone().or(Some(State::Blocked(Blocked::Failed)));
    }

    pub(crate) fn block(&mut self, blocked: Blocked) -> Blocked {
        self.on_drop = Some(State::Blocked(blocked.clone()));
        blocked
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        let mut inner = self.steps.0.lock();
        if inner.is_closed {
            return;
        }
        match self.on_drop.take() {
            Some(state) => inner.states.insert(self.name.to_owned(), state),
            None => inner.states.remove(self.name),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_commit_unblocks_a_step() {
        let steps = Steps::default();
        steps.begin("").unwrap().block(Blocked::Unknown);
        steps.begin("").unwrap().rolled_back();
        assert_eq!(steps.blocked(), Some(Blocked::Unknown));
        steps.begin("").unwrap().committed();
        assert_eq!(steps.blocked(), None);
    }

    #[test]
    fn a_failed_receipt_blocks_the_record_but_is_no_effect() {
        let steps = Steps::default();
        steps.begin("").unwrap().failed();
        assert_eq!((steps.blocked(), steps.any()), (Some(Blocked::Failed), false));
        steps.begin("").unwrap().block(Blocked::Unknown);
        steps.begin("").unwrap().failed();
        assert_eq!((steps.blocked(), steps.any()), (Some(Blocked::Unknown), true));
    }

    #[test]
    fn a_step_that_outlives_its_action_blocks_the_record() {
        let steps = Steps::default();
        let running = steps.begin("").unwrap();
        assert!(steps.begin("").is_err());
        steps.close();
        drop(running);
        assert_eq!(steps.blocked(), Some(Blocked::Unknown));
        assert!(steps.begin("later").is_err());
    }
}
