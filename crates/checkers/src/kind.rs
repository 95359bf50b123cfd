//! Classifies a violation, from the impossible answer and from the states that were possible before
//! it.

use serde_json::Value;

use crate::history::{Event, Op, Outcome};
use crate::log::payload_text;

/// The kind of a violation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An answer shows a state that was already out of date when its request started.
    StaleRead,
    /// A record was granted while another attempt held it.
    DoubleGrant,
    /// A lease was stolen before its deadline.
    EarlySteal,
    /// A token was granted twice, or is smaller than an earlier one.
    TokenReuse,
    /// An acknowledged result is gone before its ttl has passed.
    LostComplete,
    /// An acknowledged grant is gone before its lease and ttl have passed.
    LostGrant,
    /// A complete, release, abandon or extend was accepted though its token did not hold the record.
    LateWrite,
    /// A request was refused, but took effect.
    RefusedCommitted,
    /// A released record is held again with the token that released it.
    ResurrectedRelease,
    /// Answers disagree about the order, the time or the term of log entries.
    TornLog,
    /// A wrong answer of no other kind.
    WrongAnswer,
}

impl Kind {
    /// The kind's name in verdicts.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::StaleRead => "stale read",
            Self::DoubleGrant => "double grant",
            Self::EarlySteal => "early steal",
            Self::TokenReuse => "token reuse",
            Self::LostComplete => "lost complete",
            Self::LostGrant => "lost grant",
            Self::LateWrite => "late write accepted",
            Self::RefusedCommitted => "refused, and committed",
            Self::ResurrectedRelease => "resurrected release",
            Self::TornLog => "torn log",
            Self::WrongAnswer => "wrong answer",
        }
    }
}

/// A state that was possible just before the impossible answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordState {
    Absent,
    InProgress { token: u64 },
    Complete { token: u64 },
}

/// The token of the record, as an answer shows it.
fn shown_token(body: &Value) -> Option<u64> {
    body["token"].as_u64().or_else(|| body["current_token"].as_u64())
}

/// The outcome of an answer, the state that a read found, or the code of a refusal.
fn label(body: &Value) -> &str {
    let word = |field: &str| body[field].as_str().filter(|word| *word != "refused");
    word("outcome").or_else(|| word("state")).or_else(|| word("code")).unwrap_or_default()
}

fn shows_complete(body: &Value) -> bool {
    ["replay", "complete", "completed", "already_complete"].contains(&label(body))
        || body["reason"] == "completed"
}

fn shows_absent(body: &Value) -> bool {
    label(body) == "absent" || body["reason"] == "absent"
}

/// Classifies a violation. `events` are the requests of one key, and `possible` the states before
/// the wrong answer.
pub(super) fn classify(events: &[&Event], wrong: &Event, possible: &[RecordState]) -> Kind {
    let Some(body) = wrong.outcome.body() else { return Kind::WrongAnswer };
    let token = shown_token(body);
    if shows_a_refused_mark(events, body) {
        return Kind::RefusedCommitted;
    }
    let before = |event: &&&Event| event.ended < wrong.started;
    let answers_before = || events.iter().filter(before).filter_map(|event| event.outcome.body());
    let now_ms = |body: &Value| body["at"]["now_ms"].as_u64();
    if answers_before().any(|before| now_ms(before) > now_ms(body)) {
        return Kind::StaleRead;
    }
    let released = |token: Option<u64>| {
        events.iter().filter(before).any(|event| {
            let Op::Release { token: given } = event.op else { return false };
            Some(given) == token
                && event.outcome.body().is_some_and(|body| body["outcome"] == "released")
        })
    };
    let held = possible.iter().any(|state| matches!(state, RecordState::InProgress { .. }));
    let done = possible.iter().any(|state| matches!(state, RecordState::Complete { .. }));
    // A later request still saw one of the possible states, so the record was not lost.
    let seen_later = events.iter().any(|event| {
        let shows = event.outcome.body().is_some_and(|body| {
            possible.iter().any(|state| match state {
                RecordState::Absent => shows_absent(body),
                RecordState::InProgress { token } => shown_token(body) == Some(*token),
                RecordState::Complete { token } => {
                    shown_token(body) == Some(*token) && shows_complete(body)
                }
            })
        });
        shows && event.started > wrong.ended
    });
    let is_write = ["completed", "extended", "released", "abandoned"].contains(&label(body));
    if label(body) == "acquired" && body["resumed"] == false {
        let given = answers_before()
            .filter(|body| body["outcome"] == "acquired")
            .any(|body| body["token"].as_u64() >= token);
        return match (given, held, done) {
            (true, ..) => Kind::TokenReuse,
            (_, true, _) if body["took_over"].is_null() => Kind::DoubleGrant,
            (_, true, _) => Kind::EarlySteal,
            (_, _, true) => Kind::LostComplete,
            _ => Kind::WrongAnswer,
        };
    }
    if is_write {
        let asked = wrong.op.token();
        let owns = |state: &RecordState| matches!(state, RecordState::InProgress { token } if Some(*token) == asked);
        return if possible.iter().any(owns) { Kind::WrongAnswer } else { Kind::LateWrite };
    }
    if released(token) && token.is_some() && !shows_complete(body) {
        return Kind::ResurrectedRelease;
    }
    let newest = possible.iter().filter_map(|state| match state {
        RecordState::Absent => None,
        RecordState::InProgress { token } | RecordState::Complete { token } => Some(*token),
    });
    let is_older = token.is_some() && token < newest.max();
    match (done, held) {
        _ if is_older || seen_later => Kind::StaleRead,
        (true, _) if !shows_complete(body) => Kind::LostComplete,
        (_, true) if shows_absent(body) => Kind::LostGrant,
        _ => Kind::WrongAnswer,
    }
}

fn shows_a_refused_mark(events: &[&Event], body: &Value) -> bool {
    let shown = [body["holder"].as_str(), body["took_over"]["holder"].as_str()];
    let payload = payload_text(body);
    events.iter().filter(|event| matches!(event.outcome, Outcome::Refused(_))).any(|event| {
        let mark = event.op.mark();
        mark.is_some() && (shown.contains(&mark) || payload.as_deref() == mark)
    })
}
