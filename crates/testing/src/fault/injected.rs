//! The answers that a fault can give instead of a node.

use tenure_api::frame::{Ask, Decided, Reply};
use tenure_api::{Code, Refusal};
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::quota::QuotaExceeded;
use tenure_state_machine::{
    Answer, At, ClusterVersion, Command, Fingerprint, Holder, LeaseLost, Token,
};

use super::Operation;

/// Why the answer was given, for people.
const WHY: &str = "a test asked for this refusal";
/// After this time a refused caller should come again, in milliseconds.
const RETRY_AFTER_MS: u64 = 1000;

/// The answer with this code to a request, as if it had been decided at `at`. None if no such
/// request is ever refused so.
pub(crate) fn injected_reply(code: Code, ask: &Ask, at: At) -> Option<Result<Reply, Refusal>> {
    if let Some(refusal) = refusal(code) {
        return Some(Err(refusal));
    }
    if let (Code::Absent, Ask::Get { .. }) = (code, ask) {
        return Some(Ok(Reply::Record { view: None, at }));
    }
    let Ask::Command { command, .. } = ask else { return None };
    let answer = decided(code, command.token().or(Token::new(1).ok())?)?;
    may_answer(code, command).then_some(Ok(Reply::Answer(Decided { answer, at })))
}

/// Whether a fault may have this code, and if it can only concern some operations, whether it names
/// one of them.
///
/// # Errors
/// What would be possible.
pub(crate) fn check(code: Code, on: Option<Operation>) -> Result<(), String> {
    use Operation::{Abandon, Acquire, Complete, Extend, Get, Release};
    if code != Code::QuotaExceeded && refusal(code).is_some() {
        return Ok(());
    }
    let possible: &[Operation] = match code {
        Code::Absent => &[Get],
        Code::InProgress | Code::FingerprintMismatch | Code::QuotaExceeded => &[Acquire],
        Code::LeaseLost => &[Complete, Release, Abandon, Extend],
        Code::TooLate => &[Acquire, Complete, Release, Abandon, Extend],
        _ => return Err("is not an error that a record request can get".to_owned()),
    };
    if on.is_some_and(|on| possible.contains(&on)) {
        return Ok(());
    }
    let names: Vec<_> = possible.iter().map(|operation| operation.name()).collect();
    Err(format!("is only valid for: {}. Specify one of them as `op`", names.join(", ")))
}

/// The refusals by a node.
fn refusal(code: Code) -> Option<Refusal> {
    let reason = || WHY.to_owned();
    let limit = u64::try_from(BODY_BYTES).unwrap_or(u64::MAX);
    Some(match code {
        Code::InvalidArgument => Refusal::InvalidArgument { field: None, reason: reason() },
        Code::Unauthenticated => Refusal::Unauthenticated,
        Code::PermissionDenied => Refusal::PermissionDenied { verb: "test".to_owned() },
        Code::PayloadTooLarge => Refusal::PayloadTooLarge { limit, size: limit + 1 },
        Code::NotLeader => Refusal::NotLeader { leader: None },
        Code::Overloaded => {
            Refusal::Overloaded { reason: reason(), retry_after_ms: RETRY_AFTER_MS }
        }
        Code::NoLeader => Refusal::NoLeader,
        Code::ShuttingDown => Refusal::ShuttingDown,
        Code::Restoring => Refusal::Restoring { retry_after_ms: RETRY_AFTER_MS },
        Code::OutcomeUnknown => Refusal::OutcomeUnknown,
        Code::StorageFull => Refusal::StorageFull,
        Code::VersionNotFinalized => {
            let cluster_version = ClusterVersion::FIRST;
            Refusal::VersionNotFinalized { needed: ClusterVersion::NEWEST, cluster_version }
        }
        Code::QuotaExceeded => {
            let scope = ScopePattern::Prefix(String::new());
            let exceeded = QuotaExceeded { scope, limit: 0, used: 0 };
            Refusal::QuotaExceeded { exceeded, at: None }
        }
        Code::Internal => Refusal::Internal { request_id: "test".to_owned() },
        _ => return None,
    })
}

/// The refusals by the rules of a record.
fn decided(code: Code, token: Token) -> Option<Answer> {
    let next = Token::new(token.get().saturating_add(1)).unwrap_or(token);
    let print = |digit: &str| Fingerprint::new(digit.repeat(32)).ok();
    Some(match code {
        Code::InProgress => Answer::InProgress {
            retry_after_ms: RETRY_AFTER_MS,
            holder: Holder::new("test").unwrap_or_default(),
            token,
            fingerprint_differs: false,
        },
        Code::FingerprintMismatch => {
            Answer::FingerprintMismatch { stored: print("0")?, received: print("1")? }
        }
        Code::LeaseLost => Answer::LeaseLost(LeaseLost::Stolen { current_token: next }),
        Code::TooLate => Answer::TooLate,
        _ => return None,
    })
}

fn may_answer(code: Code, command: &Command) -> bool {
    let operation = match command {
        Command::Acquire(_) => Operation::Acquire,
        Command::Complete(_) => Operation::Complete,
        Command::Release(_) => Operation::Release,
        Command::Abandon(_) => Operation::Abandon,
        Command::Extend(_) => Operation::Extend,
        _ => return false,
    };
    check(code, Some(operation)).is_ok()
}
