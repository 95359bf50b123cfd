//! Real nodes on simulated disks and links.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tenure_api::extension::cause_of;
use tenure_api::frame::{Ask, Change, Reply};
use tenure_api::handshake::{self, Hello, MAGIC, Role};
use tenure_api::{Cause, Refusal};
use tenure_network::clock::{Clock, RealClock};
use tenure_network::{Config, JoinMode, Node, Profile, Security, Setup};
use tenure_state_machine::{Acquire, Answer, Attempt, Command, Complete, Holder, Name, Payload};
use tenure_storage::{Disk, Member, SimulatedDisk};
use tenure_transport::{Connection, DialTimeouts, Dialler, Sender};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::links::{Interface, Link, Links};

pub(crate) const fn ms(ms: u64) -> Duration {
    Duration::from_millis(ms)
}

/// Waits for a condition, for so many seconds of simulated time.
pub(crate) async fn within(seconds: u64, what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let until = Instant::now() + Duration::from_secs(seconds);
    while !holds().await {
        assert!(Instant::now() < until, "not within {seconds} s: {what}");
        sleep(ms(50)).await;
    }
}

#[derive(Default)]
pub(crate) struct Cluster {
    pub(crate) config: Config,
    pub(crate) regions: BTreeMap<u64, &'static str>,
    pub(crate) nodes: BTreeMap<u64, Node>,
    pub(crate) disks: BTreeMap<u64, SimulatedDisk>,
    syncs: Arc<Mutex<BTreeMap<u64, Duration>>>,
    reads: Arc<Mutex<BTreeMap<u64, Duration>>>,
    links: Arc<Links>,
    uptime: Arc<RealClock>,
}

/// [`RealClock`] takes its boot time and its date from the kernel, even while tokio's time is paused.
#[derive(Debug)]
struct PausedClock {
    node: RealClock,
    machine: Arc<RealClock>,
}

impl Clock for PausedClock {
    fn now(&self) -> Duration {
        self.node.now()
    }

    fn boot(&self) -> Duration {
        self.machine.now()
    }

    fn sleep_until(&self, at: Duration) -> BoxFuture<'static, ()> {
        self.node.sleep_until(at)
    }

    fn unix_ms(&self) -> u64 {
        1_700_000_000_000 + u64::try_from(self.boot().as_millis()).unwrap()
    }
}

pub(crate) fn member(id: u64) -> Member {
    Member { http: format!("http:{id}"), rpc: format!("rpc:{id}") }
}

impl Cluster {
    /// Three nodes, of which the first leads.
    pub(crate) async fn with(config: Config) -> Self {
        Self { config, ..Self::default() }.bootstrap(3).await
    }

    /// Starts the first nodes, and does not wait for a leader.
    pub(crate) async fn start_first(&mut self, nodes: u64) {
        self.disks = (1..=5).map(|id| (id, SimulatedDisk::default())).collect();
        let first = JoinMode::Bootstrap((1..=nodes).map(|id| (id, member(id))).collect());
        let started = join_all((1..=nodes).map(|id| self.launch(id, first.clone()))).await;
        self.nodes = (1..).zip(started).collect();
    }

    pub(crate) async fn bootstrap(mut self, nodes: u64) -> Self {
        self.start_first(nodes).await;
        self.lead(1).await;
        // A new cluster grants nothing while it lacks voters.
        if self.config.voters.is_none_or(|voters| u64::from(voters.get()) <= nodes) {
            self.caller(1).await.cycle(0).await.unwrap();
        }
        sleep(ms(3000)).await;
        self
    }

    pub(crate) async fn lead(&self, id: u64) {
        let caller = self.caller(id).await;
        within(30, "the chosen node leads", async || {
            drop(caller.ask(Ask::Change(Change::Transfer { to: id })).await);
            self.leader() == Some(id)
        })
        .await;
    }

    pub(crate) async fn launch(&self, id: u64, admission: JoinMode) -> Node {
        let syncs = Arc::clone(&self.syncs);
        let sync = move || syncs.lock().get(&id).copied().unwrap_or(ms(1));
        let reads = Arc::clone(&self.reads);
        let read = move || reads.lock().get(&id).copied().unwrap_or_default();
        let (disk, dir) =
            (Disk::simulated_with_delays(&self.disks[&id], sync, read), Path::new("node"));
        let numbered = (self.config.profile == Profile::Wan).then(|| format!("r{id}"));
        let region = self.regions.get(&id).copied().or(numbered.as_deref());
        let region = region.map(|name| name.parse().unwrap());
        let setup = Setup {
            storage: tenure_storage::open(&disk, dir, id, Some("test")).unwrap(),
            disk: (disk, dir.to_owned()),
            config: Config {
                address: member(id),
                region,
                open_metrics: true,
                ..self.config.clone()
            },
            clock: Arc::new(PausedClock {
                node: RealClock::default(),
                machine: Arc::clone(&self.uptime),
            }),
            net: Arc::new(Interface(id, Arc::clone(&self.links))),
            security: Security::default(),
            rpc: self.links.memory.listen(&member(id).rpc),
            http: Some(self.links.memory.listen(&member(id).http)),
            admission,
            audit: None,
            process: None,
            tracing: None,
        };
        Node::start(setup).await.unwrap()
    }

