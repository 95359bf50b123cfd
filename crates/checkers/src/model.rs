//! A second model of a record, for the search. It is small, and shares no code with the state
//! machine.
//!
//! The effect of an unknown request is not known exactly. So each time and each token in the model
//! is an [`Interval`] of possible values, and answers narrow it. A wide interval may allow an
//! impossible answer, but the model never rejects a possible one.
//!
//! The rules are those of `tenure-state-machine`.

use serde_json::Value;

use crate::history::Op;
use crate::log::payload_text;

/// An abandoned record is kept at least this long.
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// An unknown number between `lo` and `hi`, both inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Interval {
    lo: u64,
    hi: u64,
}

impl Interval {
    pub(super) fn exactly(value: u64) -> Self {
        Self { lo: value, hi: value }
    }

    pub(super) fn between(lo: u64, hi: u64) -> Self {
        Self { lo, hi }
    }

    fn after(self, span_ms: u64) -> Self {
        Self { lo: self.lo.saturating_add(span_ms), hi: self.hi.saturating_add(span_ms) }
    }

    fn or_later(self, other: Self) -> Self {
        Self { lo: self.lo.max(other.lo), hi: self.hi.max(other.hi) }
    }

    /// The interval narrowed to the value that an answer shows. `None` if that value is impossible.
    fn narrowed_to(self, shown: &Value) -> Option<Self> {
        let shown = shown.as_u64()?;
        (self.lo <= shown && shown <= self.hi).then_some(Self::exactly(shown))
    }

    fn may_differ_from(self, value: u64) -> bool {
        self != Self::exactly(value)
    }

    /// The deadlines that have passed at some moment of `now`. `None` if there are none.
    fn passed(self, now: Self) -> Option<Self> {
        (self.lo <= now.hi).then_some(Self { lo: self.lo, hi: self.hi.min(now.hi) })
    }

    /// The deadlines that have not passed at some moment of `now`. `None` if there are none.
    fn not_passed(self, now: Self) -> Option<Self> {
        (self.hi > now.lo).then_some(Self { lo: self.lo.max(now.lo + 1), hi: self.hi })
    }
}

/// A possible state of a record.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) enum Record {
    Absent,
    InProgress(InProgress),
    Complete(Complete),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct InProgress {
    pub(super) token: Interval,
    /// Empty after an abandon: no request has that one.
    attempt: String,
    holder: String,
    acquired: Interval,
    lease: Interval,
    ttl: Interval,
    keep_ms: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Complete {
    pub(super) token: Interval,
    holder: String,
    completed: Interval,
    expires: Interval,
    text: String,
}

/// A possible state of a record, and the largest token that it is known to have had.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Model {
    pub(super) record: Record,
    last_token: u64,
}

impl Default for Model {
    fn default() -> Self {
        Self { record: Record::Absent, last_token: 0 }
    }
}

/// The outcome of an answer, the state that a read found, or the code of a refusal.
fn label(body: &Value) -> &str {
    let outcome = body["outcome"].as_str().filter(|_| body["code"].is_null());
    let word = outcome.or_else(|| body["state"].as_str()).or_else(|| body["code"].as_str());
    word.unwrap_or_default()
}

impl Model {
    fn with(&self, record: Record) -> Self {
        Self { record, last_token: self.last_token }
    }

    /// The states that a request may find at a moment, because an expired record is absent.
    fn visible(&self, now: Interval) -> Vec<Self> {
        let mut seen = Vec::new();
        match &self.record {
            Record::Absent => seen.push(self.clone()),
            Record::InProgress(held) => {
                if held.ttl.passed(now).is_some() && held.lease.passed(now).is_some() {
                    seen.push(self.with(Record::Absent));
                }
                if held.ttl.not_passed(now).is_some() || held.lease.not_passed(now).is_some() {
                    seen.push(self.clone());
                }
            }
            Record::Complete(done) => {
                if done.expires.passed(now).is_some() {
                    seen.push(self.with(Record::Absent));
                }
                if let Some(expires) = done.expires.not_passed(now) {
                    seen.push(self.with(Record::Complete(Complete { expires, ..done.clone() })));
                }
            }
        }
        seen
    }

    /// The possible states after a request with this answer. There are none if the answer is
    /// impossible.
    pub(super) fn after_answer(&self, op: &Op, now_ms: u64, body: &Value) -> Vec<Self> {
        let now = Interval::exactly(now_ms);
        let seen = self.visible(now);
        seen.iter().filter_map(|seen| seen.answered(op, now, body)).collect()
    }

