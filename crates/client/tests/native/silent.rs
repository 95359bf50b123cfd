//! Nodes that go silent. `call/overdue` tests each rule, and `tests/clients` tests real clusters.

use std::future::pending;
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::frame::{Ask, Decided, Reply, ServerFrame, Waited};
use tenure_api::{NodeAddress, Refusal, handshake};
use tenure_client::{Client, Dialler, ManualBootTime, new_acquire};
use tenure_state_machine::{Answer, Command, Complete, Name, Purge, Release, Token};
use tenure_transport::{Dialling, Memory};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::time::{Instant, sleep};

use crate::lease::SECOND;
use crate::node::{AT, CLUSTER, PlayedNode, Seen, acquired, welcome};

const NODES: [&str; 3] = ["1", "2", "3"];

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn name() -> Name {
    Name::new("mail", "1").unwrap()
}

#[derive(Debug, Default)]
struct State {
    leader: u64,
    /// It completes no handshake, and responds to nothing.
    frozen: u64,
    /// How long a command takes.
    latency: Duration,
    /// The node of each command that has arrived.
    commands: Vec<u64>,
    probes: usize,
}

/// Three nodes, whose addresses are their ids. The name "all" leads to each in turn. The leader's own
/// address is never given, so a client stays at its endpoint.
#[derive(Debug, Default)]
struct Cluster {
    net: Memory,
    state: Mutex<State>,
    turn: AtomicUsize,
}

impl Dialler for Cluster {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        let turn = || NODES[self.turn.fetch_add(1, Ordering::Relaxed) % NODES.len()];
        let node = if address == "all" { turn() } else { address };
        if node == self.state.lock().frozen.to_string() {
            return Box::pin(pending());
        }
        self.net.dial(node)
    }
}

impl Cluster {
    /// Node 1 leads.
    fn start(endpoints: &[&str]) -> (Arc<Self>, Client) {
        let cluster = Arc::<Self>::default();
        cluster.state.lock().leader = 1;
        for (id, address) in (1..).zip(NODES) {
            let listener = cluster.net.listen(address);
            let node = PlayedNode::listening(listener, address.to_owned(), welcome(CLUSTER, id));
            tokio::spawn(Arc::clone(&cluster).serve(id, node));
        }
        let builder = Client::builder().endpoints(endpoints.to_vec()).dialler(cluster.clone());
        (cluster, builder.clock(Arc::new(ManualBootTime::default())).build().unwrap())
    }

    async fn serve(self: Arc<Self>, id: u64, mut node: PlayedNode) {
        loop {
            let (Seen::Request(request, line) | Seen::Question(request, line)) = node.next().await
            else {
                continue;
            };
            let mut state = self.state.lock();
            let (latency, reply) = if request.ask == Ask::Batch(Vec::new()) {
                state.probes += 1;
                let reason = "the batch is empty".to_owned();
                (Duration::ZERO, Err(Refusal::InvalidArgument { field: None, reason }))
            } else {
                state.commands.push(id);
                (state.latency, Ok(reply_to(&request.ask)))
            };
            let cluster = Arc::clone(&self);
            tokio::spawn(async move {
                sleep(latency).await;
                let State { leader, frozen, .. } = *cluster.state.lock();
                let named = NodeAddress { id: leader, http: String::new(), rpc: String::new() };
                if frozen != id {
                    let leader = (leader != id).then_some(named);
                    line.send(&ServerFrame { id: request.id, leader, reply });
                }
            });
        }
    }

    /// Freezes node 1. Node 3 leads 350 ms later.
    fn lose_leader(self: &Arc<Self>) {
        self.state.lock().frozen = 1;
        let cluster = Arc::clone(self);
        tokio::spawn(async move {
            sleep(ms(350)).await;
            cluster.state.lock().leader = 3;
        });
    }
}

fn reply_to(ask: &Ask) -> Reply {
    let answer = match ask {
        Ask::Wait { .. } => return Reply::Waited { waited: Waited::Absent, at: AT },
        Ask::Command { command: Command::Release(_), .. } => Answer::Released,
        _ => acquired(1),
    };
    Reply::Answer(Decided { answer, at: AT })
}

/// How long a release takes on the paused clock.
async fn release(client: &Client) -> Duration {
    let (began, token) = (Instant::now(), Token::new(1).unwrap());
    client.release(Release { name: name(), token, not_after_ms: None }).await.unwrap();
    began.elapsed()
}

