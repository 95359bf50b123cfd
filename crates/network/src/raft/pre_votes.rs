//! A round of pre-votes that this node runs itself, outside of Raft.

use std::time::Duration;

use futures_util::Stream;
use futures_util::stream::FuturesUnordered;
use openraft::network::{RPCOption, RaftNetworkFactory as _, RaftNetworkV2 as _};
use openraft::raft::{VoteRequest, VoteResponse};
use tenure_storage::{Member, TypeConfig};

use crate::raft::send::{Network, PeerDialler};

/// None if the request has failed or was held back: the same delays and checks apply as to Raft's own
/// rounds.
pub(super) async fn ask_one(
    dialler: &PeerDialler,
    id: u64,
    member: &Member,
    request: &VoteRequest<TypeConfig>,
    limit: Duration,
) -> Option<VoteResponse<TypeConfig>> {
    let mut peer = Network(dialler.clone()).new_client(id, member).await;
    peer.pre_vote(request.clone(), RPCOption::new(limit)).await.ok()
}

/// The response of each voter, in the order of arrival.
pub(super) fn ask(
    dialler: &PeerDialler,
    voters: impl Iterator<Item = (u64, Member)>,
    request: &VoteRequest<TypeConfig>,
    limit: Duration,
) -> impl Stream<Item = (u64, Option<VoteResponse<TypeConfig>>)> + Unpin {
    let ask =
        |(id, member)| async move { (id, ask_one(dialler, id, &member, request, limit).await) };
    voters.map(ask).collect::<FuturesUnordered<_>>()
}