    fn answered(&self, op: &Op, now: Interval, body: &Value) -> Option<Self> {
        match op {
            Op::Get => self.got(now, body),
            Op::Wait { .. } => self.waited(now, body),
            // A listing may be stale.
            Op::List => Some(self.clone()),
            Op::Acquire { .. } => self.acquired(op, now, body),
            Op::Complete { token, mark, ttl_ms } => match (label(body), &self.record) {
                ("completed", Record::InProgress(held)) => {
                    let done = held.complete(*token, mark, *ttl_ms, now)?;
                    Some(self.with(Record::Complete(done.with_times_of(body)?)))
                }
                ("already_complete", Record::Complete(done)) => {
                    done.token.narrowed_to(&(*token).into())?;
                    Some(self.with(Record::Complete(done.clone().with_times_of(body)?)))
                }
                ("lease_lost", _) => self.lease_lost(*token, true, body),
                _ => None,
            },
            Op::Release { token } => match (label(body), &self.record) {
                ("released", Record::InProgress(held)) => {
                    held.token.narrowed_to(&(*token).into())?;
                    Some(self.with(Record::Absent))
                }
                ("lease_lost", _) => self.lease_lost(*token, false, body),
                _ => None,
            },
            Op::Abandon { token } => match (label(body), &self.record) {
                ("abandoned", Record::InProgress(held)) => {
                    Some(self.with(Record::InProgress(held.abandon(*token, now)?)))
                }
                ("lease_lost", _) => self.lease_lost(*token, false, body),
                _ => None,
            },
            Op::Extend { token, lease_ms } => match (label(body), &self.record) {
                // Every token is refused, its own too.
                ("lease_lost", Record::InProgress(held)) if held.is_abandoned() => {
                    self.lease_lost(0, false, body)
                }
                ("extended", Record::InProgress(held)) if !held.is_abandoned() => {
                    let token = held.token.narrowed_to(&(*token).into())?;
                    let held = held.renew(*lease_ms, now);
                    let lease = held.lease.narrowed_to(&body["lease_until_ms"])?;
                    Some(self.with(Record::InProgress(InProgress { token, lease, ..held })))
                }
                ("lease_lost", _) => self.lease_lost(*token, false, body),
                _ => None,
            },
        }
    }

    /// The refusal if the token does not hold the record.
    fn lease_lost(&self, token: u64, completes: bool, body: &Value) -> Option<Self> {
        let reason = body["reason"].as_str()?;
        let current = &body["current_token"];
        match (&self.record, reason) {
            (Record::Absent, "absent") => Some(self.clone()),
            (Record::InProgress(held), "stolen") => {
                let current = held.token.narrowed_to(current)?;
                let held = InProgress { token: current, ..held.clone() };
                current.may_differ_from(token).then(|| self.with(Record::InProgress(held)))
            }
            (Record::Complete(done), "completed") => {
                let current = done.token.narrowed_to(current)?;
                let done = Complete { token: current, ..done.clone() };
                (!completes || current.may_differ_from(token))
                    .then(|| self.with(Record::Complete(done)))
            }
            _ => None,
        }
    }

    fn got(&self, now: Interval, body: &Value) -> Option<Self> {
        let is_holder = |holder: &str| body["holder"] == holder;
        match (label(body), &self.record) {
            ("absent", Record::Absent) => Some(self.clone()),
            ("in_progress", Record::InProgress(held)) if is_holder(&held.holder) => {
                let held = InProgress {
                    token: held.token.narrowed_to(&body["token"])?,
                    acquired: held.acquired.narrowed_to(&body["acquired_ms"])?,
                    lease: held.lease.narrowed_to(&body["lease_until_ms"])?,
                    ttl: held.ttl.narrowed_to(&body["ttl_until_ms"])?,
                    ..held.clone()
                };
                let left = held.lease.lo.saturating_sub(now.lo);
                (body["lease_left_ms"] == left).then(|| self.with(Record::InProgress(held)))
            }
            ("complete", Record::Complete(done)) if is_holder(&done.holder) => {
                Some(self.with(Record::Complete(done.with_result_of(body)?)))
            }
            _ => None,
        }
    }

