//! The recording of a run: its exit code, and its output as chunks of two streams, in their order.
//!
//! It is stored as a payload of type `KIND`. The body is a list of chunks. Each has a byte for
//! the stream (1 or 2, like its file descriptor), a length (u32, big-endian) and its bytes. The
//! attribute `exit-code` is always there. If the output was over its limit, its beginning and its
//! end are kept. Then `omitted-bytes` counts what is missing between them, and `omitted-after` is
//! the number of chunks before the gap. Without `omitted-after`, the gap is at the end: earlier
//! builds kept only the beginning.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IsTerminal as _, Write};

use anyhow::Context as _;
use tenure_client::NotKept;
use tenure_command_io::output::say;
use tenure_state_machine::limits::BODY_BYTES;
use tenure_state_machine::{Invalid, Payload};

use crate::sink::Sink;

/// The type of these payloads.
const KIND: &str = "application/vnd.tenure.run";
const EXIT_CODE: &str = "exit-code";
const OMITTED: &str = "omitted-bytes";
const OMITTED_AFTER: &str = "omitted-after";
/// Size of the header before each chunk, in bytes.
const HEADER: usize = 5;
/// Largest limit for the output, in bytes. This much output fits into a body as one chunk.
pub(crate) const OUTPUT_MAX: usize = BODY_BYTES - HEADER;

/// One of the two output streams of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

/// Chunks of output. No two neighbours are of the same stream.
#[derive(Debug, Default)]
struct Chunks {
    chunks: VecDeque<(Stream, VecDeque<u8>)>,
    /// Bytes of output, without headers.
    bytes: usize,
}

impl Chunks {
    fn push(&mut self, stream: Stream, bytes: &[u8]) {
        if bytes.is_empty() {
            return;
        }
        self.bytes += bytes.len();
        match self.chunks.back_mut().filter(|(last, _)| *last == stream) {
            Some((_, chunk)) => chunk.extend(bytes),
            None => self.chunks.push_back((stream, bytes.to_vec().into())),
        }
    }

    /// Drops up to `most` bytes of the first chunk. Returns how many.
    fn drop_first(&mut self, most: usize) -> usize {
        let Some((_, first)) = self.chunks.front_mut() else { return 0 };
        let dropped = most.min(first.len());
        drop(first.drain(..dropped));
        if first.is_empty() {
            self.chunks.pop_front();
        }
        self.bytes -= dropped;
        dropped
    }

    /// Size in a body, in bytes.
    fn size(&self) -> usize {
        self.bytes + self.chunks.len() * HEADER
    }
}

/// The output of a running command: its beginning and its end, in about equal parts.
#[derive(Debug)]
pub struct Recording {
    beginning: Chunks,
    /// What came after the beginning was full. The oldest bytes make room for new ones.
    end: Chunks,
    /// Most bytes of output to keep. With the headers of the chunks, it is at most [`BODY_BYTES`].
    limit: usize,
    /// Number of bytes that are missing between the beginning and the end.
    omitted: u64,
}

impl Recording {
    pub fn new(limit: usize) -> Self {
        Self { beginning: Chunks::default(), end: Chunks::default(), limit, omitted: 0 }
    }

    pub fn push(&mut self, stream: Stream, bytes: &[u8]) {
        let mut room = 0;
        if self.end.bytes == 0 && self.omitted == 0 {
            let body = (BODY_BYTES / 2).saturating_sub(self.beginning.size() + HEADER);
            room = body.min((self.limit / 2).saturating_sub(self.beginning.bytes));
        }
        let (first, rest) = bytes.split_at(bytes.len().min(room));
        self.beginning.push(stream, first);
        self.end.push(stream, rest);
        loop {
            let dropped = self.end.drop_first(self.excess());
            if dropped == 0 {
                return;
            }
            self.omitted = self.omitted.saturating_add(dropped as u64);
        }
    }

    /// The number of bytes that are too many.
    fn excess(&self) -> usize {
        let shared = if self.is_seamless() { HEADER } else { 0 };
        let size = self.beginning.size() + self.end.size() - shared;
        let bytes = self.beginning.bytes + self.end.bytes;
        size.saturating_sub(BODY_BYTES).max(bytes.saturating_sub(self.limit))
    }

    /// Whether a chunk goes on from the beginning into the end.
    fn is_seamless(&self) -> bool {
        let last = self.beginning.chunks.back().map(|(stream, _)| *stream);
        let next = self.end.chunks.front().map(|(stream, _)| *stream);
        self.omitted == 0 && last.is_some() && last == next
    }

