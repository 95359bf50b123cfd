//! One connection to a node, with many calls in flight.
//!
//! All calls encode their frames into one shared buffer. One task writes this buffer, so calls that
//! are made together leave in one write. The task also reads the answers, in any order, and gives
//! them to the calls.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tenure_api::extension::Detail;
use tenure_api::frame::{Ask, REQUEST_BYTES, ServerFrame};
use tenure_api::handshake::{Build, Hello, Secret};
use tenure_state_machine::placement::Region;
use tenure_state_machine::{ClusterVersion, Incarnation};
use tokio::sync::SemaphorePermit;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout, timeout_at};
use tracing::debug;

use crate::calls::{
    AnswerReceiver, Calls, Detailed, Envelope, Forget, Sender, Served, is_large, places,
    places_for, run,
};
use crate::dial::{DialError, DialTimeouts, Node, shake_hands, welcomed};
use crate::error::{ConnectionError, NotSent};
use crate::net::{Dialler, Socket};
use crate::reset::Reset;
use crate::wire::{Broken, Frames};

/// Longest budget of a call. It only prevents overflows.
const BUDGET_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// The node gets a shorter budget than the call, because its answer needs time to arrive. The
/// difference is a tenth, but at most this.
const TRAVEL_MAX: Duration = Duration::from_millis(50);

/// The time limits of a call. A [`Duration`] can be used instead, as a limit for the whole call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Budget {
    /// How long the answer may take. For a request or an answer over 64 KiB, this time starts again
    /// with each part that moves.
    pub silence: Duration,
    /// How long the whole call may take.
    pub whole: Duration,
}

impl From<Duration> for Budget {
    fn from(whole: Duration) -> Self {
        Self { silence: whole, whole }
    }
}

/// Decides whether to give up a call whose answer is overdue. An answer that comes in time costs no
/// allocation and no second timer.
pub trait Watch: Sync {
    /// After how long the answer is overdue.
    fn delay(&self) -> Duration;

    /// Is called once `delay` has passed since the send. When the future ends, the call ends with
    /// [`ConnectionError::NoAnswer`].
    fn give_up(
        &self,
        sent_at: Instant,
        delay: Duration,
    ) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

/// One connection to a node. Calls share it by reference. Dropping it closes the socket.
#[derive(Debug)]
pub struct Connection {
    address: String,
    node: Node,
    credential: Option<Secret>,
    calls: Arc<Calls>,
    task: AbortHandle,
    opened_at: Instant,
    reset: Option<Reset>,
}

impl Connection {
    /// Connects to `address` (host:port) over `net` and exchanges handshakes. The node then speaks
    /// this protocol. If `hello` names a cluster, the node belongs to it.
    ///
    /// # Errors
    /// [`DialError`]. No request was sent.
    ///
    /// # Dropping the future
    /// The socket is closed.
    pub async fn dial(
        net: &dyn Dialler,
        address: &str,
        hello: Hello,
        timeouts: DialTimeouts,
    ) -> Result<Self, DialError> {
        let late = |step, limit| DialError::Timeout { address: address.to_owned(), step, limit };
        let failed = |source| DialError::Connect { address: address.to_owned(), source };
        let socket = timeout(timeouts.connect, net.dial(address))
            .await
            .map_err(|_| late("accept a connection", timeouts.connect))?
            .map_err(failed)?;
        Self::over(socket, address, hello, timeouts.hello).await
    }

    /// As [`Connection::dial`], on an open connection to `address`. `limit` is for the handshake.
    ///
    /// # Errors
    /// The errors of [`Connection::dial`].
    pub async fn over(
        socket: Socket,
        address: &str,
        hello: Hello,
        limit: Duration,
    ) -> Result<Self, DialError> {
        let Socket { read, mut write } = socket;
        let step = "greet";
        let mut frames = Frames::new(read);
        let wanted = hello.cluster_id.clone();
        let welcome = timeout(limit, shake_hands(&mut frames, &mut write, &hello))
            .await
            .map_err(|_| DialError::Timeout { address: address.to_owned(), step, limit })?
            .map_err(|source| DialError::Hello { address: address.to_owned(), source })?;
        let node = welcomed(address, wanted, welcome)?;

        let calls = Arc::new(Calls::new());
        let (served, reset) = (Served(Arc::clone(&calls)), write.reset());
        let task = tokio::spawn(run(served, frames, write)).abort_handle();
        debug!(address, node_id = node.node_id, "connected");
        let (address, credential) = (address.to_owned(), hello.credential);
        Ok(Self { address, node, credential, calls, task, opened_at: Instant::now(), reset })
    }

