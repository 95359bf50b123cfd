//! What a pattern can see of a request.

use tenure_api::Refusal;
use tenure_api::erase::EraseWhat;
use tenure_api::frame::{Ask, Change};
use tenure_state_machine::{Command, Holder, Name, Token};

/// A kind of request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// An acquire, alone or in a batch.
    Acquire,
    /// A complete, alone or in a batch.
    Complete,
    /// A release, alone or in a batch.
    Release,
    /// An extend, alone or in a batch: the heartbeat.
    Extend,
    /// A read of one record, or of its payload.
    Get,
    /// A wait that does not acquire.
    Wait,
    /// A listing, of one scope or of all.
    List,
    /// A purge.
    Purge,
    /// An erase.
    Erase,
    /// An abandon, alone or in a batch.
    Abandon,
}

impl Operation {
    /// All operations.
    pub const ALL: [Self; 10] = [
        Self::Acquire,
        Self::Complete,
        Self::Release,
        Self::Abandon,
        Self::Extend,
        Self::Get,
        Self::Wait,
        Self::List,
        Self::Purge,
        Self::Erase,
    ];

    /// The operation's name in the HTTP API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Acquire => "acquire",
            Self::Complete => "complete",
            Self::Release => "release",
            Self::Abandon => "abandon",
            Self::Extend => "extend",
            Self::Get => "get",
            Self::Wait => "wait",
            Self::List => "list",
            Self::Purge => "purge",
            Self::Erase => "erase",
        }
    }

    /// The operation with this name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|operation| operation.name() == name)
    }
}

/// One command or read, as a pattern sees it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Seen<'a> {
    pub(crate) operation: Operation,
    pub(crate) scope: Option<&'a str>,
    pub(crate) name: Option<&'a Name>,
    /// Only an acquire names its holder.
    pub(crate) holder: Option<&'a Holder>,
    /// The token that the caller sends.
    pub(crate) token: Option<u64>,
    /// The lease that the caller asks for.
    pub(crate) lease_ms: Option<u64>,
}

impl<'a> Seen<'a> {
    fn new(operation: Operation) -> Self {
        let (scope, name, holder, token, lease_ms) = Default::default();
        Self { operation, scope, name, holder, token, lease_ms }
    }

    fn of(operation: Operation, name: &'a Name) -> Self {
        Self { scope: Some(name.scope()), name: Some(name), ..Self::new(operation) }
    }

    fn by(operation: Operation, name: &'a Name, token: Token) -> Self {
        Self { token: Some(token.get()), ..Self::of(operation, name) }
    }
}

/// The commands and reads in a request. None of them can be a change of the cluster.
pub(crate) fn seen_in(ask: &Ask) -> Vec<Seen<'_>> {
    match ask {
        Ask::Command { command, .. } => seen(command).into_iter().collect(),
        Ask::Batch(commands) => commands.iter().filter_map(seen).collect(),
        Ask::Get { name, .. } => vec![Seen::of(Operation::Get, name)],
        Ask::Wait { name, .. } => vec![Seen::of(Operation::Wait, name)],
        Ask::List(list) => {
            vec![Seen { scope: Some(&list.scope), ..Seen::new(Operation::List) }]
        }
        Ask::Records(_) => vec![Seen::new(Operation::List)],
        Ask::Erase(erase) => vec![match &erase.what {
            EraseWhat::Record(name) => Seen::of(Operation::Erase, name),
            EraseWhat::Keys { scope, .. } => {
                Seen { scope: Some(scope), ..Seen::new(Operation::Erase) }
            }
        }],
        _ => Vec::new(),
    }
}

fn seen(command: &Command) -> Option<Seen<'_>> {
    Some(match command {
        Command::Acquire(acquire) => Seen {
            holder: Some(&acquire.holder),
            lease_ms: Some(acquire.lease_ms),
            ..Seen::of(Operation::Acquire, &acquire.name)
        },
        Command::Complete(complete) => {
            Seen::by(Operation::Complete, &complete.name, complete.token)
        }
        Command::Release(release) => Seen::by(Operation::Release, &release.name, release.token),
        Command::Abandon(held) => Seen::by(Operation::Abandon, &held.name, held.token),
        Command::Extend(extend) => Seen {
            lease_ms: Some(extend.lease_ms),
            ..Seen::by(Operation::Extend, &extend.name, extend.token)
        },
        Command::Erase(erase) => Seen::of(Operation::Erase, &erase.name),
        Command::Purge(_) => Seen::new(Operation::Purge),
        _ => return None,
    })
}

/// Why a change of the cluster is refused. A cluster for tests takes no other nodes, so that no
/// data that matters can come to depend on it.
pub(crate) fn change_refused(ask: &Ask) -> Option<Refusal> {
    matches!(ask, Ask::Change(Change::Add(_) | Change::Join(_))).then(|| Refusal::InvalidArgument {
        field: None,
        reason: "this cluster is for tests and takes no other nodes".to_owned(),
    })
}
