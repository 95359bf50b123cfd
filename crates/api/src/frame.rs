//! The frames of the native protocol. Rust clients use it, and nodes that forward requests of their
//! clients. It has many requests in flight on a long-lived connection.
//!
//! A connection starts with a [handshake](crate::handshake). After that, everything is a frame: the
//! length (u32, little-endian, at most [`FRAME_BYTES`]), and then one value, encoded by
//! `tenure_state_machine::codec`. The client sends [`ClientFrame`]s, the node sends
//! [`ServerFrame`]s. They can come in any order, and `id` connects an answer with its request.
//!
//! THE WIRE FORMAT: a new variant or field is a new version in
//! [`PROTOCOLS`](crate::handshake::PROTOCOLS).

use serde::{Deserialize, Serialize};
use tenure_state_machine::access::{Grants, Principal};
use tenure_state_machine::limits::KEY_CHARS;
use tenure_state_machine::placement::Preference;
use tenure_state_machine::{Answer, At, Command, Invalid, Name, Record, Via, check_scope, codec};

use crate::body;
use crate::cluster::ClusterStatus;
use crate::credentials::ListedCredential;
use crate::erase::{EraseRequest, Erased};
use crate::quotas::ListedQuota;
use crate::refusal::{NodeAddress, Refusal};
use crate::trace::TraceParent;
use crate::view::{Listed, View};

/// Largest frame, in bytes. A batch or an answer with 8 MiB of payload fits.
pub const FRAME_BYTES: usize = 12 * 1024 * 1024;
/// Largest frame of a request, in bytes. A batch with all its payloads fits.
pub const REQUEST_BYTES: usize = 2 * 1024 * 1024;
/// Most requests in flight on one connection. Requests far above this limit are refused as
/// overload.
pub const IN_FLIGHT: usize = 4096;

/// A frame from a client to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClientFrame {
    /// A request.
    Request(Request),
    /// The client no longer needs the answer to request `id`. An acquire that is not in the log yet is
    /// dropped.
    Cancel {
        /// The request's id.
        id: u64,
    },
    /// A request that a node forwards for a client of a secured cluster. Only nodes may send it.
    Forwarded {
        /// The request. It comes first, so that it is known by its [`Beginning`].
        request: Request,
        /// The client's credential.
        client: Option<Principal>,
    },
    /// The request in the next frame is part of a trace.
    Trace {
        /// The request's id.
        id: u64,
        /// The caller's span.
        parent: TraceParent,
    },
}

/// A request, and how to handle it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// Chosen by the client. It is unique among the requests in flight on the connection.
    pub id: u64,
    /// How long the client waits for the answer, in milliseconds from the moment of sending. The
    /// node answers within this time, and within its own limits.
    pub budget_ms: u64,
    /// Whether a node has forwarded the request. The receiver must not forward it again.
    pub forwarded: bool,
    /// What is requested.
    pub ask: Ask,
}

/// The first fields of a request's frame. They are enough to refuse a frame without reading all of
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub struct Beginning {
    frame: u32,
    /// The request's id.
    pub id: u64,
    _budget_ms: u64,
    _forwarded: bool,
    ask: u32,
    /// The number of commands, if the request is a batch.
    length: u64,
}

impl Beginning {
    const REQUEST: u32 = 0;
    const FORWARDED: u32 = 2;
    const BATCH: u32 = 1;

    /// Reads the first fields of a frame. None if it is not a request.
    #[must_use]
    pub fn of(frame: &[u8]) -> Option<Self> {
        let beginning: Self = codec::decode_beginning(frame).ok()?;
        [Self::REQUEST, Self::FORWARDED].contains(&beginning.frame).then_some(beginning)
    }

    /// Refuses a batch with too many commands.
    ///
    /// # Errors
    /// As [`Ask::check`].
    pub fn check(&self) -> Result<(), Refusal> {
        if self.ask != Self::BATCH {
            return Ok(());
        }
        body::check_batch(usize::try_from(self.length).unwrap_or(usize::MAX), std::iter::empty())
    }
}

