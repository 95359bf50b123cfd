//! The calls that need an extension of the frame: those for locks, and listings of expired leases.

use std::time::Duration;

use tenure_api::View;
use tenure_api::extension::{self, Extension};
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{Acquire, Answer, Attempt, Command, Name, Token};

use crate::call::client::{Client, Repeat, SEND_WAIT_MAX, millis};
use crate::call::error::{CallError, Obstacle};
use crate::call::settle::settle;

impl Client {
    /// Acquires one of `limit` slots, and returns the answer, the slot, and whether an earlier send
    /// may still arrive. With a limit of 1 this is a plain acquire, which every cluster knows.
    pub(crate) async fn acquire_slot(
        &self,
        acquire: &Acquire,
        limit: u16,
        wait: Duration,
    ) -> Result<(Answer, u8, bool), CallError> {
        let ask = |left: Duration| {
            let mut acquire = acquire.clone();
            // Each send of a long wait expires by itself, so that a withdrawal soon becomes final.
            if wait > SEND_WAIT_MAX {
                let own =
                    self.shared.time.at_most_in(self.shared.clock.now(), left + self.timeout());
                acquire.not_after_ms =
                    acquire.not_after_ms.map(|last| last.min(own.unwrap_or(last)));
            }
            Ask::Command { command: Command::Acquire(acquire), wait_ms: millis(left) }
        };
        let (slots, sent_at) =
            ((limit > 1).then_some(Extension::Slot { limit }), self.shared.clock.now());
        let delivered = self.deliver_with(slots, ask, Repeat::Idempotent, wait).await?;
        let Reply::Answer(decided) = delivered.reply else { return Err(CallError::foreign()) };
        self.shared.time.heard(decided.at, sent_at);
        let decided = settle(&Command::Acquire(acquire.clone()), decided, delivered.unsettled)?;
        Ok((
            decided.answer,
            extension::slot_of(&delivered.details).unwrap_or(0),
            delivered.unsettled,
        ))
    }

    /// Takes an attempt out of its queue, and ends its lease if it has one. It never acquires.
    pub(crate) async fn withdraw(
        &self,
        name: &Name,
        attempt: &Attempt,
        limit: u16,
    ) -> Result<(), CallError> {
        let ask = |_| extension::withdrawal(name.clone(), attempt.clone());
        let withdraw = Some(Extension::Withdraw { limit });
        self.deliver_with(withdraw, ask, Repeat::Idempotent, Duration::ZERO).await.map(drop)
    }

    /// Reads a page of a listing. During an upgrade, a node may be unable to select expired leases.
    pub(super) async fn page(&self, ask: Ask, wants_expired: bool) -> Result<Reply, CallError> {
        let read = |only| self.deliver_with(only, |_| ask.clone(), Repeat::Read, Duration::ZERO);
        let delivered = match read(wants_expired.then_some(Extension::IfExpired)).await {
            Err(CallError::Refused(why)) if extension::is_unsupported(&why) => read(None).await,
            delivered => delivered,
        };
        Ok(delivered?.reply)
    }

    /// The record, if it has a valid lease. Waits up to `wait` for a token other than `known`.
    pub(crate) async fn holder(
        &self,
        name: &Name,
        known: Option<Token>,
        wait: Duration,
    ) -> Result<Option<View>, CallError> {
        let ask = |left| Ask::Wait { name: name.clone(), timeout_ms: millis(left) };
        match self
            .deliver_with(Some(Extension::Holder { known }), ask, Repeat::Read, wait)
            .await?
            .reply
        {
            Reply::Record { view, .. } => Ok(view),
            _ => Err(CallError::Unavailable { last: Obstacle::WrongAnswer }),
        }
    }
}
