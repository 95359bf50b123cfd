//! A heavy tenant's load on one node. Its callers never move to another node, like those behind a proxy.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::Refusal;
use tenure_api::frame::{Ask, Reply};
use tenure_api::handshake::{Hello, Role};
use tenure_state_machine::{Answer, Command, Complete, Extend, Payload};
use tenure_transport::{Connection, DialTimeouts, Memory};
use tokio::sync::{Mutex, OnceCell};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::gray::{acquire, ms};
use crate::links::address;

/// Commands in a batch.
const BATCH: usize = 128;
/// The pause after a failed request, as `Retry-After` asks.
const RETRY: Duration = ms(500);
/// How often a result is sent at most.
const SENDS: usize = 8;

/// One job of the heavy tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    /// An acquire, and a complete with a result of this many bytes.
    Results(usize),
    /// A batch of acquires.
    Acquires,
    /// A batch of heartbeats.
    Extends,
}

/// A client of one node. It reconnects, but never retries.
pub(in crate::gray) struct Caller {
    ports: Arc<Memory>,
    pub(super) node: u64,
    scope: &'static str,
    connection: Mutex<Option<Arc<Connection>>>,
    keys: AtomicU64,
}

impl Caller {
    pub(in crate::gray) fn new(ports: &Arc<Memory>, node: u64, scope: &'static str) -> Self {
        let ports = Arc::clone(ports);
        Self { ports, node, scope, connection: Mutex::default(), keys: AtomicU64::new(0) }
    }

    async fn connection(&self) -> Option<Arc<Connection>> {
        let mut open = self.connection.lock().await;
        if open.as_ref().is_none_or(|open| open.is_closed()) {
            let hello = Hello::new(None, Role::Client);
            let address = address(self.node);
            let dialled = Connection::dial(&*self.ports, &address, hello, DialTimeouts::default());
            *open = dialled.await.ok().map(Arc::new);
        }
        open.clone()
    }

    /// A lost connection is an unknown outcome.
    pub(in crate::gray) async fn ask(&self, ask: Ask) -> Result<Reply, Refusal> {
        let connection = self.connection().await.ok_or(Refusal::NoLeader)?;
        connection.call(ask, ms(10_000), false).await.map_err(|_| Refusal::OutcomeUnknown)?.reply
    }

    pub(super) async fn command(&self, command: Command) -> Result<Answer, Refusal> {
        match self.ask(Ask::Command { command, wait_ms: 0 }).await? {
            Reply::Answer(decided) => Ok(decided.answer),
            other => panic!("a command has the reply {other:?}"),
        }
    }

    fn new_acquire(&self) -> Command {
        acquire(self.scope, format!("{}-{}", self.node, self.keys.fetch_add(1, Ordering::Relaxed)))
    }

    /// Acquires a new record, and returns its heartbeat.
    pub(in crate::gray) async fn lease(&self) -> Result<Extend, Refusal> {
        let command = self.new_acquire();
        let name = command.names()[0].clone();
        match self.command(command).await? {
            Answer::Acquired { token, .. } => {
                Ok(Extend { name, token, lease_ms: 60_000, not_after_ms: None })
            }
            other => panic!("a new record has the answer {other:?}"),
        }
    }
}

pub(super) struct Load {
    caller: Caller,
    work: Work,
    /// Random, so that no layer compresses it.
    result: Arc<Payload>,
    heartbeat: OnceCell<Extend>,
    /// The jobs that have succeeded.
    pub(super) done: AtomicU64,
    /// The requests whose outcome is unknown.
    pub(super) unknown: AtomicU64,
}

impl Load {
    pub(super) fn new(ports: &Arc<Memory>, node: u64, work: Work) -> Arc<Self> {
        Self::of(Caller::new(ports, node, "heavy"), work)
    }

    pub(super) fn of(caller: Caller, work: Work) -> Arc<Self> {
        let mut result = vec![0_u8; if let Work::Results(bytes) = work { bytes } else { 0 }];
        rand::fill(&mut result[..]);
        Arc::new(Self {
            caller,
            work,
            result: Arc::new(Payload::new(None, result, BTreeMap::new()).expect("it is small")),
            heartbeat: OnceCell::new(),
            done: AtomicU64::new(0),
            unknown: AtomicU64::new(0),
        })
    }

    /// Begins jobs at this rate, whether or not the earlier ones have ended.
    pub(super) async fn open_loop(self: Arc<Self>, per_second: f64, lasts: Duration) {
        let began = Instant::now();
        let mut jobs = JoinSet::new();
        let starts = (0..).map(|number| Duration::from_secs_f64(f64::from(number) / per_second));
        for start in starts.take_while(|start| *start < lasts) {
            sleep_until(began + start).await;
            let load = Arc::clone(&self);
            jobs.spawn(async move { load.job().await });
        }
        jobs.join_all().await;
    }

    /// Each worker does one job after another, and begins at most one in each `period`.
    pub(super) async fn closed_loop(self: Arc<Self>, workers: u32, period: Duration) {
        let worker = |number: u32| {
            let load = Arc::clone(&self);
            async move {
                sleep(period * number / workers).await;
                loop {
                    let next = Instant::now() + period;
                    if load.job().await.is_err() {
                        sleep(RETRY).await;
                    }
                    sleep_until(next).await;
                }
            }
        };
        join_all((0..workers).map(worker)).await;
    }

    /// Repeats a job until it succeeds.
    pub(super) async fn finish_job(&self) {
        while self.job().await.is_err() {
            sleep(RETRY).await;
        }
    }

    async fn job(&self) -> Result<(), Refusal> {
        match self.work {
            // One record for the whole batch keeps the checks of the invariants cheap.
            Work::Acquires => self.send(Ask::Batch(vec![self.caller.new_acquire(); BATCH])).await?,
            Work::Extends => {
                let heartbeat = self.heartbeat.get_or_try_init(|| self.caller.lease()).await?;
                self.send(Ask::Batch(vec![Command::Extend(heartbeat.clone()); BATCH])).await?;
            }
            Work::Results(_) => self.store(self.caller.lease().await?).await?,
        }
        self.done.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Resends the result until it is stored, as the clients do.
    async fn store(&self, Extend { name, token, .. }: Extend) -> Result<(), Refusal> {
        let payload = Some(Arc::clone(&self.result));
        let command =
            Command::Complete(Complete { name, token, ttl_ms: None, payload, not_after_ms: None });
        let complete = Ask::Command { command, wait_ms: 0 };
        for _ in 1..SENDS {
            if self.send(complete.clone()).await.is_ok() {
                return Ok(());
            }
            sleep(RETRY).await;
        }
        self.send(complete).await
    }

    async fn send(&self, ask: Ask) -> Result<(), Refusal> {
        let sent = self.caller.ask(ask).await.map(drop);
        self.unknown.fetch_add((sent == Err(Refusal::OutcomeUnknown)).into(), Ordering::Relaxed);
        sent
    }
}
