//! A node that has moved tells its cluster. See [`crate::raft::addresses`].

use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use tenure_api::NodeAddress;
use tenure_api::frame::{Ask, Change};
use tenure_storage::{Member, StoredMembership};
use tokio::time::sleep;

use crate::listeners::app::App;
use crate::membership::{copies, enter};
use crate::request::origin::{Authority, Origin, Reach};

/// Pause between two tries to tell the cluster the addresses of this node.
const AGAIN: Duration = Duration::from_millis(500);
/// Time for the leader to check and commit new addresses.
const LIMIT: Duration = Duration::from_secs(5);

/// Checks the addresses now, and each time that this node begins to lead. At the start its log may lack
/// an earlier move, and the others forward requests to the address in theirs.
pub(crate) async fn run(app: &App) {
    let mut roles = app.router.roles.clone();
    announce(app).await;
    while roles.changed().await.is_ok() {
        if app.router.serves() {
            announce(app).await;
        }
    }
}

/// Changes the addresses of this node in the log, if they are others than now. Ends when that is
/// done, when this node is no member any more, or when another process runs as this node.
async fn announce(app: &App) {
    let Member { http, rpc } = app.config.address.clone();
    let this = NodeAddress { id: app.members.dialler.identity.node_id, http, rpc };
    let mut last_reason = String::new();
    loop {
        let members = app.raft.metrics().borrow_watched().membership_config.clone();
        let known = members.nodes().find(|(id, _)| **id == this.id).map(|(_, member)| member);
        let Some(known) = known.filter(|known| **known != app.config.address) else { return };
        if let Err(error) = copies::check_runs_once(&app.raft, &app.members.dialler).await {
            return app.members.dialler.identity.fail.raise(error);
        }
        match advertise(app, &this, &members).await {
            Ok(()) => {
                let (http, rpc) = (&this.http, &this.rpc);
                tracing::info!(
                    http,
                    rpc,
                    "this node has moved, and the cluster has its new addresses"
                );
                return;
            }
            Err(reason) if reason != last_reason => {
                tracing::warn!(
                    "this node has moved from --http {} --rpc {}, and the cluster does not know it \
                     yet: {reason}",
                    known.http,
                    known.rpc
                );
                last_reason = reason;
            }
            Err(_) => {}
        }
        sleep(AGAIN).await;
    }
}

/// Asks the leader to change the addresses of this node. The leader cannot reach it, so it may not
/// know the leader: then it asks the other members.
async fn advertise(
    app: &App,
    this: &NodeAddress,
    members: &StoredMembership,
) -> Result<(), String> {
    let change = Change::Add(this.clone());
    if app.router.serves() {
        let origin =
            Origin { reach: Reach::ThisNode, authority: Authority::Full, from: None, span: None };
        let asked = app.router.ask(Ask::Change(change), LIMIT, origin).await;
        return asked.map(|_| ()).map_err(|refusal| refusal.to_string());
    }
    let dialler = &app.members.dialler;
    let mut reason = "there is no other member".to_owned();
    // The others may have moved too.
    let places = members.nodes().filter(|(id, _)| **id != this.id).flat_map(|(id, member)| {
        let others = dialler.identity.addresses.others(*id, &member.rpc);
        others.into_iter().chain([member.rpc.clone()]).map(|at| (*id, at))
    });
    let places: Vec<(u64, String)> = places.collect();
    for (id, at) in places {
        match enter::ask(dialler, &at, change.clone(), LIMIT).await {
            Ok(Ok(_)) => return Ok(()),
            Ok(Err(refusal)) => reason = refusal.to_string(),
            Err(error) => reason = format!("node {id} at {at}: {error}"),
        }
    }
    Err(reason)
}
