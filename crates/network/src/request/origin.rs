//! Where a request comes from, and how far it may go.

use std::net::IpAddr;

use tenure_state_machine::access::{CredentialId, Principal};

use crate::observe::spans::Span;

/// Where a request comes from.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Origin {
    pub(crate) reach: Reach,
    pub(crate) authority: Authority,
    /// The address of the caller, if it is known.
    pub(crate) from: Option<IpAddr>,
    /// The request's span on this node, if it is traced.
    pub(crate) span: Option<Span>,
}

/// How far a request may be forwarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// To the leader.
    Cluster,
    /// Not at all: the client has forbidden it.
    ThisNode,
    /// Not again: another node has already forwarded it, and counts it in its metrics.
    Forwarded,
}

/// On whose behalf a request is made.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Authority {
    /// Everything is allowed: a node asks for itself.
    Full,
    /// This node is open: everything is allowed but to change credentials.
    Open,
    /// A client with this credential, or with none.
    Client(Option<Principal>),
}

impl Authority {
    /// The id of the client's credential, if it has one.
    pub(crate) fn credential(self) -> Option<CredentialId> {
        if let Self::Client(Some(principal)) = self { Some(principal.id) } else { None }
    }
}
