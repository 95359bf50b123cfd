//! A worker sends random requests, and records them in the history.
//!
//! With distant regions it has a region, whose nodes get nearly all of its requests. It sends some
//! heartbeats twice. And when a follower has answered a command, it may ask the leader about that record
//! at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tenure_api::Response;
use tenure_api::frame::{Ask, Consistency, List, Reply, ServerFrame};
use tenure_checkers::history::{Event, Op, Outcome};
use tenure_checkers::load::{self, Process, Request, SCOPE};
use tenure_state_machine::Name;
use tenure_transport::{Connection, ConnectionError};
use tokio::time::{sleep, timeout};

use crate::wan::region;

use super::{BUDGET, Shared, TRIES, elapsed};

/// Longest pause of a worker between two requests, in milliseconds.
const PAUSE_MS: u64 = 60;
/// Time limit for the first write after a rest. All connections between nodes are still open then.
const FIRST_WRITE: Duration = Duration::from_millis(250);

fn now_ns() -> u64 {
    u64::try_from(elapsed().as_nanos()).unwrap_or(u64::MAX)
}

pub(super) struct Worker {
    shared: Arc<Shared>,
    rng: StdRng,
    connections: BTreeMap<u64, Arc<Connection>>,
    process: Process,
    /// None if the regions are not distant.
    region: Option<u64>,
    /// The leader, if another node gave the last answer.
    leader: Option<u64>,
}

impl Worker {
    pub(super) fn new(shared: &Arc<Shared>, seed: u64) -> Self {
        Self {
            shared: Arc::clone(shared),
            rng: StdRng::seed_from_u64(seed),
            connections: BTreeMap::new(),
            process: Process::new(shared.next_process()),
            region: shared.links.wan.is_some().then_some(region(seed)),
            leader: None,
        }
    }

    pub(super) async fn run(mut self) {
        while !self.shared.stop.load(Ordering::Relaxed) {
            self.send_random().await;
            self.pause().await;
        }
    }

    async fn pause(&mut self) {
        sleep(Duration::from_millis(self.rng.random_range(1..=PAUSE_MS))).await;
    }

    /// The first write after a rest. It must succeed within [`FIRST_WRITE`].
    pub(super) async fn write_at_once(&mut self) {
        let (mut outcome, mut took) = self.write().await;
        // The crowd may take the place of a new connection before its first request arrives. The
        // connections between nodes are counted separately.
        if self.connections.is_empty() && took <= FIRST_WRITE {
            (outcome, took) = self.write().await;
        }
        if !matches!(outcome, Outcome::Answered(_)) || took > FIRST_WRITE {
            let wrong = format!("the first write after a rest took {took:?}: {outcome:?}");
            self.shared.wrong.lock().push(wrong);
        }
    }

    /// Acquires a new key. Returns how long that took, too.
    async fn write(&mut self) -> (Outcome, Duration) {
        let key = self.shared.generator.lock().new_key();
        let acquire = self.process.acquire(&key, 10..100, 100..200, &mut self.rng);
        let started = elapsed();
        (self.send(&key, acquire).await, elapsed() - started)
    }

    /// Reads every key once more: with a get, and with an acquire.
    pub(super) async fn read_all(mut self) {
        let keys = self.shared.generator.lock().keys();
        for key in keys {
            let mut tries = 0;
            while !matches!(self.send(&key, Op::Get).await, Outcome::Answered(_)) {
                tries += 1;
                if tries == TRIES {
                    let wrong = format!("a quiet cluster does not answer a read of {key}");
                    self.shared.wrong.lock().push(wrong);
                    return;
                }
                self.pause().await;
            }
            let attempt = format!("last of {key}");
            let last = self.process.acquire(attempt, 10..100, 100..200, &mut self.rng);
            self.send(&key, last).await;
        }
    }

    /// Sends a random request or batch.
    async fn send_random(&mut self) {
        let requests = self.shared.generator.lock().draw(&mut self.process, &mut self.rng);
        let (node, first) = (self.pick_node(), &requests[0]);
        let outcomes = match first.op {
            Op::Extend { .. } if self.region.is_some() => self.send_twice(node, &requests).await,
            _ => self.send_all(node, &requests).await,
        };
        for (request, outcome) in requests.iter().zip(&outcomes) {
            self.shared.generator.lock().learn(request, outcome);
        }
        let is_logged = outcomes[0].body().is_some_and(|body| body["at"]["slot"].is_u64());
        if let Some(leader) = self.leader.filter(|_| is_logged && self.region.is_some())
            && self.rng.random()
        {
            let requests = self.draw_witness(first);
            self.send_all(leader, &requests).await;
        }
    }

    /// Sends equal heartbeats, the second one while the first is in flight. Returns the outcome of the
    /// first.
    async fn send_twice(&mut self, node: u64, requests: &[Request]) -> Vec<Outcome> {
        let mut twin = Self::new(&self.shared, self.rng.random());
        twin.connections.clone_from(&self.connections);
        let second = async {
            twin.pause().await;
            twin.send_all(node, &requests[..1]).await
        };
        tokio::join!(self.send_all(node, requests), second).0
    }

