//! The last step of a start. The node checks that it can do no harm, and then takes part in Raft.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::FutureExt;
use openraft::errors::{InitializeError, RaftError};
use tenure_api::NodeAddress;
use tenure_storage::Member;
use tokio::time::{sleep, timeout};

use super::{Admission, Node};
use crate::error::StartError;
use crate::listeners::app::App;
use crate::membership::{copies, enter};
use crate::node::moved;
use crate::node::peers::others;
use crate::raft::send::PeerDialler;

impl Node {
    /// Lets the node take part in Raft after all checks that it can do no harm.
    pub(super) async fn enter(
        &self,
        dialler: &PeerDialler,
        admission: Admission,
    ) -> Result<(), StartError> {
        let initialized = self.raft.is_initialized().await;
        if initialized.map_err(|error| StartError::Raft(error.to_string()))? {
            // D12 comes first. D7 would call a copy out of date, and advise to remove the member.
            copies::check_runs_once(&self.raft, dialler).await?;
            self.greet(dialler).await;
            // D11. Nothing is committed without the only voter, so this disk is an older copy.
            let id = dialler.identity.node_id;
            if self.raft.voter_ids().eq([id]) && dialler.identity.is_known_behind() {
                return Err(StartError::LostItsData { id });
            }
            let app = Arc::clone(&self.shared);
            self.spawn(async move { moved::run(&app).await });
        } else {
            self.admit(dialler, &admission).await?;
        }
        dialler.identity.admit();
        self.raft.runtime_config().elect(true);
        let App { recorder, reporter, members, config, .. } = &*self.shared;
        if config.history {
            self.spawn(Arc::clone(recorder).run(Arc::clone(reporter), members.clone()));
        }
        match admission {
            Admission::Bootstrap(members) => self.initialize(members).await,
            Admission::None | Admission::Join(_) => Ok(()),
        }
    }

    /// D7. A member that is down now makes its check when it is back.
    async fn greet(&self, dialler: &PeerDialler) {
        let greeted = enter::greet(dialler, others(&self.raft, dialler));
        drop(timeout(self.shared.config.election_max, greeted).await);
    }

    /// D5 and D6.
    async fn admit(&self, dialler: &PeerDialler, admission: &Admission) -> Result<(), StartError> {
        let id = dialler.identity.node_id;
        match admission {
            Admission::None => Err(StartError::NoEntrance { id }),
            Admission::Join(members) => {
                let Member { http, rpc } = self.shared.config.address.clone();
                enter::join(dialler, members, &NodeAddress { id, http, rpc }).await
            }
            Admission::Bootstrap(members) if members.keys().all(|first| *first == id) => {
                let outgrown = dialler.identity.has_outgrown(members);
                match timeout(self.shared.config.alone_after, outgrown).await {
                    Ok(()) => Err(StartError::NotAlone { id }),
                    Err(_) => Ok(()),
                }
            }
            Admission::Bootstrap(members) => {
                let others = members.iter().filter(|(other, _)| **other != id);
                let others = others.map(|(other, member)| (*other, member.rpc.as_str()));
                // Another empty node may have given up already, and never answers. The members
                // still get the time to say that this node was one of them.
                let successor = &dialler.identity.met_successor;
                let is_late = successor.cancelled().then(|()| sleep(dialler.timeout * 2));
                let was_here = tokio::select! {
                    biased;
                    is_seen = enter::is_seen(dialler, others, id) => is_seen,
                    () = dialler.identity.has_outgrown(members) => true,
                    () = is_late => false,
                };
                if was_here {
                    return Err(StartError::LostItsData { id });
                }
                let began_again = successor.is_cancelled();
                if began_again { Err(StartError::BeganAgain { id }) } else { Ok(()) }
            }
        }
    }

    async fn initialize(&self, members: BTreeMap<u64, Member>) -> Result<(), StartError> {
        let is_initialized = self.raft.is_initialized().await;
        if is_initialized.map_err(|error| StartError::Raft(error.to_string()))? {
            return Ok(());
        }
        self.shared.time.bootstrap(self.shared.time.unix_ms());
        match self.raft.initialize(members).await {
            // Another of the first nodes was faster, and this node already has its log.
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(StartError::Raft(error.to_string())),
        }
    }
}
