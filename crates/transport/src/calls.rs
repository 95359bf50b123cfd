//! The calls in flight on a connection, and the task that writes their requests and reads their
//! responses.
//!
//! A semaphore provides backpressure. Each request holds one or more of its permits, called
//! *places*, depending on its size.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tenure_api::TraceParent;
use tenure_api::extension::{Detail, Extension};
use tenure_api::frame::{Ask, ClientFrame, IN_FLIGHT, Offer, Position, Request, ServerFrame};
use tenure_state_machine::access::Principal;
use tenure_state_machine::{Command, codec};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Notify, Semaphore, SemaphorePermit, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval_at};
use tracing::debug;

use crate::error::{ConnectionError, NotSent};
use crate::reset::Reset;
use crate::wire::{self, Broken, Frames, KEPT_BYTES, READ_BYTES};

/// The maximum number of requests in flight. It is one less than the node allows, so that a
/// liveness check always fits.
const PLACES: usize = IN_FLIGHT - 1;
/// How often a connection with waiting calls checks that the node is still sending.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum time between a node's last bytes and the next liveness check, while calls wait.
pub const MAX_QUIET: Duration = LIVENESS_INTERVAL.saturating_mul(2);
/// The connection is closed after this many consecutive silent intervals. A liveness check is sent
/// after the first, so the node has 4 s to respond. That is more than its default limit for a
/// request (`request_timeout_ms`).
const MAX_SILENT_INTERVALS: u32 = 3;
/// The size of one of the [`PLACES`], in bytes. A larger request takes several places, so that the
/// requests in flight hold at most 16 MiB. A cancelled request keeps its places until it is
/// written, so the limit also holds if the node does not read.
const PLACE_BYTES: usize = 4 * 1024;

/// A connection is congested while more than this many bytes wait for its socket.
const CONGESTED_BYTES: usize = 32 * 1024;

/// How many places a request takes: one, and one more for each full 4 KiB.
pub fn places(ask: &Ask) -> u32 {
    let size = match ask {
        Ask::Command { command, .. } => command.size(),
        Ask::Batch(commands) => commands.iter().map(Command::size).sum(),
        Ask::Get { .. }
        | Ask::Wait { .. }
        | Ask::List(_)
        | Ask::Change(_)
        | Ask::Credentials
        | Ask::Grants
        | Ask::Records(_)
        | Ask::Erase(_)
        | Ask::Quotas => 0,
    };
    places_for(size)
}

/// Whether a TCP reset may discard this request: it has only acquires, or is a liveness check. A
/// withdrawal is encoded as an acquire, but must arrive.
fn may_be_discarded(ask: &Ask, extension: Option<&Extension>) -> bool {
    let commands = match ask {
        Ask::Command { command, .. } => std::slice::from_ref(command),
        Ask::Batch(commands) => commands,
        _ => return false,
    };
    !matches!(extension, Some(Extension::Withdraw { .. }))
        && commands.iter().all(|command| command.acquire().is_some())
}

/// On whose behalf a request is sent.
#[derive(Debug, Clone)]
pub enum Sender {
    /// This process itself.
    Own,
    /// A client whose request a node forwards.
    Forwarded,
    /// A forwarded request in a secured cluster: a client with this credential, or with none.
    ForwardedFor(Option<Principal>),
}

/// How many places a request takes that has `size` bytes of commands.
pub fn places_for(size: usize) -> u32 {
    let places = (size / PLACE_BYTES).saturating_add(1).min(PLACES);
    u32::try_from(places).unwrap_or(1)
}

/// Whether a request with this many places is over 64 KiB, and so may take several writes.
pub(crate) fn is_large(places: usize) -> bool {
    places > READ_BYTES / PLACE_BYTES
}

/// Runs the connection's task: writes requests and reads responses until either fails.
pub(crate) async fn run<R, W>(guard: TaskGuard, mut frames: Frames<R>, mut write: W)
where
    R: AsyncRead + Unpin,
    W: AsyncWrite + Unpin,
{
    let TaskGuard(calls) = &guard;
    let broken = tokio::select! {
        broken = read_answers(calls, &mut frames) => broken,
        broken = write_requests(calls, &mut write) => broken,
    };
    debug!(reason = %broken, "a connection ended");
    calls.break_off(&broken);
}

