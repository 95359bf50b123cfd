//! The operator's first credential.
//!
//! - A new cluster has no credentials, so no client could create one. So each node has the hash
//!   of the operator's first credential in its settings. It counts while the cluster has none. The
//!   leader puts it into the log at once, and before any other change of credentials. So it goes on
//!   counting when others are created.

use std::sync::Arc;
use std::time::Duration;

use tenure_state_machine::Command;
use tenure_state_machine::access::AccessChange;
use tokio::time::{Instant, sleep};

use crate::leader::gate::Gate;
use crate::leader::propose::Proposer;

/// Time for the entry to be committed. After that it is proposed again.
const LIMIT: Duration = Duration::from_secs(10);
/// Pause before the next look.
const PAUSE: Duration = Duration::from_millis(50);

/// Runs until the cluster has a credential. After that it always has one: the last one of an
/// administrator cannot be revoked.
pub(crate) async fn run(gate: Arc<Gate>, proposer: Proposer) {
    let Some(admin) = gate.first_admin else { return };
    let command = Command::Access(AccessChange::first_admin(admin));
    while gate.state.access().is_empty() {
        if gate.time.present().is_some() && gate.state.version() >= command.needs() {
            // A refusal means that there is another leader now, or that this one has to wait.
            let deadline = Instant::now() + LIMIT;
            drop(proposer.propose(vec![command.clone()], deadline).await);
        }
        sleep(PAUSE).await;
    }
}
