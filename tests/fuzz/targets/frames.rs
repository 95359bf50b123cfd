//! Fuzzes the frames of clients and peers, and the stream that contains them.

use std::fmt::Debug;

use futures_util::FutureExt as _;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_api::frame::{Ask, ClientFrame, FRAME_BYTES, Request, ServerFrame};
use tenure_api::handshake::{self, Hello, Welcome};
use tenure_network::messages::{PeerAnswer, PeerFrame};
use tenure_state_machine::codec;
use tenure_transport::wire::{Broken, Frames};

/// Decodes a value and returns it. Encoding and decoding it again must give the same value.
pub(crate) fn decoded<T: DeserializeOwned + Serialize + Debug>(bytes: &[u8]) -> Option<T> {
    let value: T = codec::decode(bytes).ok()?;
    let encoded = codec::encode(&value).expect("what was decoded can be encoded");
    let again: T = codec::decode(&encoded).expect("what was encoded can be decoded");
    assert_eq!(format!("{value:?}"), format!("{again:?}"), "another value after its encoding");
    assert!(encoded.len() <= bytes.len(), "an encoding has grown");
    Some(value)
}

/// The first byte selects the type of the frame.
pub(crate) fn client(bytes: &[u8]) -> bool {
    let Some((kind, rest)) = bytes.split_first() else { return false };
    match kind % 4 {
        0 => read_handshake::<Hello>(rest),
        1 => read_handshake::<Welcome>(rest),
        2 => match decoded::<ClientFrame>(rest) {
            Some(
                ClientFrame::Request(Request { ask, .. })
                | ClientFrame::Forwarded { request: Request { ask, .. }, .. },
            ) => checked(&ask),
            Some(ClientFrame::Cancel { .. } | ClientFrame::Trace { .. }) => true,
            None => false,
        },
        _ => decoded::<ServerFrame>(rest).is_some(),
    }
}

/// Reads a handshake, which is JSON.
fn read_handshake<T: DeserializeOwned + Serialize + Debug + PartialEq>(bytes: &[u8]) -> bool {
    let Ok(value) = handshake::read::<T>(bytes) else { return false };
    let mut frame = Vec::new();
    handshake::push(&mut frame, &value);
    assert_eq!(
        handshake::read::<T>(&frame[4..]).unwrap(),
        value,
        "another value after its encoding"
    );
    true
}

/// If a request passes the node's check, its command must fit into the log.
fn checked(ask: &Ask) -> bool {
    if ask.check().is_err() {
        return false;
    }
    if let Ask::Command { command, .. } = ask {
        assert!(codec::encode(command).is_ok(), "a valid command has no encoding");
    }
    true
}

/// The first byte selects between a frame and its answer.
pub(crate) fn peer(bytes: &[u8]) -> bool {
    match bytes.split_first() {
        None => false,
        Some((kind, rest)) if kind % 2 == 0 => decoded::<PeerFrame>(rest).is_some(),
        Some((_, rest)) => decoded::<PeerAnswer>(rest).is_some(),
    }
}

/// Frames must be read correctly, however the stream is divided into pieces. The first byte sets
/// the size of the pieces.
pub(crate) fn stream(bytes: &[u8]) -> bool {
    let Some((size, stream)) = bytes.split_first() else { return false };
    let whole = frames(stream);
    let pieces = Pieces { rest: stream, size: usize::from(*size).max(1) };
    assert_eq!(whole, frames(pieces), "pieces make other frames");
    let (cut, end) = whole;
    assert!(cut.iter().all(|frame| frame.len() <= FRAME_BYTES));
    let mut again = Vec::new();
    for frame in &cut {
        again.extend_from_slice(&u32::try_from(frame.len()).unwrap().to_le_bytes());
        again.extend_from_slice(frame);
    }
    assert!(stream.starts_with(&again), "other bytes than those that came");
    !cut.is_empty() && end == End::Closed
}

#[derive(Debug, PartialEq, Eq)]
enum End {
    Closed,
    Oversized(usize),
}

fn frames(source: impl tokio::io::AsyncRead + Unpin) -> (Vec<Vec<u8>>, End) {
    let mut frames = Frames::new(source);
    let mut all = Vec::new();
    loop {
        match frames.next().now_or_never().expect("bytes in memory are always ready") {
            Ok(frame) => all.push(frame.to_vec()),
            Err(Broken::Closed) => return (all, End::Closed),
            Err(Broken::Oversized(size)) => return (all, End::Oversized(size)),
            Err(other) => panic!("{other}"),
        }
    }
}

/// A stream that returns a few bytes at a time.
struct Pieces<'a> {
    rest: &'a [u8],
    size: usize,
}

impl tokio::io::AsyncRead for Pieces<'_> {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        _: &mut std::task::Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> std::task::Poll<std::io::Result<()>> {
        let length = self.size.min(self.rest.len()).min(buffer.remaining());
        let (piece, rest) = self.rest.split_at(length);
        buffer.put_slice(piece);
        self.rest = rest;
        std::task::Poll::Ready(Ok(()))
    }
}
