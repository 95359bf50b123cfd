//! The clients of a run: workers, an operator and a crowd of idle connections.
//!
//! - *Workers* send requests and batches over frames to any node. Some give up in the middle of a wait.
//!   Some send old tokens, as a client does that was paused.
//! - The *operator* changes the membership of the cluster.
//! - With distant regions, a *latecomer* writes while the workers wait for a leader that is gone. So its
//!   successor fills the slots that they were offered.
//! - The *crowd* opens as many connections as the nodes accept, and hardly uses them. Only
//!   some runs have one.
//!
//! `tenure_checkers::load` draws the workers' requests. After an unknown outcome a worker goes on as
//! a new process, as the checkers demand.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tenure_api::Refusal;
use tenure_api::erase::{EraseRequest, EraseWhat};
use tenure_api::frame::{Ask, Change, Consistency, Decided, Reply, ServerFrame};
use tenure_api::handshake::{Hello, Role};
use tenure_checkers::history::Event;
use tenure_checkers::load::{Generator, KeyLimits, Mix, SCOPE};
use tenure_client::new_acquire;
use tenure_state_machine::access::ScopePattern;
use tenure_state_machine::policy::{SetPolicy, Steal};
use tenure_state_machine::quota::{QuotaChange, QuotaLimits};
use tenure_state_machine::{Answer, Command, Complete, Name, Release, Token};
use tenure_transport::{Connection, ConnectionError, DialTimeouts};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::holders::Holders;
use crate::invariants::Exchange;
use crate::links::{Links, address};
use crate::machine::FOREIGN;
use crate::trace::Trace;

mod worker;

use worker::Worker;

const WORKERS: u64 = 4;
/// Workers with distant regions: two in each.
const DISTANT_WORKERS: u64 = 6;
/// The scope whose records the operator erases.
const ERASED: &str = "erased";
/// Additional workers that use the client crate.
const HOLDERS: u64 = 2;
/// Idle connections for each node: more than it accepts from clients.
const CROWD: usize = 20;
/// One run in this many has a crowd. The nodes close its connections all the time, and that takes a
/// large part of the run. In the other runs, connections of clients stay open.
const CROWD_EVERY: u32 = 5;
/// Limits for each key. The checkers run once for each seed, so there are fewer requests than in a
/// run of real processes.
const LIMITS: KeyLimits = KeyLimits { requests: 60, long_requests: 300, unknown: 4 };
/// A request's timeout, sent with it.
const BUDGET: Duration = Duration::from_secs(3);
/// The latecomer writes after this time without an answer, and waits as long for its own.
const SILENCE: Duration = Duration::from_millis(150);
/// Tries of one final read before it counts as unanswered.
const TRIES: usize = 20;

/// Starts and controls all clients of a run. Clones share their state.
#[derive(Clone)]
pub(crate) struct Clients(Arc<Shared>);

struct Shared {
    trace: Trace,
    links: Links,
    /// Nodes that receive requests.
    nodes: Mutex<Vec<u64>>,
    history: Mutex<Vec<Event>>,
    /// All answered requests of workers, and the commands of the operator.
    exchanges: Mutex<Vec<Exchange>>,
    generator: Mutex<Generator>,
    processes: AtomicU64,
    /// Set when the load ends.
    stop: AtomicBool,
    /// Set when the final reads may begin.
    finish: AtomicBool,
    /// Set when a write is requested, until it is done.
    write: AtomicBool,
    /// Changes that the operator still has to make, including the current one.
    orders: Mutex<VecDeque<Change>>,
    /// Changes that were tried, and whether the cluster accepted them.
    done: Mutex<Vec<(Change, bool)>>,
    wrong: Mutex<Vec<String>>,
    holders: Holders,
}

/// The time since the run began.
fn elapsed() -> Duration {
    turmoil::sim_elapsed().expect("a client's task runs on a host")
}

