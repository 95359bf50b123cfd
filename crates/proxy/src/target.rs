//! Request targets that servers take and hyper refuses, such as `/orders?ids=["7"]`.
//!
//! hyper has no setting for this. So such a target is percent-encoded before hyper reads it, and the
//! upstream gets the original. To find the request lines of a connection, the scanner follows the
//! framing of its messages. It validates nothing: at anything unusual, it stops for good.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::{Request, Uri};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, percent_encode};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Beside these, all bytes above ASCII are escaped.
const ESCAPED: &AsciiSet = &AsciiSet::EMPTY.add(b'"').add(b'<').add(b'>').add(b'`');
/// Most bytes in the head of a request.
pub const HEAD_BYTES: usize = 64 * 1024;

/// Among the extensions of a request whose target was escaped: the target as it came.
#[derive(Debug, Clone)]
pub(crate) struct RawTarget(pub(crate) Vec<u8>);

/// For each request that is scanned and not yet served, its target if that was escaped.
#[derive(Debug, Clone, Default)]
pub(crate) struct RawTargets(Arc<Mutex<VecDeque<Option<RawTarget>>>>);

impl RawTargets {
    /// Must be called for each request of the connection, in order.
    pub(crate) fn attach<B>(&self, request: &mut Request<B>) {
        // The upstream must get the very target that is routed.
        if let Some(raw) = self.0.lock().pop_front().flatten()
            && raw.0.starts_with(b"/")
            && request.uri().path_and_query().is_some_and(|own| own.as_str() == escape(&raw.0))
        {
            request.extensions_mut().insert(raw);
        }
    }
}

