//! Handles the Raft messages that this node receives.
//!
//! - Before a node is *admitted*, it takes no part in Raft. It only answers whether it has
//!   seen a voter. So a voter that has lost its disk finds this out before it can vote twice.
//! - A candidate and a leader have both voted for themselves. So this node records that it
//!   has seen the sender of their messages, before it answers them. Nodes whose answers it counts
//!   are recorded too.
//! - A message of a leader carries a reading of its time, or none. It counts from the
//!   moment when its frame was read from the socket, unless this node is in a later term. It does not
//!   wait for Raft's answer: the entries stay in the log even if the connection ends before that.
//! - When a peer closes the connection or stops waiting, its messages are dropped.
//!   Otherwise, while this node's disk hangs, it would keep every append that the leader sends
//!   again. Only a snapshot that has fully arrived is installed to the end.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use openraft::alias::SnapshotOf;
use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::{TransferLeaderRequest, VoteRequest};
use parking_lot::Mutex;
use tenure_state_machine::Reached;
use tenure_storage::{Raft, SnapshotMeta, StateStore, TypeConfig, Vote};
use tenure_transport::wire::{self, Frames};
use tenure_transport::{ReadHalf, WriteHalf};
use tokio::io::AsyncWriteExt;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, timeout};

use crate::election::Leadership;
use crate::election::reasons::Standing;
use crate::health::{Details, Report, Verdict};
use crate::leader::propose::Proposer;
use crate::raft::envelope::{self, Relayed, Request, Response};
use crate::raft::guards;
use crate::raft::identity::Identity;
use crate::raft::messages::{self, Append, PeerAnswer, PeerFrame, PeerMessage};
use crate::raft::roles::HeardLeader;
use crate::raft::snapshot::receive::{Download, Resumable};
use crate::raft::vitals::Reporter;
use crate::time::calendar::Calendar;
use crate::time::cluster_time::{Heard, LeaderTime};

/// Appends of one stream that are read before Raft takes them.
const READ_AHEAD: usize = 64;
/// Bytes of appends in one stream that are read and not yet answered. Enough for 320 MiB a second
/// if the leader is 50 ms away. A larger append is read only when no other is unanswered.
const UNANSWERED_BYTES: usize = 16 * 1024 * 1024;
/// Most bytes of answers that are collected for one write.
const WRITE_BYTES: usize = 64 * 1024;
/// Time for the next bytes of a frame that has begun. Between frames a connection may be idle for ever.
const NEXT_BYTES: Duration = Duration::from_secs(30);
/// Time between two notices that a frame is still arriving.
const PROGRESS: Duration = Duration::from_millis(500);

/// The way back to the peer, for answers and for notices of progress.
struct Replies {
    write: tokio::sync::Mutex<WriteHalf>,
}

impl Replies {
    async fn send(&self, bytes: &mut Vec<u8>) -> io::Result<()> {
        self.write.lock().await.write_all(bytes).await?;
        bytes.clear();
        Ok(())
    }
}

/// Reads a frame. On a thin link that may take longer than the sender waits for an answer, so the
/// sender is told while bytes arrive.
async fn next_frame(frames: &mut Frames<ReadHalf>, replies: &Replies) -> io::Result<Bytes> {
    let mut told = None;
    loop {
        if let Some(frame) = frames.arrived().map_err(io::Error::other)? {
            return Ok(frame);
        }
        if !frames.is_partial() {
            frames.more().await.map_err(io::Error::other)?;
            continue;
        }
        if told.get_or_insert_with(Instant::now).elapsed() >= PROGRESS {
            let mut notice = Vec::new();
            envelope::push(&mut notice, &Response::Receiving)?;
            replies.send(&mut notice).await?;
            told = Some(Instant::now());
        }
        timeout(NEXT_BYTES, frames.more()).await?.map_err(io::Error::other)?;
    }
}

