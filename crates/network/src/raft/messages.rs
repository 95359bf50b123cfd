//! The messages between nodes. They are sent in frames after the handshake.
//!
//! Votes, heartbeats, appends and snapshots use separate connections, so that a vote never waits
//! behind a megabyte of entries.
//!
//! THE WIRE FORMAT: every change needs a new protocol version. The module is public so that its
//! decoders can be fuzzed.

use serde::{Deserialize, Serialize};
use tenure_storage::Chunk;
use tenure_storage::encoded::{self, Entry, LogId, SnapshotMeta};

pub use crate::observe::tally::Counts;
pub use crate::raft::vitals::Report;

mod forms;

pub(crate) use forms::{stream_result, streamed, transfer_response, transferred};

/// Holds the place of a variant that is no longer sent, because bincode numbers variants by their
/// position. It has no value, so it can be neither sent nor decoded.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub enum Reserved {}

/// A message from the node that has opened the connection.
#[derive(Debug, Serialize, Deserialize)]
pub struct PeerFrame {
    /// The leader's time in milliseconds. None if the sender is not anchored in the term of the
    /// message.
    pub leader_now_ms: Option<u64>,
    /// The message itself.
    pub message: PeerMessage,
}

/// What one node asks of another.
#[derive(Debug, Serialize, Deserialize)]
pub enum PeerMessage {
    /// Answered with [`PeerAnswer::Append`].
    Append(Append),
    /// Many can be in flight. They are answered in order with [`PeerAnswer::Streamed`].
    Stream(Append),
    /// Asks for a vote. Answered with [`PeerAnswer::Vote`].
    Vote(Candidacy),
    /// Asks whether a request for a vote would be granted. Changes nothing.
    PreVote(Candidacy),
    /// Answered with [`PeerAnswer::Transfer`].
    Transfer(Transfer),
    /// Never sent.
    Reserved5(Reserved),
    /// A part of a file of the snapshot that an envelope has begun. Each chunk is answered.
    SnapshotChunk(Chunk),
    /// All files are sent: the receiver installs them. Answered with [`PeerAnswer::Snapshot`].
    SnapshotEnd {
        /// The leader's vote.
        vote: encoded::Vote,
        /// What the snapshot covers.
        meta: Box<SnapshotMeta>,
    },
    /// Asks whether the receiver has ever seen this node vote or acknowledge anything.
    HaveYouSeen {
        /// The node in question.
        node_id: u64,
    },
    /// Asks the leader for a stamped entry. Answered with [`PeerAnswer::Ticked`].
    Tick,
    /// Measures the round trip. Answered with [`PeerAnswer::Probed`].
    Probe,
    /// Asks for the receiver's counts. Answered with [`PeerAnswer::Reported`].
    Report,
}

/// Entries for a follower's log. Without entries it is a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub struct Append {
    /// The leader's vote.
    pub vote: encoded::Vote,
    /// The entry before the first one of these.
    pub prev_log_id: Option<LogId>,
    /// The entries, in order.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub leader_commit: Option<LogId>,
}

/// A candidate's request for a vote.
#[derive(Debug, Serialize, Deserialize)]
pub struct Candidacy {
    /// The candidate's vote, for itself.
    pub vote: encoded::Vote,
    /// The last entry of its log.
    pub last_log_id: Option<LogId>,
    /// Whether the current leader has asked for this election.
    pub leadership_transfer: bool,
}

/// A leader asks another node to take over.
#[derive(Debug, Serialize, Deserialize)]
pub struct Transfer {
    /// The leader's vote.
    pub from_leader: encoded::Vote,
    /// The node that is to lead.
    pub to_node_id: u64,
    /// The last entry that the log of that node must have.
    pub last_log_id: Option<LogId>,
}

/// The answer to a [`PeerMessage`].
#[derive(Debug, Serialize, Deserialize)]
pub enum PeerAnswer {
    /// To [`PeerMessage::Append`].
    Append(Appended),
    /// To [`PeerMessage::Stream`]: the last entry that is stored, or why none is.
    Streamed(Result<Option<LogId>, StreamRefusal>),
    /// To [`PeerMessage::Vote`] and [`PeerMessage::PreVote`].
    Vote(Voted),
    /// To [`PeerMessage::Transfer`].
    Transfer(Result<(), TransferRefusal>),
    /// The next part of the snapshot may come.
    SnapshotGoOn,
    /// The receiver's vote, after the snapshot was installed or refused.
    Snapshot(encoded::Vote),
    /// To [`PeerMessage::HaveYouSeen`].
    Seen(bool),
    /// The node could not handle the message. Its Raft has stopped, its disk has failed, or it does
    /// not accept Raft messages from the sender.
    Failed(String),
    /// To [`PeerMessage::Tick`]: the entry is committed.
    Ticked {
        /// An applied index of the leader. It is that of the entry, or a later one.
        index: u64,
    },
    /// To [`PeerMessage::Probe`].
    Probed {
        /// The records that clients of this node were granted in the last five minutes.
        first_attempts: u64,
        /// Whether the node would refuse acquires and completes as a leader, for lack of disk space.
        /// Only 0.10.0 reads it.
        is_full: bool,
    },
    /// To [`PeerMessage::Report`].
    Reported(Box<Report>),
}

