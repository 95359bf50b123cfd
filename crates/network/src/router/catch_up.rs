//! For answers that a node gives from its own state, and that must not be stale.

use std::time::Duration;

use tenure_api::Refusal;
use tenure_api::frame::{Ask, Consistency, Reply};
use tenure_state_machine::Name;
use tenure_storage::LogStore;
use tokio::time::timeout;

use crate::request::budget::overloaded;
use crate::request::origin::{Authority, Origin, Reach};
use crate::router::Router;

/// Time for this node to apply what it lacks. After that another node should answer.
const CATCH_UP: Duration = Duration::from_secs(10);

/// Returns once this node has applied everything that was acknowledged before the call. A node
/// that has just started may be far behind. Without a leader, it applies everything that it
/// knows to be committed: a backup may be the last one.
pub(crate) async fn catch_up(router: &Router, log: &LogStore) -> Result<(), Refusal> {
    // A linearizable read says how far the cluster has come. No record has this name: for a
    // COMPLETE one this node could answer by itself, from its old state.
    let name = Name::new("any", &uuid::Uuid::now_v7().to_string())?;
    let read = Ask::Get { name, consistency: Consistency::Linearizable };
    let origin = Origin {
        reach: Reach::Cluster,
        authority: Authority::Full,
        from: None,
        span: None,
        needs_leader: false,
    };
    let committed = match router.ask(read, CATCH_UP, origin).await.map(|it| it.reply) {
        Ok(Reply::Record { at, .. }) => Some(at.index),
        Ok(_) | Err(_) => log.committed_index(),
    };
    let mut applied = router.leader.state.watch_applied();
    let reached = applied.wait_for(|applied| Some(applied.index) >= committed);
    match timeout(CATCH_UP, reached).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(overloaded("this node is behind: ask another one")),
    }
}