    /// The build of the node.
    #[must_use]
    pub fn build(&self) -> &Build {
        &self.node.build
    }

    /// The credential of the handshake, with which all requests of the connection are made.
    #[must_use]
    pub fn credential(&self) -> Option<&Secret> {
        self.credential.as_ref()
    }

    /// The region of the node, if it has one.
    #[must_use]
    pub fn region(&self) -> Option<&Region> {
        self.node.region.as_ref()
    }

    /// Sends a request and waits for its answer, at most for `budget`. This includes the wait for a
    /// free place if the connection is full, with one request less than
    /// [`IN_FLIGHT`](tenure_api::frame::IN_FLIGHT). The node gets a slightly shorter budget. With
    /// `forwarded`, the node must not forward the request again. A silent node is noticed within 8
    /// s, however long the budget is.
    ///
    /// When the future is dropped or the budget is over, the request is cancelled on the node. A
    /// command may still commit.
    ///
    /// # Errors
    /// [`ConnectionError`], which tells whether the request may have been sent.
    pub async fn call(
        &self,
        ask: Ask,
        budget: impl Into<Budget>,
        forwarded: bool,
    ) -> Result<ServerFrame, ConnectionError> {
        let sender = if forwarded { Sender::Forwarded } else { Sender::Own };
        let made = self.exchange(places(&ask), || Some(ask), budget, sender.into(), None).await?;
        // `make` always gives a request here, so there is an answer.
        made.map(|(frame, _)| frame).ok_or(ConnectionError::NotSent(NotSent::Full))
    }

    /// As [`Connection::call`], with an [`Envelope`] for the request and the details of the response.
    /// `make` builds the request right before it is sent, when there are `places` for it. If `make`
    /// returns `None`, nothing is sent. A [`Watch`] may end the call before its budget is over.
    ///
    /// # Errors
    /// The errors of [`Connection::call`].
    pub async fn exchange(
        &self,
        places: u32,
        make: impl FnOnce() -> Option<Ask>,
        budget: impl Into<Budget>,
        envelope: Envelope,
        watch: Option<&dyn Watch>,
    ) -> Result<Option<(ServerFrame, Vec<Detail>)>, ConnectionError> {
        let Budget { silence, whole } = budget.into();
        let deadline = Instant::now() + whole.min(BUDGET_MAX);
        let answered_by = deadline.min(Instant::now() + silence.min(BUDGET_MAX));
        let places = self.take_places(places, answered_by).await?;
        let left = answered_by.saturating_duration_since(Instant::now());
        let node_budget = left.saturating_sub(TRAVEL_MAX.min(left / 10));
        let budget_ms = u64::try_from(node_budget.as_millis()).unwrap_or(u64::MAX);
        let Some(ask) = make() else { return Ok(None) };
        let (id, answer) = self.calls.send(ask, budget_ms, envelope)?;
        let is_large = is_large(places.num_permits());
        let _forget = Forget { calls: &self.calls, id, places: Some(places) };
        let moved = || self.calls.lock().moved(id, is_large);
        let answer = hear(answer, moved, left, deadline, watch).await;
        if let Err(ConnectionError::NoAnswer) = answer {
            // Later calls may be too short to notice that the node is silent.
            self.calls.ask_for_life();
        }
        answer.map(Some)
    }

    async fn take_places(
        &self,
        wanted: u32,
        deadline: Instant,
    ) -> Result<SemaphorePermit<'_>, ConnectionError> {
        let places = &self.calls.places;
        if let Ok(permit) = places.try_acquire_many(wanted) {
            return Ok(permit);
        }
        match timeout_at(deadline, places.acquire_many(wanted)).await {
            Ok(Ok(permit)) => Ok(permit),
            Ok(Err(_)) => Err(ConnectionError::NotSent(self.calls.why_broken())),
            Err(_) => Err(ConnectionError::NotSent(NotSent::Full)),
        }
    }

