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

/// Makes services whose requests run once for a key. It is cheap to clone. Clones share everything.
#[derive(Debug, Clone)]
pub struct IdempotencyLayer {
    settings: Arc<Settings>,
}

impl IdempotencyLayer {
    /// Starts to build a layer. `service` is the name of the service, which becomes part of the
    /// records' scopes. It has 1 to 63 characters and no ':'. Services that share a cluster need
    /// different names. `principal` gives the sender of a request. It must use what an earlier
    /// authentication has left in the request, usually an extension, and not what every client can
    /// write. Each principal has its own keys. A request without a principal, or with an
    /// empty one, is refused, unless you call [`IdempotencyBuilder::allow_anonymous`].
    pub fn builder(
        client: Client,
        service: impl Into<String>,
        principal: impl Fn(&Parts) -> Option<String> + Send + Sync + 'static,
    ) -> IdempotencyBuilder {
        IdempotencyBuilder::new(client, service.into(), Box::new(principal))
    }

    /// The name of the record of a principal's key. It is needed for support, or to erase the
    /// record.
    ///
    /// # Errors
    /// [`Invalid`] if the key is not valid.
    pub fn name_of(&self, principal: &str, key: &str) -> Result<Name, Invalid> {
        self.settings.name(principal, key)
    }

    /// Reads a body as the layer does, for a service outside of it that needs the body first.
    ///
    /// # Errors
    /// The layer's refusal of a body that is over its limit, or has broken off.
    pub async fn read_body<B>(&self, body: B) -> Result<Bytes, Refusal>
    where
        B: Body<Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
    {
        body::read(body, self.settings.request_limit).await.map_err(|problem| problem.refusal())
    }

    /// Stops starting handlers: covered requests get 503. Returns when all running handlers have
    /// ended and their responses are recorded or given up. Call this when a process stops, after
    /// its server has stopped. The server does not wait for handlers whose clients have
    /// disconnected.
    ///
    /// # Dropping
    /// Handlers may run again.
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
