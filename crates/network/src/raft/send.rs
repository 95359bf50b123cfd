//! Sends Raft messages to other nodes: the network that openraft uses.
//!
//! - A vote or an acknowledgement counts only after this node has recorded on disk that it
//!   has seen the voter.
//! - An answer is never matched with the wrong request. Appends are answered in order, so
//!   the answers to appends that openraft has given up are skipped. Any other connection is closed
//!   if an answer is missing.
//! - An append that only announces a commit is held back for a moment, and dropped if
//!   another one follows, which announces the commit too. So a serial client costs four frames for
//!   each command, not eight. While a request waits for a record, a follower may be watching for its
//!   result. Then only the commits of acquires, extends and releases are held back.
//! - The number of unanswered appends is bounded. The entries that wait meanwhile go into one
//!   append, so a slow member needs one sync for all of them.

use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, select_ok};
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, Stream, StreamExt};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, OptionalSend, alias::SnapshotOf};
use tenure_api::handshake::{self, MAGIC};
use tenure_state_machine::{Command, Reached};
use tenure_storage::{LogEntry, Member, Snapshot, TypeConfig, Vote};
use tenure_transport::{Dialler, wire};
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, sleep_until, timeout};

use crate::election::Leadership;
use crate::leader::waiters::Waiters;
use crate::raft::connection::{PeerConnection, decoded, unexpected};
use crate::raft::envelope;
use crate::raft::identity::Identity;
use crate::raft::messages::{self, PeerAnswer, PeerFrame, PeerMessage};
use crate::raft::net::{MemberNet, handshake_error, wrong_peer};
use crate::raft::snapshot::send::Upload;
use crate::raft::spares::{Age, Spares};
use crate::raft::streams::Streams;
use crate::time::cluster_time::LeaderTime;

type Failed = RPCError<TypeConfig>;
type Sent = AppendEntriesRequest<TypeConfig>;
type StreamedResult = Result<AppendResult<TypeConfig>, Failed>;

/// Most bytes of appends that are collected for one write.
const WRITE_BYTES: usize = 256 * 1024;
/// Longest delay of a commit. A serial client sends its next command within it.
const HOLD_COMMIT: Duration = Duration::from_millis(2);
/// Time for a peer to install a snapshot that has fully arrived.
const SNAPSHOT_INSTALL: Duration = Duration::from_secs(10 * 60);

/// What is needed to connect to any peer.
#[derive(Debug, Clone)]
pub(crate) struct PeerDialler {
    pub(crate) identity: Arc<Identity>,
    pub(crate) time: Arc<LeaderTime>,
    pub(crate) waiters: Arc<Waiters>,
    pub(crate) net: Arc<MemberNet>,
    /// Time to open a connection and exchange handshakes.
    pub(crate) timeout: Duration,
    /// Time for the next answer in a stream of appends, or for word that an append is still arriving.
    pub(crate) answer_within: Duration,
    /// Time for the answer to a heartbeat. It is short, so that a connection that hangs is replaced
    /// soon.
    pub(crate) heartbeat_within: Duration,
    /// Empty with the profile `lan`.
    pub(crate) spares: Arc<Spares<PeerConnection>>,
    pub(crate) streams: Arc<Streams>,
    pub(crate) leadership: Arc<Leadership>,
}

impl PeerDialler {
    /// Connects to the node `called`, whose address in the log is `address`, and exchanges handshakes.
    pub(crate) async fn dial(&self, called: u64, address: &str) -> io::Result<PeerConnection> {
        let others = self.identity.addresses.others(called, address);
        if others.is_empty() {
            return self.dial_at(called, address).await;
        }
        // The member may have moved, so all its addresses are dialled.
        let at_logged = async {
            let connection = self.dial_at(called, address).await?;
            self.identity.addresses.is_where_the_log_says(called);
            Ok(connection)
        };
        let at_others = others.iter().map(|other| self.dial_at(called, other).boxed());
        let dialled = select_ok([at_logged.boxed()].into_iter().chain(at_others)).await;
        dialled.map(|(connection, _)| connection)
    }

