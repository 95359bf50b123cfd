//! The history of one record: a search for its name in the log, from the newest entry back.

use std::io;

use openraft::EntryPayload;
use tenure_api::history::{LoggedCommand, RecordHistory};
use tenure_state_machine::{Command, Name};
use tenure_storage::LogStore;

use crate::observe::names::command_name;

/// Entries of one read. Each has up to a MiB.
const READ_ENTRIES: u64 = 16;
/// A page ends after this many entries, this many bytes of commands, or this many findings.
const PAGE_ENTRIES: u64 = 20_000;
const PAGE_BYTES: usize = 32 * 1024 * 1024;
const PAGE_COMMANDS: usize = 100;

/// One page of the commands in the entries before the index `before`. These must be committed.
/// Blocks.
pub(crate) fn search(log: &LogStore, name: &Name, before: u64) -> io::Result<RecordHistory> {
    let (mut commands, mut end, mut bytes) = (Vec::new(), before, 0);
    while end > log.bounds().0 {
        if before - end >= PAGE_ENTRIES || bytes >= PAGE_BYTES || commands.len() >= PAGE_COMMANDS {
            return Ok(RecordHistory { commands, next_before: Some(end) });
        }
        let first = end.saturating_sub(READ_ENTRIES);
        for logged in log.read(first, end)?.iter().rev() {
            let EntryPayload::Normal(entry) = &logged.payload else { continue };
            bytes += entry.commands.iter().map(Command::size).sum::<usize>();
            let concerns = |command: &&Command| {
                command.names().contains(name) && !matches!(command, Command::CountRecords(_))
            };
            let found = entry.commands.iter().rev().filter(concerns);
            commands.extend(found.map(|command| LoggedCommand {
                index: logged.log_id.index,
                stamp_ms: entry.stamp_ms,
                command: command_name(command),
                holder: command.acquire().map(|acquire| acquire.holder.as_str().to_owned()),
                token: command.token().map(|token| token.get()),
            }));
        }
        end = first;
    }
    Ok(RecordHistory { commands, next_before: None })
}
