//! A node's HTTP API. Each request has its own connection.

use std::net::SocketAddr;

use bytes::Bytes;
use hyper::{HeaderMap, Method};
use serde_json::Value;
use tenure_transport::http::Connection;
use tenure_transport::{Dialler, Tcp};

use super::secured::Access;

/// A node's HTTP API.
#[derive(Debug, Clone)]
pub struct Http {
    address: SocketAddr,
    /// For a secured node.
    access: Option<Access>,
}

/// An HTTP response.
#[derive(Debug, Clone)]
pub struct Answered {
    /// The status.
    pub status: u16,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub text: String,
}

impl Answered {
    /// The body as JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.text).unwrap_or(Value::Null)
    }
}

impl Http {
    /// An HTTP server that is not a node of a cluster.
    #[must_use]
    pub fn at(address: SocketAddr) -> Self {
        Self { address, access: None }
    }

    /// A copy of this client that calls the API with `access`.
    #[must_use]
    pub fn with(&self, access: Option<Access>) -> Self {
        Self { access, ..self.clone() }
    }

    /// The API's address.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Posts a JSON body. None if the connection broke.
    pub async fn post(&self, path: &str, body: Value) -> Option<Answered> {
        self.ask(Method::POST, path, &[], body.to_string()).await
    }

    /// Gets a path. None if the connection broke.
    pub async fn get(&self, path: &str) -> Option<Answered> {
        self.ask(Method::GET, path, &[], String::new()).await
    }

    /// Sends any request. None if the connection broke.
    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
        body: String,
    ) -> Option<Answered> {
        let address = self.address.to_string();
        let socket = match &self.access {
            Some(access) => access.tls.dial(&address).await.ok()?,
            None => Tcp.dial(&address).await.ok()?,
        };
        let credential = self.access.as_ref().and_then(|access| access.credential.as_deref());
        let mut connection = Connection::over(socket, &address, credential).await.ok()?;
        let response = connection.send(method, path, headers, Bytes::from(body)).await.ok()?;
        let (head, body) = response.into_parts();
        let text = String::from_utf8_lossy(&body.whole(usize::MAX).await.ok()?).into_owned();
        Some(Answered { status: head.status.as_u16(), headers: head.headers, text })
    }
}