    /// Restarts a node, or lets a new one join.
    pub(crate) async fn start(&mut self, id: u64) {
        let node = self.launch(id, JoinMode::Join(vec![member(1).rpc])).await;
        self.nodes.insert(id, node);
    }

    pub(crate) async fn kill(&mut self, id: u64) {
        self.nodes.remove(&id).unwrap().crash().await;
        self.disks[&id].kill_keeping(|pending| pending);
    }

    /// After a snapshot and a restart, a node has its records only on its disk.
    pub(crate) async fn forget_cache(&mut self, id: u64) {
        self.nodes[&id].raft().trigger().snapshot().await.unwrap();
        sleep(ms(1000)).await;
        self.kill(id).await;
        self.start(id).await;
    }

    pub(crate) fn set_sync(&self, id: u64, time: Duration) {
        self.syncs.lock().insert(id, time);
    }

    pub(crate) fn set_reads(&self, id: u64, time: Duration) {
        self.reads.lock().insert(id, time);
    }

    pub(crate) fn set_cut(&self, one: u64, other: u64, is_cut: bool) {
        let mut cut = self.links.cut.lock();
        for direction in [(one, other), (other, one)] {
            if is_cut {
                cut.insert(direction)
            } else {
                cut.remove(&direction)
            };
        }
    }

    /// Nothing passes on the connections that `from` opens to `to`, as behind a firewall.
    pub(crate) fn block_dials(&self, from: u64, to: u64) {
        self.links.blocked_dials.lock().insert((from, to));
    }

    /// Limits the size of packets in these directions, and in no others.
    pub(crate) fn drop_large_packets(&self, directions: &[(u64, u64)]) {
        *self.links.max_packet.lock() = directions.iter().map(|it| (*it, 1400)).collect();
    }

    pub(crate) fn large_writes(&self) -> u64 {
        *self.links.large_writes.lock()
    }

    pub(crate) fn set_link(&self, id: u64, link: Link) {
        self.links.of.lock().insert(id, link);
    }

    pub(crate) fn leader(&self) -> Option<u64> {
        let leading = self.nodes.iter().filter_map(|(id, node)| Some((node.present()?.0, *id)));
        leading.max().map(|(_, id)| id)
    }

    pub(crate) fn term(&self) -> u64 {
        self.nodes.values().map(|node| node.status().term).max().unwrap()
    }

    pub(crate) fn applied(&self, id: u64) -> u64 {
        self.nodes[&id].state().applied().index
    }

    pub(crate) fn snapshots_installed(&self, id: u64) -> u64 {
        self.nodes[&id].state().counters().snapshots_installed.get()
    }

    pub(crate) async fn catches_up(&self, id: u64, seconds: u64) {
        let index = self.applied(self.leader().unwrap());
        within(seconds, "it has caught up", async || self.applied(id) >= index).await;
    }

    /// The whole HTTP response.
    pub(crate) async fn get(&self, id: u64, path: &str) -> String {
        self.http(id, &format!("GET {path}"), "Connection: close", "").await
    }

    /// Returns when the node has closed the connection, at the latest because it is idle.
    pub(crate) async fn post(&self, id: u64, path: &str, body: &str) -> String {
        self.http(id, &format!("POST {path}"), "Content-Type: application/json", body).await
    }

