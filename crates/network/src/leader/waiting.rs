//! An acquire that waits for its turn: for one record, or for any slot of a semaphore.
//!
//! The scheduler keeps the order. A waiter reads the slots after it has joined, so it misses no change. It
//! is answered by a read only after a read index, or after a log entry that is newer than its request. It
//! keeps its position as long as this node leads, even while no majority responds or its acquire is shed.

use std::sync::{Arc, OnceLock};

use tenure_api::Refusal;
use tenure_api::frame::{Decided, Phase};
use tenure_scheduler::{Plan, Precondition, Reservation, Turn, plan};
use tenure_state_machine::{Acquire, Answer, Attempt, Command, Record, State, Token, visible};
use tenure_storage::Applied;
use tokio::time::{Instant, sleep};

use super::caller::single;
use super::load::{Seen, SlotRecords};
use super::read::read_at;
use super::schedule::{Handover, Request};
use super::service::LeaderService;
use super::waiters::QueuePosition;
use crate::request::admitted::{Admitted, Deadlines};
use crate::request::budget::overloaded;
use crate::request::origin::Authority;
use crate::request::undecided::{Outcome, PAUSE, Undecided};
use crate::time::cluster_time::Present;

/// A decision, and the slot that it concerns.
pub(super) type InSlot = (Decided, u8);

/// A request in a queue.
pub(super) struct Waiting<'a> {
    pub(super) acquire: &'a Acquire,
    /// The number of slots that it may take one of.
    pub(super) limit: u16,
    pub(super) deadlines: Deadlines,
    pub(super) authority: Authority,
    /// Whether a read index or a log entry has already decided it once.
    pub(super) is_confirmed: bool,
}

impl<'a> Waiting<'a> {
    pub(super) fn new(acquire: &'a Acquire, limit: u16, admitted: &Admitted) -> Self {
        let (deadlines, authority) = (admitted.deadlines, admitted.origin.authority);
        Self { acquire, limit, deadlines, authority, is_confirmed: false }
    }
}

/// What the slots mean for one acquire.
#[derive(Default)]
struct Survey {
    /// An answer that waiting does not change, such as a result.
    settled: Option<Decided>,
    /// The `in_progress` of the slot that will be free first.
    in_progress: Option<Decided>,
    free: Vec<u8>,
    /// When the next slot becomes free by itself: its lease or its result expires.
    next_expiry_ms: Option<u64>,
}

impl Survey {
    fn note_expiry(&mut self, expiry_ms: Option<u64>) {
        self.next_expiry_ms = expiry_ms.into_iter().chain(self.next_expiry_ms).min();
    }
}

