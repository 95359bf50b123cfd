//! The one type of body that the proxy passes around.

use std::error::Error;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Empty, Full};
use hyper::body::Incoming;
use parking_lot::Mutex;
use tokio::time::{Instant, Sleep, sleep_until, timeout};

pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

/// Time for the rest of a request that is answered early.
const LINGER: Duration = Duration::from_secs(5);

/// A time limit that can be lifted. Clones share that.
#[derive(Debug, Clone)]
pub(crate) struct Deadline(Arc<Mutex<Option<Instant>>>);

impl From<Instant> for Deadline {
    fn from(at: Instant) -> Self {
        Self(Arc::new(Mutex::new(Some(at))))
    }
}

impl Deadline {
    fn at(&self) -> Option<Instant> {
        *self.0.lock()
    }

    pub(crate) fn lift(&self) {
        *self.0.lock() = None;
    }
}

/// A stream or bytes. It may have a deadline, at which it ends with an error.
#[derive(Debug)]
pub(crate) struct Body {
    frames: UnsyncBoxBody<Bytes, BoxError>,
    deadline: Option<Deadline>,
    /// Made when the body first has to wait, which most never do.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Body {
    pub(crate) fn new<B>(body: B) -> Self
    where
        B: http_body::Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        Self { frames: body.map_err(Into::into).boxed_unsync(), deadline: None, timer: None }
    }

    /// The body of a caller's request.
    pub(crate) fn of_caller(body: Incoming) -> Self {
        if body.is_end_stream() {
            Self::new(Empty::new())
        } else {
            Self::new(Lingering(Some(body)))
        }
    }

    pub(crate) fn until(self, deadline: impl Into<Deadline>) -> Self {
        Self { deadline: Some(deadline.into()), ..self }
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        Self::new(Full::new(bytes))
    }
}

impl http_body::Body for Body {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let polled = Pin::new(&mut self.frames).poll_frame(context);
        let Some(deadline) =
            self.deadline.as_ref().filter(|_| polled.is_pending()).and_then(Deadline::at)
        else {
            return polled;
        };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        timer
            .as_mut()
            .poll(context)
            .map(|()| Some(Err(io::Error::from(io::ErrorKind::TimedOut).into())))
    }

    fn is_end_stream(&self) -> bool {
        self.frames.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.frames.size_hint()
    }
}

/// A body whose rest is read and forgotten when it is dropped. If its connection were closed with
/// unread bytes, TCP would reset it, and a caller that still sends would not see its refusal.
struct Lingering(Option<Incoming>);

impl http_body::Body for Lingering {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(body) = &mut self.0 else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.0 = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if let Some(mut rest) = self.0.take().filter(|body| !body.is_end_stream())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let discard = async move { while let Some(Ok(_)) = rest.frame().await {} };
            runtime.spawn(async { timeout(LINGER, discard).await });
        }
    }
}
