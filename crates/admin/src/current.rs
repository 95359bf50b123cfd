//! Makes sure that a listing has everything that was acknowledged. A node lists records from its
//! own state, which may be old.

use std::time::Duration;

use tenure_api::frame::{Consistency, List, Records};
use tenure_api::selection::Selection;
use tenure_api::{Listed, Refusal, View};
use tenure_client::{CallError, Client, Config};
use tenure_command_io::reply::Failure;
use tenure_state_machine::{At, Name};
use tokio::time::{Instant, sleep};

/// Pause before a node is asked again that is behind.
const BEHIND: Duration = Duration::from_millis(20);

/// A scope and key that no record has. Only a majority can say so, where any node could replay a
/// COMPLETE record by itself.
fn unused_name() -> (&'static str, String) {
    ("any", format!("{:032x}", rand::random::<u128>()))
}

/// Records, where the next page starts, and where they were read.
type Page<R, N> = Result<(Vec<R>, Option<N>, At), Failure>;

/// Lists records as of a position of the cluster, or a later one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Lister<'a> {
    client: &'a Client,
    index: u64,
    /// The cluster time at that position.
    pub(crate) now_ms: u64,
    limit: Duration,
    /// Whether the node may leave out all but expired leases.
    pub(crate) wants_expired: bool,
}

impl<'a> Lister<'a> {
    /// Takes whatever a node has.
    pub(crate) fn stale(client: &'a Client) -> Self {
        Self { client, index: 0, now_ms: 0, limit: Duration::ZERO, wants_expired: false }
    }

    /// Finds the present position by a linearizable read.
    pub(crate) async fn current(client: &'a Client, config: &Config) -> Result<Self, Failure> {
        // In a secured cluster the caller may not be allowed to read a record. But there, only a
        // confirmed leader lists all scopes.
        let at = if config.credential.is_some() {
            let first = Records { state: None, older_than_ms: 0, page_size: 1, after: None };
            client.records(first).await?.2
        } else {
            let (scope, key) = unused_name();
            client.get(&Name::of_record(scope, &key)?, Consistency::Linearizable).await?.1
        };
        Ok(Self {
            client,
            index: at.index,
            now_ms: at.now_ms,
            limit: config.timeout,
            ..Self::stale(client)
        })
    }

    /// As [`Client::list`].
    pub(crate) async fn list(self, page: List) -> Page<Listed, String> {
        self.page(async || self.client.list_with(page.clone(), self.wants_expired).await).await
    }

    /// As [`Client::records`].
    pub(crate) async fn records(self, page: Records) -> Page<(Name, View), Name> {
        self.page(async || self.client.records_with(page.clone(), self.wants_expired).await).await
    }

    /// Lists the records of a selection.
    pub(crate) async fn selected(
        self,
        selection: &Selection,
        page: &Records,
    ) -> Page<(Name, View), Name> {
        selection.page(page, |page| self.records(page)).await
    }

    async fn page<R, N>(
        self,
        read: impl AsyncFn() -> Result<(R, N, At), CallError>,
    ) -> Result<(R, N, At), Failure> {
        let deadline = Instant::now() + self.limit;
        loop {
            let page = read().await?;
            if page.2.index >= self.index {
                return Ok(page);
            }
            if Instant::now() >= deadline {
                return Err(Refusal::NoLeader.into());
            }
            sleep(BEHIND).await;
        }
    }
}