/// The layers above Raft, which share its connections.
pub(crate) trait Host: Debug + Send + Sync {
    /// This node's health. A leader that asks for it sends its verdict along.
    fn report(&self, verdict: Option<Verdict>) -> Report;
    fn details(&self) -> Details;
    /// Whether this node's reads were slow when it last resigned.
    fn resigned_with_slow_reads(&self) -> bool;
    /// Whether large packets pass, for each member of which this node's probes have shown that.
    fn probed(&self) -> BTreeMap<u64, bool>;
    /// Called after a probe. Returns when this node needs the next one at once.
    fn probe_is_overdue(&self) -> BoxFuture<'_, ()>;
    /// Whether the leader of this term has resigned.
    fn is_dismissed(&self, term: u64) -> bool;
    fn first_attempts(&self, node_id: u64) -> u64;
    /// Answers an HTTP request that another member has passed on.
    fn relay<'a>(
        &'a self,
        relayed: &'a Relayed,
        write: &'a mut WriteHalf,
    ) -> BoxFuture<'a, io::Result<()>>;
}

/// Handles the messages of peers.
#[derive(Debug, Clone)]
pub(crate) struct PeerService {
    pub(crate) raft: Raft,
    pub(crate) state: StateStore,
    pub(crate) time: Arc<LeaderTime>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) proposer: Proposer,
    pub(crate) reporter: Arc<Reporter>,
    pub(crate) calendar: Arc<Calendar>,
    pub(crate) resumable: Arc<Resumable>,
    pub(crate) host: Arc<dyn Host>,
    /// How long a leader waits for the next answer of a stream.
    pub(crate) answer_within: Duration,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) heard: watch::Sender<HeardLeader>,
}

/// The leader's time in a message, and when the message arrived.
#[derive(Debug, Clone, Copy)]
struct Reading {
    /// The term in which the sender leads. None if it is not a message of a leader.
    term: Option<u64>,
    heard: Heard,
    arrived: Duration,
    /// The size of the frame.
    bytes: usize,
}

/// Serves one connection from the node `from`. It carries either single calls or one stream of
/// appends. `allowed` says whether that node may exchange Raft messages with this one.
pub(crate) async fn serve(
    mut frames: Frames<ReadHalf>,
    write: WriteHalf,
    service: &PeerService,
    from: u64,
    allowed: io::Result<()>,
) -> io::Result<()> {
    let segment_bytes = write.segment_bytes();
    let replies = Replies { write: write.into() };
    let mut receiving = None;
    let mut bytes = Vec::new();
    let mut carries_probes = false;
    loop {
        let frame = tokio::select! {
            biased;
            frame = next_frame(&mut frames, &replies) => frame?,
            // Closing the connection asks for a probe.
            () = async { service.host.probe_is_overdue().await }, if carries_probes => return Ok(()),
        };
        if let Some(request) = envelope::open(&frame) {
            let request = request?;
            carries_probes = matches!(request, Request::Probe(_));
            if let (Request::Relay(relayed), Ok(())) = (&request, service.check_sender(&allowed)) {
                let mut write = replies.write.into_inner();
                return tokio::select! {
                    answered = service.host.relay(relayed, &mut write) => answered,
                    // The caller has hung up.
                    _ = frames.next() => Ok(()),
                };
            }
            match service.handle_envelope(request, &allowed, segment_bytes, &mut receiving).await {
                Ok(response) => envelope::push(&mut bytes, &response)?,
                Err(reason) => push(&mut bytes, &PeerAnswer::Failed(reason))?,
            }
            replies.send(&mut bytes).await?;
            continue;
        }
        let (message, reading) = service.decode(frame)?;
        if let Some(term) = voted_in(&message).filter(|_| allowed.is_ok()) {
            service.identity.seen.insert(from, Reached { term, index: 0 })?;
        }
        if let Some(term) = reading.term.filter(|_| allowed.is_ok()) {
            service.identity.note_leader(term);
        }
        if let Err(reason) = service.check_allowed(&message, &allowed) {
            push(&mut bytes, &PeerAnswer::Failed(reason))?;
        } else if let PeerMessage::Stream(first) = message {
            let ended = serve_stream(frames, &replies, service, from, first, reading).await;
            service.leadership.suspicion.stream_ended.notify_one();
            return ended;
        } else {
            service.hear(from, reading);
            // The next chunk may be there already.
            let may_hang_up =
                !matches!(message, PeerMessage::SnapshotChunk(_) | PeerMessage::SnapshotEnd { .. });
            let answer = tokio::select! {
                biased;
                answer = service.handle(message, &mut receiving) => answer,
                // Notices that the sender has hung up.
                more = frames.next(), if may_hang_up => {
                    return Err(more.map_or_else(io::Error::other, |_| unexpected_frame()));
                }
            };
            let answer = answer.unwrap_or_else(PeerAnswer::Failed);
            service.answered(reading, &answer);
            push(&mut bytes, &answer)?;
        }
        replies.send(&mut bytes).await?;
    }
}