    async fn dial_at(&self, called: u64, address: &str) -> io::Result<PeerConnection> {
        self.net.dial(address, self.timeout, |net| self.shake_hands(net, called, address)).await
    }

    async fn shake_hands(
        &self,
        net: Arc<dyn Dialler>,
        called: u64,
        address: &str,
    ) -> io::Result<PeerConnection> {
        let mut connection = PeerConnection::new(net.dial(address).await?);
        connection.bytes = MAGIC.to_vec();
        handshake::push(&mut connection.bytes, &self.identity.hello(called));
        connection.flush().await?;
        let welcome = connection.frames.handshake().await.map_err(handshake_error)?;
        self.identity.check_welcome(called, welcome).map_err(wrong_peer)?;
        Ok(connection)
    }

    pub(crate) fn frame(&self, message: PeerMessage) -> PeerFrame {
        let leader_now_ms = message.leads_in().and_then(|term| self.time.reading(term));
        PeerFrame { leader_now_ms, message }
    }
}

fn unreachable(error: impl Error + 'static) -> Failed {
    RPCError::Unreachable(Unreachable::new(&error))
}

fn broken(error: impl Error + 'static) -> Failed {
    RPCError::Network(NetworkError::new(&error))
}

/// Creates the peers for openraft.
#[derive(Debug)]
pub(crate) struct Network(pub(crate) PeerDialler);

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Peer;

    async fn new_client(&mut self, target: u64, member: &Member) -> Peer {
        let (dialler, address) = (self.0.clone(), member.rpc.clone());
        Peer { dialler, target, address, connection: None, stream: None, takes_spare: true }
    }

    async fn new_heartbeat_client(&mut self, target: u64, member: &Member) -> Peer {
        let mut peer = self.new_client(target, member).await;
        peer.dialler.answer_within = self.0.heartbeat_within;
        // A new leader serves only after its first entry, which must not wait for a dial.
        peer.takes_spare = false;
        peer
    }
}

/// A peer, as used by one task of openraft.
#[derive(Debug)]
pub(crate) struct Peer {
    dialler: PeerDialler,
    target: u64,
    /// The address when openraft asked for this peer. It keeps the peer when a member moves.
    address: String,
    /// For single calls, one at a time.
    connection: Option<PeerConnection>,
    /// For streams of appends, one after the other.
    stream: Option<PeerConnection>,
    /// Whether a stream may use up the spare connection.
    takes_spare: bool,
}

