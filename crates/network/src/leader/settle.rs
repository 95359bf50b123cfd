//! Completes an expired lease for an operator. Apply checks the token but not the lease, so the leader
//! makes sure that no heartbeat comes between its check of the lease and the complete.
//!
//! It watches the record, and commits a tick. So the state has all commands that went into the log before
//! the watch, and the watch sees all later ones. If it has seen one, the complete is not proposed, and
//! the router tries again.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tenure_api::frame::Decided;
use tenure_api::{View, ViewState};
use tenure_state_machine::access::CredentialId;
use tenure_state_machine::{Answer, Command, Complete, LeaseLost, Name, time, visible};
use tokio::time::Instant;

use super::cluster_time::LeaderTime;
use super::propose::FutureCaller;
use super::{Caller, LeaderService, Outcome, read_at, tick_failed};

/// The records that operators are completing, each with whether a command has named it since.
#[derive(Debug, Default)]
pub(crate) struct Watches(Mutex<Vec<(Name, Weak<AtomicBool>)>>);

impl Watches {
    /// Call this when the commands go into an entry.
    pub(super) fn note(&self, commands: &[Command]) {
        self.0.lock().retain(|(name, is_touched)| {
            let Some(is_touched) = is_touched.upgrade() else { return false };
            if commands.iter().any(|command| command.names().contains(name)) {
                is_touched.store(true, Ordering::SeqCst);
            }
            true
        });
    }

    fn watch(&self, name: &Name) -> Arc<AtomicBool> {
        let is_touched = Arc::default();
        self.0.lock().push((name.clone(), Arc::downgrade(&is_touched)));
        is_touched
    }
}

/// A caller whose command goes into an entry only if its record is as it was seen in `term`.
struct IfUntouched {
    caller: FutureCaller<Decided>,
    is_touched: Arc<AtomicBool>,
    time: Arc<LeaderTime>,
    term: u64,
}

impl Caller for IfUntouched {
    fn credential(&self) -> Option<CredentialId> {
        None
    }

    fn is_waiting(&self) -> bool {
        self.caller.is_waiting()
    }

    fn claim(&self) -> bool {
        !self.is_touched.load(Ordering::SeqCst)
            && self.time.reading(self.term).is_some()
            && self.caller.claim()
    }

    fn answer(self, decided: Outcome<Decided>, _: &Command) {
        self.caller.send(decided);
    }
}

impl LeaderService {
    pub(super) async fn complete_if_expired(
        self: &Arc<Self>,
        complete: &Complete,
        deadline: Instant,
    ) -> Outcome<Decided> {
        let term = self.present()?.term;
        let is_touched = self.watches.watch(&complete.name);
        self.proposer.tick(deadline).await.map_err(tick_failed)?;
        let (record, applied) = self.fetch(&complete.name, deadline).await?;
        let view = visible(record, applied.clock_ms).map(|record| View::from(&*record));
        if let Some(answer) = refusal(complete, view, applied.clock_ms) {
            return Ok(Decided { answer, at: read_at(applied) });
        }
        let (command, time) = (Command::Complete(complete.clone()), Arc::clone(&self.time));
        let propose =
            |caller| self.propose(command, None, IfUntouched { caller, is_touched, time, term });
        FutureCaller::outcome(deadline, propose).await
    }
}

/// Why an operator may not complete this record. A holder with a valid lease has its own result to
/// store.
pub(crate) fn refusal(complete: &Complete, view: Option<View>, now_ms: u64) -> Option<Answer> {
    let Some(View { token, holder, state, .. }) = view else {
        return Some(Answer::LeaseLost(LeaseLost::Absent));
    };
    let ViewState::InProgress { lease_until_ms, .. } = state else { return None };
    if token != complete.token {
        return Some(Answer::LeaseLost(LeaseLost::Stolen { current_token: token }));
    }
    let retry_after_ms = time::left(lease_until_ms, now_ms);
    let held = Answer::InProgress { retry_after_ms, holder, token, fingerprint_differs: false };
    (retry_after_ms > 0).then_some(held)
}