/// The content of a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Ask {
    /// One command. `wait_ms` is how long an acquire may wait for the record. It is 0 for other
    /// commands.
    Command {
        /// The command.
        command: Command,
        /// At most `WAIT_MAX_MS`.
        wait_ms: u64,
    },
    /// Independent commands. Those on one record take effect in their order. A purge, an erase or a
    /// change of a credential is not allowed.
    Batch(Vec<Command>),
    /// Reads a record.
    Get {
        /// The name of the record.
        name: Name,
        /// How fresh the answer must be.
        consistency: Consistency,
    },
    /// Waits until a record is COMPLETE, absent, or its lease has expired.
    Wait {
        /// The name of the record.
        name: Name,
        /// How long, in milliseconds, at most `WAIT_MAX_MS`.
        timeout_ms: u64,
    },
    /// Lists records of a scope. The list may be out of date.
    List(List),
    /// Changes the membership, the leader or the version of the cluster.
    Change(Change),
    /// Lists all credentials, without their secrets. Needs cluster version 3.
    Credentials,
    /// Asks the leader what the caller may do, for an answer that the asked node gives by itself.
    Grants,
    /// Lists records of all scopes. The list may be out of date.
    Records(Records),
    /// Deletes records for an operator, as many as fit into the time.
    Erase(EraseRequest),
    /// Lists all quotas.
    Quotas,
}

/// A change of the cluster itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// Adds a node as a learner. Its id must never have been a member's. With [`NEXT_ID`] the leader
    /// draws the next free id: the node is then the newest member of the answer at these addresses.
    ///
    /// If the id is a member's and the addresses are new, the member has moved. It must answer there.
    ///
    /// [`NEXT_ID`]: crate::NEXT_ID
    Add(NodeAddress),
    /// Adds a node whose disk is empty. The node itself sends it. It is refused if the id was ever
    /// used. With [`NEXT_ID`] it adds nothing: the answer has the id that an operator has set aside
    /// for a node at these addresses, as above.
    ///
    /// [`NEXT_ID`]: crate::NEXT_ID
    Join(NodeAddress),
    /// Makes a learner a voter as soon as it has caught up.
    Promote {
        /// The member's id.
        id: u64,
        /// Promotes it at once, even if it is far behind.
        now: bool,
    },
    /// Removes a member. Its id can never be used again.
    Remove {
        /// The member's id.
        id: u64,
    },
    /// Transfers leadership to a voter.
    Transfer {
        /// The member's id.
        to: u64,
    },
    /// Raises the cluster's version to the newest one that the builds of all members know.
    Finalize,
    /// Says where the leader should be. Each named region must have a voter.
    Prefer(Preference),
}

/// How fresh the result of a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Consistency {
    /// The read sees every write that was acknowledged before the request (Raft thesis, section
    /// 6.4).
    #[default]
    Linearizable,
    /// The read sees what the node has applied. The answer's `at` tells how far that is.
    Stale,
}

impl Ask {
    /// The record that the request concerns, if it is one.
    #[must_use]
    pub fn name(&self) -> Option<&Name> {
        match self {
            Self::Command { command, .. } => command.name(),
            Self::Get { name, .. } | Self::Wait { name, .. } => Some(name),
            _ => None,
        }
    }

    /// Checks a request from a frame as strictly as a body. Its types have already checked most
    /// fields.
    ///
    /// # Errors
    /// [`Refusal::InvalidArgument`], [`Refusal::PayloadTooLarge`].
    pub fn check(&self) -> Result<(), Refusal> {
        match self {
            Self::Command { command, wait_ms } => {
                command.check()?;
                let waits = matches!(command, Command::Acquire(_)) || *wait_ms == 0;
                if !waits {
                    return Err(Invalid::argument("wait_ms", "must be 0: no acquire").into());
                }
                body::wait_within("wait_ms", *wait_ms)?;
            }
            Self::Batch(commands) => {
                body::check_batch(commands.len(), commands.iter())?;
                for command in commands {
                    command.check()?;
                }
            }
            Self::Get { .. } | Self::Credentials | Self::Grants | Self::Quotas => {}
            Self::Wait { timeout_ms, .. } => {
                body::wait_within("timeout_ms", *timeout_ms)?;
            }
            Self::List(list) => list.check()?,
            Self::Records(records) => check_page_size(records.page_size)?,
            Self::Change(Change::Add(node) | Change::Join(node)) => body::check_member(node)?,
            Self::Change(Change::Prefer(prefer)) => prefer.check()?,
            Self::Change(_) => {}
            Self::Erase(erase) => erase.check()?,
        }
        Ok(())
    }
}

