//! Tests of one connection. The node is played by the test.
#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    reason = "a test that fails should say where"
)]

mod played;

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::Refusal;
use tenure_api::frame::{
    Ask, ClientFrame, Consistency, FRAME_BYTES, IN_FLIGHT, Reply, Request, ServerFrame,
};
use tenure_api::handshake::{self, Build, Hello, MAGIC, PROTOCOLS, Role, Welcome};
use tenure_seed as _;
use tenure_state_machine::{Command, Complete, Name, Payload, Token, Versions};
use tenure_transport::wire::{self, Broken, Frames};
use tenure_transport::{
    Budget, Connection, ConnectionError, DialError, DialTimeouts, Memory, NotSent, Socket, Tcp,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::time::Instant;

use played::{AT, CLUSTER, PlayedNode, Seen, welcome};

const LONG: Duration = Duration::from_secs(60);
/// One place is left for the liveness check.
const PLACES: usize = IN_FLIGHT - 1;

fn hello() -> Hello {
    Hello::new(None, Role::Client)
}

fn get(key: &str) -> Ask {
    let name = Name::new("mail", key).unwrap();
    Ask::Get { name, consistency: Consistency::Linearizable }
}

fn absent() -> Reply {
    Reply::Record { view: None, at: AT }
}

async fn dial(address: &str) -> Result<Connection, DialError> {
    Connection::dial(&Tcp, address, hello(), DialTimeouts::default()).await
}

#[tokio::test]
async fn a_dial_learns_cluster_and_node() {
    let node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    assert_eq!(connection.cluster_id(), CLUSTER);
    assert_eq!(connection.node_id(), 1);
    assert_eq!(connection.address(), node.address);
    assert!(!connection.is_closed());
}

#[tokio::test]
async fn a_dial_is_refused_by_reason_protocol_or_cluster() {
    let node = PlayedNode::handshake(Welcome::Refused { reason: "full".to_owned() }).await;
    let error = dial(&node.address).await.unwrap_err();
    assert!(matches!(error, DialError::Refused { reason, .. } if reason == "full"));

    let protocols = Versions { min: PROTOCOLS.max + 1, max: PROTOCOLS.max + 3 };
    let other = Welcome::OtherProtocols { protocols, build: Build::this() };
    let node = PlayedNode::handshake(other).await;
    let error = dial(&node.address).await.unwrap_err();
    assert!(matches!(&error, DialError::Protocol { found, .. } if *found == protocols));
    let message = error.to_string();
    let both = [format!("protocol {protocols}"), format!("speaks {PROTOCOLS}")];
    assert!(both.iter().all(|versions| message.contains(versions)), "{message}");

    let node = PlayedNode::start().await;
    let wanted = Hello { cluster_id: Some("c2".to_owned()), ..hello() };
    let dialled = Connection::dial(&Tcp, &node.address, wanted, DialTimeouts::default()).await;
    assert!(matches!(dialled.unwrap_err(), DialError::Cluster { found, .. } if found == CLUSTER));
}

#[tokio::test]
async fn a_closed_port_is_an_error_of_its_own() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    drop(listener);
    assert!(matches!(dial(&address).await.unwrap_err(), DialError::Connect { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_server_that_never_sends_its_handshake_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let error = dial(&address).await.unwrap_err();
    assert!(matches!(error, DialError::Timeout { step: "greet", .. }), "{error:?}");
}

#[tokio::test]
async fn a_server_of_another_kind_is_no_node() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let web = tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        tokio::io::AsyncWriteExt::write_all(&mut socket, b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
        // Keeps the socket open until the client has gone.
        let _ = socket.read_to_end(&mut Vec::new()).await;
    });
    let error = dial(&address).await.unwrap_err();
    assert!(matches!(error, DialError::Hello { source: Broken::Http, .. }), "{error:?}");
    web.await.unwrap();
}

#[tokio::test]
async fn answers_come_back_in_any_order() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let call = async |key| {
        let frame = connection.call(get(key), LONG, false).await.unwrap();
        (key, frame.id)
    };
    let play = async {
        let (first, line) = node.request().await;
        let (second, _) = node.request().await;
        line.reply(&second, Ok(absent()));
        line.reply(&first, Ok(absent()));
        (first, second)
    };
    let (a, b, (first, second)) = tokio::join!(call("a"), call("b"), play);
    assert_ne!(first.id, second.id);
    for (key, id) in [a, b] {
        let request = if first.id == id { &first } else { &second };
        assert_eq!(request.ask, get(key));
        assert!(!request.forwarded);
    }
}