    pub(crate) fn into_payload(mut self, code: u8) -> Result<Payload, Invalid> {
        let mut attributes = BTreeMap::from([(EXIT_CODE.to_owned(), code.to_string())]);
        if self.omitted > 0 {
            attributes.insert(OMITTED.to_owned(), self.omitted.to_string());
            let after = self.beginning.chunks.len();
            attributes.insert(OMITTED_AFTER.to_owned(), after.to_string());
        } else if self.is_seamless()
            && let (Some((_, last)), Some((_, next))) =
                (self.beginning.chunks.back_mut(), self.end.chunks.pop_front())
        {
            last.extend(next);
        }
        let mut body = Vec::with_capacity(self.beginning.size() + self.end.size());
        for (stream, mut chunk) in self.beginning.chunks.into_iter().chain(self.end.chunks) {
            body.push(match stream {
                Stream::Out => 1,
                Stream::Err => 2,
            });
            let length = u32::try_from(chunk.len()).unwrap_or(u32::MAX);
            body.extend_from_slice(&length.to_be_bytes());
            body.extend_from_slice(chunk.make_contiguous());
        }
        Payload::new(Some(KIND.to_owned()), body, attributes)
    }
}

/// A run, decoded from its payload.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Run {
    pub(crate) code: u8,
    chunks: Vec<(Stream, Vec<u8>)>,
    /// The number of missing bytes, and of the chunks before them.
    gap: Option<(u64, usize)>,
}

/// Why a payload is not a run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("the record is complete, but not by `tenure run`")]
    Foreign,
    #[error("the record is complete, but its result was not kept: {0}")]
    NotKept(String),
    #[error("the record is complete, but the output that `tenure run` stored is damaged")]
    Damaged,
}

impl Run {
    /// A record without a result, as an operator completes it, is a success without output.
    pub(crate) fn read(payload: Option<&Payload>) -> Result<Self, ReadError> {
        let Some(payload) = payload.filter(|payload| !is_no_result(payload)) else {
            return Ok(Self { code: 0, chunks: Vec::new(), gap: None });
        };
        if let Some(mark) = NotKept::of(payload) {
            return Err(ReadError::NotKept(mark.reason().escape_debug().to_string()));
        }
        if !Self::is_in(payload) {
            return Err(ReadError::Foreign);
        }
        Self::parse(payload).ok_or(ReadError::Damaged)
    }

    /// Whether `tenure run` has written a payload.
    pub(crate) fn is_in(payload: &Payload) -> bool {
        payload.kind() == Some(KIND)
    }

    fn parse(payload: &Payload) -> Option<Self> {
        let attribute = |name: &str| payload.attributes().get(name);
        let code = attribute(EXIT_CODE)?.parse().ok()?;
        let (mut rest, mut chunks) = (payload.body(), Vec::new());
        while let Some((&[stream, a, b, c, d], behind)) = rest.split_first_chunk::<HEADER>() {
            let stream = match stream {
                1 => Stream::Out,
                2 => Stream::Err,
                _ => return None,
            };
            let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).ok()?;
            let (chunk, behind) = behind.split_at_checked(length)?;
            chunks.push((stream, chunk.to_vec()));
            rest = behind;
        }
        let gap = match (attribute(OMITTED), attribute(OMITTED_AFTER)) {
            (None, _) => None,
            (Some(bytes), None) => Some((bytes.parse().ok()?, chunks.len())),
            (Some(bytes), Some(after)) => Some((bytes.parse().ok()?, after.parse().ok()?)),
        };
        rest.is_empty().then_some(Self { code, chunks, gap })
    }

    /// The number of missing bytes, if a replay would go to a file or a program, which would take
    /// it for the whole output.
    pub(crate) fn unnoticed_gap(&self) -> Option<u64> {
        let (missing, _) = self.gap?;
        (missing > 0 && !io::stdout().is_terminal()).then_some(missing)
    }

    /// Writes the output to the same streams as the first time. It is not an error if the reader of
    /// a stream has gone.
    pub(crate) fn replay(&self) -> anyhow::Result<()> {
        let (missing, before) = self.gap.unwrap_or((0, 0));
        let (beginning, end) = self.chunks.split_at(before.min(self.chunks.len()));
        write_chunks(beginning)?;
        if missing > 0 {
            // The line must not be glued to a line that was cut.
            let is_cut = beginning.last().is_some_and(|(_, chunk)| !chunk.ends_with(b"\n"));
            let newline = if is_cut { "\n" } else { "" };
            say(format_args!(
                "{newline}tenure: {missing} bytes of output are missing here: it was over --max-output"
            ));
        }
        write_chunks(end)
    }
}

/// Whether a payload is empty, or is what a client stores for an action that returns nothing.
fn is_no_result(payload: &Payload) -> bool {
    let is_null = payload.kind() == Some("application/json") && payload.body() == b"null";
    is_null || *payload == Payload::default()
}

fn write_chunks(chunks: &[(Stream, Vec<u8>)]) -> anyhow::Result<()> {
    let (mut out, mut err) = (Sink::new(io::stdout()), Sink::new(io::stderr()));
    for (stream, chunk) in chunks {
        let written = match stream {
            Stream::Out => out.write_all(chunk),
            Stream::Err => err.write_all(chunk),
        };
        written.context("cannot write the output")?;
    }
    Ok(())
}