async fn acquire(client: &Client) {
    client.acquire(new_acquire(name()), Duration::ZERO).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn responses_in_time_cause_no_probe_and_slow_ones_no_second_write() {
    for endpoints in [&NODES[..], &["2", "3", "1"], &["all"]] {
        let (cluster, client) = Cluster::start(endpoints);
        cluster.state.lock().latency = ms(245);
        release(&client).await;
        assert_eq!(cluster.state.lock().probes, 0);
        cluster.state.lock().latency = 3 * SECOND;
        release(&client).await;
        let state = cluster.state.lock();
        assert!(state.commands.len() == 2 && (1..40).contains(&state.probes), "{state:?}");
        assert_eq!(cluster.turn.load(Ordering::Relaxed), usize::from(endpoints == ["all"]));
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_leaves_a_frozen_leader_after_the_election() {
    // The new leader does not name itself, so a client that knows no third node needs longer.
    for (endpoints, limit) in [(&NODES[..], 500), (&["all"], 1000), (&["1", "3"], 1000)] {
        let (cluster, client) = Cluster::start(endpoints);
        release(&client).await;
        cluster.lose_leader();
        let took = release(&client).await;
        assert!((ms(350)..ms(limit)).contains(&took), "{endpoints:?}: {took:?}");
        assert_eq!(cluster.state.lock().commands.len(), 3);
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_leaves_a_frozen_follower_and_takes_a_parked_wait_along() {
    let (cluster, client) = Cluster::start(&["2", "3", "1"]);
    cluster.state.lock().latency = 60 * SECOND;
    let call = async {
        sleep(SECOND).await;
        let mut state = cluster.state.lock();
        (state.frozen, state.latency) = (2, Duration::ZERO);
    };
    let (began, record) = (Instant::now(), name());
    let (waited, _) = tokio::join!(client.wait(&record, 60 * SECOND), async {
        call.await;
        release(&client).await
    });
    waited.unwrap();
    assert!(began.elapsed() < 2 * SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_command_that_cannot_be_repeated_stays_at_its_node() {
    let (cluster, client) = Cluster::start(&NODES);
    release(&client).await;
    cluster.lose_leader();
    let began = Instant::now();
    let purge = client.purge(Purge { limit: 10, not_after_ms: None });
    let (purged, _) = tokio::join!(purge, release(&client));
    assert!(purged.is_err() && began.elapsed() >= 4 * SECOND, "{purged:?}");
    assert_eq!(cluster.state.lock().commands.iter().filter(|node| **node != 1).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_an_acquire_that_the_client_withdraws_leaves_a_frozen_leader_early() {
    for is_own in [true, false] {
        let (cluster, client) = Cluster::start(&NODES);
        release(&client).await;
        cluster.lose_leader();
        let began = Instant::now();
        if is_own {
            drop(client.lease("mail", "1").acquire().await.unwrap());
        } else {
            acquire(&client).await;
        }
        assert_eq!(began.elapsed() < SECOND, is_own, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_client_passes_a_silent_first_endpoint_or_first_address_of_a_name() {
    for endpoints in [&NODES[..], &["all"]] {
        let (cluster, client) = Cluster::start(endpoints);
        cluster.state.lock().frozen = 1;
        assert!(release(&client).await < ms(500));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_client_passes_a_silent_node_whose_turn_it_always_is() {
    let (cluster, client) = Cluster::start(&["all"]);
    cluster.state.lock().frozen = 1;
    let other_clients = async {
        loop {
            cluster.turn.store(0, Ordering::Relaxed);
            sleep(ms(10)).await;
        }
    };
    tokio::select! {
        took = release(&client) => assert!(took < ms(500), "{took:?}"),
        () = other_clients => {}
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_a_region_races_no_dials() {
    let (cluster, _) = Cluster::start(&NODES);
    cluster.state.lock().frozen = 1;
    let builder = Client::builder().endpoints(NODES).dialler(cluster).region("eu");
    assert!(release(&builder.build().unwrap()).await >= SECOND);
}

/// How a connection ends at a node that completes the handshake and never responds.
async fn end_after(calls: impl AsyncFnOnce(&Client)) -> Result<(), ErrorKind> {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let builder = Client::builder().endpoints([listener.local_addr().unwrap().to_string()]);
    let client = builder.send_timeout(ms(300)).timeout(60 * SECOND).build().unwrap();
    let node = async {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut bytes = Vec::new();
        handshake::push(&mut bytes, &welcome(CLUSTER, 1));
        socket.write_all(&bytes).await.unwrap();
        socket.read_to_end(&mut bytes).await.map(drop).map_err(|error| error.kind())
    };
    tokio::select! {
        ended = node => ended,
        () = calls(&client) => panic!("the calls have ended"),
    }
}

#[tokio::test]
async fn a_connection_is_reset_only_if_all_its_unanswered_requests_are_acquires() {
    let acquires = async |client: &Client| {
        tokio::join!(acquire(client), acquire(client));
    };
    let with_complete = async |client: &Client| {
        let (name, token) = (name(), Token::new(7).unwrap());
        let complete = Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None };
        drop(tokio::join!(client.complete(complete), acquire(client)));
    };
    let ends = tokio::join!(end_after(acquires), end_after(with_complete));
    assert_eq!(ends, (Err(ErrorKind::ConnectionReset), Ok(())));
}