#[tokio::test]
async fn the_node_is_told_less_than_the_budget_and_that_a_request_is_forwarded() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let call = connection.call(get("a"), Duration::from_secs(3), true);
    let play = async {
        let (request, line) = node.request().await;
        line.reply(&request, Ok(absent()));
        request
    };
    let (_, request) = tokio::join!(call, play);
    assert!((2500..3000).contains(&request.budget_ms), "{}", request.budget_ms);
    assert!(request.forwarded);
}

#[tokio::test]
async fn many_calls_share_a_connection() {
    let mut node = PlayedNode::start().await;
    let connection = std::sync::Arc::new(dial(&node.address).await.unwrap());
    let calls: Vec<_> = (0..10_000)
        .map(|n| {
            let connection = std::sync::Arc::clone(&connection);
            let key = n.to_string();
            tokio::spawn(async move { connection.call(get(&key), LONG, false).await })
        })
        .collect();
    let mut most = 0;
    let mut held = Vec::new();
    for _ in 0..10_000 {
        held.push(node.request().await);
        most = most.max(held.len());
        // Once the connection is full, each answer lets the next request through.
        if most >= PLACES {
            for (request, line) in held.drain(..) {
                line.reply(&request, Ok(absent()));
            }
        }
    }
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap().reply, Ok(absent()));
    }
    assert_eq!(most, PLACES);
}

#[tokio::test(start_paused = true)]
async fn a_full_connection_does_not_send() {
    let mut node = PlayedNode::start().await;
    let connection = std::sync::Arc::new(dial(&node.address).await.unwrap());
    let held: Vec<_> = (0..PLACES)
        .map(|_| {
            let connection = std::sync::Arc::clone(&connection);
            tokio::spawn(async move { connection.call(get("a"), LONG, false).await })
        })
        .collect();
    for _ in 0..PLACES {
        node.request().await;
    }
    assert!(connection.is_full());
    let error = connection.call(get("b"), Duration::from_secs(1), false).await.unwrap_err();
    assert!(matches!(error, ConnectionError::NotSent(NotSent::Full)));
    assert!(!error.is_sent());
    let give_up = async { connection.give_up() };
    let (waits, ()) = tokio::join!(connection.call(get("b"), LONG, false), give_up);
    assert!(matches!(waits, Err(ConnectionError::NotSent(NotSent::Broken(Broken::Silent)))));
    for call in held {
        call.await.unwrap().unwrap_err();
    }
}

/// A request with a payload of 1 MiB.
fn large() -> Ask {
    let payload = Payload::new(None, vec![b'x'; 1024 * 1024], BTreeMap::new()).unwrap();
    let command = Command::Complete(Complete {
        name: Name::new("mail", "b").unwrap(),
        token: Token::new(1).unwrap(),
        ttl_ms: None,
        payload: Some(payload.into()),
        not_after_ms: None,
    });
    Ask::Command { command, wait_ms: 0 }
}

