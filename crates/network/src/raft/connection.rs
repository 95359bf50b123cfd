//! A connection that this node has opened to a peer.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tenure_transport::wire::{self, Frames};
use tenure_transport::{ReadHalf, Socket, WriteHalf};
use tokio::io::AsyncWriteExt as _;
use tokio::time::{Instant, timeout};

use crate::raft::envelope::{self, Request, Response};
use crate::raft::messages::{PeerAnswer, PeerFrame};

/// An open connection to a peer.
#[derive(Debug)]
pub(crate) struct PeerConnection {
    pub(super) frames: Frames<ReadHalf>,
    pub(super) write: WriteHalf,
    pub(super) bytes: Vec<u8>,
    /// How many of these bytes a stream of appends has already written.
    pub(super) written: usize,
    /// Appends that were sent or queued, and are not answered.
    pub(super) unanswered: usize,
    /// When the next of these answers is late.
    pub(super) answer_due: Instant,
}

impl PeerConnection {
    pub(super) fn new(socket: Socket) -> Self {
        let Socket { read, write } = socket;
        let (frames, bytes) = (Frames::new(read), Vec::new());
        Self { frames, write, bytes, written: 0, unanswered: 0, answer_due: Instant::now() }
    }

    pub(super) fn push(&mut self, frame: &PeerFrame) -> io::Result<()> {
        wire::push(&mut self.bytes, frame).map_err(io::Error::other)
    }

    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.write.write_all(&self.bytes).await?;
        self.bytes.clear();
        Ok(())
    }

    pub(crate) async fn call(&mut self, frame: &PeerFrame) -> io::Result<PeerAnswer> {
        self.push(frame)?;
        decoded(&self.exchange().await?)
    }

    pub(crate) async fn ask(&mut self, request: &Request) -> io::Result<Response> {
        envelope::push(&mut self.bytes, request)?;
        self.response().await
    }

    /// The next response to the last request.
    pub(crate) async fn response(&mut self) -> io::Result<Response> {
        let frame = self.exchange().await?;
        envelope::open(&frame).unwrap_or_else(|| decoded(&frame).and(Err(unexpected())))
    }

    /// Exchanges two full segments in each direction. That may take any time, but fails
    /// with `TimedOut` if it makes no progress for `silence`.
    pub(crate) async fn probe(&mut self, silence: Duration) -> io::Result<()> {
        let padding = envelope::padding(self.write.segment_bytes());
        envelope::push(&mut self.bytes, &Request::Probe(padding))?;
        timeout(silence, self.flush()).await??;
        loop {
            match self.frames.arrived().map_err(io::Error::other)?.map(|it| envelope::open(&it)) {
                None => timeout(silence, self.frames.more()).await?.map_err(io::Error::other)?,
                Some(Some(Ok(Response::Receiving))) => {}
                Some(Some(Ok(Response::Probe(_)))) => return Ok(()),
                Some(_) => return Err(unexpected()),
            }
        }
    }

    async fn exchange(&mut self) -> io::Result<Bytes> {
        self.flush().await?;
        loop {
            let frame = self.frames.next().await.map_err(io::Error::other)?;
            if !envelope::is_progress(&frame) {
                return Ok(frame);
            }
        }
    }

    /// Only for a connection without calls.
    pub(crate) fn is_open(&mut self) -> bool {
        self.frames.next().now_or_never().is_none()
    }

    /// Returns when a connection without calls ends.
    pub(crate) async fn ended(&mut self) {
        drop(self.frames.next().await);
    }
}

pub(super) fn decoded(frame: &[u8]) -> io::Result<PeerAnswer> {
    let answer = wire::decode(frame).map_err(io::Error::other)?;
    if let PeerAnswer::Failed(reason) = answer { Err(io::Error::other(reason)) } else { Ok(answer) }
}

pub(crate) fn unexpected() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "unexpected response from the peer")
}
