//! Reads bodies up to a limit, and passes larger ones through.

use std::collections::VecDeque;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, BufMut as _, Bytes};
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};

use crate::problem::Problem;
use crate::tail::{Source, Tail, TailReceiver};

/// The body of a response. It consists of bytes that were already read, and of the rest of the
/// handler's own body, if there is one. The rest is passed on frame by frame.
#[derive(Debug)]
pub struct ReplyBody<B> {
    chunks: VecDeque<Bytes>,
    trailers: Option<HeaderMap>,
    rest: Option<Box<Tail<B>>>,
}

impl<B> ReplyBody<B> {
    /// A body of these bytes.
    pub(crate) fn whole(bytes: Bytes) -> Self {
        Self { chunks: [bytes].into(), trailers: None, rest: None }
    }

    /// A handler's body, unchanged.
    pub(crate) fn through(body: B) -> Self {
        Self::streamed(VecDeque::new(), Source::new(body, None))
    }

    fn streamed(chunks: VecDeque<Bytes>, rest: Source<B>) -> Self {
        Self { chunks, trailers: None, rest: Some(Box::new(Tail::new(rest))) }
    }

    /// `None` if the handler's body has already ended.
    pub(crate) fn watch(&mut self) -> Option<TailReceiver<B>>
    where
        B: Send + 'static,
    {
        self.rest.as_mut()?.watch()
    }
}

impl<B: Body<Data = Bytes>> Body for ReplyBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if let Some(chunk) = self.chunks.pop_front() {
            return Poll::Ready(Some(Ok(Frame::data(chunk))));
        }
        match &mut self.rest {
            Some(rest) => rest.poll(context),
            None => Poll::Ready(self.trailers.take().map(|fields| Ok(Frame::trailers(fields)))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.chunks.is_empty()
            && self.trailers.is_none()
            && self.rest.as_ref().is_none_or(|rest| rest.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let there = self.chunks.iter().map(|chunk| chunk.len() as u64).sum::<u64>();
        let rest =
            self.rest.as_ref().map_or_else(|| SizeHint::with_exact(0), |rest| rest.size_hint());
        let mut hint = SizeHint::new();
        hint.set_lower(there.saturating_add(rest.lower()));
        // For an exact size, servers send Content-Length, which leaves no place for trailers.
        if let Some(upper) = rest.upper().filter(|_| self.trailers.is_none()) {
            hint.set_upper(there.saturating_add(upper));
        }
        hint
    }
}

/// Reads a request's body to its end, and nothing beyond the limit. Trailers are dropped.
pub(crate) async fn read<B>(body: B, limit: usize) -> Result<Bytes, Problem>
where
    B: Body,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    if body.size_hint().lower() > limit as u64 {
        return Err(Problem::BodyTooLarge { limit });
    }
    let (mut body, mut bytes) = (std::pin::pin!(Limited::new(body, limit)), Vec::new());
    while let Some(frame) = body.frame().await {
        match frame.map(Frame::into_data) {
            Ok(Ok(mut all)) if bytes.is_empty() && body.is_end_stream() => {
                return Ok(all.copy_to_bytes(all.remaining()));
            }
            // Each of many small frames would keep a whole read buffer alive.
            Ok(Ok(data)) => bytes.put(data),
            Ok(Err(_)) => {}
            Err(error) if error.is::<LengthLimitError>() => {
                return Err(Problem::BodyTooLarge { limit });
            }
            Err(_) => return Err(Problem::BodyBroken),
        }
    }
    Ok(bytes.into())
}

/// The result of reading a response's body.
pub(crate) enum Gathered<B> {
    /// The whole body, once to store, and once to send with its trailers.
    Whole(Bytes, ReplyBody<B>),
    /// The body is over the limit. This one has the part that was read, and the rest.
    Over(ReplyBody<B>),
    /// The body ended without an error and without a byte, although it had announced some.
    Absent,
    /// The body ended with an error, or before its announced length.
    Broken,
}