/// Fails all calls when the connection's task is dropped, for example with its runtime. They would
/// otherwise wait for responses that nobody reads.
pub(crate) struct TaskGuard(pub(crate) Arc<Calls>);

impl Drop for TaskGuard {
    fn drop(&mut self) {
        self.0.break_off(&Broken::Stopped);
    }
}

/// Passes responses to their calls until the connection breaks or the node falls silent.
async fn read_answers<R>(calls: &Calls, frames: &mut Frames<R>) -> Broken
where
    R: AsyncRead + Unpin,
{
    let mut timer = interval_at(Instant::now() + LIVENESS_INTERVAL, LIVENESS_INTERVAL);
    // After the machine resumes from suspension, missed ticks must not count as silence.
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut has_answered, mut partial, mut silent_intervals) = (false, 0, 0_u32);
    loop {
        let frame = tokio::select! {
            biased;
            frame = next_frame(calls, frames) => frame,
            _ = timer.tick() => {
                let is_silent =
                    !has_answered && frames.partial() == partial && calls.is_waiting_for_node();
                (has_answered, partial) = (false, frames.partial());
                silent_intervals = if is_silent { silent_intervals.saturating_add(1) } else { 0 };
                match silent_intervals {
                    1 => calls.ask_for_life(),
                    MAX_SILENT_INTERVALS.. => return Broken::Silent,
                    _ => {}
                }
                continue;
            }
        };
        if let Err(broken) = frame.and_then(|frame| calls.receive(&frame)) {
            return broken;
        }
        has_answered = true;
    }
}

/// Waits for the next frame, and records when each part of a large frame arrives. Cancel safe.
async fn next_frame<R>(calls: &Calls, frames: &mut Frames<R>) -> Result<Bytes, Broken>
where
    R: AsyncRead + Unpin,
{
    loop {
        if let Some(frame) = frames.arrived()? {
            return Ok(frame);
        }
        frames.more().await?;
        calls.lock().heard_at = Some(Instant::now());
        if let Some((_, come)) = frames.arriving().filter(|(size, _)| *size > READ_BYTES) {
            // An answer begins with the id of its request.
            let whose = codec::decode_beginning(come).ok();
            calls.lock().part_received = whose.map(|id| (id, Instant::now()));
        }
    }
}

async fn write_requests<W: AsyncWrite + Unpin>(calls: &Calls, write: &mut W) -> Broken {
    let mut bytes = Vec::new();
    loop {
        calls.take_unsent(&mut bytes);
        if bytes.is_empty() {
            calls.pushed.notified().await;
            // Yield, so that other ready callers can add their frames to the same write.
            tokio::task::yield_now().await;
            continue;
        }
        if let Err(error) = write_all(calls, write, &bytes).await {
            return Broken::from(error);
        }
        bytes.clear();
        bytes.shrink_to(KEPT_BYTES);
    }
}

/// Writes all of `bytes`. If that takes several writes, records the time of each.
async fn write_all<W: AsyncWrite + Unpin>(
    calls: &Calls,
    write: &mut W,
    bytes: &[u8],
) -> io::Result<()> {
    let mut left = bytes;
    while !left.is_empty() {
        let written = write.write(left).await?;
        if written == 0 {
            return Err(io::ErrorKind::WriteZero.into());
        }
        left = left.get(written..).unwrap_or_default();
        if written < bytes.len() {
            calls.wrote_part(left.len());
        }
    }
    Ok(())
}

/// The calls in flight on one connection. Callers and the connection's task share it.
#[derive(Debug)]
pub(crate) struct Calls {
    pub(crate) places: Semaphore,
    state: Mutex<State>,
    /// Notified when a frame is pushed into an empty buffer.
    pushed: Notify,
    /// Notified when the connection is no longer congested, or has ended.
    pub(crate) drained: Notify,
}

