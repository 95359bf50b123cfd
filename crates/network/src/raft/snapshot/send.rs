//! The sender's side.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tenure_storage::{Snapshot, StateStore};
use tenure_transport::wire;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};

use super::STALLED;
use crate::raft::connection::{PeerConnection, decoded, unexpected};
use crate::raft::envelope::{self, Request, Response};
use crate::raft::messages::{PeerAnswer, PeerFrame, PeerMessage};
use crate::raft::streams::Streams;

/// Most chunks, of a MiB, without an answer. They wait in the network, not in memory.
const WINDOW: usize = 32;
/// Pause before a broken transfer is resumed.
const RESUME_PAUSE: Duration = Duration::from_millis(200);

/// The transfer of one snapshot to one member.
pub(in crate::raft) struct Upload<'a> {
    pub(in crate::raft) state: &'a StateStore,
    pub(in crate::raft) streams: &'a Streams,
    pub(in crate::raft) target: u64,
    pub(in crate::raft) snapshot: &'a Arc<Snapshot>,
}

/// A file, and an offset in it. None is the beginning.
type Position = Option<(String, u64)>;

fn frame(message: PeerMessage) -> PeerFrame {
    PeerFrame { leader_now_ms: None, message }
}

impl Upload<'_> {
    /// Sends all files, and returns the connection on which the receiver expects the end.
    pub(in crate::raft) async fn run(
        &self,
        dial: impl Fn() -> BoxFuture<'static, io::Result<PeerConnection>>,
    ) -> io::Result<PeerConnection> {
        let (transfer, mut progressed, mut is_checked) = (rand::random(), None, false);
        loop {
            self.check()?;
            let attempt = async {
                let mut connection = dial().await?;
                let from = timeout(STALLED, begin(&mut connection, transfer)).await??;
                if from.is_none() && progressed.take().is_some() {
                    // Raft may have a newer snapshot by now.
                    return Err(io::Error::other("the member cannot resume the snapshot"));
                }
                self.streams.begin_snapshot(self.target, self.snapshot.index());
                self.send(&mut connection, from, &mut progressed).await?;
                if !is_checked {
                    // Damage must not spread to other disks. The check comes last, because the files
                    // are in the page cache now.
                    let snapshot = Arc::clone(self.snapshot);
                    progressed = None;
                    self.state.blocking(move |state| state.check_snapshot(&snapshot)).await?;
                    (is_checked, progressed) = (true, Some(Instant::now()));
                }
                if connection.is_open() { Ok(connection) } else { Err(unexpected()) }
            };
            match attempt.await {
                Err(error) if progressed.is_some_and(|at: Instant| at.elapsed() < STALLED) => {
                    tracing::debug!(member = self.target, %error, "resuming a snapshot");
                    sleep(RESUME_PAUSE).await;
                }
                ended => return ended,
            }
        }
    }

    /// A snapshot is of no use without the log after it.
    fn check(&self) -> io::Result<()> {
        self.streams.check(self.target, self.snapshot.index())
    }

    async fn send(
        &self,
        connection: &mut PeerConnection,
        from: Position,
        progressed: &mut Option<Instant>,
    ) -> io::Result<()> {
        let PeerConnection { frames, write, .. } = connection;
        let window = &Semaphore::new(WINDOW);
        let (sent, mut unanswered) = mpsc::unbounded_channel();
        let chunks = async move {
            let ((first, resumed), mut bytes) = (from.unwrap_or_default(), Vec::new());
            let mut files = self.read(Snapshot::files).await?;
            files.retain(|file| *file >= first);
            for file in files {
                let mut next = Some(if file == first { resumed } else { 0 });
                while let Some(offset) = next {
                    let name = file.clone();
                    let chunk = self.read(move |files| files.chunk(&name, offset)).await?;
                    let Some(chunk) = chunk else { break };
                    next = Some(offset + chunk.bytes.len() as u64).filter(|next| *next > offset);
                    sent.send(window.acquire().await).map_err(|_| unexpected())?;
                    let chunk = frame(PeerMessage::SnapshotChunk(chunk));
                    wire::push(&mut bytes, &chunk).map_err(io::Error::other)?;
                    write.write_all(&bytes).await?;
                    bytes.clear();
                }
            }
            Ok(())
        };
        let answers = async {
            while let Some(_permit) = unanswered.recv().await {
                let answer = loop {
                    self.check()?;
                    let frame = timeout(STALLED, frames.next()).await?.map_err(io::Error::other)?;
                    if !envelope::is_progress(&frame) {
                        break decoded(&frame)?;
                    }
                };
                let PeerAnswer::SnapshotGoOn = answer else { return Err(unexpected()) };
                *progressed = Some(Instant::now());
            }
            Ok(())
        };
        tokio::try_join!(chunks, answers).map(drop)
    }

    /// Reads a part of the snapshot on a thread that may block.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Snapshot) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let snapshot = Arc::clone(self.snapshot);
        self.state.blocking(move |_| read(&snapshot)).await
    }
}

/// Returns how much the receiver has already.
async fn begin(connection: &mut PeerConnection, transfer: u64) -> io::Result<Position> {
    match connection.ask(&Request::Snapshot { transfer }).await? {
        Response::Snapshot(position) => Ok(position),
        _ => Err(unexpected()),
    }
}