    /// A request that shows whether the leader knows of the command `answered`.
    fn draw_witness(&mut self, answered: &Request) -> Vec<Request> {
        let kind = self.rng.random_range(0..8);
        let mut acquire = || {
            let attempt = self.process.attempt();
            self.process.acquire(attempt, 10..100, 100..200, &mut self.rng)
        };
        let ops = match (kind, &answered.op) {
            (0..2, _) => vec![acquire()],
            (2, _) => vec![acquire(), acquire()],
            (3, _) => vec![Op::Wait { timeout_ms: 1 }],
            (4, Op::Complete { token, .. } | Op::Release { token } | Op::Abandon { token }) => {
                vec![Op::Extend { token: *token, lease_ms: 100 }]
            }
            _ => vec![Op::Get],
        };
        ops.into_iter().map(|op| Request::new(&answered.key, op)).collect()
    }

    fn pick_node(&mut self) -> u64 {
        let nodes = self.shared.nodes.lock();
        let home = self.region.filter(|_| self.rng.random_ratio(9, 10));
        let near: Vec<u64> = nodes.iter().copied().filter(|id| Some(region(*id)) == home).collect();
        let nodes = if near.is_empty() { &*nodes } else { &near };
        *nodes.choose(&mut self.rng).expect("there are nodes")
    }

    async fn send(&mut self, key: &str, op: Op) -> Outcome {
        let node = self.pick_node();
        self.send_all(node, &[Request::new(key, op)]).await.remove(0)
    }

    /// Sends one request, or several commands as a batch.
    async fn send_all(&mut self, node: u64, requests: &[Request]) -> Vec<Outcome> {
        let started = now_ns();
        let may_give_up = requests.iter().any(|request| request.wait_ms > 0);
        let called = self.ask(node, ask_of(requests), may_give_up).await;
        self.leader = match &called {
            Called::Ended(Ok(frame)) => frame.leader.as_ref().map(|leader| leader.id),
            _ => None,
        };
        let outcomes: Vec<Outcome> = requests
            .iter()
            .enumerate()
            .map(|(place, one)| outcome_of(one, place, &called))
            .collect();
        let (times, next) = ((started, now_ns()), || self.shared.next_process());
        for event in load::events(&mut self.process, requests, &outcomes, times, next) {
            let Event { process, key, op, outcome, .. } = &event;
            let line = format_args!("{process} {key} {} {outcome:?}", op.name());
            self.shared.trace.note(elapsed().as_millis(), line);
            self.shared.history.lock().push(event);
        }
        outcomes
    }

    async fn ask(&mut self, node: u64, ask: Ask, may_give_up: bool) -> Called {
        let open = self.connections.get(&node).filter(|open| !open.is_closed()).cloned();
        let connection = match open {
            Some(open) => open,
            None => match self.shared.dial(node).await {
                Some(connection) => connection,
                None => return Called::NotConnected,
            },
        };
        let patience = match may_give_up && self.rng.random_range(0..6) == 0 {
            true => Duration::from_millis(self.rng.random_range(1..100)),
            false => BUDGET + BUDGET,
        };
        let called = timeout(patience, self.shared.call(&connection, ask)).await;
        let Ok(called) = called else { return Called::GivenUp };
        if called.is_ok() {
            self.connections.insert(node, connection);
        } else {
            self.connections.remove(&node);
        }
        Called::Ended(called)
    }
}

/// How a call ended.
enum Called {
    NotConnected,
    GivenUp,
    Ended(Result<ServerFrame, ConnectionError>),
}

/// The frame for one request, or for several commands.
fn ask_of(requests: &[Request]) -> Ask {
    let [Request { key, op, wait_ms, .. }] = requests else {
        return Ask::Batch(requests.iter().filter_map(Request::command).collect());
    };
    let name = Name::new(SCOPE, key).expect("keys are names");
    match (requests[0].command(), op) {
        (Some(command), _) => Ask::Command { command, wait_ms: *wait_ms },
        (None, Op::Wait { timeout_ms }) => Ask::Wait { name, timeout_ms: *timeout_ms },
        (None, Op::List) => {
            let (scope, prefix) = (SCOPE.to_owned(), key.clone());
            Ask::List(List { scope, prefix, state: None, page_size: 1, after: None })
        }
        (None, _) => Ask::Get { name, consistency: Consistency::Linearizable },
    }
}

/// The outcome of the request at `place` in a batch, or of a single one.
fn outcome_of(request: &Request, place: usize, called: &Called) -> Outcome {
    let answered = |response: Response| {
        let body = serde_json::from_slice(&response.body).expect("a body is JSON");
        Outcome::Answered(request.answer(body))
    };
    let reply = match called {
        Called::NotConnected => return Outcome::Refused("not connected".to_owned()),
        Called::GivenUp => return Outcome::Unknown("given up".to_owned()),
        Called::Ended(Err(error)) if error.is_sent() => return Outcome::Unknown(error.to_string()),
        Called::Ended(Err(error)) => return Outcome::Refused(error.to_string()),
        Called::Ended(Ok(frame)) => &frame.reply,
    };
    let refusal = match reply {
        Ok(Reply::Batch(results)) => match &results[place] {
            Ok(decided) => return answered(Response::decided(decided)),
            Err(refusal) => refusal,
        },
        Ok(reply) => return answered(Response::reply(reply, SCOPE)),
        Err(refusal) => refusal,
    };
    let row = refusal.code().row();
    match row.outcome {
        // Without the details: the request id of an internal error depends on the wall clock.
        tenure_api::Outcome::Unknown => Outcome::Unknown(row.code.to_owned()),
        tenure_api::Outcome::Refused => Outcome::Refused(format!("{refusal:?}")),
    }
}
