//! Answers what a peer asks beside Raft: health, load, and relayed HTTP requests.

pub(super) mod relay;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tenure_transport::WriteHalf;

use super::http::routes::Routes;
use crate::autopilot::board::Board;
use crate::autopilot::probes;
use crate::health::{Details, Report, Verdict};
use crate::raft::envelope::Relayed;
use crate::raft::receive::Host;
use crate::regions::probes::Measured;

#[derive(Debug)]
pub(crate) struct PeerHost {
    pub(crate) board: Arc<Board>,
    pub(crate) measured: Arc<Measured>,
    pub(crate) routes: Routes,
}

impl Host for PeerHost {
    fn report(&self, verdict: Option<Verdict>) -> Report {
        verdict.into_iter().for_each(|verdict| self.board.hear(verdict));
        self.board.report()
    }

    fn details(&self) -> Details {
        self.board.details()
    }

    fn resigned_with_slow_reads(&self) -> bool {
        self.board.resigned_with_slow_reads()
    }

    fn probed(&self) -> BTreeMap<u64, bool> {
        self.board.own_probes()
    }

    fn probe_is_overdue(&self) -> BoxFuture<'_, ()> {
        Box::pin(probes::next_is_overdue(&self.board))
    }

    fn is_dismissed(&self, term: u64) -> bool {
        self.board.is_dismissed(term)
    }

    fn first_attempts(&self, node_id: u64) -> u64 {
        self.measured.first_attempts(node_id)
    }

    fn relay<'a>(
        &'a self,
        relayed: &'a Relayed,
        write: &'a mut WriteHalf,
    ) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let request = relay::request(relayed)?;
            let response = self.routes.run_relayed(request, relayed.client, relayed.from).await;
            relay::respond(response.ok_or(io::ErrorKind::Unsupported)?, write).await
        })
    }
}