#[derive(Debug, Default)]
pub(crate) struct State {
    /// Frames that the writer has not taken yet.
    unsent: Vec<u8>,
    /// How many bytes the writer has taken so far. They may have been sent.
    taken: u64,
    /// How many bytes have been sent.
    written: u64,
    /// How many of the taken bytes the socket has not accepted yet.
    writing: usize,
    /// When the last part of a large request was sent.
    pub(crate) part_sent_at: Option<Instant>,
    /// The id of the request whose large answer is arriving, and when its last part arrived.
    part_received: Option<(u64, Instant)>,
    /// Calls that were cancelled before their frames were written: where each frame starts, and how
    /// many places it keeps.
    given_up: Vec<(u64, usize)>,
    last_id: u64,
    /// The id of the last liveness check.
    liveness_check_id: Option<u64>,
    in_flight: HashMap<u64, InFlight>,
    pub(crate) broken: Option<Broken>,
    /// When the last bytes arrived.
    pub(crate) heard_at: Option<Instant>,
    /// The highest request id with a response. All requests up to that id have reached the node.
    answered: u64,
    /// The id of the last request that is neither an acquire nor a liveness check.
    must_arrive: u64,
    /// Set once the connection's user has given it up.
    pub(crate) reset: Option<Reset>,
}

#[derive(Debug)]
struct InFlight {
    /// Where the frame starts in the stream of all sent bytes.
    starts_at: u64,
    /// The length of the frame, if [`Envelope::is_droppable`].
    droppable_bytes: Option<usize>,
    answer: oneshot::Sender<Result<Detailed, ConnectionError>>,
    /// Gets the node's offer, if the call wants one.
    offered: Offered,
}

pub(crate) type Offered = Option<oneshot::Sender<Position>>;

/// A response and its details.
pub(crate) type Detailed = (ServerFrame, Vec<Detail>);

pub(crate) type AnswerReceiver = oneshot::Receiver<Result<Detailed, ConnectionError>>;

/// The metadata that is sent with a request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Envelope {
    /// On whose behalf it is sent.
    pub sender: Sender,
    /// The request's trace.
    pub trace: Option<TraceParent>,
    /// The request's extension.
    pub extension: Option<Extension>,
    /// Gets the [`Offer`] for the request, if the node makes one.
    pub offered: Option<oneshot::Sender<Position>>,
    /// Whether to discard the request if its call ends while it is still in the send buffer.
    pub is_droppable: bool,
}

impl From<Sender> for Envelope {
    fn from(sender: Sender) -> Self {
        Self { sender, trace: None, extension: None, offered: None, is_droppable: false }
    }
}