impl LeaderService {
    /// Waits in order of arrival until a slot is free, the record is COMPLETE, or the wait is over.
    pub(super) async fn wait_to_acquire(self: &Arc<Self>, waiting: Waiting<'_>) -> Outcome<InSlot> {
        let Waiting { acquire, limit, deadlines, authority, mut is_confirmed } = waiting;
        let (arrived, deadline) = (self.gate.present()?, deadlines.answer);
        let until = deadlines.wait.unwrap_or_else(Instant::now);
        let mut place = self.waiters.join(acquire, limit, arrived.ms, authority.credential())?;
        let command = Command::Acquire(acquire.clone());
        // A request that has waited is not charged.
        let mut is_charged = is_confirmed;
        loop {
            // The credential may have been revoked while the request waited.
            self.gate.check_runs(&acquire.name, authority).map_err(Undecided::Refused)?;
            // Before the slots are read, so that they show the outcome of an earlier request.
            let turn = self.schedule.with(|it| it.waiters.turn(&place.id));
            let term = self.gate.present()?.term;
            let over = Instant::now() >= until || turn == Turn::Superseded;
            if turn == Turn::Dismissed {
                // No delay: if the caller is alive, the lock could be idle until it returns.
                let reason = "retry to show that the caller is still waiting".to_owned();
                return Err(Undecided::Refused(Refusal::Overloaded { reason, retry_after_ms: 0 }));
            }
            if turn == Turn::Proposed {
                if Instant::now() >= deadline {
                    return Err(Undecided::Unknown);
                }
                self.wait_for_change(place.woken(), None, deadline).await;
                continue;
            }
            if over {
                // Brings the clock up to date, for the time that the answer shows.
                self.read_current(&acquire.name, deadline).await?;
            }
            let slots = self.fetch_slots(&acquire.name, limit, deadline).await?;
            let survey = self.survey(acquire, &command, &slots)?;
            let gives_up = over && survey.free.is_empty();
            if let Some(decided) = survey.settled.or(survey.in_progress.filter(|_| gives_up)) {
                if !is_confirmed && !is_stamped_after(slots.1, arrived) {
                    self.read_index(deadline).await?;
                    is_confirmed = true;
                    continue;
                }
                if let Some(token) = completed_by(slots.0.first().and_then(Option::as_deref)) {
                    self.schedule.with(|it| it.waiters.share(&acquire.name, token));
                    place.may_return = false;
                }
                return Ok((decided, 0));
            }
            if turn == Turn::Superseded {
                return Err(Undecided::Refused(overloaded(
                    "a newer request of the same attempt took its place in the queue",
                )));
            }
            let is_urgent = over || held_by(&slots, &acquire.attempt).is_some();
            let reserved = self
                .schedule
                .with(|it| it.waiters.reserve(&place.id, &survey.free, is_urgent, term));
            let proposed = match reserved {
                Some(reservation) => {
                    let charged = (!is_charged).then_some(&slots);
                    Some(self.take(&waiting, reservation, charged).await)
                }
                None if over => continue,
                None => {
                    let expiry_ms = survey.next_expiry_ms.filter(|_| turn == Turn::First);
                    let change = self.wait_for_change(place.woken(), expiry_ms, until);
                    self.stand_by(&waiting, &place, term, change).await
                }
            };
            is_charged = true;
            match proposed {
                None => {}
                // Another slot may be free.
                Some((Ok(Decided { answer: Answer::InProgress { .. }, .. }), _))
                    if !over || survey.free.len() > 1 => {}
                // No majority answers this leader, for example because its process was paused.
                Some((Err(Undecided::NotProposed), _)) if !over && self.gate.present().is_ok() => {
                    sleep(PAUSE).await;
                }
                Some((Err(Undecided::Refused(Refusal::Overloaded { .. })), _)) if !over => {
                    sleep(PAUSE).await;
                }
                Some((decided, slot)) => {
                    if matches!(decided, Ok(Decided { answer: Answer::Acquired { .. }, .. })) {
                        place.may_return = false;
                    }
                    return Ok((decided?, slot));
                }
            }
        }
    }

    fn survey(&self, acquire: &Acquire, command: &Command, slots: &SlotRecords) -> Outcome<Survey> {
        let (mut survey, at, present_ms) =
            (Survey::default(), read_at(slots.1), self.gate.present()?.ms);
        let own = held_by(slots, &acquire.attempt).map(|(slot, _)| slot);
        for (slot, record) in (0..=u8::MAX).zip(&slots.0) {
            if own.is_some_and(|own| own != slot) {
                continue;
            }
            match plan(command, record.as_deref(), at.now_ms, present_ms) {
                Plan::Propose => {
                    survey.free.push(slot);
                    if let Some(expired) = record.as_deref().filter(|_| own.is_none()) {
                        self.schedule.with(|it| {
                            it.waiters.suspect_holder_of(&acquire.name, expired, present_ms)
                        });
                    }
                }
                Plan::Wait(answer) => {
                    let automatic = record.as_deref().filter(|record| !record.is_manual());
                    survey.note_expiry(automatic.and_then(lease_until_ms));
                    let both = survey.in_progress.into_iter().chain([Decided { answer, at }]);
                    survey.in_progress = both.min_by_key(free_in_ms);
                }
                // Somebody has completed this slot, so it is out of use until its result expires.
                Plan::Read(Answer::Replay(_)) if slot > 0 => {
                    survey.note_expiry(record.as_deref().map(Record::deadline_ms));
                }
                Plan::Read(answer) => {
                    return Ok(Survey { settled: Some(Decided { answer, at }), ..survey });
                }
            }
        }
        Ok(survey)
    }