    /// Whether the connection has ended.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.calls.lock().broken.is_some()
    }

    /// Whether a request of the largest size would have to wait until other calls end.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.calls.places.available_permits() < places_for(REQUEST_BYTES) as usize
    }

    /// Whether a new request would wait behind earlier ones that the socket has not accepted yet.
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.calls.lock().is_congested()
    }

    /// Returns when the connection is not [congested](Connection::is_congested), or has ended.
    pub async fn drained(&self) {
        loop {
            // Created before the check, so that no notification is missed.
            let drained = self.calls.drained.notified();
            if !self.is_congested() {
                return;
            }
            drained.await;
        }
    }

    /// Whether the socket of a congested connection has accepted any bytes within this time.
    #[must_use]
    pub fn has_written_within(&self, time: Duration) -> bool {
        self.calls.lock().part_left.is_some_and(|written| written.elapsed() < time)
    }

    /// Closes the connection because the node is silent. Calls in flight end as lost, or as not
    /// sent.
    pub fn give_up(&self) {
        self.calls.break_off(&Broken::Silent);
        self.task.abort();
    }

    /// Sends a liveness check, which has room even on a full connection. Its answer only shows in
    /// [`Connection::heard_at`].
    pub fn ask_for_life(&self) {
        self.calls.ask_for_life();
    }

    /// When the last bytes from the node arrived.
    #[must_use]
    pub fn heard_at(&self) -> Instant {
        self.calls.lock().heard_at.unwrap_or(self.opened_at)
    }

    /// About how many bytes the requests in flight have, not counting the first 4 KiB of each.
    #[must_use]
    pub fn bulk_bytes(&self) -> usize {
        self.calls.bulk_bytes()
    }

    /// Makes a TCP connection end with a reset, so that a late acquire is not delivered after a
    /// partition. If any other request may still be on its way by then, such as a complete, the
    /// connection is closed normally.
    pub fn reset_at_end(&self) {
        self.calls.lock().reset.clone_from(&self.reset);
    }

    /// The address that was dialled.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The id of the node's cluster.
    #[must_use]
    pub fn cluster_id(&self) -> &str {
        &self.node.cluster_id
    }

    /// The node's HTTP address, host:port. None if it does not say it.
    #[must_use]
    pub fn http(&self) -> Option<&str> {
        self.node.http.as_deref().filter(|http| !http.is_empty())
    }

    /// The node's id.
    #[must_use]
    pub fn node_id(&self) -> u64 {
        self.node.node_id
    }

    /// The incarnation of the node's cluster at the time of the handshake. None if it had none yet.
    #[must_use]
    pub fn incarnation(&self) -> Option<Incarnation> {
        self.node.incarnation
    }

    /// Random text that the node has drawn at its start.
    #[must_use]
    pub fn process(&self) -> Option<&str> {
        self.node.process.as_deref()
    }

    /// The last entry in the node's log when it was dialled.
    #[must_use]
    pub fn last_entry(&self) -> Option<tenure_state_machine::Reached> {
        self.node.last
    }

    /// The cluster's version at the time of the handshake.
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        self.node.version
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.calls.lock().arm_reset();
        self.task.abort();
    }
}

/// Waits for an answer until `deadline`, until no part of the request or the answer has `moved` for
/// `silence`, or until the `watch` gives up.
async fn hear(
    mut answer: AnswerReceiver,
    moved: impl Fn() -> Option<Instant>,
    silence: Duration,
    deadline: Instant,
    watch: Option<&dyn Watch>,
) -> Result<Detailed, ConnectionError> {
    let sent_at = Instant::now();
    let mut until = sent_at + silence;
    let mut watch = watch.map(|watch| (watch, watch.delay())).filter(|(_, delay)| *delay < silence);
    let mut giving_up: Option<Pin<Box<dyn Future<Output = ()> + Send + '_>>> = None;
    loop {
        let answered = poll_fn(|context| match Pin::new(&mut answer).poll(context) {
            // The task answers every call before it ends, so the channel closes only when the
            // runtime shuts down.
            Poll::Ready(sent) => {
                Poll::Ready(sent.unwrap_or(Err(ConnectionError::Lost(Broken::Closed))))
            }
            Poll::Pending => match &mut giving_up {
                Some(end) => end.as_mut().poll(context).map(|()| Err(ConnectionError::NoAnswer)),
                None => Poll::Pending,
            },
        });
        let next = watch.map_or(until, |(_, delay)| sent_at + delay);
        if let Ok(answered) = timeout_at(next.min(deadline), answered).await {
            return answered;
        }
        if let Some((watch, delay)) = watch.take() {
            giving_up = Some(watch.give_up(sent_at, delay));
            continue;
        }
        let later = moved().map(|moved| moved + silence).filter(|later| *later > until);
        until = later.filter(|_| until < deadline).ok_or(ConnectionError::NoAnswer)?;
    }
}
