//! The connection limits of a port. `listeners::connection_limits` enforces them.

use std::num::NonZeroUsize;

/// Most connections that one port keeps, for each role. At least one for each role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Slots {
    /// Connections that have not sent a request yet.
    pub strangers: usize,
    /// Connections of clients.
    pub clients: usize,
    /// Connections of other nodes, for Raft messages and for forwarded requests. Each node has
    /// about six, and one more for each some thousand requests that it forwards at the same time.
    pub peers: usize,
    /// Connections of the operator, for metrics, members and snapshots.
    pub operators: usize,
    /// Connections of clients from one address. None means no limit: they may share a gateway.
    pub per_address: Option<NonZeroUsize>,
}

impl Default for Slots {
    fn default() -> Self {
        Self { strangers: 1000, clients: 10_000, peers: 500, operators: 100, per_address: None }
    }
}

impl Slots {
    /// Divides this many connections among the roles. No role gets more than its default.
    #[must_use]
    pub fn within(connections: usize) -> Self {
        let most = Self::default();
        let strangers = most.strangers.min(connections / 8);
        let peers = most.peers.min(connections / 4);
        let operators = most.operators.min(connections / 16);
        let clients = most.clients.min(connections - strangers - peers - operators);
        Self { strangers, clients, peers, operators, ..most }
    }
}
