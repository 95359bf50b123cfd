//! Tests of the memory limits for large requests and answers, and of their effect on other
//! requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tenure_api::Refusal;
use tenure_api::frame::{Ask, ClientFrame, Consistency, Reply, Request, ServerFrame};
use tenure_api::handshake::{self, Hello, MAGIC, Role, Welcome};
use tenure_state_machine::{Acquire, Command, Complete, Payload, Token};
use tenure_tests::{
    Caller, Cluster, Http, LIMIT, Options, acquire, eventually, steady, token_of, within,
};
use tenure_transport::wire::{self, Frames};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const MIB: usize = 1024 * 1024;

/// Options with this memory limit. A request waits for free memory up to `request_timeout`.
fn with_memory(nodes: u64, memory: usize, request_timeout: Duration) -> Options {
    let options = Options { nodes, ..Options::default() };
    options.with(|config| {
        config.memory = memory;
        config.request_timeout = request_timeout;
    })
}

async fn hold(caller: &Caller, key: &str) -> Token {
    let long = Acquire { lease_ms: 60_000, ..acquire(key) };
    token_of(&caller.acquire(long, 0).await.unwrap())
}

/// Completes a record with a result of 1 MiB.
async fn store(caller: &Caller, key: &str) {
    let token = hold(caller, key).await;
    let payload = Arc::new(Payload::new(None, vec![b'x'; MIB], BTreeMap::new()).unwrap());
    let name = acquire(key).name;
    let complete =
        Complete { name, token, ttl_ms: None, payload: Some(payload), not_after_ms: None };
    caller.command(Command::Complete(complete)).await.unwrap();
}

fn named(key: &str) -> Value {
    json!({ "scope": "test", "key": key })
}

fn heartbeat(key: &str, token: Token) -> Value {
    json!({ "scope": "test", "key": key, "token": token.get(), "lease_ms": 60_000 })
}

