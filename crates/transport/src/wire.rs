//! Frames on a byte stream: a length (u32, little-endian), then one bincode value.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use tenure_api::frame::FRAME_BYTES;
use tenure_api::handshake::{self, HANDSHAKE_BYTES, Unreadable};
use tenure_state_machine::codec::{self, DecodeError, EncodeError};
use tokio::io::{AsyncRead, AsyncReadExt};

/// Size of one read from a socket, in bytes: many small answers, or a good part of a large one.
pub(crate) const READ_BYTES: usize = 64 * 1024;
/// Largest buffer, in bytes, that a connection keeps after a large frame.
pub(crate) const KEPT_BYTES: usize = 256 * 1024;
/// Size of a frame's length field, in bytes.
const LENGTH: usize = 4;

/// The length that the first four bytes of an HTTP answer would be.
const HTTP: usize = u32::from_le_bytes(*b"HTTP") as usize;

/// Why a connection has ended.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Broken {
    /// The node closed it, or its process ended.
    #[error("the node closed the connection")]
    Closed,
    /// The network or the kernel reported an error.
    #[error("the connection failed")]
    Io(#[source] Arc<io::Error>),
    /// The node announced a frame larger than [`FRAME_BYTES`].
    #[error("the node announced a frame of {0} bytes, which is over the limit")]
    Oversized(usize),
    /// The other side answers a handshake in HTTP.
    #[error("it speaks HTTP, so it is not the RPC port of a node")]
    Http,
    /// The other side answers a handshake in another protocol.
    #[error("it is not a Tenure node, or speaks TLS")]
    Foreign,
    /// The node sent bytes that are not a frame of this protocol.
    #[error("the node sent an invalid frame")]
    Malformed(#[source] Arc<DecodeError>),
    /// The node sent bytes that are not a handshake of this protocol.
    #[error("this build cannot read the node's handshake")]
    Ungreeted(#[source] Arc<Unreadable>),
    /// The node did not answer within its own time limit, so this side gave up the connection.
    #[error("the node stopped responding")]
    Silent,
    /// The runtime in which the connection was made has ended.
    #[error("the connection ended with its runtime")]
    Stopped,
}

impl From<io::Error> for Broken {
    fn from(error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Self::Closed
        } else {
            Self::Io(Arc::new(error))
        }
    }
}

/// The value is too large for a frame.
#[derive(Debug, thiserror::Error)]
#[error("the request is larger than a frame of {FRAME_BYTES} bytes")]
pub struct TooLarge;

impl From<EncodeError> for TooLarge {
    fn from(_: EncodeError) -> Self {
        Self
    }
}

/// Appends `value` as a frame.
///
/// # Errors
/// [`TooLarge`]. Then `bytes` is unchanged.
pub fn push<T: serde::Serialize>(bytes: &mut Vec<u8>, value: &T) -> Result<(), TooLarge> {
    let start = bytes.len();
    let pushed = try_push(bytes, value);
    if pushed.is_err() {
        bytes.truncate(start);
    }
    pushed
}

fn try_push<T: serde::Serialize>(bytes: &mut Vec<u8>, value: &T) -> Result<(), TooLarge> {
    let start = bytes.len();
    bytes.extend_from_slice(&[0; LENGTH]);
    codec::encode_into(bytes, value)?;
    let length = bytes.len().saturating_sub(start + LENGTH);
    if length > FRAME_BYTES {
        return Err(TooLarge);
    }
    let length = u32::try_from(length).map_err(|_| TooLarge)?;
    for (byte, digit) in bytes.iter_mut().skip(start).zip(length.to_le_bytes()) {
        *byte = digit;
    }
    Ok(())
}

/// Reads frames from a byte stream.
#[derive(Debug)]
pub struct Frames<R> {
    source: R,
    bytes: BytesMut,
    /// How many bytes of a skipped frame are still to come.
    unwanted: usize,
    /// Largest frame, in bytes.
    limit: usize,
    /// Most bytes that are read at once.
    at_once: usize,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    /// Reads frames from `source`, from its current position.
    pub fn new(source: R) -> Self {
        Self {
            source,
            bytes: BytesMut::new(),
            unwanted: 0,
            limit: FRAME_BYTES,
            at_once: READ_BYTES,
        }
    }

    /// Limits the bytes of one read while the other side is not known yet. None means the usual
    /// limit.
    pub fn read_at_once(&mut self, bytes: Option<usize>) {
        self.at_once = bytes.unwrap_or(READ_BYTES);
    }

    /// Whether a part of a frame has arrived, but not all of it.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        !self.bytes.is_empty() || self.unwanted > 0
    }

    /// How many bytes have arrived that are not a whole frame yet.
    #[must_use]
    pub fn partial(&self) -> usize {
        self.bytes.len()
    }

    /// Returns the next frame if all of it has arrived.
    ///
    /// # Errors
    /// [`Broken::Oversized`]. After that, no more frames can be read.
    pub fn arrived(&mut self) -> Result<Option<Bytes>, Broken> {
        let dropped = self.unwanted.min(self.bytes.len());
        self.bytes.advance(dropped);
        self.unwanted -= dropped;
        let Some((length, rest)) = self.bytes.split_first_chunk::<LENGTH>() else {
            return Ok(None);
        };
        let length = usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX);
        if length > self.limit {
            return Err(Broken::Oversized(length));
        }
        if rest.len() < length {
            return Ok(None);
        }
        self.bytes.advance(LENGTH);
        Ok(Some(self.bytes.split_to(length).freeze()))
    }

    /// Waits for the next frame. The buffer grows with the bytes that arrive, not with the length
    /// that a frame announces. When the future is dropped, no bytes are lost.
    ///
    /// # Errors
    /// [`Broken`]. After that, no more frames can be read.
    pub async fn next(&mut self) -> Result<Bytes, Broken> {
        loop {
            if let Some(frame) = self.arrived()? {
                return Ok(frame);
            }
            self.more().await?;
        }
    }

    /// Waits for the handshake, which must be the first frame. Until then the other side is unknown,
    /// so it gets only as much memory as a handshake needs. This future must not be dropped before
    /// it returns.
    ///
    /// # Errors
    /// [`Broken`]. After that, no more frames can be read.
    pub async fn handshake<T: serde::de::DeserializeOwned>(&mut self) -> Result<T, Broken> {
        self.limit = HANDSHAKE_BYTES;
        self.read_at_once(Some(HANDSHAKE_BYTES));
        let foreign = |length| if length == HTTP { Broken::Http } else { Broken::Foreign };
        let frame = match self.next().await {
            Err(Broken::Oversized(length)) => return Err(foreign(length)),
            next => next?,
        };
        self.limit = FRAME_BYTES;
        self.read_at_once(None);
        handshake::read(&frame).map_err(|error| Broken::Ungreeted(Arc::new(error)))
    }

    /// Waits for more bytes. When the future is dropped, no bytes are lost.
    ///
    /// # Errors
    /// [`Broken`]. After that, no more frames can be read.
    pub async fn more(&mut self) -> Result<(), Broken> {
        // Frees a large buffer. The connection may be idle for long now, and a node has thousands
        // of connections.
        if self.bytes.is_empty() && self.bytes.try_reclaim(KEPT_BYTES + 1) {
            self.bytes = BytesMut::new();
        }
        self.bytes.reserve(self.at_once);
        match self.source.read_buf(&mut self.bytes).await? {
            0 => Err(Broken::Closed),
            _ => Ok(()),
        }
    }

    /// The size of the frame that is arriving, in bytes, and the part of it that has arrived.
    #[must_use]
    pub fn arriving(&self) -> Option<(usize, &[u8])> {
        let (length, come) = self.bytes.split_first_chunk::<LENGTH>()?;
        Some((usize::try_from(u32::from_le_bytes(*length)).unwrap_or(usize::MAX), come))
    }

    /// Skips the frame that is arriving, including the part that is still to come.
    pub fn give_up(&mut self) {
        if let Some((size, _)) = self.arriving() {
            self.unwanted = size.saturating_add(LENGTH);
        }
    }
}