/// What became of an append.
#[derive(Debug, Serialize, Deserialize)]
pub enum Appended {
    /// All entries are stored.
    Success,
    /// The entries up to this one are stored.
    PartialSuccess(Option<LogId>),
    /// The follower's log does not have the entry before these.
    Conflict,
    /// The follower has seen a later leader or candidate.
    HigherVote(encoded::Vote),
}

/// Why a stream of appends ends.
#[derive(Debug, Serialize, Deserialize)]
pub enum StreamRefusal {
    /// The follower's log does not have this entry.
    Conflict(LogId),
    /// The follower has seen a later leader or candidate.
    HigherVote(encoded::Vote),
}

/// The answer to a candidate.
#[derive(Debug, Serialize, Deserialize)]
pub struct Voted {
    /// The voter's vote now.
    pub vote: encoded::Vote,
    /// Whether the vote is for the candidate.
    pub vote_granted: bool,
    /// The last entry of the voter's log.
    pub last_log_id: Option<LogId>,
}

/// Why a node does not take leadership over.
#[derive(Debug, Serialize, Deserialize)]
pub enum TransferRefusal {
    /// The node has voted since.
    VoteChanged {
        /// The leader's vote.
        expected: encoded::Vote,
        /// The node's vote now.
        actual: encoded::Vote,
    },
    /// The node's log is behind.
    LogNotFlushed {
        /// The last entry that it must have.
        expected: Option<LogId>,
        /// The last entry that it has on disk.
        actual: Option<LogId>,
    },
}

impl PeerMessage {
    /// The term in which the sender leads. None if this is not a message from a leader to its
    /// followers.
    pub(crate) fn leads_in(&self) -> Option<u64> {
        match self {
            Self::Append(request) | Self::Stream(request) => Some(request.vote.term),
            Self::SnapshotEnd { vote, .. } => Some(vote.term),
            Self::Vote(_)
            | Self::PreVote(_)
            | Self::Transfer(_)
            | Self::Reserved5(_)
            | Self::SnapshotChunk(_)
            | Self::HaveYouSeen { .. }
            | Self::Tick
            | Self::Probe
            | Self::Report => None,
        }
    }

    /// Whether the message can add a stamp to the log or the state.
    pub(crate) fn has_stamps(&self) -> bool {
        if let Self::Append(append) | Self::Stream(append) = self {
            return append.entries.iter().any(Entry::has_stamp);
        }
        matches!(self, Self::SnapshotEnd { .. })
    }
}

