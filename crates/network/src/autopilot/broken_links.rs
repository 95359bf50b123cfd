//! Since when links between followers have been down. Members notice a crash or a restart at different
//! moments, which looks like a broken link for a while.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_api::health::Finding;
use tokio::time::Instant;

use crate::health::topology::describe_link;

const ADVICE: &str = "check the routes and firewall rules between their RPC ports";

#[derive(Debug, Default)]
pub(super) struct BrokenLinks(BTreeMap<(u64, u64), Instant>);

impl BrokenLinks {
    pub(super) fn note(&mut self, links: BTreeSet<(u64, u64)>) {
        let since = |link| (link, self.0.get(&link).copied().unwrap_or_else(Instant::now));
        self.0 = links.into_iter().map(since).collect();
    }

    /// The links that have been down for at least this long.
    pub(super) fn findings(&self, down_for: Duration) -> impl Iterator<Item = Finding> {
        let lasting = self.0.iter().filter(move |(_, since)| since.elapsed() >= down_for);
        lasting.map(|(link, _)| Finding::new(None, describe_link(*link), ADVICE.to_owned()))
    }
}
