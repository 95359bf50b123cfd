//! Finds two processes that run as the same node: *copied disk* in [`crate::raft::identity`].

use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver;
use tenure_api::handshake::{Hello, Role, Welcome};
use tenure_state_machine::Reached;
use tenure_storage::Raft;
use tenure_transport::Connection;
use tokio::time::{Instant, sleep, timeout};

use crate::error::StartError;
use crate::participation::{Decision, Facts};
use crate::raft::send::PeerDialler;

/// Pause before a process with an older log is looked for again.
const AGAIN: Duration = Duration::from_millis(500);
/// A caller whose address in the log was silent is checked again after the time of so many dials.
const DIALS_UNCHECKED: u32 = 3;

/// An error if another process runs as this node, at this node's address in the log or at the one
/// that it advertises. An address that does not answer in time counts as free. If that process has
/// the older log, this waits until it is gone.
pub(crate) async fn check_runs_once(raft: &Raft, dialler: &PeerDialler) -> Result<(), StartError> {
    let (id, mut is_logged) = (dialler.identity.node_id, false);
    while let Some((rpc, running)) = other_process(raft, dialler).await {
        let newcomer = dialler.identity.last_entry();
        match dialler.identity.decide(Facts::Copies { id, rpc: &rpc, newcomer, running }) {
            Decision::Stop(why) => return Err(why),
            Decision::Refuse(why) if !std::mem::replace(&mut is_logged, true) => {
                tracing::error!("{why}")
            }
            _ => {}
        }
        sleep(AGAIN).await;
    }
    Ok(())
}

/// The address and the last log entry of another process that runs as this node.
async fn other_process(raft: &Raft, dialler: &PeerDialler) -> Option<(String, Option<Reached>)> {
    let (identity, id) = (&dialler.identity, dialler.identity.node_id);
    let members = raft.metrics().borrow_watched().membership_config.clone();
    let in_log = members.membership().get_node(&id).map(|member| member.rpc.as_str());
    let mut places = vec![identity.address.rpc.as_str()];
    places.extend(in_log);
    places.dedup();
    let asked = places.into_iter().map(async |rpc| {
        let found = reach(dialler, id, rpc, dialler.timeout).await?;
        (found.process() != Some(identity.process.as_str()))
            .then(|| (rpc.to_owned(), found.last_entry()))
    });
    join_all(asked).await.into_iter().flatten().next()
}

/// The refusal of a caller that is a member, if another process answers at that member's address in the
/// log. It stops the caller, unless that has the newer log. A process that has answered there costs no
/// further dial.
pub(crate) async fn refuse_caller(dialler: &PeerDialler, hello: &Hello) -> Option<Welcome> {
    let identity = &dialler.identity;
    let (Role::Peer { node_id: id, founding: Some(theirs), .. }, Some(process)) =
        (hello.role, &hello.process)
    else {
        return None;
    };
    let is_known = identity.processes.lock().get(&id) == Some(process);
    // The handshake refuses a node of another incarnation.
    if is_known || identity.founding().is_none_or(|mine| mine.incarnation != theirs.incarnation) {
        return None;
    }
    let rpc = identity.addresses.rpc(id)?;
    let is_spared =
        |(silent, until): &(String, Instant)| silent == process && Instant::now() < *until;
    if identity.unchecked.lock().get(&id).is_some_and(is_spared) {
        return None;
    }
    // The caller waits for its answer meanwhile, and for no longer than a dial may take.
    let Some(found) = reach(dialler, id, &rpc, dialler.timeout / 2).await else {
        // It may have moved. A vote does not wait as long as this check, so the next check comes only
        // after an election had its time. Otherwise nodes that have all moved would elect nobody.
        let until = Instant::now() + dialler.timeout * DIALS_UNCHECKED;
        identity.unchecked.lock().insert(id, (process.clone(), until));
        return None;
    };
    if found.process() == Some(process.as_str()) {
        identity.processes.lock().insert(id, process.clone());
        return None;
    }
    let (newcomer, running) = (hello.last, found.last_entry());
    match identity.decide(Facts::Copies { id, rpc: &rpc, newcomer, running }) {
        Decision::Refuse(why) => {
            tracing::error!("{why}");
            Some(Welcome::Refused { reason: why.to_string() })
        }
        Decision::Stop(why) => {
            tracing::warn!("a copy of a member has connected: {why}");
            Some(Welcome::RunsTwice { reason: why.to_string() })
        }
        Decision::Proceed | Decision::AskMembers => None,
    }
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
    let hello = Hello::new(Some(identity.cluster_id.clone()), Role::Client);
    let found = timeout(limit, net.connect(rpc, Some(id), &hello, limit)).await.ok()?.ok()?;
    (found.incarnation() == Some(mine)).then_some(found)
}
