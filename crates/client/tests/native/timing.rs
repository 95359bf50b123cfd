//! Tests of waits and retries, with a paused clock that moves on only while all tasks wait.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tenure_api::frame::{Ask, IN_FLIGHT};
use tenure_client::{AcquireOutcome, CallError, Client, CompleteOutcome, Dialler, new_acquire};
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::{Answer, Command, Complete, Completion, Name, Payload, Replay, Token};
use tenure_transport::{Dialling, Memory, Socket};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split};
use tokio::time::{Instant, sleep, sleep_until};

use crate::calls::in_progress;
use crate::lease::SECOND;
use crate::node::{PlayedNode, acquired};

/// How many bytes a slow line carries in a second. A payload of 1 MiB takes 32 s.
const BYTES: usize = 32 * 1024;

/// Connections that carry [`BYTES`] per second in each direction.
#[derive(Debug)]
struct SlowLine(Memory);

impl Dialler for SlowLine {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        Box::pin(async move {
            let node = self.0.dial(address).await?;
            let (here, there) = duplex(BYTES);
            let (from, to) = split(there);
            tokio::spawn(carry(from, node.write));
            tokio::spawn(carry(node.read, to));
            let (read, write) = split(here);
            Ok(Socket::new(read, write))
        })
    }
}

async fn carry(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) {
    let mut bytes = vec![0; BYTES];
    while let Ok(length @ 1..) = from.read(&mut bytes).await {
        sleep(SECOND.mul_f64(length as f64 / BYTES as f64)).await;
        if to.write_all(&bytes[..length]).await.is_err() {
            return;
        }
    }
}

fn name() -> Name {
    Name::new("mail", "1").unwrap()
}

fn token() -> Token {
    Token::new(7).unwrap()
}

/// A node at the other end of a [`SlowLine`].
fn slow(timeout: Duration) -> (PlayedNode, Client) {
    let net = Memory::default();
    let node = PlayedNode::within(&net, "node");
    let builder = Client::builder().endpoints(["node"]).dialler(Arc::new(SlowLine(net)));
    (node, builder.timeout(timeout).build().unwrap())
}

fn large() -> Option<Arc<Payload>> {
    Some(Payload::new(None, vec![b'x'; BODY_BYTES], BTreeMap::new()).unwrap().into())
}

fn complete() -> Complete {
    let (name, token) = (name(), token());
    Complete { name, token, ttl_ms: None, payload: large(), not_after_ms: None }
}

#[tokio::test(start_paused = true)]
async fn a_large_result_is_recorded_and_replayed_over_a_slow_line() {
    let (mut node, client) = slow(60 * SECOND);
    let began = Instant::now();
    let play = async {
        let (request, line) = node.request().await;
        assert!(matches!(request.ask, Ask::Command { command: Command::Complete(_), .. }));
        let done = Completion { token: token(), completed_ms: 1, expires_ms: 2 };
        line.answer(&request, Answer::Completed(done));
    };
    let (completed, ()) = tokio::join!(client.complete(complete()), play);
    assert!(matches!(completed, Ok((CompleteOutcome::Completed(_), _))), "{completed:?}");
    assert!((32..34).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());

    let play = async {
        let (request, line) = node.request().await;
        let (token, payload) = (token(), large());
        let replay = Replay { token, payload, completed_ms: 1, expires_ms: 2 };
        line.answer(&request, Answer::Replay(replay));
    };
    let acquire = client.acquire(new_acquire(name()), Duration::ZERO);
    let (acquired, ()) = tokio::join!(acquire, play);
    let Ok((AcquireOutcome::Replay(replay), _)) = acquired else { panic!("{acquired:?}") };
    assert_eq!(replay.payload, large());
}

