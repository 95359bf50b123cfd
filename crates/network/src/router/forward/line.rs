//! Gives forwarded requests their turns on a connection whose link is full. Without it they would wait
//! in the connection's buffer, first in and first out.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_scheduler::Forwards;
use tenure_state_machine::Command;
use tenure_state_machine::access::CredentialId;
use tenure_transport::Connection;
use tokio::sync::oneshot;
use tokio::time::Instant;

#[derive(Debug)]
pub(super) struct Line {
    origin: Instant,
    /// None while nobody has the turn.
    waiting: Mutex<Option<Forwards<oneshot::Sender<Turn>>>>,
}

/// The right to write the next request. Dropping it passes it on.
#[derive(Debug)]
pub(super) struct Turn(Option<Arc<Line>>);

impl Line {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self { origin: Instant::now(), waiting: Mutex::default() })
    }

    /// Returns when a request with these commands may be written to the connection.
    pub(super) async fn enter(
        self: &Arc<Self>,
        connection: &Connection,
        credential: Option<CredentialId>,
        commands: &[Command],
        deadline: Instant,
    ) -> Turn {
        let queued = match &mut *self.waiting.lock() {
            None if !connection.is_congested() => return Turn(None),
            nobody @ None => {
                *nobody = Some(Forwards::default());
                None
            }
            Some(waiting) => {
                let (sender, queued) = oneshot::channel();
                let budget = deadline.saturating_duration_since(Instant::now());
                waiting.push(sender, credential, commands, budget, self.origin.elapsed());
                Some(queued)
            }
        };
        let turn = match queued {
            // A sender is dropped only after its receiver.
            Some(queued) => queued.await.unwrap_or(Turn(None)),
            None => Turn(Some(Arc::clone(self))),
        };
        connection.drained().await;
        turn
    }

    fn next(&self) -> Option<oneshot::Sender<Turn>> {
        let mut waiting = self.waiting.lock();
        let next = waiting.as_mut()?.pop(self.origin.elapsed(), |sender| !sender.is_closed());
        waiting.take_if(|_| next.is_none());
        next
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(line) = self.0.take() else { return };
        if let Some(next) = line.next() {
            // If that request has just ended, its turn is dropped and so passed on.
            drop(next.send(Self(Some(line))));
        }
    }
}
