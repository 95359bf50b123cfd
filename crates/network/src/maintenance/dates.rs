//! Asks all members for their calendars, so that one wrong clock gives no wrong date.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::Refusal;
use tenure_storage::StateStore;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::raft::connection::unexpected;
use crate::raft::envelope::{Request, Response};
use crate::raft::send::PeerDialler;
use crate::time::calendar::{Calendar, Lags};
use crate::time::cluster_time::LeaderTime;

/// A result is used for this long, so that requests cannot make the node dial without a pause.
const FRESH: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Dates {
    calendar: Arc<Calendar>,
    time: Arc<LeaderTime>,
    state: StateStore,
    dialler: PeerDialler,
    /// The last result, with its term and its time.
    last: Mutex<Option<(u64, Instant, Lags)>>,
}

impl Dates {
    pub(crate) fn new(
        calendar: &Arc<Calendar>,
        time: &Arc<LeaderTime>,
        state: &StateStore,
        dialler: &PeerDialler,
    ) -> Self {
        Self {
            calendar: Arc::clone(calendar),
            time: Arc::clone(time),
            state: state.clone(),
            dialler: dialler.clone(),
            last: Mutex::default(),
        }
    }

    /// The lags on which the members agree, and the cluster time now. Call this after catching up.
    pub(crate) async fn agreed(&self) -> Result<(Lags, u64), Refusal> {
        let mut last = self.last.lock().await;
        let (term, own) = self.calendar.lags().ok_or(Refusal::NoLeader)?;
        let lags = match last.as_ref().filter(|(of, at, _)| *of == term && at.elapsed() < FRESH) {
            Some((_, _, lags)) => lags.clone(),
            None => {
                let (membership, dialler) = (self.state.membership(), &self.dialler);
                let others = membership.nodes().filter(|(id, _)| **id != dialler.identity.node_id);
                let asked =
                    others.map(|(id, member)| timeout(dialler.timeout, self.ask(*id, &member.rpc)));
                let answers =
                    join_all(asked).await.into_iter().filter_map(|answer| answer.ok()?.ok()?);
                // A member in another term has missed an outage, or sees one more.
                let others = answers.filter(|(of, _)| *of == term).map(|(_, lags)| lags);
                let lags = Lags::agreed(&Vec::from_iter(others.chain([own])));
                last.insert((term, Instant::now(), lags)).2.clone()
            }
        };
        Ok((lags, self.time.estimate_of(term).ok_or(Refusal::NoLeader)?.ms))
    }

    async fn ask(&self, id: u64, address: &str) -> io::Result<Option<(u64, Lags)>> {
        let mut member = self.dialler.dial(id, address).await?;
        let Response::Calendar(lags) = member.ask(&Request::Calendar).await? else {
            return Err(unexpected());
        };
        Ok(lags)
    }
}