/// Which records to list, one page at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct List {
    /// The scope.
    pub scope: String,
    /// Only keys with this prefix.
    pub prefix: String,
    /// Only records in this state.
    pub state: Option<Phase>,
    /// Most records in the page, 1 to [`PAGE_MAX`].
    pub page_size: u32,
    /// Only keys after this one. It is `next` of the previous page.
    pub after: Option<String>,
}

impl List {
    /// Checks scope, prefix and page size.
    ///
    /// # Errors
    /// [`Invalid::Argument`] on the field.
    pub fn check(&self) -> Result<(), Invalid> {
        check_scope(&self.scope)?;
        if self.prefix.chars().count() > KEY_CHARS {
            let reason = format!("must have at most {KEY_CHARS} characters");
            return Err(Invalid::argument("prefix", reason));
        }
        check_page_size(self.page_size)
    }
}

/// Which records of all scopes to list, one page at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Records {
    /// Only records in this state.
    pub state: Option<Phase>,
    /// Only records that were acquired at least this long ago, in milliseconds of cluster time.
    pub older_than_ms: u64,
    /// Most records in the page, 1 to [`PAGE_MAX`].
    pub page_size: u32,
    /// Only records after this one. It is `next` of the previous page.
    pub after: Option<Name>,
}

pub(crate) fn check_page_size(page_size: u32) -> Result<(), Invalid> {
    if (1..=PAGE_MAX).contains(&page_size) {
        return Ok(());
    }
    let reason = format!("must be 1 to {PAGE_MAX}, not {page_size}");
    Err(Invalid::argument("page_size", reason))
}

/// The default page size.
pub const PAGE_DEFAULT: u32 = 100;
/// The largest page size.
pub const PAGE_MAX: u32 = 1000;

/// The state of a visible record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// IN_PROGRESS.
    InProgress,
    /// COMPLETE.
    Complete,
}

impl Phase {
    /// The state of a record.
    #[must_use]
    pub fn of(record: &Record) -> Self {
        match record.state {
            tenure_state_machine::State::InProgress { .. } => Self::InProgress,
            tenure_state_machine::State::Complete { .. } => Self::Complete,
        }
    }
}

/// A frame from a node to a client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerFrame {
    /// The request's id.
    pub id: u64,
    /// The leader, if it is another node and known. The client should connect to it.
    pub leader: Option<NodeAddress>,
    /// The answer. A refusal tells whether the command can still commit.
    pub reply: Result<Reply, Refusal>,
}

/// A frame from the leader to a [forwarding node](crate::handshake::Forwarder), before the answer to a
/// request: that node's acknowledgement would commit the request's entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// Stands where a [`ServerFrame`] has its id.
    mark: u64,
    /// The request's id.
    pub id: u64,
    /// Where the request is in the log.
    pub position: Position,
}

impl Offer {
    /// A forwarding node gives no request this id.
    const MARK: u64 = 0;

    /// The offer for the request `id`.
    #[must_use]
    pub fn new(id: u64, position: Position) -> Self {
        Self { mark: Self::MARK, id, position }
    }

    /// Reads a frame from a node. None if it is no offer.
    #[must_use]
    pub fn of(frame: &[u8]) -> Option<Self> {
        let mark: u64 = codec::decode_beginning(frame).ok()?;
        (mark == Self::MARK).then(|| codec::decode(frame).ok())?
    }
}

/// Where the commands of a request are in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The term of their entry.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
    /// The slot of the first command. The others follow it.
    pub slot: u32,
}