impl Peer {
    fn dial(&self) -> BoxFuture<'static, io::Result<PeerConnection>> {
        let (dialler, target) = (self.dialler.clone(), self.target);
        // The address in the log counts.
        let address =
            dialler.identity.addresses.rpc(target).unwrap_or_else(|| self.address.clone());
        async move {
            if !dialler.identity.is_active() {
                return Err(io::Error::other("this node takes no part in Raft yet"));
            }
            dialler.dial(target, &address).await
        }
        .boxed()
    }

    /// The spare connection to this peer and its age, if it is still open.
    fn spare(&self) -> Option<(PeerConnection, Age)> {
        let (mut connection, age) = self.dialler.spares.take(self.target)?;
        connection.is_open().then_some((connection, age))
    }

    /// A call of an election. It borrows the spare connection, if there is one.
    async fn call_at_once(
        &mut self,
        limit: Duration,
        message: impl FnOnce() -> PeerMessage,
    ) -> Result<PeerAnswer, Failed> {
        let Some((spare, age)) = self.spare() else { return self.call(limit, message).await };
        self.connection = Some(spare);
        let answer = self.call(limit, message).await;
        if let Some(answered) = self.connection.take() {
            self.dialler.spares.put(self.target, answered, age);
        }
        answer
    }

    /// Opens a connection for streams if there is none.
    async fn connect_stream(&mut self) -> Result<(), Failed> {
        if self.stream.is_none() {
            // The voters of a new leader must hear it before they stand themselves.
            self.stream = Some(match self.takes_spare.then(|| self.spare()).flatten() {
                Some((connection, _)) => connection,
                None => self.dial().await.map_err(unreachable)?,
            });
        }
        Ok(())
    }

    /// Sends a message and waits for its answer. The connection is kept only if the answer has
    /// arrived.
    async fn call(
        &mut self,
        limit: Duration,
        message: impl FnOnce() -> PeerMessage,
    ) -> Result<PeerAnswer, Failed> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.dial().await.map_err(unreachable)?,
        };
        let frame = self.dialler.frame(message());
        let answer = timeout(limit, connection.call(&frame)).await;
        let answer = answer
            .map_err(|_| broken(io::Error::from(io::ErrorKind::TimedOut)))?
            .map_err(broken)?;
        self.connection = Some(connection);
        Ok(answer)
    }

    /// A voter counts only after this node has recorded that it has seen it.
    fn record_seen(&self, reached: Reached) -> Result<(), Failed> {
        record_seen(&self.dialler, self.target, reached)
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, Arc<Snapshot>>,
    ) -> Result<SnapshotResponse<TypeConfig>, Failed> {
        let PeerDialler { identity, streams, .. } = &self.dialler;
        let (state, target) = (&identity.state, self.target);
        let upload = Upload { state, streams, target, snapshot: &snapshot.snapshot };
        self.connection = Some(upload.run(|| self.dial()).await.map_err(unreachable)?);
        let meta = Box::new((&snapshot.meta).into());
        let end = PeerMessage::SnapshotEnd { vote: vote.into(), meta };
        let PeerAnswer::Snapshot(vote) = self.call(SNAPSHOT_INSTALL, || end).await? else {
            return Err(broken(unexpected()));
        };
        self.record_seen(Reached::default())?;
        Ok(SnapshotResponse::new(vote.try_into().map_err(broken)?))
    }
}

fn record_seen(dialler: &PeerDialler, target: u64, reached: Reached) -> Result<(), Failed> {
    dialler.identity.seen.insert(target, reached).map_err(broken)
}

impl RaftNetworkV2<TypeConfig> for Peer {
    type SnapshotData = Arc<Snapshot>;

