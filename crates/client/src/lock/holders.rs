//! Follows who holds a lock, as for leader election.

use std::time::Duration;

use tenure_api::{View, ViewState};
use tenure_state_machine::{Holder, Invalid, Name, Token};
use tokio::time::{Instant, sleep_until};

use crate::call::client::Client;
use crate::call::error::CallError;

/// The wait of one request.
const WAIT: Duration = Duration::from_secs(10);
/// The shortest time between two requests without a change. A client with many waits polls.
const POLL: Duration = Duration::from_millis(100);

/// The holder of a valid lease.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CurrentHolder {
    /// The holder's fencing token.
    pub token: Token,
    /// The holder's display name. The default of [`Client::lock`] is its client's holder, or else
    /// `host:pid`.
    pub holder: Holder,
}

/// Watches a lock, and reports changes of its holder. Create it with [`Client::holders`].
#[derive(Debug)]
#[must_use = "it does nothing until `next` is called"]
pub struct Holders {
    client: Client,
    name: Name,
    has_begun: bool,
    known: Option<Token>,
}

impl Client {
    /// Watches who holds a lock, for example to discover a leader. For a semaphore, it watches only
    /// the holder of slot (permit) 0. It needs cluster version 8 (the cluster-wide feature level).
    ///
    /// # Errors
    /// [`Invalid`] if the scope or the key is not valid.
    pub fn holders(&self, scope: &str, key: &str) -> Result<Holders, Invalid> {
        Ok(Holders {
            client: self.clone(),
            name: Name::new(scope, key)?,
            has_begun: false,
            known: None,
        })
    }
}

impl Holders {
    /// The first call returns the current holder, or `None` if there is no unexpired lease. Each
    /// later call waits for a change. It may skip a short-lived holder.
    ///
    /// # Errors
    /// [`CallError`], if the request is refused, or the cluster is unreachable for the client's
    /// timeout plus up to 10 s. The last holder may be stale then, so the next call returns the
    /// current holder without a wait.
    ///
    /// # Dropping the future
    /// Nothing changes, and the method can be called again.
    pub async fn next(&mut self) -> Result<Option<CurrentHolder>, CallError> {
        loop {
            let (wait, began) =
                (if self.has_begun { WAIT } else { Duration::ZERO }, Instant::now());
            let view = Box::pin(self.client.holder(&self.name, self.known, wait)).await;
            let current = view.inspect_err(|_| self.has_begun = false)?.and_then(holder_of);
            let token = current.as_ref().map(|current| current.token);
            if !self.has_begun || token != self.known {
                (self.has_begun, self.known) = (true, token);
                return Ok(current);
            }
            sleep_until(began + POLL).await;
        }
    }
}

fn holder_of(view: View) -> Option<CurrentHolder> {
    let is_held = matches!(view.state, ViewState::InProgress { .. });
    is_held.then_some(CurrentHolder { token: view.token, holder: view.holder })
}
