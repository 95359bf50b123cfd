//! The request to run many actions once, and how its actions run in async code.

use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tenure_state_machine::{Fingerprint, Invalid, Name};
use tokio::runtime::Handle;
use tracing::Instrument as _;

use crate::call::client::Client;
use crate::lease::handle::{Ended, LeaseHandle};
use crate::many::outcomes::Outcomes;
use crate::many::progress::Progress;
use crate::once::policy::{Choice, ErrorPolicy, OnError};
use crate::once::request::LeaseRequest;
use crate::value::codec::Codec;
use crate::value::key::Key;

/// Items whose actions must run only once. [`Client::once_many`] makes one.
#[derive(Debug, Clone)]
#[must_use = "it does nothing until it is run"]
pub struct OnceMany<I, P = OnError> {
    pub(super) items: Vec<Item<I>>,
    /// The settings of each acquire.
    pub(super) request: LeaseRequest,
    pub(super) codec: Codec,
    pub(super) policy: Choice<P>,
    concurrency: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Item<I> {
    pub(super) item: I,
    pub(super) name: Result<Name, Invalid>,
    pub(super) fingerprint: Option<Fingerprint>,
}

impl Client {
    /// As [`Client::once`] for each of any number of items, for a consumer of a queue or a stream.
    /// The items are acquired in batches, and their leases share heartbeats. It never waits for
    /// another holder. Two items with one key run once, and an item whose lease is lost never
    /// starts. A result that is too large is marked at once ([`NotKept`](crate::NotKept)).
    ///
    /// ```no_run
    /// # struct Message { id: u64, offset: u64 }
    /// # async fn handle(_: &Message) -> std::io::Result<()> { Ok(()) }
    /// # fn commit(_: u64) {}
    /// # async fn consume(client: tenure_client::Client, messages: Vec<Message>) {
    /// let many = client.once_many("orders", &messages, |message| message.id);
    /// let outcomes = many.run(|message, _lease| handle(message)).await;
    /// if let Some(last) = messages[..outcomes.commit].last() {
    ///     commit(last.offset + 1);
    /// }
    /// # }
    /// ```
    pub fn once_many<I, K: Key>(
        &self,
        scope: &str,
        items: impl IntoIterator<Item = I>,
        mut key: impl FnMut(&I) -> K,
    ) -> OnceMany<I> {
        let named =
            |item| Item { name: Name::new(scope, &key(&item).text()), item, fingerprint: None };
        OnceMany {
            items: items.into_iter().map(named).collect(),
            request: self.lease(scope, ""),
            codec: Codec::Json,
            policy: Choice(None),
            concurrency: 1,
        }
    }
}

impl<I, P> OnceMany<I, P> {
    /// See [`Once::lease`](crate::Once::lease).
    pub fn lease(mut self, lease: Duration) -> Self {
        self.request = self.request.lease(lease);
        self
    }

    /// See [`Once::ttl`](crate::Once::ttl).
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.request = self.request.ttl(ttl);
        self
    }

    /// See [`Once::codec`](crate::Once::codec).
    pub fn codec(mut self, codec: Codec) -> Self {
        self.codec = codec;
        self
    }

    /// A hash of each item. An item with the key of another one and another hash is refused.
    pub fn fingerprint(mut self, mut fingerprint: impl FnMut(&I) -> Fingerprint) -> Self {
        self.items.iter_mut().for_each(|one| one.fingerprint = Some(fingerprint(&one.item)));
        self
    }

    /// How many actions [`OnceMany::run`] runs at the same time, 128 at most. By default they run
    /// one after the other, in the order of the items. The blocking form always does that.
    pub fn concurrency(mut self, actions: usize) -> Self {
        self.concurrency = actions.max(1);
        self
    }

    /// See [`Once::on_error`](crate::Once::on_error).
    pub fn on_error<Q>(self, policy: Q) -> OnceMany<I, Q> {
        let Self { items, request, codec, concurrency, .. } = self;
        OnceMany { items, request, codec, policy: Choice(Some(policy)), concurrency }
    }

    /// Runs the action for each new item. An item that fails does not stop the others. A panic
    /// does, and is resumed.
    ///
    /// # Dropping
    /// Each item ends as after the drop of [`Once::run`](crate::Once::run).
    pub async fn run<T, E, F, R>(self, mut action: F) -> Outcomes<T, E>
    where
        T: Serialize + DeserializeOwned,
        F: FnMut(I, LeaseHandle) -> R,
        R: Future<Output = Result<T, E>>,
        P: ErrorPolicy<E>,
    {
        let concurrency = self.concurrency;
        let mut progress = Progress::new(self, Handle::current());
        while let Some(claims) = progress.acquire().await {
            let (mut claims, mut running) = (claims.into_iter(), FuturesUnordered::new());
            loop {
                while running.len() < concurrency
                    && let Some((item, claim)) = claims.next()
                {
                    let Some(claim) = progress.begin(claim) else { continue };
                    let handle = claim.lease.handle();
                    let action = action(item, handle.clone()).instrument(handle.span());
                    running.push(async move {
                        // Locals of this block, so that they are dropped before the claim.
                        let (claim, handle) = (claim, handle);
                        let ended = handle.run(action).await;
                        (claim, ended)
                    });
                }
                let Some((claim, ended)) = running.next().await else { break };
                progress.ended(claim, ended);
            }
        }
        progress.finish().await
    }

    /// Runs one action for all new items, if there are any. It returns one result for each, in their
    /// order. If it fails, all their leases are abandoned, unless [`OnceMany::on_error`] says
    /// otherwise. If one of the leases is lost, it is dropped.
    ///
    /// # Dropping
    /// As [`OnceMany::run`].
    pub async fn run_together<T, E, F, R>(self, action: F) -> Outcomes<T, E>
    where
        T: Serialize + DeserializeOwned,
        F: FnOnce(Vec<(I, LeaseHandle)>) -> R,
        R: Future<Output = Result<Vec<T>, E>>,
        P: ErrorPolicy<E>,
    {
        let mut progress = Progress::new(self, Handle::current());
        let (items, claims) = progress.begin_all().await;
        let handles: Vec<_> = claims.iter().map(|claim| claim.lease.handle()).collect();
        let items = items.into_iter().zip(handles.clone()).collect();
        if let Some(ended) = under_all(handles, async { action(items).await }).await {
            progress.ended_together(claims, ended);
        }
        progress.finish().await
    }
}

/// Runs an action until one of its leases is lost. `None` if it has none.
async fn under_all<R: Future>(handles: Vec<LeaseHandle>, action: R) -> Option<Ended<R::Output>> {
    let (first, others) = handles.split_first()?;
    let mut losses = FuturesUnordered::new();
    for other in others {
        losses.push(other.lost());
    }
    tokio::select! {
        biased;
        Some(lost) = losses.next() => Some(Ended::Lost(lost)),
        ended = first.run(action) => Some(ended),
    }
}