/// The latest term in which the sender is known to have voted. Zero if the message does not say
/// the term. None if the message does not show that the sender has voted.
fn voted_in(message: &PeerMessage) -> Option<u64> {
    match message {
        PeerMessage::PreVote(_)
        | PeerMessage::Reserved5(_)
        | PeerMessage::HaveYouSeen { .. }
        | PeerMessage::Tick
        | PeerMessage::Probe
        | PeerMessage::Report => None,
        PeerMessage::Vote(request) => Some(request.vote.term),
        PeerMessage::Append(_)
        | PeerMessage::Stream(_)
        | PeerMessage::Transfer(_)
        | PeerMessage::SnapshotChunk(_)
        | PeerMessage::SnapshotEnd { .. } => Some(message.leads_in().unwrap_or(0)),
    }
}

fn unexpected_frame() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a call came before the answer to the one before it")
}

fn push(bytes: &mut Vec<u8>, answer: &PeerAnswer) -> io::Result<()> {
    wire::push(bytes, answer).map_err(io::Error::other)
}

impl PeerService {
    fn decode(&self, frame: Bytes) -> io::Result<(PeerMessage, Reading)> {
        let bytes = frame.len();
        let frame: PeerFrame = wire::decode(&frame).map_err(io::Error::other)?;
        let arrived = self.time.monotonic();
        let term = frame.message.leads_in();
        let heard = Heard::of(frame.leader_now_ms, frame.message.has_stamps());
        Ok((frame.message, Reading { term, heard, arrived, bytes }))
    }

    /// Checks that this node may accept a message. The error says why not.
    fn check_allowed(&self, message: &PeerMessage, allowed: &io::Result<()>) -> Result<(), String> {
        if matches!(message, PeerMessage::HaveYouSeen { .. }) {
            return Ok(());
        }
        self.check_sender(allowed)?;
        if let PeerMessage::Vote(candidacy) | PeerMessage::PreVote(candidacy) = message {
            self.identity.check_candidate(candidacy.last_log_id.map(Into::into)).map_err(text)?;
        }
        Ok(())
    }

    fn check_sender(&self, allowed: &io::Result<()>) -> Result<(), String> {
        if !self.identity.is_active() {
            return Err("the node takes no part in Raft yet".to_owned());
        }
        allowed.as_ref().copied().map_err(text)
    }

    /// Notes a leader and its time, before Raft gets the message.
    fn hear(&self, from: u64, reading: Reading) {
        let Some(term) = reading.term else { return };
        if term >= self.identity.term() {
            self.time.observe(term, reading.heard, reading.arrived);
        }
        self.heard.send_if_modified(|heard| {
            let is_later = heard.term < term;
            if is_later {
                *heard = HeardLeader { term, id: from };
            }
            is_later
        });
    }

    /// Only an accepted message ends the leader's silence.
    fn answered(&self, reading: Reading, answer: &PeerAnswer) {
        let Some(term) = reading.term.filter(|term| answer.accepts(*term)) else { return };
        self.time.accepted(term, reading.arrived);
    }