    /// Proposes the acquire for the reserved slot. With `charged`, the rates of quotas apply.
    async fn take(
        self: &Arc<Self>,
        waiting: &Waiting<'_>,
        reservation: Reservation,
        charged: Option<&SlotRecords>,
    ) -> (Outcome<Decided>, u8) {
        let (name, slot) = (reservation.name.clone(), reservation.name.slot_number());
        let command = Command::Acquire(Acquire { name, ..waiting.acquire.clone() });
        let seen = charged.map_or(Seen::Nothing, |(records, applied)| {
            Seen::One((records.get(usize::from(slot)).cloned().flatten(), *applied))
        });
        let (reserved, deadline) = (Precondition::Reserved(reservation), waiting.deadlines.answer);
        (self.propose(command, Some(reserved), &seen, waiting.authority, deadline).await, slot)
    }

    /// Sleeps until `change`. Returns the outcome and the slot if the scheduler has put the acquire
    /// behind a release meanwhile.
    async fn stand_by(
        self: &Arc<Self>,
        waiting: &Waiting<'_>,
        place: &QueuePosition<'_>,
        term: u64,
        change: impl Future<Output = ()>,
    ) -> Option<(Outcome<Decided>, u8)> {
        let handover = Arc::new(Handover { authority: waiting.authority, slot: OnceLock::new() });
        let outcome = self.proposer.outcome(waiting.deadlines.answer, |caller| {
            let request = Request { handover: Some(Arc::clone(&handover)), ..Request::new(caller) };
            self.schedule.with(|it| it.waiters.stand_by(&place.id, Some((request, term))));
        });
        tokio::pin!(outcome);
        let early = tokio::select! {
            biased;
            outcome = &mut outcome => Some(outcome),
            () = change => None,
        };
        self.schedule.with(|it| it.waiters.stand_by(&place.id, None));
        let slot = *handover.slot.get()?;
        let outcome = match early {
            Some(outcome) => outcome,
            None => outcome.await,
        };
        // The waiter finds the reason by itself.
        (outcome != Err(Undecided::NotProposed)).then(|| (single(outcome), slot))
    }

    /// Returns when `woken` does, when the cluster time `expiry_ms` has come, or at `until`.
    pub(super) async fn wait_for_change(
        &self,
        woken: impl Future<Output = ()>,
        expiry_ms: Option<u64>,
        until: Instant,
    ) {
        let expiry = async {
            match expiry_ms {
                Some(expiry_ms) => self.time.sleep_until_ms(expiry_ms).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = woken => {}
            () = expiry => {}
            () = tokio::time::sleep_until(until) => {}
        }
    }
}

/// The slot that an attempt holds, and its token.
pub(super) fn held_by((records, applied): &SlotRecords, attempt: &Attempt) -> Option<(u8, Token)> {
    (0..=u8::MAX).zip(records).find_map(|(slot, record)| {
        let record = visible(record.as_deref(), applied.clock_ms)?;
        record.is_held_by(attempt).then_some((slot, record.token))
    })
}

pub(super) fn lease_until_ms(record: &Record) -> Option<u64> {
    let State::InProgress { lease_until_ms, .. } = record.state else { return None };
    Some(lease_until_ms)
}

/// Whether the state has an entry that this leader has stamped after a request arrived.
fn is_stamped_after(applied: Applied, arrived: Present) -> bool {
    applied.term == arrived.term && applied.clock_ms > arrived.ms
}

/// An expired lease in a manual scope waits for an operator, so it is the last to be free.
fn free_in_ms(decided: &Decided) -> u64 {
    match decided.answer {
        Answer::InProgress { retry_after_ms: ms @ 1.., .. } => ms,
        _ => u64::MAX,
    }
}

/// The token that completed the record. None if the record is not COMPLETE.
fn completed_by(record: Option<&Record>) -> Option<Token> {
    record.filter(|record| Phase::of(record) == Phase::Complete).map(|record| record.token)
}
