//! The tower layer that wraps a service.

use std::sync::Arc;

use bytes::Bytes;
use http::request::Parts;
use http_body::Body;
use tenure_client::{Client, Name};
use tenure_state_machine::Invalid;
use tower_layer::Layer;

use crate::body;
use crate::problem::Refusal;
use crate::service::Idempotent;
use crate::settings::{IdempotencyBuilder, Settings};

/// A Tower layer that stores a handler's response per `Idempotency-Key`, and replays it to
/// duplicates. A response that invites a retry, such as a 5xx or 429, is not stored, so the handler
/// can run again. By default it deduplicates POST and PATCH, and refuses those that have no key or
/// no principal (authenticated user or tenant). It is cheap to clone, and clones share their state.
#[derive(Debug, Clone)]
pub struct IdempotencyLayer {
    settings: Arc<Settings>,
}

impl IdempotencyLayer {
    /// Starts to build a layer. `service` names your service, and becomes part of the records'
    /// scopes. It has 1 to 63 characters and no ':'. Services that share a cluster need different
    /// names. `principal` returns the authenticated user or tenant of a request, usually from an
    /// extension that your authentication has set. Never take it from an unverified header. Each
    /// principal has its own keys. A request with no principal or an empty principal is refused,
    /// unless you call [`IdempotencyBuilder::allow_anonymous`]. A placeholder for a missing user,
    /// such as `None`, `0` or the nil UUID, is always refused.
    pub fn builder(
        client: Client,
        service: impl Into<String>,
        principal: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static,
    ) -> IdempotencyBuilder {
        IdempotencyBuilder::new(client, service.into(), Box::new(principal))
    }

    /// Returns the scope and key of the record for an idempotency key of `principal`, the
    /// authenticated user or tenant. Use them to inspect or erase the record.
    ///
    /// # Errors
    /// [`Invalid`] if the key is not valid.
    pub fn name_of(&self, principal: &str, key: &str) -> Result<Name, Invalid> {
        self.settings.name(principal, key)
    }

    /// Reads a request body into memory under the layer's size limit, for an outer service that
    /// needs the body first.
    ///
    /// # Errors
    /// The layer's refusal of a body that is over its limit, or has broken off.
    #[expect(clippy::result_large_err, reason = "a refusal is a response, which is sent at once")]
    pub async fn read_body<B>(&self, body: B) -> Result<Bytes, Refusal>
    where
        B: Body<Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    {
        body::read(body, self.settings.request_limit).await.map_err(|problem| problem.refusal())
    }

    /// Shuts down gracefully: new requests that would be deduplicated get 503. Returns when all
    /// running handlers have ended, and their responses are stored or the client has stopped
    /// trying. Call this after your server has stopped, because the server does not wait for
    /// handlers whose clients have disconnected.
    ///
    /// # Dropping the future
    /// Running handlers continue. If the program exits before their responses are stored, retries
    /// can run them again.
    pub async fn drain(&self) {
        let Settings { client, running, running_limit, .. } = &*self.settings;
        // This request for permits comes before all later ones.
        let all = running.acquire_many(*running_limit).await;
        running.close();
        drop(all);
        client.close().await;
    }
}

impl IdempotencyBuilder {
    /// Builds the layer.
    ///
    /// # Errors
    /// [`Invalid`] for a setting that is out of bounds.
    pub fn build(self) -> Result<IdempotencyLayer, Invalid> {
        Ok(IdempotencyLayer { settings: Arc::new(self.checked()?) })
    }
}

impl<S> Layer<S> for IdempotencyLayer {
    type Service = Idempotent<S>;

    fn layer(&self, inner: S) -> Idempotent<S> {
        Idempotent::new(inner, Arc::clone(&self.settings))
    }
}
