//! The exit codes of the command line. Those of refusals are in the table of problems.

use tenure_state_machine::Answer;

use crate::frame::{Decided, Reply, Waited};
use crate::problem::Code;
use crate::refusal::Refusal;
use crate::shape::outcome_of;

/// Success.
const OK: u8 = 0;
/// A wait ended without a result.
const TIMED_OUT: u8 = 10;

/// The exit code for a reply: 0 ok, 2 usage, 3 absent, 4 in progress, 5 lease lost or expired, 6
/// fingerprint mismatch, 7 payload too large or too late, 8 unavailable, 9 outcome unknown, 10
/// timed out, 12 no valid credential or not allowed, 1 anything else. For a batch it is that of the
/// first result that is not ok.
#[must_use]
pub fn exit_code(reply: &Result<Reply, Refusal>) -> u8 {
    reply.as_ref().map_or_else(refused, answered)
}

fn answered(reply: &Reply) -> u8 {
    match reply {
        Reply::Answer(decided) => decided_code(decided),
        Reply::Batch(results) => results
            .iter()
            .map(|result| result.as_ref().map_or_else(refused, decided_code))
            .find(|code| *code != OK)
            .unwrap_or(OK),
        Reply::Record { view: None, .. } => Code::Absent.row().exit,
        Reply::Record { view: Some(_), .. }
        | Reply::List { .. }
        | Reply::Changed(_)
        | Reply::Credentials { .. }
        | Reply::Grants(_)
        | Reply::Records { .. }
        | Reply::Quotas { .. } => OK,
        Reply::Erased(erased) => erased_code(erased.deleted, erased.kept),
        Reply::Local(known) => answered(&known.clone().into()),
        Reply::Waited { waited, .. } => match waited {
            Waited::Complete(_) => OK,
            Waited::Absent => Code::Absent.row().exit,
            Waited::LeaseExpired => Code::LeaseLost.row().exit,
            Waited::TimedOut { .. } => TIMED_OUT,
        },
    }
}

fn refused(refusal: &Refusal) -> u8 {
    refusal.code().row().exit
}

fn decided_code(decided: &Decided) -> u8 {
    if let Answer::Erased { deleted, kept } = decided.answer {
        return erased_code(deleted.into(), kept.into());
    }
    outcome_of(decided).map_or_else(|problem| problem.code.row().exit, |_| OK)
}

fn erased_code(deleted: u64, kept: u64) -> u8 {
    match (deleted, kept) {
        (0, 0) => Code::Absent.row().exit,
        (0, _) => Code::InProgress.row().exit,
        _ => OK,
    }
}