    async fn handle_envelope(
        &self,
        request: Request,
        allowed: &io::Result<()>,
        segment_bytes: usize,
        receiving: &mut Option<Download>,
    ) -> Result<Response, String> {
        self.check_sender(allowed)?;
        match request {
            Request::Health(verdict) => Ok(Response::Health {
                report: self.host.report(verdict),
                details: self.host.details(),
                had_slow_reads: self.host.resigned_with_slow_reads(),
                passes: self.host.probed(),
            }),
            Request::Probe(_) => Ok(Response::Probe(envelope::padding(segment_bytes))),
            Request::Snapshot { transfer } => {
                let resumable = Arc::clone(&self.resumable);
                let resumed = self.state.blocking(move |state| {
                    resumable.resume(state, transfer).map(|download| (download.end(), download))
                });
                let (end, download) = resumed.await.map_err(text)?;
                *receiving = Some(download);
                Ok(Response::Snapshot(end))
            }
            Request::Calendar => Ok(Response::Calendar(self.calendar.lags())),
            // It was admitted since `serve` looked.
            Request::Relay(_) => Err("the node has only just started".to_owned()),
        }
    }

    async fn handle(
        &self,
        message: PeerMessage,
        receiving: &mut Option<Download>,
    ) -> Result<PeerAnswer, String> {
        Ok(match message {
            PeerMessage::Append(request) | PeerMessage::Stream(request) => {
                let request = guards::checked(request).map_err(text)?;
                PeerAnswer::Append(self.raft.append_entries(request).await.map_err(text)?.into())
            }
            PeerMessage::Vote(request) => {
                let own = self.raft.server_metrics().borrow_watched().vote;
                let request = guards::vote_request(request, own).map_err(text)?;
                // A transfer has no pre-vote.
                self.leadership.note_candidate(&request);
                PeerAnswer::Vote(self.raft.vote(request).await.map_err(text)?.into())
            }
            PeerMessage::PreVote(request) => {
                self.pre_vote(request.try_into().map_err(text)?).await?
            }
            PeerMessage::Transfer(request) => {
                self.transfer(request.try_into().map_err(text)?).await?
            }
            PeerMessage::SnapshotChunk(chunk) => {
                let download = receiving.clone().ok_or("no snapshot was begun")?;
                self.state.blocking(move |_| download.add(&chunk)).await.map_err(text)?;
                PeerAnswer::SnapshotGoOn
            }
            PeerMessage::SnapshotEnd { vote, meta } => {
                let received = receiving.take().ok_or("no snapshot was begun")?;
                let vote = vote.try_into().map_err(text)?;
                self.install(received, vote, (*meta).try_into().map_err(text)?).await?
            }
            PeerMessage::HaveYouSeen { node_id } => {
                PeerAnswer::Seen(self.identity.has_seen(node_id))
            }
            PeerMessage::Report => PeerAnswer::Reported(Box::new(self.reporter.report())),
            PeerMessage::Probe => PeerAnswer::Probed {
                first_attempts: self.host.first_attempts(self.identity.node_id),
                is_full: self.host.report(None).is_full(),
            },
            PeerMessage::Tick => {
                let ticked = self.proposer.tick(Instant::now() + self.answer_within).await;
                ticked.map_err(|_| "this node cannot commit an entry now")?;
                PeerAnswer::Ticked { index: self.state.applied().index }
            }
        })
    }

    async fn pre_vote(&self, request: VoteRequest<TypeConfig>) -> Result<PeerAnswer, String> {
        let mut response = self.raft.pre_vote(request.clone()).await.map_err(text)?;
        let granted = self.leadership.grant(&request, &response, self.time.last_message());
        if let Err(reason) = &granted {
            let candidate = request.vote.leader_id.voted_for;
            tracing::debug!(candidate, "this node refuses a pre-vote: {reason}");
        }
        response.vote_granted = granted.is_ok();
        Ok(PeerAnswer::Vote(response.into()))
    }

    async fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<PeerAnswer, String> {
        if *request.to_node_id() == self.identity.node_id {
            let term = request.from_leader().leader_id.term.saturating_add(1);
            self.leadership.reasons.will_stand(term, Standing::Transfer);
        }
        let transferred = self.raft.handle_transfer_leader(request).await;
        Ok(PeerAnswer::Transfer(messages::transferred(transferred.map_err(text)?)))
    }