    async fn append_entries(&mut self, request: Sent, option: RPCOption) -> StreamedResult {
        let mut results = self.stream_append(stream::iter([request]), option).await?;
        results.next().await.unwrap_or_else(|| Err(broken(unexpected())))
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        self.dialler.identity.check_candidate(request.last_log_id).map_err(broken)?;
        let (term, began) = (request.vote.leader_id.term, Instant::now());
        let limit = self.dialler.leadership.candidacy.vote_timeout(term);
        let PeerAnswer::Vote(response) =
            self.call_at_once(limit, || PeerMessage::Vote(request.into())).await?
        else {
            return Err(broken(unexpected()));
        };
        if !response.vote_granted && response.vote.term == term {
            self.dialler.leadership.candidacy.split(term, began.elapsed());
        }
        let term = if response.vote_granted { response.vote.term } else { 0 };
        self.record_seen(Reached { term, index: 0 })?;
        response.try_into().map_err(broken)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, Failed> {
        self.dialler.identity.check_candidate(request.last_log_id).map_err(broken)?;
        let (term, silence) = (request.vote.leader_id.term, self.dialler.time.silence());
        let sync = self.dialler.identity.log.sync_latency();
        // openraft has no hook to delay a candidacy, so it gets a network error for its pre-vote.
        self.dialler.leadership.candidacy.check_due(term, silence, sync).map_err(broken)?;
        let (own, began) = (request.clone(), Instant::now());
        self.dialler.leadership.rivals.lock().check(&own, began).map_err(broken)?;
        let PeerAnswer::Vote(response) =
            self.call_at_once(option.hard_ttl(), || PeerMessage::PreVote(request.into())).await?
        else {
            return Err(broken(unexpected()));
        };
        if response.vote_granted {
            self.dialler.leadership.rivals.lock().check(&own, began).map_err(broken)?;
        }
        response.try_into().map_err(broken)
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Failed> {
        let PeerAnswer::Transfer(response) =
            self.call_at_once(option.hard_ttl(), || PeerMessage::Transfer(request.into())).await?
        else {
            return Err(broken(unexpected()));
        };
        messages::transfer_response(response).map_err(broken)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: SnapshotOf<TypeConfig, Arc<Snapshot>>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = self.send_snapshot(vote, snapshot) => sent.map_err(|failed| match failed {
                RPCError::Unreachable(error) => StreamingError::Unreachable(error),
                RPCError::Network(error) => StreamingError::Network(error),
                RPCError::Timeout(error) => StreamingError::Timeout(error),
                error @ RPCError::RemoteError(_) => {
                    StreamingError::Network(NetworkError::new(&error))
                }
            }),
        }
    }

    /// Sends appends without waiting for their answers, which arrive in order. Heartbeats use this
    /// too, each in a stream of its own, so the connection is kept for the next stream. If a stream is
    /// dropped with unanswered appends, the next one skips their answers.
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, StreamedResult>, Failed>>
    where
        S: Stream<Item = Sent> + OptionalSend + Unpin + 'static,
    {
        async move {
            // openraft delays the first append after a failure. Dialling before it arrives would
            // repeat without a pause.
            let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
            if let Some(index) = needs_after(&first) {
                self.dialler.streams.check(self.target, index).map_err(unreachable)?;
            }
            self.connect_stream().await?;
            let given_up = self.stream.as_ref().map_or(0, |connection| connection.unanswered);
            let mut appends = Appends {
                dialler: &self.dialler,
                target: self.target,
                input: Some(input),
                held: None,
                watched: None,
                needs_after: None,
                given_up,
                connection: &mut self.stream,
            };
            appends.send(first)?;
            let answers = stream::unfold(Some(appends), |appends| async move {
                let mut appends = appends?;
                let next = appends.next().await;
                match next {
                    Ok(None) => None,
                    Ok(Some(Ok(matched))) => Some((Ok(Ok(matched)), Some(appends))),
                    // After a refusal both openraft and the peer end the stream.
                    Ok(Some(Err(refused))) => {
                        *appends.connection = None;
                        Some((Ok(Err(refused)), None))
                    }
                    Err(failed) => {
                        *appends.connection = None;
                        Some((Err(failed), None))
                    }
                }
            });
            Ok(answers.boxed())
        }
        .boxed()
    }
}

/// The index before the entries of an append. None for a heartbeat.
fn needs_after(request: &Sent) -> Option<u64> {
    request.entries.first().map(|entry| entry.log_id.index.saturating_sub(1))
}

/// Whether a follower's waiter may need this entry: for a result, or for the leader's time.
fn may_be_watched(entry: &LogEntry) -> bool {
    let EntryPayload::Normal(entry) = &entry.payload else { return true };
    let is_lease =
        |it: &Command| matches!(it, Command::Acquire(_) | Command::Extend(_) | Command::Release(_));
    entry.commands.is_empty() || !entry.commands.iter().all(is_lease)
}

/// A stream of appends. It sends requests while it waits for answers. It may be dropped at any
/// moment, because the connection keeps what is in flight.
struct Appends<'s, S> {
    dialler: &'s PeerDialler,
    target: u64,
    input: Option<S>,
    /// An append without entries, and when it is sent at the latest.
    held: Option<(Sent, Instant)>,
    /// The index of the last entry that [`may_be_watched`], until its commit is sent.
    watched: Option<u64>,
    /// The stream keeps the log after this index from being purged. None until it has sent entries.
    needs_after: Option<u64>,
    /// Answers that arrive first. They belong to earlier streams, which were given up.
    given_up: usize,
    /// None after it has failed.
    connection: &'s mut Option<PeerConnection>,
}

