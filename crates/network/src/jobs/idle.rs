//! Commits ticks while nothing else is written. After an outage, cluster time resumes at the last stamp,
//! so without them an idle cluster would go back in time.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::leader::gate::Gate;
use crate::leader::propose::Proposer;

/// How soon a new term is noticed, and the pause after a failed tick.
const LOOK: Duration = Duration::from_millis(250);
/// Time for one tick to be applied.
const LIMIT: Duration = Duration::from_secs(10);

/// While this node leads, keeps the cluster clock at most `every` behind its present.
pub(crate) async fn run(gate: Arc<Gate>, proposer: Proposer, every: Duration) {
    if every.is_zero() {
        return;
    }
    let every_ms = u64::try_from(every.as_millis()).unwrap_or(u64::MAX);
    loop {
        match due_in_ms(&gate, every_ms) {
            Some(0) if proposer.tick(Instant::now() + LIMIT).await.is_ok() => {}
            Some(0) | None => sleep(LOOK).await,
            Some(ms) => sleep(Duration::from_millis(ms).min(LOOK)).await,
        }
    }
}

/// None if this node does not lead.
fn due_in_ms(gate: &Gate, every_ms: u64) -> Option<u64> {
    let present = gate.time.present()?;
    let (applied, before_term) = gate.state.before_term();
    let clock_ms = applied.clock_ms;
    // The last stamp may be from before an outage, and would date a backup.
    let is_new_term = before_term.is_some_and(|(_, before_ms)| before_ms == clock_ms);
    let next_ms = clock_ms.saturating_add(if is_new_term { 1 } else { every_ms });
    // A credential that has expired must not work again, even for a moment.
    let access = gate.state.access();
    let expiries = access.credentials(clock_ms).filter_map(|credential| credential.expires_ms);
    Some(expiries.fold(next_ms, u64::min).saturating_sub(present.ms))
}