/// Reads a response's body up to a limit. If the body announces a larger size, it is not read at
/// all.
pub(crate) async fn gather<B: Body<Data = Bytes>>(
    body: B,
    announced: Option<u64>,
    limit: usize,
) -> Gathered<B> {
    let hint = body.size_hint();
    let mut body = Source::new(body, announced.or(hint.exact()));
    let (mut chunks, mut size, mut trailers) = (VecDeque::new(), 0_usize, None);
    if hint.lower() > limit as u64 {
        return Gathered::Over(ReplyBody::streamed(chunks, body));
    }
    while let Some(frame) = body.next().await {
        let Ok(frame) = frame else { return Gathered::Broken };
        let chunk = match frame.into_data() {
            Ok(chunk) => chunk,
            Err(frame) => {
                trailers = frame.into_trailers().ok();
                break;
            }
        };
        size = size.saturating_add(chunk.len());
        chunks.push_back(chunk);
        if size > limit && body.is_whole != Some(false) {
            return Gathered::Over(ReplyBody::streamed(chunks, body));
        }
    }
    if body.is_whole != Some(true) {
        return if size == 0 { Gathered::Absent } else { Gathered::Broken };
    }
    let mut bytes = Vec::with_capacity(size);
    chunks.iter().for_each(|chunk| bytes.extend_from_slice(chunk));
    let bytes = Bytes::from(bytes);
    Gathered::Whole(bytes.clone(), ReplyBody { trailers, ..ReplyBody::whole(bytes) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::stream;
    use http_body_util::{Full, StreamBody};

    fn in_chunks(
        chunks: &[&'static str],
    ) -> impl Body<Data = Bytes, Error = std::io::Error> + use<> {
        let frames: Vec<_> = chunks
            .iter()
            .map(|chunk| Ok(Frame::data(Bytes::from_static(chunk.as_bytes()))))
            .collect();
        StreamBody::new(stream::iter(frames))
    }

    async fn text<B: Body<Data = Bytes>>(body: B) -> Result<String, B::Error> {
        Ok(String::from_utf8(body.collect().await?.to_bytes().to_vec()).unwrap())
    }

    #[tokio::test]
    async fn a_body_up_to_the_limit_is_there_twice() {
        let Gathered::Whole(bytes, body) = gather(in_chunks(&["ab", "", "cd"]), None, 4).await
        else {
            panic!("it fits")
        };
        assert_eq!(bytes, "abcd");
        assert_eq!(body.size_hint().exact(), Some(4));
        assert_eq!(text(body).await.unwrap(), "abcd");
    }

    #[tokio::test]
    async fn trailers_are_sent_on() {
        let fields = HeaderMap::from_iter([(http::header::ETAG, "\"1\"".parse().unwrap())]);
        let frames = [Frame::data(Bytes::from_static(b"ab")), Frame::trailers(fields.clone())];
        let body = StreamBody::new(stream::iter(frames.map(Ok::<_, std::io::Error>)));
        let Gathered::Whole(_, body) = gather(body, None, 4).await else { panic!("it fits") };
        assert_eq!(body.size_hint().exact(), None);
        assert_eq!(body.collect().await.unwrap().trailers(), Some(&fields));
    }

    #[tokio::test]
    async fn a_body_over_the_limit_is_passed_on_whole() {
        let Gathered::Over(body) = gather(in_chunks(&["ab", "cd", "ef"]), None, 3).await else {
            panic!("it is over the limit")
        };
        assert_eq!(body.chunks.len(), 2, "it is read no further than the limit");
        assert_eq!(text(body).await.unwrap(), "abcdef");
        let Gathered::Over(body) = gather(Full::new(Bytes::from_static(b"abcd")), None, 3).await
        else {
            panic!("it says so")
        };
        assert_eq!(body.chunks.len(), 0, "it is not read at all");
        assert_eq!(body.size_hint().exact(), Some(4));
    }

    #[tokio::test]
    async fn a_body_that_breaks_off_is_neither() {
        let frames =
            [Ok(Frame::data(Bytes::from_static(b"ab"))), Err(std::io::Error::other("cut"))];
        let gathered = gather(StreamBody::new(stream::iter(frames)), None, 9).await;
        assert!(matches!(gathered, Gathered::Broken));
        assert!(matches!(gather(in_chunks(&["ab"]), Some(3), 9).await, Gathered::Broken));
    }

    #[tokio::test]
    async fn a_request_that_is_in_memory_is_not_copied() {
        let bytes = Bytes::from(vec![7; 4]);
        assert_eq!(read(Full::new(bytes.clone()), 4).await.unwrap().as_ptr(), bytes.as_ptr());
    }

    #[tokio::test]
    async fn a_request_is_read_up_to_the_limit() {
        assert_eq!(&read(in_chunks(&["ab", "cd"]), 4).await.unwrap()[..], b"abcd");
        assert!(matches!(
            read(in_chunks(&["ab", "cd"]), 3).await,
            Err(Problem::BodyTooLarge { .. })
        ));
        let frames = [Err::<Frame<Bytes>, _>(std::io::Error::other("cut"))];
        let broken = read(StreamBody::new(stream::iter(frames)), 9).await;
        assert!(matches!(broken, Err(Problem::BodyBroken)));
    }
}
