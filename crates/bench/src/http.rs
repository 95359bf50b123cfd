//! Tenure over HTTP, with one JSON command in a request, and one connection for each client.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::{Method, Response};
use serde::Deserialize;
use tenure_api::handshake::Secret;
use tenure_client::ClientTls;
use tenure_transport::http;
use tenure_transport::{Dialler, Tcp};
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::system::{Acquired, LEASE_MS, SCOPE, System, TTL_MS};

/// Longest body of an answer, in bytes.
const BODY_BYTES: usize = 16 * 1024 * 1024;
/// Timeout of a request. It is longer than a node's own.
const LIMIT: Duration = Duration::from_secs(10);

/// A node, and what its HTTP port asks of a client.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HttpNode {
    /// host:port.
    pub address: String,
    /// None for a cluster without certificates.
    pub tls: Option<ClientTls>,
    /// None for a cluster without certificates.
    pub credential: Option<Secret>,
}

/// One keep-alive connection to a node. It opens with the first request, and again after it broke.
/// It carries one request at a time.
#[derive(Debug)]
pub struct Connection {
    node: HttpNode,
    limit: Duration,
    sender: Mutex<Option<http::Connection>>,
}

impl Connection {
    /// A connection to this node.
    #[must_use]
    pub fn new(node: HttpNode) -> Self {
        Self { node, limit: LIMIT, sender: Mutex::new(None) }
    }

    /// Sets the timeout for requests.
    #[must_use]
    pub fn with_limit(self, limit: Duration) -> Self {
        Self { limit, ..self }
    }