impl<S: Stream<Item = Sent> + Unpin> Appends<'_, S> {
    /// The next answer. None when the input has ended and every append is answered.
    async fn next(&mut self) -> Result<Option<AppendResult<TypeConfig>>, Failed> {
        loop {
            let Some(connection) = self.connection else {
                return Err(broken(io::Error::from(io::ErrorKind::NotConnected)));
            };
            let PeerConnection { frames, write, bytes, written, unanswered, answer_due } =
                connection;
            if *unanswered == 0 && self.input.is_none() {
                return Ok(None);
            }
            if let Some(index) = self.needs_after {
                self.dialler.streams.check(self.target, index).map_err(unreachable)?;
            }
            let room = bytes.len() < WRITE_BYTES
                && self.dialler.streams.has_room(self.target, *unanswered);
            let held_until = self.held.as_ref().map(|(_, until)| *until);
            let next = async {
                match &mut self.input {
                    Some(input) if room => input.next().await,
                    _ => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                frame = frames.next(), if *unanswered > 0 => {
                    *answer_due = Instant::now() + self.dialler.answer_within;
                    if frame.as_deref().is_ok_and(envelope::is_progress) {
                        continue;
                    }
                    *unanswered -= 1;
                    if frame.is_ok() {
                        self.dialler.leadership.quiet.responded(self.target);
                    }
                    if self.given_up > 0 {
                        self.given_up -= 1;
                        frame.map_err(|error| broken(io::Error::other(error)))?;
                        continue;
                    }
                    let answer = self.answered(frame)?;
                    if let (Some(index), Ok(Some(matched))) = (&mut self.needs_after, &answer) {
                        *index = matched.index;
                    }
                    return Ok(Some(answer));
                }
                request = next => self.take(request)?,
                () = sleep_until(held_until.unwrap_or(*answer_due)), if held_until.is_some() => {
                    self.send_held()?;
                }
                more = write.write(bytes.split_at(*written).1), if !bytes.is_empty() => {
                    *written += more.map_err(broken)?;
                    // A large append takes many writes. Moving its rest after each would be quadratic.
                    if bytes.len() - *written < WRITE_BYTES {
                        bytes.drain(..std::mem::take(written));
                    }
                }
                // The timeout runs only while an append is in flight.
                () = sleep_until(*answer_due), if *unanswered > 0 => {
                    return Err(broken(io::Error::from(io::ErrorKind::TimedOut)));
                }
            }
        }
    }

    /// Takes the next append of the input. None is its end.
    fn take(&mut self, request: Option<Sent>) -> Result<(), Failed> {
        let Some(request) = request else {
            self.input = None;
            return self.send_held();
        };
        let replaced = self.held.take();
        let is_awaited = self.watched.is_some() && self.dialler.waiters.count() > 0;
        if !request.entries.is_empty() || is_awaited {
            return self.send(request);
        }
        let until = replaced.map_or_else(|| Instant::now() + HOLD_COMMIT, |(_, until)| until);
        self.held = Some((request, until));
        Ok(())
    }

    fn send_held(&mut self) -> Result<(), Failed> {
        self.held.take().map_or(Ok(()), |(request, _)| self.send(request))
    }

    fn send(&mut self, request: Sent) -> Result<(), Failed> {
        let Some(connection) = self.connection else {
            return Err(broken(io::Error::from(io::ErrorKind::NotConnected)));
        };
        self.dialler.leadership.quiet.check(self.target).map_err(unreachable)?;
        self.needs_after = self.needs_after.or(needs_after(&request));
        self.watched.take_if(|index| request.leader_commit.is_some_and(|id| id.index >= *index));
        if let Some(entry) = request.entries.iter().rfind(|entry| may_be_watched(entry)) {
            self.watched = Some(entry.log_id.index);
        }
        let frame = self.dialler.frame(PeerMessage::Stream(request.into()));
        connection.push(&frame).map_err(broken)?;
        if connection.unanswered == 0 {
            connection.answer_due = Instant::now() + self.dialler.answer_within;
        }
        connection.unanswered += 1;
        Ok(())
    }

    fn answered(
        &self,
        frame: Result<bytes::Bytes, wire::Broken>,
    ) -> Result<AppendResult<TypeConfig>, Failed> {
        let frame = frame.map_err(|error| broken(io::Error::other(error)))?;
        let answer = decoded(&frame).map_err(broken)?;
        let PeerAnswer::Streamed(streamed) = answer else { return Err(broken(unexpected())) };
        let matched = streamed.as_ref().ok().copied().flatten();
        let reached = matched.map(|id| Reached { term: id.term, index: id.index });
        record_seen(self.dialler, self.target, reached.unwrap_or_default())?;
        messages::stream_result(streamed).map_err(broken)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use openraft::entry::RaftEntry;
    use openraft::vote::leader_id_std::CommittedLeaderId;
    use tenure_scheduler::Watcher;
    use tenure_state_machine::{Complete, Entry, Name, Release, Token};
    use tenure_storage::{Disk, LogId, SimulatedDisk};
    use tenure_transport::wire::Frames;
    use tenure_transport::{Socket, Tcp};
    use tokio::io::DuplexStream;
    use tokio::time::sleep;

    use super::*;
    use crate::clock::ManualClock;
    use crate::config::Config;
    use crate::leader::schedule::Schedule;
    use crate::raft::addresses::Addresses;
    use crate::raft::sites::Site;
    use crate::security::Security;

    /// A peer with an open stream, and the other end of it. It cannot be dialled again.
    fn peer() -> (Peer, DuplexStream) {
        let disk = Disk::simulated(&SimulatedDisk::default());
        let storage = tenure_storage::open(&disk, Path::new("node"), 1, Some("test")).unwrap();
        let time = Arc::new(LeaderTime::new(Arc::new(ManualClock::default())));
        let dialler = PeerDialler {
            identity: Arc::new(Identity::new(
                &storage,
                (disk, "node".into()),
                Member::default(),
                Addresses::default(),
                Site::default(),
                "test",
            )),
            waiters: Waiters::new(1, Schedule::new(Duration::ZERO), Arc::clone(&time)),
            time,
            net: Arc::new(MemberNet::new(Arc::new(Tcp), Security::Open)),
            timeout: Duration::from_secs(1),
            answer_within: Duration::from_secs(5),
            heartbeat_within: Duration::from_secs(5),
            spares: Arc::default(),
            streams: Arc::default(),
            leadership: Arc::new(Leadership::new(&Config::default(), 0)),
        };
        let (here, there) = tokio::io::duplex(1024);
        let (read, write) = tokio::io::split(here);
        let stream = Some(PeerConnection::new(Socket::new(read, write)));
        let address = "nowhere".to_owned();
        (Peer { dialler, target: 2, address, connection: None, stream, takes_spare: true }, there)
    }

    fn log_id(index: u64) -> LogId {
        LogId::new(CommittedLeaderId::new(1), index)
    }

    /// Answers each append after its delay in milliseconds, with its position on the connection.
    /// Never ends.
    async fn answer(there: DuplexStream, after: [u64; 2]) {
        let (read, mut write) = tokio::io::split(there);
        let mut frames = Frames::new(read);
        for (index, ms) in (0..).zip(after) {
            frames.next().await.unwrap();
            sleep(Duration::from_millis(ms)).await;
            let mut answer = Vec::new();
            wire::push(&mut answer, &PeerAnswer::Streamed(Ok(Some(log_id(index).into())))).unwrap();
            write.write_all(&answer).await.unwrap();
        }
        std::future::pending().await
    }

    async fn append(after: Duration) -> Sent {
        sleep(after).await;
        let vote = Vote::new_committed(1, 1);
        Sent { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
    }

    fn option() -> RPCOption {
        RPCOption::new(Duration::from_millis(100))
    }

    #[tokio::test(start_paused = true)]
    async fn the_answer_timeout_does_not_run_while_nothing_is_in_flight() {
        let (mut peer, there) = peer();
        tokio::spawn(answer(there, [0, 4000]));
        let input = stream::iter([0, 60]).then(|seconds| append(Duration::from_secs(seconds)));
        let answers = peer.stream_append(input.boxed(), option()).await.unwrap();
        let answers: Vec<_> = answers.map(|answer| answer.unwrap().unwrap()).collect().await;
        assert_eq!(answers, [Some(log_id(0)), Some(log_id(1))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_heartbeat_that_timed_out_does_not_close_the_connection() {
        let (mut peer, there) = peer();
        tokio::spawn(answer(there, [150, 0]));
        let beat = async |peer: &mut Peer| {
            let input = stream::once(append(Duration::ZERO)).boxed();
            peer.stream_append(input, option()).await.unwrap().next().await.unwrap()
        };
        let first = timeout(Duration::from_millis(100), beat(&mut peer)).await;
        assert!(first.is_err(), "{first:?}");
        let second = beat(&mut peer).await;
        assert!(matches!(&second, Ok(Ok(Some(id))) if *id == log_id(1)), "{second:?}");
    }

    /// Streams an append after each pause in milliseconds, with an entry or without. Its commit is
    /// its number. Returns the numbers that reach the peer, and when they do.
    async fn arrivals(peer: Peer, there: DuplexStream, input: &[(u64, bool)]) -> Vec<(u64, u128)> {
        let input = (0..).zip(input).map(|(number, &(ms, has_entry))| {
            (ms, has_entry.then(|| RaftEntry::new_blank(log_id(number))), number)
        });
        commits(peer, there, input.collect()).await
    }

    /// Streams appends with any pause, entry and commit.
    async fn commits(
        mut peer: Peer,
        there: DuplexStream,
        input: Vec<(u64, Option<LogEntry>, u64)>,
    ) -> Vec<(u64, u128)> {
        let input = stream::iter(input).then(async |(ms, entry, commit)| {
            let empty = append(Duration::from_millis(ms)).await;
            Sent { entries: Vec::from_iter(entry), leader_commit: Some(log_id(commit)), ..empty }
        });
        let input = input.chain(stream::pending()).boxed();
        let (began, mut arrived) = (Instant::now(), Vec::new());
        let send = async { peer.stream_append(input, option()).await.unwrap().next().await };
        let receive = async {
            let mut frames = Frames::new(there);
            while let Ok(frame) = timeout(Duration::from_secs(1), frames.next()).await {
                let frame: PeerFrame = wire::decode(&frame.unwrap()).unwrap();
                let PeerMessage::Stream(append) = frame.message else { panic!("{frame:?}") };
                arrived.push((append.leader_commit.unwrap().index, began.elapsed().as_millis()));
            }
        };
        tokio::select! {
            ended = send => panic!("{ended:?}"),
            () = receive => arrived,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_goes_with_the_next_entry_or_alone_after_a_moment() {
        let (peer, there) = peer();
        let input = [(0, false), (10, false), (1, true), (9, false), (1, false)];
        assert_eq!(arrivals(peer, there, &input).await, [(0, 0), (2, 11), (4, 22)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_is_not_held_back_while_a_request_waits() {
        let (peer, there) = peer();
        let _waiter = peer
            .dialler
            .waiters
            .watch(&Name::new("s", "k").unwrap(), Watcher::OfState, None)
            .unwrap();
        assert_eq!(arrivals(peer, there, &[(0, true), (10, false)]).await, [(0, 0), (1, 10)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_commit_of_a_release_is_held_back_unless_a_result_precedes_it() {
        let (peer, there) = peer();
        let (name, token) = (Name::new("s", "k").unwrap(), Token::new(1).unwrap());
        let _waiter = peer.dialler.waiters.watch(&name, Watcher::OfState, None).unwrap();
        let release = Command::Release(Release { name: name.clone(), token, not_after_ms: None });
        let complete = Complete { name, token, ttl_ms: None, payload: None, not_after_ms: None };
        let entry = |index, commands| {
            let payload = EntryPayload::Normal(Arc::new(Entry { stamp_ms: 0, commands }));
            Some(LogEntry { log_id: log_id(index), payload })
        };
        let input = vec![
            (0, entry(1, vec![release.clone(), Command::Complete(complete)]), 0),
            (10, entry(2, vec![release]), 0),
            (10, None, 1),
            (10, None, 2),
        ];
        assert_eq!(commits(peer, there, input).await, [(0, 0), (0, 10), (1, 20), (2, 32)]);
    }
}
