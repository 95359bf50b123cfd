//! Asks other nodes for the leader while a response is overdue.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_transport::Connection;
use tokio::time::{Instant, sleep};

use crate::call::dial::Connector;

/// How long an endpoint loses its turn after a dial that has not succeeded.
const REST: Duration = Duration::from_secs(1);
/// The minimum time between two dials that look for another node behind the same address.
const REDIAL: Duration = Duration::from_millis(100);
/// How long a connection stays open for the next probe.
const LINGER: Duration = Duration::from_secs(2);

/// The connections of a route's probes, by endpoint. Only the probes' tasks keep them open.
#[derive(Debug, Default)]
pub(super) struct Probes(Mutex<BTreeMap<String, Probed>>);

#[derive(Debug, Default)]
struct Probed {
    connection: Weak<Connection>,
    asked_at: Option<Instant>,
    dialled_at: Option<Instant>,
}

/// An endpoint, and its connection unless it must be dialled.
type Target = (String, Option<Arc<Connection>>);

impl Probes {
    /// The endpoints that lead to other nodes than `suspect` take turns. Without any, another one
    /// is dialled again if `may_redial`: a balancer or a DNS name may lead elsewhere this time.
    pub(super) fn choose(
        &self,
        endpoints: &[String],
        suspect: &Connection,
        may_redial: bool,
    ) -> Option<Target> {
        let (mut probed, now) = (self.0.lock(), Instant::now());
        let unknown = Probed::default();
        let ranked = endpoints.iter().filter_map(|endpoint| {
            let Probed { connection, asked_at, dialled_at } =
                probed.get(endpoint).unwrap_or(&unknown);
            let open = connection.upgrade().filter(|it| !it.is_closed());
            let has_rested = |pause| dialled_at.is_none_or(|at| now >= at + pause);
            let is_other = match &open {
                Some(open) => open.node_id() != suspect.node_id(),
                None => endpoint != suspect.address() && has_rested(REST),
            };
            (is_other || (may_redial && has_rested(REDIAL)))
                .then(|| ((!is_other, *asked_at), endpoint, open.filter(|_| is_other)))
        });
        let (_, endpoint, open) = ranked.min_by_key(|(rank, ..)| *rank)?;
        let chosen = probed.entry(endpoint.clone()).or_default();
        chosen.asked_at = Some(now);
        if open.is_none() {
            chosen.dialled_at = Some(now);
        }
        Some((endpoint.clone(), open))
    }

    /// Hands over the open connection that has responded last, among those that `suits`.
    pub(super) fn take(&self, suits: impl Fn(&Connection) -> bool) -> Option<Arc<Connection>> {
        let mut probed = self.0.lock();
        let open = probed.values_mut().filter_map(|it| Some((it.connection.upgrade()?, it)));
        let (connection, probed) =
            open.filter(|(it, _)| suits(it)).max_by_key(|(it, _)| it.heard_at())?;
        probed.connection = Weak::new();
        Some(connection)
    }

    pub(super) async fn ask(self: Arc<Self>, connector: Arc<Connector>, (endpoint, open): Target) {
        let connection = match open {
            Some(open) => open,
            None => {
                let Ok(dialled) = connector.dial(&endpoint).await else { return };
                self.0.lock().entry(endpoint).or_default().connection = Arc::downgrade(&dialled);
                dialled
            }
        };
        connector.monitor.probe(&connection).await;
        drop(connector);
        sleep(LINGER).await;
    }
}