#[tokio::test(start_paused = true)]
async fn a_call_over_a_slow_line_has_its_deadline_all_the_same() {
    let (_node, client) = slow(10 * SECOND);
    let began = Instant::now();
    let completed = client.complete(complete()).await;
    assert!(matches!(completed, Err(CallError::Unknown { .. })), "{completed:?}");
    assert!((9..=10).contains(&began.elapsed().as_secs()), "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_small_call_does_not_wait_behind_a_large_result() {
    let (mut node, client) = slow(60 * SECOND);
    let play = async {
        for _ in 0..2 {
            let (request, line) = node.request().await;
            let done = Completion { token: token(), completed_ms: 1, expires_ms: 2 };
            let Ask::Command { command, .. } = &request.ask else { panic!("{request:?}") };
            let is_acquire = matches!(command, Command::Acquire(_));
            line.answer(&request, if is_acquire { acquired(8) } else { Answer::Completed(done) });
        }
    };
    let acquire = async {
        let began = Instant::now();
        client.acquire(new_acquire(name()), Duration::ZERO).await.unwrap();
        assert!(began.elapsed() < 6 * SECOND, "{:?}", began.elapsed());
    };
    let (completed, (), ()) = tokio::join!(client.complete(complete()), acquire, play);
    assert!(completed.is_ok(), "{completed:?}");
}

/// A node ends a wait like this when another call with the same attempt starts to wait.
#[tokio::test(start_paused = true)]
async fn a_wait_that_is_ended_at_once_is_not_sent_again_at_once() {
    let net = Memory::default();
    let mut node = PlayedNode::within(&net, "node");
    let client = Client::builder().endpoints(["node"]).dialler(Arc::new(net)).build().unwrap();
    let play = async {
        let (mut requests, began) = (0, Instant::now());
        while began.elapsed() < SECOND && requests < 20 {
            let (request, line) = node.request().await;
            requests += 1;
            line.answer(&request, in_progress());
        }
        requests
    };
    let requests = tokio::select! {
        ended = client.acquire(new_acquire(name()), 150 * SECOND) => panic!("{ended:?}"),
        requests = play => requests,
    };
    assert!(requests < 20, "{requests}");
}

/// Makes a client of two nodes, of which the first never answers. Starts a call at each of the
/// `moments`, in milliseconds. Returns how many calls fail before one reaches the second node.
async fn calls_in_vain(timeout: Duration, moments: &[u64]) -> usize {
    let net = Memory::default();
    let _silent = PlayedNode::within(&net, "silent");
    let mut node = PlayedNode::within(&net, "node");
    let builder = Client::builder().endpoints(["silent", "node"]).dialler(Arc::new(net));
    let client = builder.timeout(timeout).build().unwrap();
    let answers = async {
        loop {
            let (request, line) = node.request().await;
            line.answer(&request, acquired(1));
        }
    };
    let calls = async {
        let began = Instant::now();
        for (number, moment) in moments.iter().enumerate() {
            sleep_until(began + Duration::from_millis(*moment)).await;
            if client.acquire(new_acquire(name()), Duration::ZERO).await.is_ok() {
                return number;
            }
        }
        moments.len()
    };
    tokio::select! {
        calls = calls => calls,
        never = answers => never,
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_with_short_deadlines_leaves_a_silent_node() {
    let moments = [0, 2500, 4500, 6500];
    assert_eq!(calls_in_vain(Duration::from_millis(500), &moments).await, 1);
    // Such a short silence says little, so the client checks first whether the node is alive.
    assert_eq!(calls_in_vain(Duration::from_millis(20), &moments).await, 3);
}

/// Counts the connections that are made.
#[derive(Debug)]
struct Counted(Memory, AtomicUsize);

impl Dialler for Counted {
    fn dial<'a>(&'a self, address: &'a str) -> Dialling<'a> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.dial(address)
    }
}

#[tokio::test(start_paused = true)]
async fn calls_queue_when_eight_connections_are_full() {
    const CALLS: usize = 160;
    let net = Arc::new(Counted(Memory::default(), AtomicUsize::new(0)));
    let mut node = PlayedNode::within(&net.0, "node");
    let client = Client::builder().endpoints(["node"]).dialler(net.clone()).build().unwrap();
    let play = async {
        // All calls are made before the first answer.
        sleep(SECOND).await;
        for _ in 0..CALLS {
            let (request, line) = node.request().await;
            let done = Completion { token: token(), completed_ms: 1, expires_ms: 2 };
            line.answer(&request, Answer::Completed(done));
        }
    };
    let complete = complete();
    let calls = join_all((0..CALLS).map(|_| client.complete(complete.clone())));
    let (completed, ()) = tokio::join!(calls, play);
    assert!(completed.iter().all(Result::is_ok));
    assert!(net.1.load(Ordering::Relaxed) <= 8, "{:?}", net.1);
}

#[tokio::test(start_paused = true)]
async fn waits_beyond_their_pool_poll() {
    const POOL: usize = 4 * IN_FLIGHT;
    let net = Memory::default();
    let mut node = PlayedNode::within(&net, "node");
    let client = Client::builder().endpoints(["node"]).dialler(Arc::new(net)).build().unwrap();
    let wait = || {
        let client = client.clone();
        tokio::spawn(async move { client.acquire(new_acquire(name()), 20 * SECOND).await })
    };
    let waits: Vec<_> = (0..POOL).map(|_| wait()).collect();
    for _ in &waits {
        node.request().await;
    }
    let polling = wait();
    for answer in [in_progress(), in_progress(), acquired(8)] {
        let (request, line) = node.request().await;
        assert!(matches!(request.ask, Ask::Command { wait_ms: 0, .. }), "{request:?}");
        line.answer(&request, answer);
    }
    assert!(matches!(polling.await.unwrap(), Ok((AcquireOutcome::Acquired { .. }, _))));
}

/// The node answers 1000 acquires a second, until it stops. A call may take 10 s.
#[tokio::test(start_paused = true)]
async fn a_burst_of_calls_queues_for_as_long_as_the_cluster_answers() {
    const ANSWERED: usize = 12_000;
    let net = Memory::default();
    let mut node = PlayedNode::within(&net, "node");
    let client = Client::builder().endpoints(["node"]).dialler(Arc::new(net)).build().unwrap();
    let call = |id| tokio::spawn(client.lease_for("mail", id).acquire());
    let calls: Vec<_> = (0..ANSWERED + 4000).map(call).collect();
    for _ in 0..ANSWERED / 10 {
        sleep(Duration::from_millis(10)).await;
        for _ in 0..10 {
            let (request, line) = node.request().await;
            line.answer(&request, crate::once::replay(None));
        }
    }
    let stopped = Instant::now();
    let ended = join_all(calls).await;
    assert_eq!(ended.iter().filter(|ended| matches!(ended, Ok(Ok(_)))).count(), ANSWERED);
    assert!(stopped.elapsed() < 11 * SECOND, "{:?}", stopped.elapsed());
}