fn escape(target: &[u8]) -> String {
    percent_encode(target, ESCAPED).to_string()
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Expected {
    #[default]
    RequestLine,
    Field {
        length: usize,
        is_chunked: bool,
    },
    ChunkSize,
    EndOfChunks,
    Nothing,
}

#[derive(Debug, Default)]
struct Scanner {
    /// Bytes of a body that come before the next line.
    skip: usize,
    expected: Expected,
    /// The line so far. Only a request line is held back until it is whole.
    line: Vec<u8>,
    output: VecDeque<u8>,
    targets: RawTargets,
}

impl Scanner {
    fn scan(&mut self, mut input: &[u8]) {
        while !input.is_empty() && self.expected != Expected::Nothing {
            let length = match self.skip {
                0 => memchr::memchr(b'\n', input).map_or(input.len(), |at| at + 1),
                skip => skip.min(input.len()),
            };
            let (piece, rest) = input.split_at(length);
            input = rest;
            if self.skip > 0 {
                self.skip -= length;
                self.output.extend(piece);
            } else {
                self.extend_line(piece);
            }
        }
        self.output.extend(input);
    }

    fn extend_line(&mut self, piece: &[u8]) {
        self.line.extend(piece);
        let is_held = self.expected == Expected::RequestLine;
        if !is_held {
            self.output.extend(piece);
        }
        let is_binary = is_held && piece.iter().any(|byte| *byte < b'\t');
        if is_binary || self.line.len() > HEAD_BYTES {
            self.expected = Expected::Nothing;
        } else if piece.ends_with(b"\n") {
            self.expected = self.after_line().unwrap_or(Expected::Nothing);
        } else {
            return;
        }
        if is_held {
            self.output.extend(&self.line);
        }
        self.line.clear();
    }

    /// What follows the whole line. `None` if that is not certain.
    fn after_line(&mut self) -> Option<Expected> {
        let number =
            |digits: &[u8], radix| usize::from_str_radix(str::from_utf8(digits).ok()?, radix).ok();
        Some(match (self.expected, self.line.strip_suffix(b"\r\n")?) {
            (Expected::RequestLine | Expected::EndOfChunks, []) => Expected::RequestLine,
            (Expected::RequestLine, line) => {
                let range = memchr::memchr(b' ', line)? + 1..memchr::memrchr(b' ', line)?;
                let target = line.get(range.clone())?;
                let raw = Uri::try_from(target).is_err().then(|| RawTarget(target.to_vec()));
                if let Some(RawTarget(raw)) = &raw {
                    self.line.splice(range, escape(raw).into_bytes());
                }
                self.targets.0.lock().push_back(raw);
                Expected::Field { length: 0, is_chunked: false }
            }
            (Expected::Field { is_chunked: true, .. }, []) => Expected::ChunkSize,
            (Expected::Field { length, .. }, []) => {
                self.skip = length;
                Expected::RequestLine
            }
            (Expected::Field { mut length, is_chunked }, line) => {
                let (name, value) = line.split_at(memchr::memchr(b':', line)? + 1);
                let is = |own: &str| name.eq_ignore_ascii_case(own.as_bytes());
                if is("upgrade:") {
                    return None;
                } else if is("content-length:") {
                    length = number(value.trim_ascii(), 10)?;
                }
                // hyper refuses a transfer coding that does not end in `chunked`.
                Expected::Field { length, is_chunked: is_chunked || is("transfer-encoding:") }
            }
            (Expected::ChunkSize, line) => match number(line, 16)? {
                0 => Expected::EndOfChunks,
                size => {
                    self.skip = size.checked_add("\r\n".len())?;
                    Expected::ChunkSize
                }
            },
            (Expected::EndOfChunks | Expected::Nothing, _) => return None,
        })
    }
}

/// A caller's connection, with its request targets escaped.
#[derive(Debug)]
pub(crate) struct Escaping<S> {
    stream: S,
    scanner: Scanner,
}

impl<S> Escaping<S> {
    pub(crate) fn new(stream: S) -> (Self, RawTargets) {
        let scanner = Scanner::default();
        let targets = scanner.targets.clone();
        (Self { stream, scanner }, targets)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Escaping<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, scanner } = self.get_mut();
        while scanner.output.is_empty() {
            let start = buffer.filled().len();
            ready!(Pin::new(&mut *stream).poll_read(context, buffer))?;
            let (_, read) = buffer.filled().split_at(start);
            if read.len() <= scanner.skip || scanner.expected == Expected::Nothing {
                scanner.skip = scanner.skip.saturating_sub(read.len());
                return Poll::Ready(Ok(()));
            }
            scanner.scan(read);
            buffer.set_filled(start);
        }
        let (scanned, _) = scanner.output.as_slices();
        let length = scanned.len().min(buffer.remaining());
        buffer.put_slice(scanned.split_at(length).0);
        scanner.output.drain(..length);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Escaping<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RAW: &str = "GET /?\" HTTP/1.1\r\n\r\n";

    #[track_caller]
    fn assert_scans(input: &str, output: &str) {
        for size in 1..=input.len() {
            let mut scanner = Scanner::default();
            input.as_bytes().chunks(size).for_each(|piece| scanner.scan(piece));
            assert_eq!(String::from_utf8(scanner.output.into()).unwrap(), output, "by {size}");
        }
    }

    #[test]
    fn only_request_lines_change_however_the_bytes_arrive() {
        let chunks = format!("14\r\n{RAW}\r\n0\r\n\r\n");
        for before in [
            "\r\nGET /\"?\u{e9} HTTP/1.1\r\nA: \"\r\n\r\n".to_owned(),
            format!("POST / HTTP/1.1\r\nContent-Length: 20\r\n\r\n{RAW}"),
            format!(
                "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\ncontent-length:4\r\n\r\n{chunks}"
            ),
        ] {
            assert_scans(&format!("{before}{RAW}"), &format!("{before}GET /?%22 HTTP/1.1\r\n\r\n"));
        }
    }

    #[test]
    fn nothing_changes_where_the_framing_is_not_certain() {
        for before in [
            "\x16\x03\x01",
            "GET / HTTP/1.1\r\nUpgrade: websocket\r\n\r\n",
            "POST / HTTP/1.1\r\nA: b\nContent-Length: 20\r\n\r\n",
            "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n14;a\r\n",
        ] {
            assert_scans(&format!("{before}{RAW}"), &format!("{before}{RAW}"));
        }
    }
}
