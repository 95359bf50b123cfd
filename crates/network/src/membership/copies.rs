//! Finds two processes that run as the same node: D12 of [`crate::raft::identity`].

use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tenure_api::greeting::{Hello, Role};
use tenure_storage::Raft;
use tenure_transport::Connection;
use tokio::time::timeout;

use crate::error::StartError;
use crate::membership::enter;
use crate::raft::send::PeerDialler;

/// An error if another process runs as this node, at this node's address in the log or at the one
/// that it advertises. An address that does not answer in time counts as free.
pub(crate) async fn check_runs_once(raft: &Raft, dialler: &PeerDialler) -> Result<(), StartError> {
    let (identity, id) = (&dialler.identity, dialler.identity.node_id);
    let members = raft.metrics().borrow_watched().membership_config.clone();
    let in_log = members.membership().get_node(&id).map(|member| member.rpc.as_str());
    let mut places = vec![identity.address.rpc.as_str()];
    places.extend(in_log);
    places.dedup();
    let asked = places.into_iter().map(async |rpc| {
        let found = reach(dialler, id, rpc, dialler.timeout).await?;
        (found.process() != Some(identity.process.as_str())).then(|| rpc.to_owned())
    });
    match join_all(asked).await.into_iter().flatten().next() {
        Some(rpc) => Err(StartError::RunsTwice { id, rpc }),
        None => Ok(()),
    }
}

/// An error if the caller is a member, and another process answers at that member's address in the log.
/// Only the first greeting of a process costs a dial.
pub(crate) async fn check_caller(dialler: &PeerDialler, hello: &Hello) -> Result<(), StartError> {
    let identity = &dialler.identity;
    let (Role::Peer { node_id: id, founding: Some(theirs), .. }, Some(process)) =
        (hello.role, &hello.process)
    else {
        return Ok(());
    };
    let is_known = identity.processes.lock().get(&id) == Some(process);
    // D2 deals with a node of another incarnation.
    if is_known || identity.founding().is_none_or(|mine| mine.incarnation != theirs.incarnation) {
        return Ok(());
    }
    let Some(rpc) = identity.addresses.rpc(id) else { return Ok(()) };
    // The caller waits for its answer meanwhile, and for no longer than a dial may take.
    let found = reach(dialler, id, &rpc, dialler.timeout / 2).await;
    if found.is_some_and(|found| found.process() != Some(process.as_str())) {
        return Err(StartError::RunsTwice { id, rpc });
    }
    identity.processes.lock().insert(id, process.clone());
    Ok(())
}

/// A connection to `rpc`, if node `id` of this node's incarnation answers there within `limit`.
pub(crate) async fn reach(
    dialler: &PeerDialler,
    id: u64,
    rpc: &str,
    limit: Duration,
) -> Option<Connection> {
    let PeerDialler { identity, net, .. } = dialler;
    let mine = identity.founding()?.incarnation;
    let connected = enter::connect(&**net, rpc, Some(identity.cluster_id.clone()), limit);
    let found = timeout(limit, connected).await.ok()?.ok()?;
    (found.node_id() == id && found.incarnation() == Some(mine)).then_some(found)
}
