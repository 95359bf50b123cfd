//! Connections to the other voters that are kept open for the next election.
//!
//! openraft makes a new peer for each vote and each transfer, and gives it the shortest election
//! timeout. Over a long link that is too short for TCP, TLS, the handshakes and the message.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A spare connection is replaced at this age.
const RENEW: Duration = Duration::from_secs(4);
/// An older one is not used. Its handshakes have decided what it may be used for, and that changes.
const OLDEST: Duration = Duration::from_secs(10);

/// At most one unused connection to each node, with the time of its handshakes.
#[derive(Debug)]
pub(crate) struct Spares<C>(Mutex<BTreeMap<u64, (C, Instant)>>);

impl<C> Default for Spares<C> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<C> Spares<C> {
    pub(crate) fn take(&self, id: u64) -> Option<(C, Instant)> {
        self.0.lock().remove(&id).filter(|(_, dialled)| dialled.elapsed() < OLDEST)
    }

    /// Keeps a connection, unless there is a newer one.
    pub(crate) fn put(&self, id: u64, connection: C, dialled: Instant) {
        let mut spares = self.0.lock();
        if spares.get(&id).is_none_or(|(_, other)| *other <= dialled) {
            spares.insert(id, (connection, dialled));
        }
        spares.retain(|_, (_, dialled)| dialled.elapsed() < OLDEST);
    }

    /// Whether this node should be dialled now.
    pub(crate) fn is_due(&self, id: u64) -> bool {
        self.0.lock().get(&id).is_none_or(|(_, dialled)| dialled.elapsed() >= RENEW)
    }
}