    fn waited(&self, now: Interval, body: &Value) -> Option<Self> {
        match (label(body), &self.record) {
            ("absent", Record::Absent) => Some(self.clone()),
            ("complete", Record::Complete(done)) => {
                Some(self.with(Record::Complete(done.with_result_of(body)?)))
            }
            ("lease_expired", Record::InProgress(held)) => {
                let lease = held.lease.passed(now)?;
                Some(self.with(Record::InProgress(InProgress { lease, ..held.clone() })))
            }
            ("timeout", Record::InProgress(held)) => {
                let until = body["retry_after_ms"].as_u64().filter(|left| *left > 0)? + now.lo;
                let lease = held.lease.narrowed_to(&until.into())?;
                Some(self.with(Record::InProgress(InProgress { lease, ..held.clone() })))
            }
            _ => None,
        }
    }

    fn acquired(&self, op: &Op, now: Interval, body: &Value) -> Option<Self> {
        let Op::Acquire { attempt, .. } = op else { return None };
        match (label(body), &self.record) {
            ("replay", Record::Complete(done)) => {
                Some(self.with(Record::Complete(done.with_result_of(body)?)))
            }
            ("in_progress", Record::InProgress(held)) if held.attempt != *attempt => {
                held.lease.not_passed(now)?;
                let until = body["retry_after_ms"].as_u64()? + now.lo;
                let token = held.token.narrowed_to(&body["token"])?;
                let lease = held.lease.narrowed_to(&until.into())?;
                let is_holder = body["holder"] == held.holder.as_str();
                let held = InProgress { token, lease, ..held.clone() };
                is_holder.then(|| self.with(Record::InProgress(held)))
            }
            ("acquired", Record::InProgress(held)) if body["resumed"] == true => {
                let held = held.resume(op, now)?;
                let token = held.token.narrowed_to(&body["token"])?;
                Some(self.with(Record::InProgress(
                    InProgress { token, ..held }.with_deadlines_of(body)?,
                )))
            }
            ("acquired", record) if body["resumed"] == false => {
                match record {
                    Record::Absent => body["took_over"].is_null().then_some(())?,
                    Record::InProgress(held) => {
                        held.check_steal(attempt, now, &body["took_over"])?
                    }
                    Record::Complete(_) => return None,
                }
                let token = body["token"].as_u64().filter(|token| *token > self.last_token)?;
                let held = InProgress::fresh(op, Interval::exactly(token), now)?;
                Some(Self {
                    record: Record::InProgress(held.with_deadlines_of(body)?),
                    last_token: token,
                })
            }
            _ => None,
        }
    }

    /// The possible states after an unknown request was applied at some moment of `now`, without
    /// those that it did not change.
    pub(super) fn after_unknown(&self, op: &Op, now: Interval) -> Vec<Self> {
        self.visible(now).iter().filter_map(|seen| seen.applied(op, now)).collect()
    }

    fn applied(&self, op: &Op, now: Interval) -> Option<Self> {
        let mine = |held: &InProgress, token: u64| held.token.narrowed_to(&token.into());
        match (op, &self.record) {
            (Op::Acquire { .. }, Record::Absent) => self.granted(op, now),
            (Op::Acquire { attempt, .. }, Record::InProgress(held)) => {
                if held.attempt == *attempt {
                    return Some(self.with(Record::InProgress(held.resume(op, now)?)));
                }
                held.lease.passed(now)?;
                self.granted(op, now)
            }
            (Op::Complete { token, mark, ttl_ms }, Record::InProgress(held)) => {
                Some(self.with(Record::Complete(held.complete(*token, mark, *ttl_ms, now)?)))
            }
            (Op::Release { token }, Record::InProgress(held)) => {
                mine(held, *token)?;
                Some(self.with(Record::Absent))
            }
            (Op::Abandon { token }, Record::InProgress(held)) => {
                let is_first = !held.is_abandoned();
                Some(self.with(Record::InProgress(held.abandon(*token, now).filter(|_| is_first)?)))
            }
            (Op::Extend { token, lease_ms }, Record::InProgress(held)) => {
                let token = mine(held, *token).filter(|_| !held.is_abandoned())?;
                let held = held.renew(*lease_ms, now);
                Some(self.with(Record::InProgress(InProgress { token, ..held })))
            }
            (Op::Acquire { .. } | Op::Get | Op::Wait { .. } | Op::List, _)
            | (
                Op::Complete { .. } | Op::Release { .. } | Op::Abandon { .. } | Op::Extend { .. },
                Record::Absent | Record::Complete(_),
            ) => None,
        }
    }

