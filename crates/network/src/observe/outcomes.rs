//! The outcomes of the latest commands, in this node's memory. The log holds only the commands.
//!
//! A busy cluster turns its log over in minutes, long before a person looks. So *incidents* have a
//! table of their own, which outlasts the log: takeovers, refused tokens, leases that were abandoned or
//! handed over, and records that were purged unfinished.

use std::collections::VecDeque;
use std::ops::Range;

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tenure_state_machine::{Answer, Command, Name, TookOver};
use tenure_storage::{AppliedEntry, EntryObserver};

use crate::observe::event::{Event, Outcome};
use crate::observe::rate_limit::RateLimit;

/// Commands whose outcomes are kept: about 5 MiB.
const COMMANDS: usize = 1 << 17;
/// Incidents that are kept: about 3 MiB with names of a usual length.
const INCIDENTS: usize = 1 << 13;

#[derive(Debug)]
pub(crate) struct Outcomes {
    /// The end of the log at the node's start. Entries that it applies again are not logged or counted.
    logged_through: u64,
    purged_unfinished: Counter,
    tables: Mutex<Tables>,
}

#[derive(Debug, Default)]
struct Tables {
    /// By log index and slot, in that order.
    commands: VecDeque<((u64, usize), Outcome)>,
    incidents: VecDeque<(Name, Event)>,
    takeover_lines: RateLimit,
    purge_lines: RateLimit,
}

impl Outcomes {
    pub(crate) fn new(logged_through: u64, purged_unfinished: Counter) -> Self {
        Self { logged_through, purged_unfinished, tables: Mutex::default() }
    }

    /// The outcome of the command at a log index and slot.
    pub(super) fn at(&self, position: (u64, usize)) -> Outcome {
        let commands = &self.tables.lock().commands;
        let found = commands.binary_search_by_key(&position, |(position, _)| *position).ok();
        found.and_then(|found| commands.get(found)).map_or(Outcome::UNKNOWN, |row| row.1)
    }

    /// The incidents of a record within these log indexes.
    pub(super) fn incidents(&self, name: &Name, indexes: Range<u64>) -> Vec<Event> {
        let incidents = &self.tables.lock().incidents;
        let within = incidents.iter().filter(|(_, event)| indexes.contains(&event.position().0));
        within.filter(|(of, _)| of == name).map(|(_, event)| event.clone()).collect()
    }

    /// Drops the incidents through a log index, because they have keys and holders.
    pub(crate) fn scrub(&self, through: u64) {
        self.tables.lock().incidents.retain(|(_, event)| event.position().0 > through);
    }
}

impl EntryObserver for Outcomes {
    fn applied(&self, applied: &AppliedEntry<'_>) {
        let AppliedEntry { index, entry, answers, unfinished, name_key, .. } = *applied;
        let Tables { commands, incidents, takeover_lines, purge_lines } = &mut *self.tables.lock();
        let is_new = index > self.logged_through;
        let log_name =
            |name: &Name| name_key.map_or_else(|| name.to_string(), |key| key.log_name(name));
        for name in unfinished {
            self.purged_unfinished.inc_by(is_new.into());
            if is_new && purge_lines.admits() {
                let (record, left_out) = (log_name(name), purge_lines.take_left_out());
                tracing::info!(record, index, left_out, "record purged unfinished");
            }
            let event = Event::purged_unfinished(index, entry.stamp_ms);
            push(incidents, INCIDENTS, (name.clone(), event));
        }
        for (slot, (command, answer)) in entry.commands.iter().zip(&answers.answers).enumerate() {
            let outcome = Outcome::of(command, answer);
            push(commands, COMMANDS, ((index, slot), outcome));
            if !is_incident(command, outcome) {
                continue;
            }
            for (place, name) in command.names().iter().enumerate() {
                let (previous, mut outcome) = (took_over(answer, place), outcome);
                if outcome.name == "stolen" && previous.is_none() {
                    // It has taken over another of its records.
                    outcome.name = "acquired";
                }
                let event =
                    Event::new((index, slot), entry.stamp_ms, command, outcome, previous.cloned());
                if let Some(previous) = previous.filter(|_| is_new && takeover_lines.admits()) {
                    let (record, left_out) = (log_name(name), takeover_lines.take_left_out());
                    let (token, from_token) = (event.token(), previous.token.get());
                    tracing::info!(record, token, from_token, index, left_out, "lease taken over");
                }
                push(incidents, INCIDENTS, (name.clone(), event));
            }
        }
    }
}

fn is_incident(command: &Command, outcome: Outcome) -> bool {
    match outcome.name {
        "stolen" | "abandoned" | "handed_over" => true,
        // A last heartbeat often crosses its holder's complete.
        "lease_lost" => !matches!(command, Command::Extend(_)),
        _ => false,
    }
}

/// The previous holder of the record at this place among the names of an acquire.
fn took_over(answer: &Answer, place: usize) -> Option<&TookOver> {
    match answer {
        Answer::Acquired { took_over, .. } => took_over.as_ref(),
        Answer::AcquiredAll { took_over, .. } | Answer::AcquiredAllManual { took_over, .. } => {
            took_over.get(place)?.as_ref()
        }
        _ => None,
    }
}

fn push<T>(ring: &mut VecDeque<T>, capacity: usize, item: T) {
    if ring.len() == capacity {
        ring.pop_front();
    }
    ring.push_back(item);
}
