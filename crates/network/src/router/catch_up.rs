//! For answers that a node gives from its own state, and that must not be stale.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::frame::{Ask, Consistency, Reply};
use tenure_api::{Cause, Refusal};
use tenure_state_machine::Name;
use tokio::time::timeout;

use crate::request::origin::{Authority, Origin, Reach};
use crate::router::Router;

/// Time for this node to apply what it lacks. After that another node should answer.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Returns once this node has applied everything that was acknowledged before the call. A node
/// that has just started may be far behind, and one that is cut off may still think that it leads.
///
/// # Errors
/// [`Refusal::NoLeader`] if no majority confirms how far the cluster has come.
pub(crate) async fn catch_up(router: &Arc<Router>) -> Result<(), Refusal> {
    // A linearizable read says how far the cluster has come. No record has this name: for a
    // COMPLETE one this node could answer by itself, from its old state.
    let name = Name::new("any", &uuid::Uuid::now_v7().to_string())?;
    let read = Ask::Get { name, consistency: Consistency::Linearizable };
    let origin =
        Origin { reach: Reach::Cluster, authority: Authority::Full, from: None, span: None };
    let Reply::Record { at, .. } = router.ask(read, CATCH_UP, origin).await?.reply else {
        return Err(Refusal::NoLeader);
    };
    apply_through(router, at.index).await
}

/// Returns once this node has applied the log through `index`.
pub(crate) async fn apply_through(router: &Router, index: u64) -> Result<(), Refusal> {
    let mut applied = router.state.watch_applied();
    let reached = applied.wait_for(|applied| applied.index >= index);
    match timeout(CATCH_UP, reached).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(Cause::Behind.into()),
    }
}