#[tokio::test(start_paused = true)]
async fn what_a_node_does_not_read_breaks_no_connection_and_takes_no_more_memory() {
    let net = Memory::default();
    let listener = net.listen("node");
    let welcomes = async {
        let (mut there, _) = listener.accept().await.unwrap();
        let mut bytes = Vec::new();
        handshake::push(&mut bytes, &welcome(CLUSTER, 1));
        there.write.write_all(&bytes).await.unwrap();
        there
    };
    let dialled = Connection::dial(&net, "node", hello(), DialTimeouts::default());
    let (dialled, there) = tokio::join!(dialled, welcomes);
    let connection = std::sync::Arc::new(dialled.unwrap());
    let patient = std::sync::Arc::clone(&connection);
    let patient = tokio::spawn(async move { patient.call(get("a"), LONG, false).await });
    tokio::task::yield_now().await;

    let mut sent = 0;
    for _ in 0..50 {
        match connection.call(large(), Duration::from_millis(10), false).await.unwrap_err() {
            ConnectionError::NoAnswer => sent += 1,
            ConnectionError::NotSent(NotSent::Full) => {}
            other @ (ConnectionError::NotSent(_) | ConnectionError::Lost(_)) => panic!("{other:?}"),
        }
    }
    assert_eq!(sent, 15, "16 MiB, with what each has beside its payload");

    let Socket { mut read, mut write } = there;
    read.read_exact(&mut [0; MAGIC.len()]).await.unwrap();
    let mut frames = Frames::new(read);
    let _: Hello = frames.handshake().await.unwrap();
    let node = async {
        loop {
            let frame: ClientFrame = wire::decode(&frames.next().await.unwrap()).unwrap();
            let ClientFrame::Request(Request { id, .. }) = frame else { continue };
            let mut bytes = Vec::new();
            let reply = Ok(absent());
            wire::push(&mut bytes, &ServerFrame { id, leader: None, reply }).unwrap();
            write.write_all(&bytes).await.unwrap();
        }
    };
    let calls = async {
        patient.await.unwrap().unwrap();
        connection.call(large(), LONG, false).await.unwrap();
    };
    tokio::select! {
        never = node => never,
        () = calls => {}
    }
}

#[tokio::test(start_paused = true)]
async fn silence_counts_from_the_last_bytes_of_a_large_request() {
    let net = Memory::default();
    let listener = net.listen("node");
    let step = Duration::from_secs(3);
    let node = async {
        let (Socket { mut read, mut write }, _) = listener.accept().await.unwrap();
        let mut bytes = Vec::new();
        handshake::push(&mut bytes, &welcome(CLUSTER, 1));
        write.write_all(&bytes).await.unwrap();
        for _ in 0..5 {
            tokio::time::sleep(step).await;
            read.read_exact(&mut [0; 64 * 1024]).await.unwrap();
        }
        let stopped = Instant::now();
        (stopped, read, write)
    };
    let call = async {
        let dialled = Connection::dial(&net, "node", hello(), DialTimeouts::default()).await;
        let budget = Budget { silence: Duration::from_secs(4), whole: LONG };
        let error = dialled.unwrap().call(large(), budget, false).await.unwrap_err();
        assert!(matches!(error, ConnectionError::NoAnswer), "{error:?}");
        Instant::now()
    };
    let (ended, (stopped, ..)) = tokio::join!(call, node);
    assert_eq!((ended - stopped).as_secs(), 4);
}

#[tokio::test]
async fn a_call_in_flight_is_lost_with_its_connection_and_a_later_one_is_not_sent() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let call = connection.call(get("a"), LONG, false);
    let play = async {
        let (_, line) = node.request().await;
        line.hang_up();
    };
    let (lost, ()) = tokio::join!(call, play);
    let lost = lost.unwrap_err();
    assert!(matches!(lost, ConnectionError::Lost(Broken::Closed)), "{lost:?}");
    assert!(lost.is_sent());
    assert!(connection.is_closed());
    let late = connection.call(get("a"), LONG, false).await.unwrap_err();
    assert!(matches!(late, ConnectionError::NotSent(NotSent::Broken(_))), "{late:?}");
}

#[tokio::test]
async fn garbage_breaks_the_connection() {
    let malformed: Vec<u8> = [&[3, 0, 0, 0][..], b"abc"].concat();
    let oversized = u32::try_from(FRAME_BYTES + 1).unwrap().to_le_bytes().to_vec();
    for (bytes, is_oversized) in [(malformed, false), (oversized, true)] {
        let mut node = PlayedNode::start().await;
        let connection = dial(&node.address).await.unwrap();
        let call = connection.call(get("a"), LONG, false);
        let play = async {
            let (_, line) = node.request().await;
            line.raw(bytes);
            node.hangup().await;
        };
        let (lost, ()) = tokio::join!(call, play);
        let ConnectionError::Lost(broken) = lost.unwrap_err() else { panic!("not lost") };
        assert_eq!(matches!(broken, Broken::Oversized(_)), is_oversized);
        assert_eq!(matches!(broken, Broken::Malformed(_)), !is_oversized);
        assert!(connection.is_closed());
    }
}

