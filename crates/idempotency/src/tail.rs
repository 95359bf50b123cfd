//! The rest of a response that is too large to be stored. It is streamed to its caller, and its
//! record is completed only when it has ended whole.

use std::fmt;
use std::future::poll_fn;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body::{Body, Frame, SizeHint};
use tenure_client::Cause;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// Longest time for which a caller's download holds a lease, and so a drain.
const MAX_DOWNLOAD: Duration = Duration::from_secs(5 * 60);

type Polled<B> = Option<Result<Frame<Bytes>, <B as Body>::Error>>;
/// Not the channel itself, so that the public body is `Sync` and unwind safe whenever `B` is.
type HandBack<B> = Box<dyn FnOnce(Source<B>) + Send + Sync>;

/// A handler's body, checked against its `Content-Length`.
#[derive(Debug)]
pub(crate) struct Source<B> {
    body: Pin<Box<B>>,
    /// Announced bytes that have not come yet.
    missing: Option<u64>,
    /// Once it has ended: whether it was whole.
    pub(crate) is_whole: Option<bool>,
}

impl<B> Source<B> {
    pub(crate) fn new(body: B, announced: Option<u64>) -> Self {
        Self { body: Box::pin(body), missing: announced, is_whole: None }
    }
}

impl<B: Body<Data = Bytes>> Source<B> {
    pub(crate) async fn next(&mut self) -> Polled<B> {
        poll_fn(|context| self.poll(context)).await
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Polled<B>> {
        let polled = ready!(self.body.as_mut().poll_frame(context));
        let data = polled.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        if let (Some(missing), Some(data)) = (&mut self.missing, data) {
            *missing = missing.saturating_sub(data.len() as u64);
        }
        if matches!(polled, Some(Err(_))) {
            self.is_whole = Some(false);
        } else if data.is_none() || self.missing == Some(0) || self.body.is_end_stream() {
            self.is_whole = Some(self.missing.unwrap_or(0) == 0);
        }
        Poll::Ready(polled)
    }
}

/// The caller's end of a body that is passed on frame by frame.
pub(crate) struct Tail<B> {
    source: Option<Source<B>>,
    /// Gives the source back to its [`TailReceiver`], at its end or when the caller leaves.
    hand_back: Option<AssertUnwindSafe<HandBack<B>>>,
    /// Closed when the lease has ended. The last frame waits for that, so that a retry finds the
    /// record complete.
    recorded: Option<AssertUnwindSafe<oneshot::Receiver<()>>>,
    last: Option<Frame<Bytes>>,
}

impl<B: fmt::Debug> fmt::Debug for Tail<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Tail").field("source", &self.source).finish_non_exhaustive()
    }
}

impl<B> Tail<B> {
    pub(crate) fn new(source: Source<B>) -> Self {
        Self { source: Some(source), hand_back: None, recorded: None, last: None }
    }

    /// `None` if the body has already ended.
    pub(crate) fn watch(&mut self) -> Option<TailReceiver<B>>
    where
        B: Send + 'static,
    {
        self.source.as_ref().filter(|source| source.is_whole.is_none())?;
        let ((hand_back, source), (_recorded, recorded)) = (oneshot::channel(), oneshot::channel());
        self.hand_back = Some(AssertUnwindSafe(Box::new(|source| drop(hand_back.send(source)))));
        self.recorded = Some(AssertUnwindSafe(recorded));
        Some(TailReceiver { source, _recorded })
    }

    fn hand_back(&mut self) {
        if let Some((AssertUnwindSafe(send), source)) =
            self.hand_back.take().zip(self.source.take())
        {
            send(source);
        }
    }
}

impl<B: Body<Data = Bytes>> Tail<B> {
    pub(crate) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Polled<B>> {
        if let Some(source) = &mut self.source {
            let polled = ready!(source.poll(context));
            if source.is_whole.is_none() || self.hand_back.is_none() {
                return Poll::Ready(polled);
            }
            self.hand_back();
            self.last = polled.transpose()?;
        }
        if let Some(recorded) = &mut self.recorded {
            let _ = ready!(Pin::new(recorded).poll(context));
            self.recorded = None;
        }
        Poll::Ready(self.last.take().map(Ok))
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.recorded.is_none()
            && self.source.as_ref().is_none_or(|source| source.body.is_end_stream())
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.source.as_ref().map(|source| source.body.size_hint()).unwrap_or_default()
    }
}

impl<B> Drop for Tail<B> {
    fn drop(&mut self) {
        // A body that has panicked must not be polled again.
        if !std::thread::panicking() {
            self.hand_back();
        }
    }
}

/// The lease holder's end of a [`Tail`]. Its drop lets the last frame go.
pub(crate) struct TailReceiver<B> {
    source: oneshot::Receiver<Source<B>>,
    _recorded: oneshot::Sender<()>,
}

impl<B: Body<Data = Bytes>> TailReceiver<B> {
    /// Waits for the end of the body. If its caller has left, the rest is discarded, for at most
    /// `limit`. The error is why the lease ends without a result.
    pub(crate) async fn until_whole(&mut self, limit: Duration) -> Result<(), Cause> {
        let source = timeout(MAX_DOWNLOAD, &mut self.source).await.map_err(|_| Cause::Unsure)?;
        let mut source = source.map_err(|_| Cause::CutOff)?;
        let discard = async {
            while source.is_whole.is_none() {
                drop(source.next().await);
                tokio::task::coop::consume_budget().await;
            }
        };
        drop(timeout(limit, AssertUnwindSafe(discard).catch_unwind()).await);
        match source.is_whole {
            Some(true) => Ok(()),
            Some(false) => Err(Cause::CutOff),
            None => Err(Cause::Unsure),
        }
    }
}
