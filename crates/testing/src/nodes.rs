//! The running nodes of a cluster, and requests to them that meet no fault.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Reply};
use tenure_state_machine::{At, Holder, Name, Record, visible};
use tenure_storage::StateStore;
use tokio::time::{Instant, sleep};

use crate::harness::{Caller, NoAnswer};

/// Time for one node to answer. After that another one is asked.
const ANSWER: Duration = Duration::from_secs(2);
/// Time until some node has answered. An election fits several times.
const LIMIT: Duration = Duration::from_secs(20);
/// Pause before the next node is asked.
const PAUSE: Duration = Duration::from_millis(10);

/// The nodes that run now.
#[derive(Debug, Default)]
pub(crate) struct Nodes {
    up: Mutex<BTreeMap<u64, Up>>,
    /// The node that answered last, and a connection to it.
    caller: Mutex<Option<(u64, Arc<Caller>)>>,
}

/// A node that runs.
#[derive(Debug, Clone)]
pub(crate) struct Up {
    /// The node's HTTP address.
    pub(crate) http: SocketAddr,
    /// The node's RPC address.
    pub(crate) rpc: String,
    /// None for a node that is a process of its own.
    pub(crate) state: Option<StateStore>,
}

impl Nodes {
    /// A node runs.
    pub(crate) fn started(&self, id: u64, up: Up) {
        self.up.lock().insert(id, up);
    }

    /// A node does not run any more.
    pub(crate) fn stopped(&self, id: u64) {
        self.up.lock().remove(&id);
        self.caller.lock().take_if(|(of, _)| *of == id);
    }

    /// Where a node takes JSON. None if it does not run.
    pub(crate) fn http(&self, id: u64) -> Option<SocketAddr> {
        self.up.lock().get(&id).map(|up| up.http)
    }

    /// Where a node takes frames. None if it does not run.
    pub(crate) fn rpc(&self, id: u64) -> Option<String> {
        self.up.lock().get(&id).map(|up| up.rpc.clone())
    }

    /// The state of the node that has applied most.
    fn newest(&self) -> Option<StateStore> {
        let up = self.up.lock();
        up.values()
            .filter_map(|up| up.state.as_ref())
            .max_by_key(|state| state.applied().index)
            .cloned()
    }

    /// A record, and the cluster clock at which it was read. None if no node runs.
    fn read(&self, name: &Name) -> Option<(Option<Arc<Record>>, u64)> {
        let (record, applied) = self.newest()?.read(name).ok()?;
        Some((visible(record, applied.clock_ms), applied.clock_ms))
    }

    /// The holder that has a record, or has completed it.
    pub(crate) fn holder(&self, name: &Name) -> Option<Holder> {
        self.read(name)?.0.map(|record| record.holder.clone())
    }

    /// Whether a request that waits for this record will be answered at once: it is absent,
    /// COMPLETE, or its lease has passed.
    pub(crate) fn is_due(&self, name: &Name) -> bool {
        let Some((record, clock_ms)) = self.read(name) else { return false };
        record.is_none_or(|record| match &record.state {
            tenure_state_machine::State::InProgress { lease_until_ms, .. } => {
                *lease_until_ms <= clock_ms
            }
            tenure_state_machine::State::Complete { .. } => true,
        })
    }

    /// What the cluster has applied.
    pub(crate) fn at(&self) -> At {
        let applied = self.newest().map(|state| state.applied()).unwrap_or_default();
        At {
            index: applied.index,
            slot: None,
            term: applied.term,
            now_ms: applied.clock_ms,
            via: None,
        }
    }

    /// Sends a request to any node, again and again until one has answered. So it must be safe to
    /// repeat it.
    ///
    /// # Errors
    /// A refusal that a retry would not change, or the last one after 20 s.
    pub(crate) async fn ask(&self, ask: Ask) -> Result<Reply, Refusal> {
        let until = Instant::now() + LIMIT;
        let mut tried = 0;
        loop {
            let why = match self.ask_once(&ask, tried).await {
                Ok(reply) => return Ok(reply),
                Err(NoAnswer::Refused(refusal)) if !refusal.code().row().retryable => {
                    return Err(refusal);
                }
                Err(NoAnswer::Refused(refusal)) => refusal,
                Err(NoAnswer::NotSent | NoAnswer::Silence) => Refusal::NoLeader,
            };
            if Instant::now() >= until {
                return Err(why);
            }
            tried += 1;
            sleep(PAUSE).await;
        }
    }

    /// Sends a request once. The first try goes to the node that answered last. A retry goes to a
    /// later node.
    ///
    /// # Errors
    /// [`NoAnswer`].
    pub(crate) async fn ask_once(&self, ask: &Ask, tried: usize) -> Result<Reply, NoAnswer> {
        let known = self.caller.lock().clone();
        let (id, caller) = match known {
            Some(known) => known,
            None => self.dial(tried).await?,
        };
        let answer = caller.ask_as(ask.clone(), ANSWER, false).await;
        if answer.is_err() {
            self.caller.lock().take_if(|(of, _)| *of == id);
        }
        answer
    }

    /// Connects to the first node, or to a later one after `tried` tries.
    async fn dial(&self, tried: usize) -> Result<(u64, Arc<Caller>), NoAnswer> {
        let node = {
            let up = self.up.lock();
            let place = tried.checked_rem(up.len()).ok_or(NoAnswer::NotSent)?;
            up.iter().nth(place).map(|(id, up)| (*id, up.rpc.clone()))
        };
        let (id, rpc) = node.ok_or(NoAnswer::NotSent)?;
        let caller = Caller::dial(&rpc, None, None).await.map_err(|_| NoAnswer::NotSent)?;
        let dialled = (id, Arc::new(caller));
        *self.caller.lock() = Some(dialled.clone());
        Ok(dialled)
    }
}