    fn granted(&self, op: &Op, now: Interval) -> Option<Self> {
        let last_token = self.last_token + 1;
        let held = InProgress::fresh(op, Interval::between(last_token, u64::MAX), now)?;
        Some(Self { record: Record::InProgress(held), last_token })
    }
}

impl InProgress {
    fn fresh(op: &Op, token: Interval, now: Interval) -> Option<Self> {
        let Op::Acquire { attempt, mark, lease_ms, ttl_ms } = op else { return None };
        Some(Self {
            token,
            attempt: attempt.clone(),
            holder: mark.clone(),
            acquired: now,
            lease: now.after(*lease_ms),
            ttl: now.after(*ttl_ms),
            keep_ms: *ttl_ms,
        })
    }

    fn is_abandoned(&self) -> bool {
        self.attempt.is_empty()
    }

    /// Ends the lease at once, and keeps the record.
    fn abandon(&self, token: u64, now: Interval) -> Option<Self> {
        let token = self.token.narrowed_to(&token.into())?;
        let ttl = match self.is_abandoned() {
            true => self.ttl,
            false => self.ttl.or_later(now.after(self.keep_ms.max(DAY_MS))),
        };
        Some(Self { token, attempt: String::new(), lease: self.acquired, ttl, ..self.clone() })
    }

    /// The attempt that holds the record acquires it again.
    fn resume(&self, op: &Op, now: Interval) -> Option<Self> {
        let Op::Acquire { attempt, lease_ms, .. } = op else { return None };
        (self.attempt == *attempt).then(|| self.renew(*lease_ms, now))
    }

    /// The cluster version decides whether the ttl restarts, and a history does not show the version.
    fn renew(&self, lease_ms: u64, now: Interval) -> Self {
        let ttl = Interval { lo: self.ttl.lo, ..self.ttl.or_later(now.after(self.keep_ms)) };
        Self { lease: self.lease.or_later(now.after(lease_ms)), ttl, ..self.clone() }
    }

    /// Takes the deadlines from the answer to an acquire. `None` if they are impossible.
    fn with_deadlines_of(self, body: &Value) -> Option<Self> {
        let lease = self.lease.narrowed_to(&body["lease_until_ms"])?;
        let ttl = self.ttl.narrowed_to(&body["ttl_until_ms"])?;
        Some(Self { lease, ttl, ..self })
    }

    /// Checks that another attempt may steal the record, and that `took_over` is right.
    fn check_steal(&self, attempt: &str, now: Interval, took_over: &Value) -> Option<()> {
        self.lease.passed(now)?;
        self.token.narrowed_to(&took_over["token"])?;
        self.acquired.narrowed_to(&took_over["acquired_ms"])?;
        (self.attempt != attempt && took_over["holder"] == self.holder.as_str()).then_some(())
    }

    fn complete(
        &self,
        token: u64,
        mark: &str,
        ttl_ms: Option<u64>,
        now: Interval,
    ) -> Option<Complete> {
        Some(Complete {
            token: self.token.narrowed_to(&token.into())?,
            holder: self.holder.clone(),
            completed: now,
            expires: now.after(ttl_ms.unwrap_or(self.keep_ms)),
            text: mark.to_owned(),
        })
    }
}

impl Complete {
    /// Takes the token and the times from an answer. `None` if they are impossible.
    fn with_times_of(self, body: &Value) -> Option<Self> {
        Some(Self {
            token: self.token.narrowed_to(&body["token"])?,
            completed: self.completed.narrowed_to(&body["completed_ms"])?,
            expires: self.expires.narrowed_to(&body["expires_ms"])?,
            ..self
        })
    }

    /// Takes the token, the times and the result from an answer.
    fn with_result_of(&self, body: &Value) -> Option<Self> {
        let is_result = payload_text(body).as_ref() == Some(&self.text);
        is_result.then(|| self.clone())?.with_times_of(body)
    }
}

impl Model {
    /// The state as [`super::kind::classify`] needs it.
    pub(super) fn record_state(&self) -> super::kind::RecordState {
        use super::kind::RecordState;
        match &self.record {
            Record::Absent => RecordState::Absent,
            Record::InProgress(held) => RecordState::InProgress { token: held.token.lo },
            Record::Complete(done) => RecordState::Complete { token: done.token.lo },
        }
    }
}
