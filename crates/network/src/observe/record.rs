//! The history of one record: a search for its name in the log, from the newest entry back.

use std::collections::BTreeMap;
use std::io;

use openraft::EntryPayload;
use serde::Serialize;
use tenure_state_machine::{Command, Name};
use tenure_storage::LogStore;

use crate::observe::event::Event;
use crate::observe::outcomes::Outcomes;

/// Entries of one read. Each has up to a MiB.
const READ_ENTRIES: u64 = 16;
/// A page ends after this many entries, this many bytes of commands, or this many findings.
const PAGE_ENTRIES: u64 = 20_000;
const PAGE_BYTES: usize = 32 * 1024 * 1024;
const PAGE_COMMANDS: usize = 100;

/// The body of `GET /v1/scopes/{scope}/keys/{key}/history`: one page, newest first.
#[derive(Debug, Serialize)]
pub(crate) struct Page {
    commands: Vec<Event>,
    next_before: Option<u64>,
}

/// One page of the commands in the entries before the index `before`. These must be applied. The last
/// page also has the incidents that are older than the log. Blocks.
pub(crate) fn search(
    log: &LogStore,
    outcomes: &Outcomes,
    name: &Name,
    before: u64,
    age_ms: impl Fn(u64) -> Option<u64>,
) -> io::Result<Page> {
    let (mut events, mut end, mut bytes, mut next_before) = (Vec::new(), before, 0, None);
    while end > log.bounds().0 {
        if before - end >= PAGE_ENTRIES || bytes >= PAGE_BYTES || events.len() >= PAGE_COMMANDS {
            next_before = Some(end);
            break;
        }
        let first = end.saturating_sub(READ_ENTRIES);
        for logged in &log.read(first, end)? {
            let EntryPayload::Normal(entry) = &logged.payload else { continue };
            for (slot, command) in entry.commands.iter().enumerate() {
                bytes += command.size();
                if command.names().contains(name) && !matches!(command, Command::CountRecords(_)) {
                    let at = (logged.log_id.index, slot);
                    events.push(Event::new(at, entry.stamp_ms, command, outcomes.at(at), None));
                }
            }
        }
        end = first;
    }
    // An incident replaces the same command from the log, because it says more.
    events.extend(outcomes.incidents(name, next_before.unwrap_or(0)..before));
    let mut ordered = BTreeMap::new();
    ordered.extend(events.into_iter().map(|event| (event.position(), event.dated(&age_ms))));
    Ok(Page { commands: ordered.into_values().rev().collect(), next_before })
}
