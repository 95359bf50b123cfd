//! Records the requests that arrive at the nodes' ports, including forwarded ones, and how they end.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};

use parking_lot::{Mutex, MutexGuard};
use tenure_api::Refusal;
use tenure_api::extension::{Detail, Extension};
use tenure_api::frame::{Ask, ClientFrame, Decided, Offer, Reply, ServerFrame};
use tenure_api::handshake::{self, Hello, MAGIC, Role};
use tenure_transport::{Accepting, Listener, Socket, wire};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf, split};

use crate::machine::Machine;

/// One request at one node. Its times count from the start of the run.
#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) node: u64,
    /// The node's term at the arrival, if the node was a leader.
    pub(super) term: Option<u64>,
    pub(super) ask: Ask,
    pub(super) extension: Option<Extension>,
    pub(super) arrived: Duration,
    /// When it was answered or cancelled, or its connection was closed. Until then [`Duration::MAX`].
    pub(super) ended: Duration,
    pub(super) reply: Option<Result<Reply, Refusal>>,
}

impl Request {
    pub(super) fn decided(&self) -> Option<&Decided> {
        if let Some(Ok(Reply::Answer(decided))) = &self.reply { Some(decided) } else { None }
    }

    pub(super) fn wait(&self) -> Duration {
        let Ask::Command { wait_ms, .. } = self.ask else { return Duration::ZERO };
        Duration::from_millis(wait_ms)
    }
}

#[derive(Default)]
pub(super) struct Recording {
    /// Only connections that are accepted while this is set are recorded.
    pub(super) is_on: bool,
    pub(super) now: Duration,
    /// In order of arrival.
    pub(super) requests: Vec<Request>,
}

/// Clones share their recording.
#[derive(Clone, Default)]
pub(super) struct Tap(Arc<Mutex<Recording>>);

impl Tap {
    pub(super) fn lock(&self) -> MutexGuard<'_, Recording> {
        self.0.lock()
    }

    pub(super) fn attach(
        &self,
        machine: &Arc<Machine>,
        port: Box<dyn Listener>,
    ) -> Box<dyn Listener> {
        Box::new(TappedPort { tap: self.clone(), machine: Arc::clone(machine), port })
    }
}

struct TappedPort {
    tap: Tap,
    machine: Arc<Machine>,
    port: Box<dyn Listener>,
}

impl Listener for TappedPort {
    fn accept(&self) -> Accepting<'_> {
        Box::pin(async {
            let (socket, from) = self.port.accept().await?;
            if !self.tap.lock().is_on {
                return Ok((socket, from));
            }
            let (read, write) = split(TappedSocket {
                socket,
                tap: self.tap.clone(),
                machine: Arc::clone(&self.machine),
                is_raft: false,
                incoming: Stream::default(),
                outgoing: Stream::default(),
                open: BTreeMap::new(),
            });
            Ok((Socket::new(read, write), from))
        })
    }
}

impl fmt::Debug for TappedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.port.fmt(f)
    }
}

/// One direction of a connection.
#[derive(Default)]
struct Stream {
    bytes: Vec<u8>,
    is_past_handshake: bool,
}

impl Stream {
    /// The next complete frame, and whether it is the handshake.
    fn next_frame(&mut self) -> Option<(Vec<u8>, bool)> {
        if !self.is_past_handshake && self.bytes.starts_with(&MAGIC[..]) {
            self.bytes.drain(..MAGIC.len());
        }
        let (length, rest) = self.bytes.split_first_chunk::<4>()?;
        let frame = rest.get(..u32::from_le_bytes(*length) as usize)?.to_vec();
        self.bytes.drain(..4 + frame.len());
        Some((frame, !std::mem::replace(&mut self.is_past_handshake, true)))
    }
}

struct TappedSocket {
    socket: Socket,
    tap: Tap,
    machine: Arc<Machine>,
    is_raft: bool,
    incoming: Stream,
    outgoing: Stream,
    /// The positions of open requests in the recording, by their ids.
    open: BTreeMap<u64, usize>,
}

impl TappedSocket {
    fn received(&mut self, bytes: &[u8]) {
        self.incoming.bytes.extend_from_slice(bytes);
        while let Some((frame, is_handshake)) = self.incoming.next_frame() {
            if is_handshake {
                let hello: Hello = handshake::read(&frame).expect("a connection begins with it");
                self.is_raft = hello.role != Role::Client;
                continue;
            }
            let (frame, extension) = wire::decode_extended(&frame).expect("frames are valid");
            match frame {
                ClientFrame::Request(request) | ClientFrame::Forwarded { request, .. } => {
                    self.begin(request.id, request.ask, extension);
                }
                ClientFrame::Cancel { id } => {
                    // A node ignores the cancellation of a request that does not wait.
                    let waits = |at: &usize| !self.tap.lock().requests[*at].wait().is_zero();
                    if self.open.get(&id).is_some_and(waits) {
                        self.end(id, None);
                    }
                }
                ClientFrame::Trace { .. } => {}
            }
        }
    }

    fn sent(&mut self, bytes: &[u8]) {
        self.outgoing.bytes.extend_from_slice(bytes);
        while let Some((frame, is_handshake)) = self.outgoing.next_frame() {
            if !is_handshake && Offer::of(&frame).is_none() {
                let decoded = wire::decode_extended::<ServerFrame, Vec<Detail>>(&frame);
                let (frame, _) = decoded.expect("frames are valid");
                self.end(frame.id, Some(frame.reply));
            }
        }
    }

    fn begin(&mut self, id: u64, ask: Ask, extension: Option<Extension>) {
        let present = self.machine.running().and_then(|running| running.node.upgrade()?.present());
        let (node, term) = (self.machine.id, present.map(|(term, _)| term));
        let Recording { now, requests, .. } = &mut *self.tap.lock();
        self.open.insert(id, requests.len());
        let (arrived, ended) = (*now, Duration::MAX);
        requests.push(Request { node, term, ask, extension, arrived, ended, reply: None });
    }

    fn end(&mut self, id: u64, reply: Option<Result<Reply, Refusal>>) {
        let Some(at) = self.open.remove(&id) else { return };
        let Recording { now, requests, .. } = &mut *self.tap.lock();
        (requests[at].ended, requests[at].reply) = (*now, reply);
    }
}

impl Drop for TappedSocket {
    fn drop(&mut self) {
        while let Some(id) = self.open.keys().next() {
            self.end(*id, None);
        }
    }
}

impl AsyncRead for TappedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        if !self.is_raft {
            self.received(&buffer.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TappedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.socket).poll_write(context, bytes))?;
        if !self.is_raft {
            self.sent(&bytes[..written]);
        }
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