    /// Sends a request. Returns the status and the body of the answer.
    ///
    /// # Errors
    /// When the node cannot be reached, or does not answer in time. A command may have run even so.
    pub async fn ask(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<(u16, Bytes)> {
        let mut sender = self.sender.lock().await;
        let limit = self.limit;
        let answer = timeout(limit, self.exchange(&mut sender, method, path, body)).await;
        let answer = answer.unwrap_or_else(|_| bail!("no answer within {limit:?}"));
        if answer.is_err() {
            *sender = None;
        }
        answer.with_context(|| format!("{} was asked for {path}", self.node.address))
    }

    /// Gets a body of any size, and drops it as it arrives.
    pub(crate) async fn download(&self, path: &str) -> anyhow::Result<()> {
        let mut sender = None;
        let response = self.send(&mut sender, Method::GET, path, Bytes::new());
        let response = timeout(self.limit, response).await??;
        ensure!(response.status() == 200, "{path} was answered {}", response.status());
        let mut body = response.into_body();
        while timeout(self.limit, body.part()).await?.context("the body is incomplete")?.is_some() {
        }
        Ok(())
    }

    async fn exchange(
        &self,
        sender: &mut Option<http::Connection>,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<(u16, Bytes)> {
        let response = self.send(sender, method, path, body).await?;
        let status = response.status().as_u16();
        Ok((
            status,
            response.into_body().whole(BODY_BYTES).await.context("the body is incomplete")?,
        ))
    }

    async fn send(
        &self,
        sender: &mut Option<http::Connection>,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> anyhow::Result<Response<http::Body>> {
        let sender = match sender {
            Some(sender) if !sender.is_closed() => sender,
            _ => sender.insert(self.dial().await?),
        };
        Ok(sender.send(method, path, &[("content-type", "application/json")], body).await?)
    }

    async fn dial(&self) -> anyhow::Result<http::Connection> {
        let net: &dyn Dialler = match &self.node.tls {
            Some(tls) => tls,
            None => &Tcp,
        };
        let socket = net.dial(&self.node.address).await.context("cannot connect")?;
        let credential = self.node.credential.as_ref().map(|secret| secret.0.as_str());
        Ok(http::Connection::over(socket, &self.node.address, credential).await?)
    }
}

/// Asks these nodes which one leads. Behind a gateway, gives the address that has answered.
///
/// # Errors
/// When no node knows a leader.
pub async fn leader(nodes: &[HttpNode]) -> anyhow::Result<HttpNode> {
    #[derive(Deserialize)]
    struct Status {
        leader: Option<Node>,
    }
    #[derive(Deserialize)]
    struct Node {
        http: String,
    }
    let mut last = None;
    for node in nodes {
        let connection = Connection::new(node.clone());
        match connection.ask(Method::GET, "/v1/cluster", Bytes::new()).await {
            Ok((_, body)) => {
                let status: Status =
                    serde_json::from_slice(&body).context("the node's status is not valid")?;
                if let Some(leader) = status.leader {
                    let leader = HttpNode { address: leader.http, ..node.clone() };
                    let probe = Connection::new(leader.clone()).with_limit(Duration::from_secs(2));
                    let answers = probe.ask(Method::GET, "/livez", Bytes::new()).await.is_ok();
                    return Ok(if answers { leader } else { node.clone() });
                }
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| anyhow::anyhow!("no node knows a leader")))
}

/// The parts of an answer that the benchmark needs.
#[derive(Debug, Deserialize)]
pub(crate) struct Answer {
    #[serde(default)]
    outcome: String,
    token: Option<u64>,
    payload: Option<Body>,
    code: Option<String>,
    detail: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Body {
    body: String,
}

impl Answer {
    /// The result of an acquire.
    pub(crate) fn acquired(self) -> anyhow::Result<Acquired<u64>> {
        match (self.outcome.as_str(), self.token, &self.payload) {
            ("acquired", Some(token), _) => Ok(Acquired::Held(token)),
            ("replay", _, None) => Ok(Acquired::Replayed(0)),
            ("replay", _, Some(payload)) => {
                let body = STANDARD.decode(&payload.body).context("the payload is not base64")?;
                Ok(Acquired::Replayed(body.len()))
            }
            (other, ..) => bail!("unexpected answer to an acquire: {other:?}: {}", self.problem()),
        }
    }

    /// Fails unless the answer has one of these outcomes.
    pub(crate) fn expect(self, outcomes: &[&str]) -> anyhow::Result<()> {
        let as_expected = outcomes.contains(&self.outcome.as_str());
        ensure!(as_expected, "the answer is {:?}: {}", self.outcome, self.problem());
        Ok(())
    }

    fn problem(&self) -> String {
        let word = |text: &Option<String>| text.clone().unwrap_or_default();
        format!("{} {}", word(&self.code), word(&self.detail))
    }
}

/// The request bodies of the commands. Keys and base64 need no escapes, and a JSON tree for each would
/// take the CPU that the nodes share with this process.
pub(crate) fn acquire(key: &str) -> String {
    format!(r#"{{"scope":"{SCOPE}","key":{key:?},"lease_ms":{LEASE_MS},"ttl_ms":{TTL_MS}}}"#)
}

pub(crate) fn complete(key: &str, token: u64, body: &str) -> String {
    format!(r#"{{"scope":"{SCOPE}","key":{key:?},"token":{token},"payload":{{"body":"{body}"}}}}"#)
}

pub(crate) fn extend(key: &str, token: u64) -> String {
    format!(r#"{{"scope":"{SCOPE}","key":{key:?},"token":{token},"lease_ms":{LEASE_MS}}}"#)
}

/// The outcomes of a successful complete.
pub(crate) const COMPLETED: [&str; 2] = ["completed", "already_complete"];

/// Tenure over HTTP.
#[derive(Debug)]
pub struct Http {
    connection: Connection,
    /// The result, in base64.
    payload: Arc<str>,
}

impl Http {
    /// Sends requests to this node. Completes records with `payload`.
    #[must_use]
    pub fn new(node: HttpNode, payload: &[u8]) -> Self {
        Self { connection: Connection::new(node), payload: STANDARD.encode(payload).into() }
    }

    async fn post(&self, path: &str, body: String) -> anyhow::Result<Answer> {
        let (_, answer) = self.connection.ask(Method::POST, path, body.into()).await?;
        serde_json::from_slice(&answer).context("the answer is not valid")
    }
}

impl System for Http {
    type Held = u64;

    async fn acquire(&self, key: &str) -> anyhow::Result<Acquired<u64>> {
        self.post("/v1/acquire", acquire(key)).await?.acquired()
    }

    async fn complete(&self, key: &str, token: u64) -> anyhow::Result<()> {
        let answer = self.post("/v1/complete", complete(key, token, &self.payload)).await?;
        answer.expect(&COMPLETED)
    }

    async fn extend(&self, key: &str, token: &mut u64) -> anyhow::Result<()> {
        self.post("/v1/extend", extend(key, *token)).await?.expect(&["extended"])
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_kept_and_dialled_again_after_it_was_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let node = Connection::new(HttpNode { address, ..HttpNode::default() });
        let serve = async {
            let mut requests = Vec::new();
            for answers in [2, 1] {
                let (mut socket, _) = listener.accept().await.unwrap();
                for _ in 0..answers {
                    let mut request = vec![0; 4096];
                    let length = socket.read(&mut request).await.unwrap();
                    requests.push(String::from_utf8(request[..length].to_vec()).unwrap());
                    let ok = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}";
                    socket.write_all(ok).await.unwrap();
                }
            }
            requests
        };
        let ask = async {
            for number in 0..3 {
                let body = Bytes::from(format!("body-{number}"));
                let (status, answer) = node.ask(Method::POST, "/v1/x", body).await.unwrap();
                assert_eq!((status, &*answer), (200, &b"{}"[..]));
                if number == 1 {
                    // Waits until the client has seen that the node closed the connection.
                    let sender = &*node.sender.lock().await;
                    while !sender.as_ref().unwrap().is_closed() {
                        tokio::task::yield_now().await;
                    }
                }
            }
        };
        let (requests, ()) = tokio::join!(serve, ask);
        for (number, request) in requests.iter().enumerate() {
            assert!(request.starts_with("POST /v1/x HTTP/1.1\r\n"), "{request}");
            assert!(request.ends_with(&format!("\r\n\r\nbody-{number}")), "{request}");
        }
    }

    fn answer(json: &str) -> Answer {
        serde_json::from_str(json).unwrap()
    }

    #[test]
    fn an_acquire_is_held_replayed_or_an_error_with_its_code() {
        let held = answer(r#"{"outcome":"acquired","token":7,"resumed":false}"#).acquired();
        assert!(matches!(held, Ok(Acquired::Held(7))), "{held:?}");
        let replay = r#"{"outcome":"replay","token":7,"payload":{"body":"c2VudA=="}}"#;
        assert!(matches!(answer(replay).acquired(), Ok(Acquired::Replayed(4))));
        let refused = answer(r#"{"code":"in_progress","outcome":"refused","token":7}"#);
        assert!(format!("{:#}", refused.acquired().unwrap_err()).contains("in_progress"));
    }
}
