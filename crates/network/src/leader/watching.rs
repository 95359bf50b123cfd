//! Requests that observe a record without acquiring it.

use tenure_api::View;
use tenure_api::frame::{Reply, Waited};
use tenure_scheduler::{Watcher, lease_until_ms};
use tenure_state_machine::access::{Need, Verb};
use tenure_state_machine::{At, Name, Record, Replay, State, Token, time, visible};
use tokio::time::Instant;

use super::read::read_at;
use super::service::LeaderService;
use crate::request::admitted::Deadlines;
use crate::request::origin::Authority;
use crate::request::undecided::{Outcome, Undecided};

impl LeaderService {
    /// Observes a record until it is COMPLETE, absent, or its lease has run out.
    pub(super) async fn wait(
        &self,
        name: &Name,
        deadlines: Deadlines,
        authority: Authority,
    ) -> Outcome<(Waited, At)> {
        let need = Need::Scope(name.scope(), Verb::Read);
        let until = deadlines.wait.unwrap_or_else(Instant::now);
        self.read_index(deadlines.answer).await?;
        let watch = self.waiters.watch(name, Watcher::OfState, authority.credential())?;
        loop {
            // Read after registering, so that no change is missed.
            let (record, applied) = self.read_current(name, deadlines.answer).await?;
            let now_ms = applied.clock_ms;
            let over = Instant::now() >= until;
            let waited = match visible(record.as_deref(), now_ms).map(|r| (r.token, &r.state)) {
                None => Some(Waited::Absent),
                Some((token, State::Complete { completed_ms, expires_ms, payload })) => {
                    Some(Waited::Complete(Replay {
                        token,
                        payload: payload.clone(),
                        completed_ms: *completed_ms,
                        expires_ms: *expires_ms,
                    }))
                }
                Some((_, State::InProgress { lease_until_ms, .. })) => {
                    let retry_after_ms = time::left(*lease_until_ms, now_ms);
                    if retry_after_ms == 0 {
                        Some(Waited::LeaseExpired)
                    } else {
                        over.then_some(Waited::TimedOut { retry_after_ms })
                    }
                }
            };
            if let Some(waited) = waited {
                return Ok((waited, read_at(applied)));
            }
            let lease_ends_ms = record.as_deref().and_then(lease_until_ms);
            self.wait_for_change(watch.woken(), lease_ends_ms, until).await;
            // The credential may have been revoked meanwhile.
            self.gate.check(Some(&need), authority).map_err(Undecided::Refused)?;
        }
    }

    /// Observes a record until the token of its valid lease differs from `known`.
    pub(super) async fn holder(
        &self,
        name: &Name,
        known: Option<Token>,
        deadlines: Deadlines,
        authority: Authority,
    ) -> Outcome<Reply> {
        let need = Need::Scope(name.scope(), Verb::Read);
        let until = deadlines.wait.unwrap_or_else(Instant::now);
        let mut over = Instant::now() >= until;
        self.read_index(deadlines.answer).await?;
        let watch = self.waiters.watch(name, Watcher::OfHolder, authority.credential())?;
        loop {
            let (record, applied) = self.read_current(name, deadlines.answer).await?;
            let is_valid = |record: &&Record| {
                lease_until_ms(record).is_some_and(|ms| !time::has_passed(ms, applied.clock_ms))
            };
            let held = record.as_deref().filter(is_valid);
            if over || held.map(|record| record.token) != known {
                return Ok(Reply::Record { view: held.map(View::from), at: read_at(applied) });
            }
            self.wait_for_change(watch.woken(), held.and_then(lease_until_ms), until).await;
            self.gate.check(Some(&need), authority).map_err(Undecided::Refused)?;
            over = Instant::now() >= until;
            if over {
                // A deposed leader must not report that nothing has changed.
                self.read_index(deadlines.answer).await?;
            }
        }
    }
}