/// Sends a request, or only a part of it, and does not read the answer.
async fn send(http: &Http, path: &str, length: usize, body: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(http.address()).await.unwrap();
    let head = format!("POST {path} HTTP/1.1\r\nHost: [::1]\r\nContent-Length: {length}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body).await.unwrap();
    stream
}

#[tokio::test(flavor = "multi_thread")]
async fn many_large_results_through_a_follower_delay_no_heartbeat() {
    let memory = tenure_network::Config::default().memory;
    let cluster = steady(with_memory(3, memory, LIMIT)).await;
    let leader = cluster.leader_caller().await;
    store(&leader, "large").await;
    let token = hold(&leader, "held").await;
    let follower = cluster.http(cluster.followers().await[0]);
    let replays = join_all((0..200).map(|_| follower.post("/v1/acquire", named("large"))));
    let replays = async { replays.await.into_iter().map(|answer| answer.unwrap()).collect() };
    let beats = async {
        loop {
            let beat = follower.post("/v1/extend", heartbeat("held", token));
            let beat = within(Duration::from_secs(5), "a heartbeat is answered", beat).await;
            assert_eq!(beat.unwrap().status, 200);
        }
    };
    let answers: Vec<tenure_tests::Answered> = tokio::select! {
        answers = replays => answers,
        never = beats => never,
    };
    for answer in answers {
        assert_eq!((answer.status, answer.text.len() > MIB), (200, true), "{:.300}", answer.text);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_answers_stay_within_their_memory_limit() {
    // A quarter of the memory is for answers. One batch answer of 8 MiB fills it, because it counts
    // twice: as stored and as written.
    let options = with_memory(1, 64 * MIB, Duration::from_millis(500));
    let cluster = steady(options).await;
    let leader = cluster.leader_caller().await;
    store(&leader, "large").await;
    let token = hold(&leader, "held").await;
    let http = cluster.http(1);
    let commands = vec![json!({ "acquire": named("large") }); 8];
    let batch = json!({ "commands": commands }).to_string();
    let ask = async || {
        let mut unread = send(&http, "/v1/batch", batch.len(), batch.as_bytes()).await;
        let mut status = [0; 12];
        unread.read_exact(&mut status).await.unwrap();
        (String::from_utf8_lossy(&status[9..]).into_owned(), unread)
    };
    let (statuses, unread): (Vec<String>, Vec<TcpStream>) =
        join_all((0..10).map(|_| ask())).await.into_iter().unzip();
    let answered = statuses.iter().filter(|status| *status == "200").count();
    let refused = statuses.iter().filter(|status| *status == "429").count();
    assert_eq!((answered, refused), (1, 9), "{statuses:?}");
    let beat = http.post("/v1/extend", heartbeat("held", token)).await.unwrap();
    assert_eq!(beat.status, 200, "{}", beat.text);
    drop(unread);
    eventually("the room is given back", async || (ask().await.0 == "200").then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_uploads_do_not_block_holders() {
    let options = with_memory(1, 4 * MIB, Duration::from_millis(500));
    let cluster = steady(options).await;
    let leader = cluster.leader_caller().await;
    let (first, second) = (hold(&leader, "first").await, hold(&leader, "second").await);
    let http = cluster.http(1);
    let begun = vec![b' '; 64 * 1024];
    let large = || json!({ "scope": "test", "key": "other", "holder": " ".repeat(64 * 1024) });
    // An upload that gets no memory is refused and frees what it had. So new uploads follow until
    // all memory is taken.
    let mut stalled = Vec::new();
    for uploads in 0.. {
        assert!(uploads < 100, "they never take all room");
        stalled.extend(join_all((0..8).map(|_| send(&http, "/v1/acquire", MIB, &begun))).await);
        if http.post("/v1/acquire", large()).await.unwrap().status == 429 {
            break;
        }
    }
    let small = http.post("/v1/acquire", named("small")).await.unwrap();
    assert_eq!(small.status, 200, "{}", small.text);
    let beat = http.post("/v1/extend", heartbeat("first", first)).await.unwrap();
    assert_eq!(beat.status, 200, "{}", beat.text);
    let payload = json!({ "text": "x".repeat(100 * 1024) });
    let mut complete = named("first");
    complete["token"] = first.get().into();
    complete["payload"] = payload;
    let complete = http.post("/v1/complete", complete).await.unwrap();
    assert_eq!(complete.status, 200, "{}", complete.text);
    let mut release = named("second");
    release["token"] = second.get().into();
    assert_eq!(http.post("/v1/release", release).await.unwrap().status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn announced_uploads_without_data_block_no_request() {
    let options = with_memory(1, 4 * MIB, Duration::from_millis(500));
    let cluster = steady(options).await;
    let http = cluster.http(1);
    let begun = vec![b' '; 9 * 1024];
    let _stalled = join_all((0..20).map(|_| send(&http, "/v1/acquire", MIB, &begun))).await;
    for key in 0..10 {
        let large = json!({ "scope": "test", "key": key.to_string(), "note": " ".repeat(20_000) });
        let answer = http.post("/v1/acquire", large).await.unwrap();
        // The 400 is for the unknown field, which shows that the whole body was read.
        assert_eq!(answer.status, 400, "{}", answer.text);
    }
}

/// A frame that claims to be a batch of `commands` commands, but contains none.
fn garbage(id: u64, commands: u64, size: usize) -> Vec<u8> {
    let mut frame = u32::try_from(size).unwrap().to_le_bytes().to_vec();
    frame.extend_from_slice(&[0; 4]);
    frame.extend_from_slice(&id.to_le_bytes());
    frame.extend_from_slice(&1000_u64.to_le_bytes());
    frame.extend_from_slice(&[0, 1, 0, 0, 0]);
    frame.extend_from_slice(&commands.to_le_bytes());
    frame.resize(4 + size, 0xff);
    frame
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_too_large_is_refused_without_being_read() {
    let cluster = Cluster::start(1).await;
    let stream = TcpStream::connect(cluster.address(1).rpc).await.unwrap();
    let (read, mut write) = stream.into_split();
    let mut frames = Frames::new(read);
    let mut bytes = MAGIC.to_vec();
    let hello = Hello::new(None, Role::Client);
    handshake::push(&mut bytes, &hello);
    write.write_all(&bytes).await.unwrap();
    let welcome: Welcome = frames.handshake().await.unwrap();
    assert!(matches!(welcome, Welcome::Accepted { .. }));

    write.write_all(&garbage(1, 129, 10_000)).await.unwrap();
    write.write_all(&garbage(2, 1_400_000, 12 * MIB)).await.unwrap();
    let ask = Ask::Get { name: acquire("k").name, consistency: Consistency::Linearizable };
    let request = Request { id: 3, budget_ms: 10_000, forwarded: false, ask };
    let mut bytes = Vec::new();
    wire::push(&mut bytes, &ClientFrame::Request(request)).unwrap();
    write.write_all(&bytes).await.unwrap();

    let mut answers = Vec::new();
    for _ in 0..3 {
        let frame = within(LIMIT, "an answer", frames.next()).await.unwrap();
        answers.push(wire::decode::<ServerFrame>(&frame).unwrap());
    }
    answers.sort_by_key(|answer| answer.id);
    let [first, second, third] = &answers[..] else { panic!("{answers:?}") };
    assert!(matches!(first.reply, Err(Refusal::InvalidArgument { .. })), "{first:?}");
    assert!(matches!(second.reply, Err(Refusal::PayloadTooLarge { .. })), "{second:?}");
    assert!(matches!(third.reply, Ok(Reply::Record { view: None, .. })), "{third:?}");
}