    async fn install(
        &self,
        received: Download,
        vote: Vote,
        meta: SnapshotMeta,
    ) -> Result<PeerAnswer, String> {
        let covers = meta.clone();
        let finished =
            self.state.blocking(move |state| state.finish_received(received.finish()?, &covers));
        let snapshot = finished.await.map_err(text)?;
        let snapshot = SnapshotOf::<TypeConfig, _> { meta, snapshot };
        let installed = self.raft.install_full_snapshot(vote, snapshot).await;
        Ok(PeerAnswer::Snapshot(installed.map_err(text)?.vote.into()))
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// Gives appends to Raft as they arrive, and answers them in order.
async fn serve_stream(
    mut frames: Frames<ReadHalf>,
    replies: &Replies,
    service: &PeerService,
    from: u64,
    first: Append,
    reading: Reading,
) -> io::Result<()> {
    service.hear(from, reading);
    // Appends that Raft takes while its disk hangs stay in its queue when this connection is
    // gone.
    timeout(service.answer_within, service.raft.is_initialized())
        .await?
        .map_err(io::Error::other)?;
    // For each append without an answer, in order: its reading of the leader's time, and its permit
    // for the bytes.
    let unanswered = Arc::new(Mutex::new(VecDeque::new()));
    let (requests, queue) = mpsc::channel(READ_AHEAD);
    let reader = {
        let (service, unanswered) = (service.clone(), Arc::clone(&unanswered));
        let permits = Arc::new(Semaphore::new(UNANSWERED_BYTES));
        async move {
            let (mut request, mut reading) = (first, reading);
            loop {
                if reading.term.is_some_and(|term| service.host.is_dismissed(term)) {
                    return Err(io::Error::other("the leader has resigned"));
                }
                let append = guards::checked(request)?;
                let taken = async {
                    let bytes = u32::try_from(reading.bytes.min(UNANSWERED_BYTES));
                    let bytes = bytes.map_err(io::Error::other)?;
                    let permit = Arc::clone(&permits).acquire_many_owned(bytes).await;
                    let next = (reading, permit.map_err(io::Error::other)?);
                    unanswered.lock().push_back(next);
                    Ok::<_, io::Error>(requests.send(append).await.is_ok())
                };
                // If there was no answer for this long, the leader has given up this
                // connection.
                if !timeout(service.answer_within, taken).await?? {
                    return Ok(());
                }
                let (message, next) = service.decode(next_frame(&mut frames, replies).await?)?;
                let PeerMessage::Stream(append) = message else {
                    return Err(io::Error::other("a stream of appends carries nothing else"));
                };
                service.hear(from, next);
                (request, reading) = (append, next);
            }
        }
    };
    let queue = stream::unfold(queue, |mut queue| async move {
        queue.recv().await.map(|request| (request, queue))
    });
    let answers = async {
        let mut results = std::pin::pin!(service.raft.stream_append(queue));
        let mut bytes = Vec::new();
        loop {
            let next = match results.next().now_or_never() {
                Some(next) if bytes.len() < WRITE_BYTES => next,
                ready => {
                    replies.send(&mut bytes).await?;
                    match ready {
                        Some(next) => next,
                        None => results.next().await,
                    }
                }
            };
            let Some(result) = next else { break };
            let answer =
                PeerAnswer::Streamed(messages::streamed(result.map_err(io::Error::other)?));
            let answered = unanswered.lock().pop_front();
            if let Some((reading, _permit)) = answered {
                service.answered(reading, &answer);
            }
            push(&mut bytes, &answer)?;
        }
        replies.send(&mut bytes).await
    };
    tokio::pin!(reader);
    tokio::pin!(answers);
    tokio::select! {
        ended = &mut answers => ended,
        ended = &mut reader => match ended {
            // Raft accepts no more appends. Its last answer says why.
            Ok(()) => answers.await,
            Err(gone) => Err(gone),
        },
    }
}