impl PeerAnswer {
    /// Whether the message of the leader of `term` was accepted. It counts as accepted even if its
    /// entries conflict with the log.
    pub(crate) fn accepts(&self, term: u64) -> bool {
        match self {
            Self::Append(response) => !matches!(response, Appended::HigherVote(_)),
            Self::Streamed(result) => !matches!(result, Err(StreamRefusal::HigherVote(_))),
            Self::Snapshot(vote) => vote.term == term,
            Self::Vote(_)
            | Self::Transfer(_)
            | Self::SnapshotGoOn
            | Self::Seen(_)
            | Self::Failed(_)
            | Self::Ticked { .. }
            | Self::Probed { .. }
            | Self::Reported(_) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use tenure_api::handshake::PROTOCOLS;
    use tenure_state_machine::codec;
    use tenure_storage::Vote;

    use super::*;

    /// If a line changes, the protocol has changed. Raise `PROTOCOLS` in the api crate, and keep
    /// support for the previous version. Then run the test with `UPDATE_GOLDENFILES=1` to update
    /// the file.
    #[test]
    fn frames_keep_the_bytes_of_this_protocol_version() {
        let mut mint = goldenfile::Mint::new("tests/golden");
        let mut file = mint.new_goldenfile("frames.txt").unwrap();
        writeln!(file, "protocol {}", PROTOCOLS.max).unwrap();
        for message in messages() {
            let word = format!("{message:?}");
            let frame = PeerFrame { leader_now_ms: Some(1000), message };
            writeln!(file, "{word}\n    {}", hex(&codec::encode(&frame).unwrap())).unwrap();
        }
        for answer in answers() {
            let bytes = codec::encode(&answer).unwrap();
            writeln!(file, "{answer:?}\n    {}", hex(&bytes)).unwrap();
        }
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    fn messages() -> Vec<PeerMessage> {
        let vote = || Vote::new_committed(3, 1).into();
        let log_id = |index| Some(LogId { term: 2, index });
        let entry = tenure_storage::LogEntry {
            log_id: LogId { term: 3, index: 9 }.into(),
            payload: openraft::EntryPayload::Blank,
        };
        let append = || Append {
            vote: vote(),
            prev_log_id: log_id(8),
            entries: vec![(&entry).into()],
            leader_commit: log_id(7),
        };
        let candidacy =
            || Candidacy { vote: vote(), last_log_id: log_id(8), leadership_transfer: true };
        let meta = Box::new((&tenure_storage::SnapshotMeta::default()).into());
        let (file, bytes) = ("000010.sst".to_owned(), vec![1, 2, 3]);
        vec![
            PeerMessage::Append(append()),
            PeerMessage::Stream(append()),
            PeerMessage::Vote(candidacy()),
            PeerMessage::PreVote(candidacy()),
            PeerMessage::Transfer(Transfer {
                from_leader: vote(),
                to_node_id: 2,
                last_log_id: log_id(8),
            }),
            PeerMessage::SnapshotChunk(Chunk { file, offset: 4, bytes, checksum: 5 }),
            PeerMessage::SnapshotEnd { vote: vote(), meta },
            PeerMessage::HaveYouSeen { node_id: 3 },
            PeerMessage::Tick,
            PeerMessage::Probe,
            PeerMessage::Report,
        ]
    }

    fn report() -> Report {
        use tenure_api::history::{OutcomeClass, Vitals};
        let vitals = Vitals {
            applied_index: 1,
            waiters: 2,
            purge_backlog: 3,
            log_bytes: 4,
            snapshot_bytes: 5,
            disk_free_bytes: Some(6),
            tls_not_after_s: Some(7),
        };
        let answers = OutcomeClass::ALL.map(|class| ((class, 8), 9)).into();
        Report { vitals, counts: Counts { answers, slow: 10 } }
    }

    fn answers() -> Vec<PeerAnswer> {
        let vote = || Vote::new(3, 1).into();
        let log_id = LogId { term: 2, index: 8 };
        vec![
            PeerAnswer::Reported(Box::new(report())),
            PeerAnswer::Append(Appended::Success),
            PeerAnswer::Append(Appended::PartialSuccess(Some(log_id))),
            PeerAnswer::Append(Appended::Conflict),
            PeerAnswer::Append(Appended::HigherVote(vote())),
            PeerAnswer::Streamed(Ok(Some(log_id))),
            PeerAnswer::Streamed(Err(StreamRefusal::Conflict(log_id))),
            PeerAnswer::Streamed(Err(StreamRefusal::HigherVote(vote()))),
            PeerAnswer::Vote(Voted { vote: vote(), vote_granted: true, last_log_id: None }),
            PeerAnswer::Transfer(Ok(())),
            PeerAnswer::Transfer(Err(TransferRefusal::VoteChanged {
                expected: vote(),
                actual: vote(),
            })),
            PeerAnswer::Transfer(Err(TransferRefusal::LogNotFlushed {
                expected: Some(log_id),
                actual: None,
            })),
            PeerAnswer::SnapshotGoOn,
            PeerAnswer::Snapshot(vote()),
            PeerAnswer::Seen(true),
            PeerAnswer::Failed("no".to_owned()),
            PeerAnswer::Ticked { index: 9 },
            PeerAnswer::Probed { first_attempts: 7, is_full: true },
        ]
    }

    #[test]
    fn only_commands_and_snapshots_bring_stamps() {
        let blank = messages().into_iter().filter(PeerMessage::has_stamps).collect::<Vec<_>>();
        assert!(matches!(blank[..], [PeerMessage::SnapshotEnd { .. }]), "{blank:?}");
        let stamped = tenure_state_machine::Entry { stamp_ms: 5, commands: Vec::new() };
        let entry = tenure_storage::LogEntry {
            log_id: LogId { term: 3, index: 9 }.into(),
            payload: openraft::EntryPayload::Normal(stamped.into()),
        };
        let append = || Append {
            vote: Vote::new_committed(3, 1).into(),
            prev_log_id: None,
            entries: vec![(&entry).into()],
            leader_commit: None,
        };
        assert!(PeerMessage::Append(append()).has_stamps());
        assert!(PeerMessage::Stream(append()).has_stamps());
    }

    /// The end of a snapshot brings a reading of the leader's time, as an append does.
    #[test]
    fn the_end_of_a_snapshot_counts_as_a_message_of_the_leader() {
        let meta = Box::new((&tenure_storage::SnapshotMeta::default()).into());
        let end = PeerMessage::SnapshotEnd { vote: Vote::new_committed(3, 1).into(), meta };
        assert_eq!(end.leads_in(), Some(3));
        let answers = |vote: Vote| PeerAnswer::Snapshot(vote.into());
        assert!(answers(Vote::new_committed(3, 1)).accepts(3));
        assert!(!answers(Vote::new(4, 2)).accepts(3), "a vote of a later term refuses it");
    }
}