    async fn http(&self, id: u64, line: &str, header: &str, body: &str) -> String {
        let mut socket = self.links.memory.dial(&member(id).http).await.unwrap();
        let headers = format!("Host: localhost\r\n{header}");
        let length = body.len();
        let request =
            format!("{line} HTTP/1.1\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{body}");
        socket.write.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        socket.read.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Sends bytes to a port (`http` or `rpc`), and closes the connection after this time.
    pub(crate) async fn send_and_hang_up(
        &self,
        port: &str,
        id: u64,
        bytes: &[u8],
        after: Duration,
    ) {
        let mut socket = self.links.memory.dial(&format!("{port}:{id}")).await.unwrap();
        if port == "rpc" {
            let mut hello = MAGIC.to_vec();
            handshake::push(&mut hello, &Hello::new(None, Role::Client));
            socket.write.write_all(&hello).await.unwrap();
            socket.read.read_u8().await.unwrap();
        }
        socket.write.write_all(bytes).await.unwrap();
        if !after.is_zero() {
            sleep(after).await;
        }
    }

    /// Waits until every node repeats this verdict.
    pub(crate) async fn is_named(&self, id: u64, condition: &str, seconds: u64) {
        let wanted = format!(r#"{{"id":{id},"condition":"{condition}""#);
        within(seconds, &wanted, async || {
            let statuses = join_all(self.nodes.keys().map(|id| self.get(*id, "/v1/cluster"))).await;
            statuses.iter().all(|status| status.contains(&wanted))
        })
        .await;
    }

    pub(crate) async fn caller(&self, id: u64) -> Caller {
        let (hello, address) = (Hello::new(None, Role::Client), member(id).rpc);
        let dialled =
            Connection::dial(&self.links.memory, &address, hello, DialTimeouts::default());
        Caller(Arc::new(dialled.await.unwrap()))
    }
}

/// An acquire of a new record.
pub(crate) fn acquire(scope: &str, lease_ms: u64) -> Acquire {
    let key = uuid::Uuid::new_v4().to_string();
    Acquire {
        name: Name::new(scope, &key).unwrap(),
        attempt: Attempt::new(key).unwrap(),
        holder: Holder::new("a test").unwrap(),
        lease_ms,
        ttl_ms: 3_600_000,
        fingerprint: None,
        not_after_ms: None,
    }
}

/// A client of one node. It never retries.
#[derive(Clone)]
pub(crate) struct Caller(Arc<Connection>);

impl Caller {
    pub(crate) async fn ask(&self, ask: Ask) -> Result<Reply, String> {
        let frame = self.0.call(ask, ms(10_000), false).await.map_err(|error| error.to_string())?;
        frame.reply.map_err(|refusal| format!("{refusal:?}"))
    }

    pub(crate) async fn command(&self, command: Command) -> Result<Answer, String> {
        match self.ask(Ask::Command { command, wait_ms: 0 }).await? {
            Reply::Answer(decided) => Ok(decided.answer),
            other => panic!("{other:?}"),
        }
    }

    /// The cause that the node gives for the unknown outcome of this command.
    pub(crate) async fn cause_of_unknown(&self, command: Command) -> Option<Cause> {
        let ask = || Some(Ask::Command { command, wait_ms: 0 });
        let sent = self.0.exchange(1, ask, ms(10_000), Sender::Own.into(), None).await;
        let (frame, details) = sent.unwrap().unwrap();
        assert_eq!(frame.reply, Err(Refusal::OutcomeUnknown));
        cause_of(&details)
    }

    /// Sends an acquire that waits for its turn.
    pub(crate) async fn wait(self, command: Command, wait: Duration) -> Result<Answer, String> {
        let ask = Ask::Command { command, wait_ms: wait.as_millis().try_into().unwrap() };
        let frame = self.0.call(ask, 2 * wait, false).await.map_err(|error| error.to_string())?;
        match frame.reply.map_err(|refusal| format!("{refusal:?}"))? {
            Reply::Answer(decided) => Ok(decided.answer),
            other => panic!("{other:?}"),
        }
    }

    /// Acquires a new record, and completes it with a result of this size. Returns the time for both.
    pub(crate) async fn cycle(&self, bytes: usize) -> Result<Duration, String> {
        self.run(acquire("test", 30_000), bytes).await
    }

    pub(crate) async fn run(&self, acquire: Acquire, bytes: usize) -> Result<Duration, String> {
        let (began, name) = (Instant::now(), acquire.name.clone());
        let answer = self.command(Command::Acquire(acquire)).await?;
        let Answer::Acquired { token, .. } = answer else { panic!("{answer:?}") };
        let payload = Some(Arc::new(Payload::new(None, vec![7; bytes], BTreeMap::new()).unwrap()));
        let complete = Complete { name, token, ttl_ms: None, payload, not_after_ms: None };
        self.command(Command::Complete(complete)).await?;
        Ok(began.elapsed())
    }

    /// Begins `count` cycles at a fixed interval. Returns the longest time, if all have succeeded.
    pub(crate) async fn load(
        self,
        count: u64,
        every: Duration,
        bytes: usize,
    ) -> Result<Duration, String> {
        let mut cycles = JoinSet::new();
        for _ in 0..count {
            let caller = self.clone();
            cycles.spawn(async move { caller.cycle(bytes).await });
            sleep(every).await;
        }
        cycles.join_all().await.into_iter().try_fold(Duration::ZERO, |most, it| Ok(most.max(it?)))
    }
}