#[tokio::test]
async fn an_answer_in_pieces_is_one_answer_and_one_that_nobody_awaits_is_ignored() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let call = connection.call(get("a"), LONG, false);
    let play = async {
        let (request, line) = node.request().await;
        let stranger = tenure_api::frame::Request { id: request.id + 77, ..request.clone() };
        line.reply(&stranger, Ok(absent()));
        let frame =
            tenure_api::frame::ServerFrame { id: request.id, leader: None, reply: Ok(absent()) };
        let body = tenure_state_machine::codec::encode(&frame).unwrap();
        for byte in u32::try_from(body.len()).unwrap().to_le_bytes().into_iter().chain(body) {
            line.raw(vec![byte]);
        }
    };
    let (frame, ()) = tokio::join!(call, play);
    assert_eq!(frame.unwrap().reply, Ok(absent()));
}

#[tokio::test]
async fn dropping_a_call_cancels_it() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let request = tokio::select! {
        _ = connection.call(get("a"), LONG, false) => panic!("the server did not answer"),
        (request, _) = node.request() => request,
    };
    assert_eq!(node.cancel().await, request.id);
    assert!(!connection.is_closed());
}

#[tokio::test]
async fn an_answered_call_is_not_cancelled() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    for _ in 0..2 {
        let play = async {
            let (request, line) = node.request().await;
            line.reply(&request, Ok(absent()));
        };
        let (answer, ()) = tokio::join!(connection.call(get("a"), LONG, false), play);
        assert!(answer.is_ok());
    }
    // Both requests were seen. A cancellation of the first would have come between them.
    assert!(node.seen_already().is_none());
}

#[tokio::test(start_paused = true)]
async fn a_call_over_its_budget_has_no_answer_and_is_cancelled() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let began = tokio::time::Instant::now();
    let error = connection.call(get("a"), Duration::from_secs(2), false).await.unwrap_err();
    assert!(matches!(error, ConnectionError::NoAnswer));
    assert!(error.is_sent());
    assert_eq!(began.elapsed().as_secs(), 2);
    let (request, _) = node.request().await;
    assert_eq!(node.cancel().await, request.id);
}

#[tokio::test]
async fn giving_up_ends_calls_and_closes_the_socket() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let play = async {
        node.request().await;
        connection.give_up();
    };
    let (lost, ()) = tokio::join!(connection.call(get("a"), LONG, false), play);
    assert!(matches!(lost.unwrap_err(), ConnectionError::Lost(Broken::Silent)));
    node.hangup().await;
}

/// If the node hangs, a long wait must not hang until its own end.
#[tokio::test(start_paused = true)]
async fn a_long_call_lasts_as_long_as_its_node_says_that_it_lives() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    let alive = Duration::from_secs(30);
    let play = async {
        let (began, _call) = (Instant::now(), node.request().await);
        loop {
            let Seen::Question(question, line) = node.next().await else { panic!("no question") };
            if began.elapsed() > alive {
                return Instant::now();
            }
            let refusal = Refusal::InvalidArgument { field: None, reason: "empty".to_owned() };
            line.reply(&question, Err(refusal));
        }
    };
    let (lost, asked) = tokio::join!(connection.call(get("a"), LONG, false), play);
    assert!(matches!(lost.unwrap_err(), ConnectionError::Lost(Broken::Silent)));
    let silent = asked.elapsed();
    assert!((4..5).contains(&silent.as_secs()), "{silent:?}");
}

#[test]
fn a_connection_ends_with_the_runtime_that_it_was_made_in() {
    let runtime = || tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let (nodes, first, second) = (runtime(), runtime(), runtime());
    let node = nodes.block_on(PlayedNode::start());
    let connection = first.block_on(dial(&node.address)).unwrap();
    drop(first);
    assert!(connection.is_closed());
    let error = second.block_on(connection.call(get("a"), LONG, false)).unwrap_err();
    assert!(matches!(error, ConnectionError::NotSent(NotSent::Broken(Broken::Stopped))));
}

#[tokio::test]
async fn dropping_a_connection_closes_the_socket() {
    let mut node = PlayedNode::start().await;
    let connection = dial(&node.address).await.unwrap();
    assert!(matches!(node.next().await, Seen::Connected));
    drop(connection);
    node.hangup().await;
}
