//! The answers that clients got, compared with the committed log.

use std::time::Duration;

use openraft::EntryPayload;
use tenure_api::frame::{Ask, Consistency, Decided, Reply};
use tenure_state_machine::{At, Command, Via};

use super::{Checker, holds};

/// A request that was answered.
#[derive(Debug)]
pub(crate) struct Exchange {
    /// The moment of the run.
    pub(crate) sent: Duration,
    pub(crate) ask: Ask,
    pub(crate) reply: Reply,
}

impl Checker {
    pub(crate) fn check_answers(&mut self, exchanges: &[Exchange]) {
        for exchange in exchanges {
            if let Err(wrong) = self.check_exchange(exchange) {
                self.wrong.push(format!("{wrong}: {exchange:?}"));
            }
        }
    }

    fn check_exchange(&self, Exchange { sent, ask, reply }: &Exchange) -> Result<(), String> {
        match (ask, reply) {
            (Ask::Command { command, .. }, Reply::Answer(decided)) => {
                self.check_decided(*sent, command, decided)
            }
            (Ask::Batch(commands), Reply::Batch(results)) => {
                commands.iter().zip(results).try_for_each(|(command, result)| match result {
                    Ok(decided) => self.check_decided(*sent, command, decided),
                    Err(_) => Ok(()),
                })
            }
            (Ask::Get { consistency: Consistency::Linearizable, .. }, Reply::Record { at, .. })
            | (Ask::Wait { .. }, Reply::Waited { at, .. }) => self.check_recent(*sent, at),
            _ => Ok(()),
        }
    }

    /// Checks *fresh read*.
    fn check_recent(&self, sent: Duration, at: &At) -> Result<(), String> {
        let known = self.seen_at.partition_point(|seen_at| *seen_at <= sent) as u64;
        let covers = at.index + u64::from(at.slot.is_none());
        holds(covers >= known || at.via == Some(Via::Local), || {
            format!("fresh read: answered at {at:?}, and entry {} was applied before", known - 1)
        })
    }

    fn check_decided(
        &self,
        sent: Duration,
        command: &Command,
        Decided { answer, at }: &Decided,
    ) -> Result<(), String> {
        self.check_recent(sent, at)?;
        let Some(slot) = at.slot else { return Ok(()) };
        let (index, slot) = (usize::try_from(at.index).unwrap_or(usize::MAX), slot as usize);
        let logged = self.log.get(index).and_then(|entry| {
            let EntryPayload::Normal(normal) = &entry.payload else { return None };
            let (term, answers) = (entry.log_id.committed_leader_id().term, &self.answers[index]);
            Some((term, answers.now_ms, normal.commands.get(slot)?, answers.answers.get(slot)?))
        });
        holds(logged == Some((at.term, at.now_ms, command, answer)), || {
            format!("right slot: answered at {at:?}, where the log has {logged:?}")
        })
    }
}
