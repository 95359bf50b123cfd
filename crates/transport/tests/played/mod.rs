//! A node that a test plays. It does the handshake by itself, and passes everything else to the
//! test. The tests of the client crate use it, too.
#![allow(dead_code, reason = "each of the two test binaries uses a part")]

use tenure_api::NodeAddress;
use tenure_api::Refusal;
use tenure_api::extension::{Detail, Extension};
use tenure_api::frame::{Ask, ClientFrame, Decided, Reply, Request, ServerFrame};
use tenure_api::handshake::{self, Build, Hello, MAGIC, PROTOCOLS, Welcome};
use tenure_state_machine::{Answer, At, ClusterVersion, Command, Token};
use tenure_transport::{Listener, Memory, ReadHalf, Socket, wire};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

pub(crate) const CLUSTER: &str = "c1";

/// An event that a played node has seen.
#[derive(Debug)]
pub(crate) enum Seen {
    Connected,
    Request(Request, Line),
    /// A liveness check.
    Question(Request, Line),
    /// The withdrawal of this attempt, which the node has answered by itself.
    Withdrawal(String),
    Cancel(u64),
    Hangup,
}

/// Sends answers to the sender of a request.
#[derive(Debug, Clone)]
pub(crate) struct Line(UnboundedSender<Option<Vec<u8>>>);

impl Line {
    pub(crate) fn send(&self, frame: &ServerFrame) {
        self.send_detailed(frame, None);
    }

    pub(crate) fn send_detailed(&self, frame: &ServerFrame, details: Option<Vec<Detail>>) {
        let mut bytes = Vec::new();
        wire::push_extended(&mut bytes, frame, details.as_ref()).unwrap();
        self.raw(bytes);
    }

    pub(crate) fn raw(&self, bytes: Vec<u8>) {
        let _ = self.0.send(Some(bytes));
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.same_channel(&other.0)
    }

    pub(crate) fn hang_up(&self) {
        let _ = self.0.send(None);
    }

    pub(crate) fn reply(&self, request: &Request, reply: Result<Reply, Refusal>) {
        self.send(&ServerFrame { id: request.id, leader: None, reply });
    }

    pub(crate) fn answer(&self, request: &Request, answer: Answer) {
        self.reply(request, Ok(Reply::Answer(Decided { answer, at: AT })));
    }
}

/// The handshake of a node that accepts its client.
pub(crate) fn welcome(cluster_id: &str, node_id: u64) -> Welcome {
    Welcome::Accepted {
        protocol: PROTOCOLS.max,
        build: Build::this(),
        cluster_id: cluster_id.to_owned(),
        version: ClusterVersion::NEWEST,
        node_id,
        founding: None,
        committed: None,
        seen: None,
        http: None,
        region: None,
        profile: None,
        process: None,
        last: None,
    }
}

pub(crate) const AT: At = At { index: 9, slot: Some(0), term: 2, now_ms: 1000, via: None };

pub(crate) fn acquired(token: u64) -> Answer {
    Answer::Acquired {
        token: Token::new(token).unwrap(),
        lease_until_ms: 31_000,
        ttl_until_ms: 90_000,
        resumed: false,
        took_over: None,
    }
}

/// The attempt of a request that acquires.
pub(crate) fn attempt(request: &Request) -> String {
    let Ask::Command { command: Command::Acquire(acquire), .. } = &request.ask else {
        panic!("not an acquire: {request:?}")
    };
    acquire.attempt.as_str().to_owned()
}

#[derive(Debug)]
pub(crate) struct PlayedNode {
    pub(crate) address: String,
    seen: UnboundedReceiver<Seen>,
    task: JoinHandle<()>,
}

impl PlayedNode {
    pub(crate) async fn start() -> Self {
        Self::handshake(welcome(CLUSTER, 1)).await
    }