/// The answer to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// For [`Ask::Command`].
    Answer(Decided),
    /// For [`Ask::Batch`], in the order of the commands. A result whose payload did not fit into
    /// the answer is replaced by a refusal.
    Batch(Vec<Result<Decided, Refusal>>),
    /// For [`Ask::Get`].
    Record {
        /// The record. None if it is absent.
        view: Option<View>,
        /// At which log index and cluster time it was read.
        at: At,
    },
    /// For [`Ask::Wait`].
    Waited {
        /// How the wait ended.
        waited: Waited,
        /// At which log index and cluster time it ended.
        at: At,
    },
    /// For [`Ask::List`].
    List {
        /// The records, sorted by key.
        records: Vec<Listed>,
        /// Where the next page starts. None if this is the last page.
        next: Option<String>,
        /// At which log index and cluster time the records were read.
        at: At,
    },
    /// For [`Ask::Change`]: the cluster after the change.
    Changed(Box<ClusterStatus>),
    /// For [`Ask::Credentials`].
    Credentials {
        /// The credentials, sorted by id.
        credentials: Vec<ListedCredential>,
        /// At which log index and cluster time they were read.
        at: At,
    },
    /// For [`Ask::Grants`]. None means everything.
    Grants(Option<Grants>),
    /// For [`Ask::Records`].
    Records {
        /// The records without their payloads, sorted by scope length, scope and key.
        records: Vec<(Name, View)>,
        /// Where the next page starts. None if this is the last page.
        next: Option<Name>,
        /// At which log index and cluster time the records were read.
        at: At,
    },
    /// For [`Ask::Erase`].
    Erased(Erased),
    /// For [`Ask::Quotas`].
    Quotas {
        /// The quotas, sorted by scope. Prefixes come last.
        quotas: Vec<ListedQuota>,
        /// At which log index and cluster time they were read.
        at: At,
    },
    /// Any of the answers above, from a node that does not lead and knew it by itself. It
    /// is only in frames: see [`ServerFrame::opened`].
    Local(Known),
}

/// What a node that does not lead can know: the result of a COMPLETE record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Known {
    /// For [`Ask::Command`].
    Answer(Decided),
    /// For [`Ask::Get`].
    Record {
        /// The record.
        view: View,
        /// At which log index and cluster time it was read.
        at: At,
    },
    /// For [`Ask::Wait`].
    Waited {
        /// The result of the record.
        replay: tenure_state_machine::Replay,
        /// At which log index and cluster time it was read.
        at: At,
    },
    /// For [`Ask::Batch`]: each result, and whether the node knew it by itself.
    Batch(Vec<(Result<Decided, Refusal>, bool)>),
}

impl From<Known> for Reply {
    fn from(known: Known) -> Self {
        let reply = match known {
            Known::Answer(decided) => Self::Answer(decided),
            Known::Record { view, at } => Self::Record { view: Some(view), at },
            Known::Waited { replay, at } => Self::Waited { waited: Waited::Complete(replay), at },
            Known::Batch(results) => {
                let marked = results.into_iter().map(|(mut result, is_local)| {
                    if let (Ok(decided), true) = (&mut result, is_local) {
                        decided.at.via = Some(Via::Local);
                    }
                    result
                });
                return Self::Batch(marked.collect());
            }
        };
        reply.via(Via::Local)
    }
}

impl Reply {
    /// For a frame: marks the answers in a batch that this node knew by itself.
    #[must_use]
    pub fn with_local_marks(self) -> Self {
        let is_local = |result: &Result<Decided, Refusal>| {
            result.as_ref().is_ok_and(|decided| decided.at.via == Some(Via::Local))
        };
        match self {
            Self::Batch(results) if results.iter().any(is_local) => {
                let marks: Vec<bool> = results.iter().map(is_local).collect();
                Self::Local(Known::Batch(results.into_iter().zip(marks).collect()))
            }
            reply => reply,
        }
    }

