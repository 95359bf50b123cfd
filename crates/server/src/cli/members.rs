//! Finds the members of a cluster, for commands that ask certain nodes.

use std::time::Duration;

use anyhow::Context as _;
use hyper::Method;
use tenure_api::{ClusterStatus, Code, NodeRole};

use super::access::Keys;
use super::http::{self, Answer, HttpError};
use super::nodes::{exit_code, http_address};

/// Time for a node to list the members of the cluster.
const STATUS: Duration = Duration::from_secs(5);

/// A node's answer was a problem.
#[derive(Debug, thiserror::Error)]
#[error("{node}: {}", http::detail(.problem))]
pub(super) struct Refused {
    pub(super) node: String,
    pub(super) problem: Answer,
}

/// The exit code of a refusal, and else that of a cluster that does not answer.
pub(super) fn exit_code_of(error: &anyhow::Error) -> u8 {
    let refused = error.downcast_ref::<Refused>().map(|refused| exit_code(&refused.problem));
    refused.unwrap_or(Code::NoLeader.row().exit)
}

/// The cluster from the view of a node, and the HTTP address at which that has answered.
pub(super) async fn status(endpoint: &str, keys: &Keys) -> anyhow::Result<(ClusterStatus, String)> {
    let client = http::Client::new(keys.clone());
    let ask = async |address: &str| {
        client.request(address, Method::GET, "/v1/cluster", None, STATUS).await
    };
    let mut asked = endpoint.to_owned();
    let answer = match ask(endpoint).await {
        Err(HttpError::Http { .. }) => {
            asked = http_address(keys, endpoint).await?;
            ask(&asked).await
        }
        answer => answer,
    };
    let answer = answer?;
    if answer.status != 200 {
        return Err(Refused { node: endpoint.to_owned(), problem: answer }.into());
    }
    let seen = serde_json::from_slice::<ClusterStatus>(&answer.body);
    Ok((seen.with_context(|| format!("{endpoint} is no node of ours"))?, asked))
}

/// The same cluster from the view of its leader, if that answers. Only the leader knows which
/// follower is cut off, and has an old state.
pub(super) async fn by_leader(seen: ClusterStatus, keys: &Keys) -> ClusterStatus {
    if seen.role == NodeRole::Leader {
        return seen;
    }
    let leader = seen.leader.as_ref().map(|leader| leader.id);
    for member in &seen.members {
        if member.id != seen.id
            && leader.is_none_or(|leader| leader == member.id)
            && let Ok((theirs, _)) = status(&member.http, keys).await
            && theirs.role == NodeRole::Leader
            && theirs.cluster_id == seen.cluster_id
        {
            return theirs;
        }
    }
    seen
}