impl Clients {
    pub(crate) fn new(trace: Trace, links: Links, nodes: Vec<u64>, rng: &mut StdRng) -> Self {
        let mixes = [Mix::MIXED, Mix::GRANTS, Mix::EXPIRIES, Mix::COMPLETIONS];
        let mix = mixes[rng.random_range(0..mixes.len())].clone();
        Self(Arc::new(Shared {
            trace,
            links,
            nodes: Mutex::new(nodes),
            history: Mutex::default(),
            exchanges: Mutex::default(),
            generator: Mutex::new(Generator::new(mix, LIMITS)),
            processes: AtomicU64::new(0),
            stop: AtomicBool::new(false),
            finish: AtomicBool::new(false),
            write: AtomicBool::new(false),
            orders: Mutex::default(),
            done: Mutex::default(),
            wrong: Mutex::default(),
            holders: Holders::default(),
        }))
    }

    /// From now on the load asks these.
    pub(crate) fn set_nodes(&self, nodes: Vec<u64>) {
        if !self.0.finish.load(Ordering::Relaxed) {
            *self.0.nodes.lock() = nodes;
        }
    }

    /// Ends the load.
    pub(crate) fn stop(&self) {
        self.0.stop.store(true, Ordering::Relaxed);
    }

    /// After a rest: writes once, to this node.
    pub(crate) fn write_to(&self, node: u64) {
        self.set_nodes(vec![node]);
        self.0.write.store(true, Ordering::Relaxed);
    }

    /// Whether that is done.
    pub(crate) fn has_written(&self) -> bool {
        !self.0.write.load(Ordering::Relaxed)
    }

    /// Begins the last reads, which ask these.
    pub(crate) fn finish(&self, nodes: Vec<u64>) {
        self.set_nodes(nodes);
        self.0.finish.store(true, Ordering::Relaxed);
    }

    /// Tells the operator to change the cluster.
    pub(crate) fn order(&self, change: Change) {
        self.0.orders.lock().push_back(change);
    }

    /// Whether the operator has no change left to make.
    pub(crate) fn has_followed_orders(&self) -> bool {
        self.0.orders.lock().is_empty()
    }

    /// The changes since the last call, and whether the cluster accepted each.
    pub(crate) fn done(&self) -> Vec<(Change, bool)> {
        std::mem::take(&mut *self.0.done.lock())
    }

    /// The history of all requests so far.
    pub(crate) fn events(&self) -> Vec<Event> {
        self.0.history.lock().clone()
    }

    /// The requests that were answered since the last call.
    pub(crate) fn exchanges(&self) -> Vec<Exchange> {
        std::mem::take(&mut *self.0.exchanges.lock())
    }

    /// Errors that the clients found themselves.
    pub(crate) fn wrong(&self) -> Vec<String> {
        let mut wrong = self.0.wrong.lock().clone();
        wrong.extend(self.0.holders.found());
        wrong
    }