pub(crate) fn write_all(to: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    to.write_all(bytes).and_then(|()| to.flush())
}

#[cfg(test)]
mod tests {
    use super::Stream::{Err as Error, Out};
    use super::*;

    fn recorded(limit: usize, pushes: &[(Stream, &[u8])]) -> Run {
        let mut recording = Recording::new(limit);
        pushes.iter().for_each(|(stream, bytes)| recording.push(*stream, bytes));
        let payload = recording.into_payload(3).unwrap();
        Run::read(Some(&payload)).unwrap()
    }

    #[test]
    fn chunks_of_two_streams_come_back_in_their_order() {
        let run = recorded(100, &[(Out, b"a"), (Out, b"b"), (Error, b"\xff\0"), (Out, b"c")]);
        let chunks = vec![(Out, b"ab".to_vec()), (Error, vec![255, 0]), (Out, b"c".to_vec())];
        assert_eq!(run, Run { code: 3, chunks, gap: None });
        assert_eq!(recorded(100, &[]), Run { code: 3, chunks: Vec::new(), gap: None });
    }

    #[test]
    fn of_too_much_output_the_beginning_and_the_end_are_kept() {
        let run = recorded(4, &[(Out, b"abc"), (Error, b"def"), (Out, b"g")]);
        let kept = [(Out, &b"ab"[..]), (Error, b"f"), (Out, b"g")];
        assert_eq!(run.chunks, kept.map(|(stream, chunk)| (stream, chunk.to_vec())));
        assert_eq!(run.gap, Some((3, 1)));
        let run = recorded(4, &[(Out, b"abcdefg")]);
        assert_eq!(run.chunks, [(Out, b"ab".to_vec()), (Out, b"fg".to_vec())]);
        assert_eq!(run.gap, Some((3, 1)));
        assert_eq!(recorded(0, &[(Out, b"abc")]).gap, Some((3, 0)));
        assert_eq!(recorded(1, &[(Out, b"abc")]).gap, Some((2, 0)));
        for limit in 3..6 {
            let whole = recorded(limit, &[(Out, b"a"), (Out, b"bc")]);
            assert_eq!((whole.chunks, whole.gap), (vec![(Out, b"abc".to_vec())], None));
        }
    }

    /// Earlier builds kept only the beginning, and no `omitted-after`.
    #[test]
    fn a_recording_of_an_earlier_build_has_its_gap_at_the_end() {
        let attributes = [(EXIT_CODE, "0"), (OMITTED, "9")];
        let attributes = attributes.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let body = b"\x01\0\0\0\x01a".to_vec();
        let payload = Payload::new(Some(KIND.to_owned()), body, attributes.into()).unwrap();
        assert_eq!(Run::read(Some(&payload)).unwrap().gap, Some((9, 1)));
    }

    #[test]
    fn many_small_chunks_stay_within_a_body() {
        let mut recording = Recording::new(OUTPUT_MAX);
        for _ in 0..200_000 {
            recording.push(Out, b"a");
            recording.push(Error, b"b");
        }
        let payload = recording.into_payload(0).unwrap();
        assert!(payload.body().len() <= BODY_BYTES);
        let run = Run::read(Some(&payload)).unwrap();
        assert_eq!(run.chunks.len() as u64 + run.gap.unwrap().0, 400_000);
        let whole = recorded(OUTPUT_MAX, &[(Out, &vec![b'x'; OUTPUT_MAX])]);
        assert_eq!((whole.chunks.len(), whole.gap), (1, None));
    }

    #[test]
    fn what_is_no_run_is_told_apart() {
        let payload = |kind: Option<&str>, body: &[u8], code: &str| {
            let attributes = BTreeMap::from([(EXIT_CODE.to_owned(), code.to_owned())]);
            Payload::new(kind.map(str::to_owned), body.to_vec(), attributes).unwrap()
        };
        let null = payload(Some("application/json"), b"null", "3");
        for nothing in [None, Some(&Payload::default()), Some(&null)] {
            assert_eq!(Run::read(nothing).unwrap(), Run { code: 0, chunks: Vec::new(), gap: None });
        }
        let mark = NotKept::new("too_large", "it has 2 MiB").mark();
        assert!(matches!(Run::read(Some(&mark)), Err(ReadError::NotKept(_))));
        let foreign = payload(Some("text/plain"), b"", "0");
        assert!(matches!(Run::read(Some(&foreign)), Err(ReadError::Foreign)));
        for (body, code) in [
            (&b"\x01\0\0\0\x02a"[..], "0"),
            (b"\x03\0\0\0\x01a", "0"),
            (b"\x01\0\0", "0"),
            (b"\x01\xff\xff\xff\xffa", "0"),
            (b"", "256"),
            (b"", "-1"),
        ] {
            let damaged = payload(Some(KIND), body, code);
            assert!(matches!(Run::read(Some(&damaged)), Err(ReadError::Damaged)), "{body:?}");
        }
    }
}
