//! Reports what the nodes respond to the rules of [`overdue`](super::overdue).

use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::frame::{Ask, Reply, ServerFrame};
use tenure_state_machine::Via;
use tenure_transport::Connection;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::call::overdue::{Link, Overdue};

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// All routes of a client share one.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    pub(super) rules: Mutex<Overdue>,
    /// Notified when the leader has changed, or a node is found silent.
    pub(super) news: Notify,
    /// The address that has brought the latest news.
    responsive: Mutex<Option<String>>,
}

impl Monitor {
    pub(super) fn dial_delay(&self, deadline: Instant) -> Duration {
        self.rules.lock().dial_delay(deadline.saturating_duration_since(Instant::now()))
    }

    pub(super) fn connected(&self, connection: &Connection, began: Instant) {
        self.rules.lock().connected(connection.node_id(), began.elapsed());
    }

    /// Whether the connection's node is silent, or has not responded since it was replaced.
    pub(super) fn is_lost(&self, connection: &Connection) -> bool {
        self.rules.lock().is_lost(connection.node_id(), || link(connection))
    }

    pub(super) fn responsive(&self) -> Option<String> {
        self.responsive.lock().clone()
    }

    /// The time of a wait or a probe says nothing about the cluster's speed.
    pub(super) fn responded(
        &self,
        from: &Connection,
        frame: &ServerFrame,
        sent_at: Instant,
        is_timed: bool,
    ) {
        let (now, leader) = (Instant::now(), leader_of(from, frame));
        let mut rules = self.rules.lock();
        rules.answered(now.saturating_duration_since(sent_at), !is_timed);
        if rules.responded(from.node_id(), sent_at, leader, now) {
            *self.responsive.lock() = Some(from.address().to_owned());
            drop(rules);
            self.news.notify_waiters();
        }
    }

    /// Sends an empty batch, which every node refuses at once, without the leader's help.
    pub(super) async fn probe(&self, connection: &Connection) {
        if connection.is_full() {
            return connection.ask_for_life();
        }
        let sent_at = Instant::now();
        // As if forwarded, so that no node counts it as a request of a client.
        if let Ok(frame) = connection.call(Ask::Batch(Vec::new()), PROBE_TIMEOUT, true).await {
            self.responded(connection, &frame, sent_at, false);
        }
    }
}

pub(super) fn link(connection: &Connection) -> Link {
    let (heard_at, bulk_bytes) = (connection.heard_at(), connection.bulk_bytes());
    Link { node: connection.node_id(), heard_at, bulk_bytes }
}

/// A frame names only another node as the leader. The leader itself shows by deciding a command.
fn leader_of(from: &Connection, frame: &ServerFrame) -> Option<u64> {
    if let Some(leader) = &frame.leader {
        return Some(leader.id);
    }
    let has_decided = match &frame.reply {
        Ok(Reply::Answer(decided)) => decided.at.via != Some(Via::Local),
        Ok(Reply::Batch(answers)) => answers.iter().flatten().any(|it| it.at.slot.is_some()),
        Ok(_) | Err(_) => false,
    };
    has_decided.then(|| from.node_id())
}