    pub(crate) async fn handshake(welcome: Welcome) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        Self::listening(Box::new(listener), address, welcome)
    }

    /// A node without a port, for tests that control the time.
    pub(crate) fn within(net: &Memory, address: &str) -> Self {
        Self::listening(net.listen(address), address.to_owned(), welcome(CLUSTER, 1))
    }

    pub(crate) fn listening(
        listener: Box<dyn Listener>,
        address: String,
        welcome: Welcome,
    ) -> Self {
        let (seen_sender, seen) = unbounded_channel();
        let task = tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                tokio::spawn(serve(socket, welcome.clone(), seen_sender.clone()));
            }
        });
        Self { address, seen, task }
    }

    /// The node's address, as the node reports it.
    pub(crate) fn named(&self) -> NodeAddress {
        NodeAddress { id: 1, http: String::new(), rpc: self.address.clone() }
    }

    pub(crate) async fn next(&mut self) -> Seen {
        self.seen.recv().await.expect("the node was stopped")
    }

    /// The next request. Events before it are dropped.
    pub(crate) async fn request(&mut self) -> (Request, Line) {
        loop {
            if let Seen::Request(request, line) = self.next().await {
                return (request, line);
            }
        }
    }

    pub(crate) async fn cancel(&mut self) -> u64 {
        loop {
            if let Seen::Cancel(id) = self.next().await {
                return id;
            }
        }
    }

    pub(crate) async fn hangup(&mut self) {
        while !matches!(self.next().await, Seen::Hangup) {}
    }

    /// The next event, if there is one already.
    pub(crate) fn seen_already(&mut self) -> Option<Seen> {
        self.seen.try_recv().ok()
    }

    /// Stops accepting connections.
    pub(crate) async fn stop_listening(&mut self) {
        self.task.abort();
        let _ = (&mut self.task).await;
    }
}

async fn frame(socket: &mut ReadHalf) -> std::io::Result<Vec<u8>> {
    let mut length = [0; 4];
    socket.read_exact(&mut length).await?;
    let mut body = vec![0; usize::try_from(u32::from_le_bytes(length)).unwrap()];
    socket.read_exact(&mut body).await?;
    Ok(body)
}

async fn serve(socket: Socket, welcome: Welcome, seen: UnboundedSender<Seen>) {
    let Socket { mut read, mut write } = socket;
    let mut magic = [0; MAGIC.len()];
    read.read_exact(&mut magic).await.unwrap();
    assert_eq!(magic, MAGIC);
    let _: Hello = handshake::read(&frame(&mut read).await.unwrap()).unwrap();
    let _ = seen.send(Seen::Connected);

    let (line, mut back) = unbounded_channel::<Option<Vec<u8>>>();
    let line = Line(line);
    let mut bytes = Vec::new();
    handshake::push(&mut bytes, &welcome);
    // The handshake is sent in two pieces, as a network may deliver it.
    let body = bytes.split_off(4);
    line.raw(bytes);
    line.raw(body);
    let writes = tokio::spawn(async move {
        while let Some(Some(bytes)) = back.recv().await {
            if write.write_all(&bytes).await.is_err() {
                break;
            }
        }
    });
    let reads = async {
        while let Ok(bytes) = frame(&mut read).await {
            let (frame, extension) = wire::decode_extended(&bytes).unwrap();
            let item = match frame {
                ClientFrame::Request(request)
                    if matches!(extension, Some(Extension::Withdraw { .. })) =>
                {
                    line.answer(&request, Answer::Noted);
                    Seen::Withdrawal(attempt(&request))
                }
                ClientFrame::Request(request) if request.ask == Ask::Batch(Vec::new()) => {
                    Seen::Question(request, line.clone())
                }
                ClientFrame::Request(request) | ClientFrame::Forwarded { request, .. } => {
                    Seen::Request(request, line.clone())
                }
                ClientFrame::Cancel { id } => Seen::Cancel(id),
                ClientFrame::Trace { .. } => continue,
            };
            let _ = seen.send(item);
        }
    };
    tokio::select! {
        _ = writes => {}
        () = reads => {}
    }
    let _ = seen.send(Seen::Hangup);
}
