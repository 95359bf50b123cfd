//! Estimates how much memory requests and answers take.

// A request that is added must not be free of the memory budget by default.
#![warn(clippy::wildcard_enum_match_arm)]

use tenure_api::ViewState;
use tenure_api::frame::{Ask, Reply, Waited};
use tenure_state_machine::{Answer, Command, Payload, Record, Replay, State};

/// Answers of at least this many bytes are encoded on another thread, so that they do not delay
/// other requests. Smaller ones are encoded faster than they could be handed over.
pub(crate) const LARGE: usize = 128 * 1024;
/// Estimated bytes of one record in a listing. Its texts can be longer, but rarely are.
const LISTED: usize = 512;

/// Bytes of a request.
pub(crate) fn request(ask: &Ask) -> usize {
    match ask {
        Ask::Command { command, .. } => command.size(),
        Ask::Batch(commands) => commands.iter().map(Command::size).sum(),
        Ask::Get { .. }
        | Ask::Wait { .. }
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Records(_)
        | Ask::Erase(_)
        | Ask::Quotas => 0,
    }
}

/// Bytes of an answer, without its small fixed part. A payload counts twice: as it is stored, and
/// as it is written to the client.
pub(crate) fn reply(reply: &Reply) -> usize {
    match reply {
        Reply::Answer(decided) => answer(&decided.answer),
        Reply::Batch(results) => results.iter().flatten().map(|one| answer(&one.answer)).sum(),
        Reply::Record { view: Some(view), .. } => match &view.state {
            ViewState::Complete { payload, .. } => twice(payload.as_deref()),
            ViewState::InProgress { .. } => 0,
        },
        Reply::Waited { waited: Waited::Complete(replay), .. } => twice(replay.payload.as_deref()),
        Reply::List { records, .. } => records.len() * LISTED,
        Reply::Records { records, .. } => records.len() * LISTED,
        Reply::Credentials { credentials, .. } => credentials.len() * LISTED,
        Reply::Quotas { quotas, .. } => quotas.len() * LISTED,
        Reply::Local(known) => self::reply(&known.clone().into()),
        Reply::Record { view: None, .. }
        | Reply::Waited { .. }
        | Reply::Changed(_)
        | Reply::Grants(_)
        | Reply::Erased(_) => 0,
    }
}

/// The memory of the answer to one command.
pub(crate) fn answer(answer: &Answer) -> usize {
    2 * replayed(answer)
}

/// Bytes of the payload in the answer to a command. It counts once here.
pub(crate) fn replayed(answer: &Answer) -> usize {
    let Answer::Replay(Replay { payload: Some(payload), .. }) = answer else { return 0 };
    payload.size()
}

/// The memory of an answer that contains the whole record.
pub(crate) fn record(record: &Record) -> usize {
    match &record.state {
        State::Complete { payload, .. } => twice(payload.as_deref()),
        State::InProgress { .. } => 0,
    }
}

fn twice(payload: Option<&Payload>) -> usize {
    payload.map_or(0, |payload| 2 * payload.size())
}