impl Calls {
    pub(crate) fn new() -> Self {
        let places = Semaphore::new(PLACES);
        Self { places, state: Mutex::default(), pushed: Notify::new(), drained: Notify::new() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn send(
        &self,
        ask: Ask,
        budget_ms: u64,
        envelope: Envelope,
    ) -> Result<(u64, AnswerReceiver), ConnectionError> {
        let mut state = self.lock();
        let idle = state.unsent.is_empty();
        let sent = state.send(ask, budget_ms, envelope)?;
        drop(state);
        if idle {
            self.pushed.notify_one();
        }
        Ok(sent)
    }

    /// Whether calls are waiting, and all their requests have been written. Only then does silence
    /// count against the node, which may otherwise just be reading slowly.
    fn is_waiting_for_node(&self) -> bool {
        let state = self.lock();
        let has_left = state.unsent.is_empty() && state.written == state.taken;
        has_left && !state.in_flight.is_empty()
    }

    /// Sends a liveness check, unless one is in flight. The check is an empty batch, which every
    /// node refuses at once, without contacting the leader. Any response shows that it is alive.
    pub(crate) fn ask_for_life(&self) {
        let mut state = self.lock();
        if state.liveness_check_id.is_some_and(|id| state.in_flight.contains_key(&id)) {
            return;
        }
        let budget_ms = u64::try_from(LIVENESS_INTERVAL.as_millis()).unwrap_or(u64::MAX);
        // Mark the check as forwarded, so that the node does not count it as a client request.
        let sent = state.send(Ask::Batch(Vec::new()), budget_ms, Sender::Forwarded.into());
        state.liveness_check_id = sent.ok().map(|(id, _)| id);
        drop(state);
        self.pushed.notify_one();
    }

    /// Cancels request `id`, unless it has been answered. A droppable request that is still in the
    /// buffer is removed. For any other request, a cancel frame is sent.
    fn cancel(&self, id: u64, places: Option<SemaphorePermit<'_>>) {
        let mut state = self.lock();
        let Some(call) = state.in_flight.remove(&id).filter(|_| state.broken.is_none()) else {
            return;
        };
        if let Some(bytes) = call.droppable_bytes.filter(|_| call.starts_at >= state.taken) {
            let (was_congested, writing) = (state.is_congested(), state.writing);
            state.remove_unsent(call.starts_at, bytes);
            return self.set_writing(state, writing, was_congested);
        }
        if let Some(places) = places.filter(|_| call.starts_at >= state.written) {
            state.given_up.push((call.starts_at, places.num_permits()));
            places.forget();
        }
        // A cancellation is never too large for a frame.
        let _ = wire::push(&mut state.unsent, &ClientFrame::Cancel { id });
        drop(state);
        self.pushed.notify_one();
    }

    /// Swaps the unsent bytes into `bytes`, which the writer has finished writing and has cleared.
    fn take_unsent(&self, bytes: &mut Vec<u8>) {
        let mut state = self.lock();
        state.written = state.taken;
        let written = state.written;
        for (_, places) in state.given_up.extract_if(.., |(starts_at, _)| *starts_at < written) {
            self.places.add_permits(places);
        }
        let was_congested = state.is_congested();
        std::mem::swap(&mut state.unsent, bytes);
        state.taken = state.taken.saturating_add(bytes.len() as u64);
        self.set_writing(state, bytes.len(), was_congested);
    }

    fn wrote_part(&self, left: usize) {
        let mut state = self.lock();
        state.part_sent_at = Some(Instant::now());
        let was_congested = state.is_congested();
        self.set_writing(state, left, was_congested);
    }

    fn set_writing(&self, mut state: MutexGuard<'_, State>, bytes: usize, was_congested: bool) {
        state.writing = bytes;
        if was_congested && !state.is_congested() {
            drop(state);
            self.drained.notify_waiters();
        }
    }

    /// Passes a response to its call. The response is ignored if the call has been cancelled.
    fn receive(&self, frame: &[u8]) -> Result<(), Broken> {
        if let Some(Offer { id, position, .. }) = Offer::of(frame) {
            let offered = self.lock().in_flight.get_mut(&id).and_then(|call| call.offered.take());
            if let Some(offered) = offered {
                let _ = offered.send(position);
            }
            return Ok(());
        }
        let (frame, details) = wire::decode_extended::<ServerFrame, _>(frame)?;
        let mut state = self.lock();
        state.answered = state.answered.max(frame.id);
        let in_flight = state.in_flight.remove(&frame.id);
        drop(state);
        if let Some(call) = in_flight {
            let _ = call.answer.send(Ok((frame.opened(), details.unwrap_or_default())));
        }
        Ok(())
    }

    /// Ends all calls, including those that wait for places.
    pub(crate) fn break_off(&self, broken: &Broken) {
        self.lock().break_off(broken);
        self.places.close();
        self.drained.notify_waiters();
    }

    /// About how many bytes the requests in flight have beyond their first places.
    pub(crate) fn bulk_bytes(&self) -> usize {
        let taken = PLACES.saturating_sub(self.places.available_permits());
        taken.saturating_sub(self.lock().in_flight.len()) * PLACE_BYTES
    }

    pub(crate) fn why_broken(&self) -> NotSent {
        NotSent::Broken(self.lock().broken.clone().unwrap_or(Broken::Closed))
    }
}

impl State {
    pub(crate) fn is_congested(&self) -> bool {
        self.broken.is_none() && self.unsent.len() + self.writing > CONGESTED_BYTES
    }

    fn send(
        &mut self,
        ask: Ask,
        budget_ms: u64,
        envelope: Envelope,
    ) -> Result<(u64, AnswerReceiver), ConnectionError> {
        if let Some(broken) = &self.broken {
            return Err(ConnectionError::NotSent(NotSent::Broken(broken.clone())));
        }
        let Envelope { sender, trace, extension, offered, is_droppable } = envelope;
        self.last_id = self.last_id.wrapping_add(1);
        let id = self.last_id;
        if !may_be_discarded(&ask, extension.as_ref()) {
            self.must_arrive = id;
        }
        if let Some(parent) = trace {
            // A trace is never too large for a frame.
            let _ = wire::push(&mut self.unsent, &ClientFrame::Trace { id, parent });
        }
        let offset = self.unsent.len();
        let starts_at = self.taken.saturating_add(offset as u64);
        let forwarded = !matches!(sender, Sender::Own);
        let request = Request { id, budget_ms, forwarded, ask };
        let frame = match sender {
            Sender::Own | Sender::Forwarded => ClientFrame::Request(request),
            Sender::ForwardedFor(client) => ClientFrame::Forwarded { request, client },
        };
        wire::push_extended(&mut self.unsent, &frame, extension.as_ref())
            .map_err(|_| ConnectionError::NotSent(NotSent::TooLarge))?;
        let (answer, receiver) = oneshot::channel();
        let droppable_bytes = is_droppable.then(|| self.unsent.len() - offset);
        self.in_flight.insert(id, InFlight { starts_at, droppable_bytes, answer, offered });
        Ok((id, receiver))
    }

    /// Removes a frame that the writer has not taken yet.
    fn remove_unsent(&mut self, starts_at: u64, bytes: usize) {
        let Ok(offset) = usize::try_from(starts_at - self.taken) else { return };
        self.unsent.drain(offset..offset + bytes);
        let calls = self.in_flight.values_mut().map(|call| &mut call.starts_at);
        let starts = calls.chain(self.given_up.iter_mut().map(|(start, _)| start));
        starts.filter(|start| **start > starts_at).for_each(|start| *start -= bytes as u64);
    }

    /// When a part of this call's request or response was last transferred. For a large request,
    /// progress on earlier requests also counts. For a small request it does not, because a retry
    /// on another connection would be faster.
    pub(crate) fn moved(&self, id: u64, is_large: bool) -> Option<Instant> {
        let left = self.part_sent_at.filter(|_| is_large);
        let came = self.part_received.filter(|(whose, _)| *whose == id);
        left.max(came.map(|(_, at)| at))
    }

    /// Arms the TCP reset, if one was requested and it can discard only acquires and liveness
    /// checks. Call this before the socket is dropped.
    pub(crate) fn arm_reset(&self) {
        if let Some(reset) = self.reset.as_ref().filter(|_| self.must_arrive <= self.answered) {
            reset.arm();
        }
    }

    /// Fails every call. A call whose frame the writer has not taken was certainly not sent. Any
    /// other call may have reached the node, so its outcome is unknown.
    fn break_off(&mut self, broken: &Broken) {
        self.arm_reset();
        let broken = self.broken.get_or_insert_with(|| broken.clone());
        for (_, call) in self.in_flight.drain() {
            let error = if call.starts_at < self.taken {
                ConnectionError::Lost(broken.clone())
            } else {
                ConnectionError::NotSent(NotSent::Broken(broken.clone()))
            };
            let _ = call.answer.send(Err(error));
        }
        self.unsent = Vec::new();
    }
}

/// Cancels a call when its future is dropped before the answer.
#[derive(Debug)]
pub(crate) struct CancelOnDrop<'a> {
    pub(crate) calls: &'a Calls,
    pub(crate) id: u64,
    pub(crate) places: Option<SemaphorePermit<'a>>,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        self.calls.cancel(self.id, self.places.take());
    }
}