    /// For a frame: marks an answer that this node knew by itself.
    #[must_use]
    pub fn known_locally(self) -> Self {
        match self {
            Self::Answer(decided) => Self::Local(Known::Answer(decided)),
            Self::Record { view: Some(view), at } => Self::Local(Known::Record { view, at }),
            Self::Waited { waited: Waited::Complete(replay), at } => {
                Self::Local(Known::Waited { replay, at })
            }
            Self::Record { .. }
            | Self::Waited { .. }
            | Self::Batch(_)
            | Self::List { .. }
            | Self::Changed(_)
            | Self::Credentials { .. }
            | Self::Grants(_)
            | Self::Records { .. }
            | Self::Erased(_)
            | Self::Quotas { .. }
            | Self::Local(_) => self,
        }
    }

    /// Shows in each `at` of the answer which node knew it. In a batch, a local replay says so already.
    #[must_use]
    pub fn via(mut self, via: Via) -> Self {
        match &mut self {
            Self::Answer(decided) => decided.at.via = Some(via),
            Self::Batch(results) => {
                results
                    .iter_mut()
                    .flatten()
                    .for_each(|decided| _ = decided.at.via.get_or_insert(via));
            }
            Self::Record { at, .. }
            | Self::Waited { at, .. }
            | Self::List { at, .. }
            | Self::Credentials { at, .. }
            | Self::Records { at, .. }
            | Self::Quotas { at, .. } => at.via = Some(via),
            Self::Erased(erased) => erased.at.via = Some(via),
            Self::Changed(_) | Self::Grants(_) | Self::Local(_) => {}
        }
        self
    }
}

impl ServerFrame {
    /// The frame as callers see it. An answer that a node knew by itself says so in its `at`. For all
    /// others, `leader` tells whether the request was forwarded.
    #[must_use]
    pub fn opened(self) -> Self {
        let Ok(Reply::Local(known)) = self.reply else { return self };
        Self { reply: Ok(known.into()), ..self }
    }
}

/// An answer of the state machine, and where it was decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decided {
    /// The answer.
    pub answer: Answer,
    /// The log index and cluster time at which it was decided.
    pub at: At,
}

/// How a wait ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Waited {
    /// The record is COMPLETE. This is its result.
    Complete(tenure_state_machine::Replay),
    /// The record is absent.
    Absent,
    /// The holder's lease has expired. An acquire would steal the record.
    LeaseExpired,
    /// The time is over, and the holder's lease is still valid.
    TimedOut {
        /// The rest of the lease, in milliseconds.
        retry_after_ms: u64,
    },
}

#[cfg(test)]
mod tests {
    use tenure_state_machine::Purge;
    use tenure_state_machine::limits::BATCH_COMMANDS;

    use super::*;

    fn encoded(ask: Ask) -> Vec<u8> {
        let request = Request { id: 7, budget_ms: 1000, forwarded: true, ask };
        codec::encode(&ClientFrame::Request(request)).unwrap()
    }

    #[test]
    fn a_request_is_known_by_its_beginning() {
        let purges = |count| vec![Command::Purge(Purge { limit: 1, not_after_ms: None }); count];
        for (count, fits) in [(1, true), (BATCH_COMMANDS, true), (BATCH_COMMANDS + 1, false)] {
            let frame = encoded(Ask::Batch(purges(count)));
            let beginning = Beginning::of(&frame[..64.min(frame.len())]).unwrap();
            assert_eq!((beginning.id, beginning.check().is_ok()), (7, fits));
        }
        let name = Name::new("s", "k").unwrap();
        for ask in [
            Ask::Command { command: purges(1).remove(0), wait_ms: 0 },
            Ask::Get { name: name.clone(), consistency: Consistency::Stale },
            Ask::Wait { name, timeout_ms: u64::MAX },
            Ask::Change(Change::Promote { id: u64::MAX, now: true }),
        ] {
            let beginning = Beginning::of(&encoded(ask)).unwrap();
            assert_eq!((beginning.id, beginning.check()), (7, Ok(())));
        }
        let cancel = codec::encode(&ClientFrame::Cancel { id: 7 }).unwrap();
        assert_eq!(Beginning::of(&cancel), None);
    }
}
