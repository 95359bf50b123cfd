//! The receiver's side.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_storage::{Chunk, Receiver, StateStore};
use tokio::time::sleep;

use super::STALLED;

/// A snapshot that is arriving. Its methods block. Its files are removed when it is dropped.
#[derive(Debug, Clone)]
pub(crate) struct Download(Arc<Mutex<Files>>);

#[derive(Debug)]
struct Files {
    /// None after the end, and after an error.
    receiver: Option<Receiver>,
    /// The file of the last chunk, and its length.
    end: Option<(String, u64)>,
}

fn ended() -> io::Error {
    io::Error::other("the transfer of this snapshot has ended")
}

impl Download {
    fn begin(state: &StateStore) -> io::Result<Self> {
        let receiver = Some(state.receive_snapshot()?);
        Ok(Self(Arc::new(Mutex::new(Files { receiver, end: None }))))
    }

    pub(crate) fn end(&self) -> Option<(String, u64)> {
        let files = self.0.lock();
        files.end.clone().filter(|_| files.receiver.is_some())
    }

    pub(crate) fn add(&self, chunk: &Chunk) -> io::Result<()> {
        let mut files = self.0.lock();
        let mut receiver = files.receiver.take().ok_or_else(ended)?;
        let end = Some((chunk.file.clone(), chunk.offset.saturating_add(chunk.bytes.len() as u64)));
        // The connection before this one may still have delivered it.
        if end > files.end {
            receiver.add(chunk)?;
            files.end = end;
        }
        files.receiver = Some(receiver);
        Ok(())
    }

    pub(crate) fn finish(&self) -> io::Result<Receiver> {
        self.0.lock().receiver.take().ok_or_else(ended)
    }
}

/// Keeps the latest download, by the id of its transfer, while its sender reconnects.
#[derive(Debug, Default)]
pub(crate) struct Resumable(Mutex<Option<Kept>>);

#[derive(Debug)]
struct Kept {
    transfer: u64,
    download: Download,
    /// Whether the transfer has had no connection since the last check.
    is_idle: bool,
}

impl Resumable {
    /// Blocks.
    pub(crate) fn resume(&self, state: &StateStore, transfer: u64) -> io::Result<Download> {
        let kept = self.0.lock().take();
        let download = match kept.filter(|kept| kept.transfer == transfer) {
            Some(kept) => kept.download,
            None => Download::begin(state)?,
        };
        *self.0.lock() = Some(Kept { transfer, download: download.clone(), is_idle: false });
        Ok(download)
    }

    /// Removes the files of a transfer that its sender has given up. Never returns.
    pub(crate) async fn expire(self: Arc<Self>) {
        loop {
            sleep(STALLED).await;
            self.0.lock().take_if(|kept| {
                let is_idle = Arc::strong_count(&kept.download.0) == 1;
                std::mem::replace(&mut kept.is_idle, is_idle)
            });
        }
    }
}