    /// What the callers of the client crate have counted.
    pub(crate) fn seen(&self) -> [(&'static str, u64); 2] {
        self.0.holders.seen()
    }

    /// Runs all clients: first the load, then the final reads.
    pub(crate) async fn main(self, seed: u64) -> turmoil::Result {
        let operator = tokio::spawn(operate(Arc::clone(&self.0)));
        let has_crowd = StdRng::seed_from_u64(seed).random_ratio(1, CROWD_EVERY);
        let size = if has_crowd { CROWD * self.0.nodes.lock().len() } else { 0 };
        let mut crowd = JoinSet::new();
        (0..size).for_each(|_| drop(crowd.spawn(idle(Arc::clone(&self.0)))));
        if self.0.links.wan.is_some() {
            tokio::spawn(come_late(Arc::clone(&self.0)));
        }
        let count = if self.0.links.wan.is_some() { DISTANT_WORKERS } else { WORKERS };
        let workers = (0..count).map(|number| {
            tokio::spawn(Worker::new(&self.0, seed.wrapping_mul(1000) + number).run())
        });
        let holders = (0..HOLDERS).map(|number| {
            let (shared, nodes) = (Arc::clone(&self.0), self.0.nodes.lock().clone());
            let seed = seed.wrapping_mul(1000) + count + number;
            tokio::spawn(async move {
                let stops = || shared.stop.load(Ordering::Relaxed);
                shared.holders.clone().run(shared.links.clone(), nodes, seed, stops).await;
            })
        });
        for ended in join_all(workers.chain(holders).collect::<Vec<_>>()).await {
            ended?;
        }
        let mut last = Worker::new(&self.0, seed);
        while !self.0.finish.load(Ordering::Relaxed) {
            if self.0.write.load(Ordering::Relaxed) {
                last.write_at_once().await;
                self.0.write.store(false, Ordering::Relaxed);
            }
            sleep(Duration::from_millis(10)).await;
        }
        operator.abort();
        last.read_all().await;
        Ok(())
    }
}

impl Shared {
    /// The number of a new process.
    fn next_process(&self) -> u64 {
        self.processes.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends a request, and keeps its answer for the checks.
    async fn call(
        &self,
        connection: &Connection,
        ask: Ask,
    ) -> Result<ServerFrame, ConnectionError> {
        let sent = elapsed();
        let frame = connection.call(ask.clone(), BUDGET, false).await?;
        if let Ok(reply) = frame.reply.clone() {
            self.exchanges.lock().push(Exchange { sent, ask, reply });
        }
        Ok(frame)
    }

    async fn dial(&self, node: u64) -> Option<Arc<Connection>> {
        let hello = Hello::new(None, Role::Client);
        let timeouts = DialTimeouts::default();
        let dialled = Connection::dial(&self.links, &address(node), hello, timeouts).await;
        let connection = dialled.ok()?;
        // As the client crate. A node with a foreign disk answers listings until others refuse it.
        (connection.incarnation() != Some(FOREIGN)).then(|| Arc::new(connection))
    }
}

/// Keeps a connection to a random node open. Half of them send one request first.
async fn idle(shared: Arc<Shared>) {
    let mut rng = StdRng::seed_from_u64(rand::random());
    loop {
        sleep(Duration::from_millis(rng.random_range(50..500))).await;
        let node = *shared.nodes.lock().choose(&mut rng).expect("there are nodes");
        let Some(connection) = shared.dial(node).await else { continue };
        if rng.random() {
            let name = Name::new(SCOPE, "nothing").expect("it is a name");
            let ask = Ask::Get { name, consistency: Consistency::Stale };
            drop(connection.call(ask, BUDGET, false).await);
        }
        while !connection.is_closed() {
            sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Sends a command that changes nothing, whenever no worker has had an answer for a while.
async fn come_late(shared: Arc<Shared>) {
    let mut rng = StdRng::seed_from_u64(rand::random());
    let name = Name::new(SCOPE, "nothing").expect("it is a name");
    while !shared.stop.load(Ordering::Relaxed) {
        sleep(Duration::from_millis(20)).await;
        let is_answered = |event: &&Event| event.outcome.body().is_some();
        let last = shared.history.lock().iter().rfind(is_answered).map(|event| event.ended);
        if last.is_none_or(|ended| elapsed() < Duration::from_nanos(ended) + SILENCE) {
            continue;
        }
        let node = *shared.nodes.lock().choose(&mut rng).expect("there are nodes");
        let token = Token::new(1).expect("it is a token");
        let command = Command::Release(Release { name: name.clone(), token, not_after_ms: None });
        let send = async {
            let connection = shared.dial(node).await?;
            shared.call(&connection, Ask::Command { command, wait_ms: 0 }).await.ok()
        };
        drop(timeout(SILENCE, send).await);
    }
}

/// Makes the ordered changes one by one. Retries each until the cluster accepts or refuses it, at
/// most [`TRIES`] times.
async fn operate(shared: Arc<Shared>) {
    let mut rng = StdRng::seed_from_u64(rand::random());
    loop {
        sleep(Duration::from_millis(20)).await;
        if !shared.stop.load(Ordering::Relaxed) && rng.random_range(0..20) == 0 {
            shared.erase(&mut rng).await;
        }
        let Some(change) = shared.orders.lock().front().cloned() else { continue };
        let mut is_taken = None;
        for _ in 0..TRIES {
            let node = *shared.nodes.lock().choose(&mut rng).expect("there are nodes");
            let Some(connection) = shared.dial(node).await else { continue };
            let answer = connection.call(Ask::Change(change.clone()), BUDGET, false).await;
            match answer.map(|frame| frame.reply) {
                Ok(Ok(_)) => is_taken = Some(true),
                Ok(Err(Refusal::InvalidArgument { reason, .. })) => {
                    shared.trace.note(elapsed().as_millis(), format_args!("refused: {reason}"));
                    is_taken = Some(false);
                }
                Ok(Err(_)) | Err(_) => {}
            }
            if is_taken.is_some() {
                break;
            }
            sleep(Duration::from_millis(50)).await;
        }
        let is_taken = is_taken.unwrap_or(false);
        shared.trace.note(elapsed().as_millis(), format_args!("operator {change:?} {is_taken}"));
        shared.done.lock().push((change, is_taken));
        shared.orders.lock().pop_front();
    }
}

impl Shared {
    /// Does what only newer builds know: sets a quota and a policy, completes or abandons a record,
    /// and erases its scope. No command that is too new may get into the log before the cluster's
    /// version is raised. The invariants compare what becomes of the records on all nodes, and so
    /// the quota's counter and the policies, too.
    async fn erase(&self, rng: &mut StdRng) {
        let node = *self.nodes.lock().choose(rng).expect("there are nodes");
        let Some(connection) = self.dial(node).await else { return };
        let send = async |ask| self.call(&connection, ask).await.ok()?.reply.ok();
        let command = async |command| send(Ask::Command { command, wait_ms: 0 }).await;
        let scope = || ScopePattern::Exact(ERASED.to_owned());
        let change = match rng.random_range(0..8) {
            0 => QuotaChange::Remove(scope()),
            1..4 => {
                let limits = QuotaLimits { records: Some(2), per_second: None };
                QuotaChange::Set { scope: scope(), limits }
            }
            _ => QuotaChange::Remove(ScopePattern::Prefix(ERASED.to_owned())),
        };
        command(Command::Quota(change)).await;
        let steal = if rng.random() { Steal::Manual } else { Steal::Auto };
        command(Command::PrefixPolicy(SetPolicy { scope: "era".to_owned(), steal })).await;
        let name = Name::new(ERASED, &rng.random_range(0..6).to_string()).expect("it is a name");
        let acquired = command(Command::Acquire(new_acquire(name.clone()))).await;
        if let Some(Reply::Answer(Decided { answer: Answer::Acquired { token, .. }, .. })) =
            acquired
        {
            let (ttl_ms, payload, not_after_ms) = (None, None, None);
            let complete = Complete { name: name.clone(), token, ttl_ms, payload, not_after_ms };
            let abandon = Release { name: name.clone(), token, not_after_ms };
            let abandons = rng.random_ratio(1, 4);
            command(if abandons { Command::Abandon(abandon) } else { Command::Complete(complete) })
                .await;
        }
        let what = match rng.random_range(0..3) {
            0 => EraseWhat::Record(name),
            1 => EraseWhat::Keys { scope: ERASED.to_owned(), prefix: String::new() },
            _ => return,
        };
        let in_progress = rng.random();
        let request = EraseRequest { what, in_progress, from: None, not_after_ms: None };
        send(Ask::Erase(request)).await;
    }
}