/// Decodes a frame as one value.
///
/// # Errors
/// [`Broken::Malformed`] if the frame is anything else.
pub fn decode<T: DeserializeOwned>(frame: &[u8]) -> Result<T, Broken> {
    codec::decode(frame).map_err(|error| Broken::Malformed(Arc::new(error)))
}

/// Decodes a frame, and the [extension or details](tenure_api::extension) that follow it.
///
/// # Errors
/// [`Broken::Malformed`].
pub fn decode_extended<F: DeserializeOwned, T: DeserializeOwned>(
    frame: &[u8],
) -> Result<(F, Option<T>), Broken> {
    decode(frame).map(|frame| (frame, None)).or_else(|error| {
        decode(frame).map(|(frame, trailer)| (frame, Some(trailer))).map_err(|_| error)
    })
}

/// Appends a frame, and behind it an extension or details.
///
/// # Errors
/// As [`push`].
pub fn push_extended<F: serde::Serialize, T: serde::Serialize>(
    bytes: &mut Vec<u8>,
    frame: &F,
    trailer: Option<&T>,
) -> Result<(), TooLarge> {
    match trailer {
        Some(trailer) => push(bytes, &(frame, trailer)),
        None => push(bytes, frame),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, duplex};

    use super::*;

    fn frame(length: usize) -> Vec<u8> {
        let head = u32::try_from(length).unwrap().to_le_bytes();
        [&head[..], &vec![7; length]].concat()
    }

    #[tokio::test]
    async fn a_connection_that_rests_keeps_no_room_for_its_largest_frame() {
        for large in [900 * 1024, 1024 * 1024, 2000 * 1024] {
            let (mut there, here) = duplex(4 * 1024 * 1024);
            let mut frames = Frames::new(here);
            for length in [large, 10, 10] {
                there.write_all(&frame(length)).await.unwrap();
                assert_eq!(frames.next().await.unwrap().len(), length);
            }
            tokio::select! {
                biased;
                frame = frames.next() => panic!("nothing was sent: {frame:?}"),
                () = std::future::ready(()) => {}
            }
            assert!(!frames.bytes.try_reclaim(KEPT_BYTES + 1), "after {large} bytes");
        }
    }
}
